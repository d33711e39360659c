//! Logins with Kerberos, with a real KDC: clients in Java and Python at our server, our client at
//! both servers, and logins that must fail. `ensembles` has the logins between servers.

mod ensembles;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use roo_kerberos::initiator::Credential;
use roo_kerberos::issuer::Issuer;
use roo_kerberos::keytab::Keytab;
use roo_kerberos::krb5_conf::Krb5Conf;
use roo_kerberos::principal::Principal;
use roo_kerberos::random::Random;
use roo_kerberos::system::{self, Source};
use roo_sasl::{ClientExchange, Step};
use roo_testkit::apache;
use roo_testkit::kdc::Kdc;
use roo_testkit::servers::{Kind, Server, empty_dir, output_of, roo_binary, root};
use roo_testkit::session::Session;
use roo_testkit::wait::wait_until;
use roo_testkit::wire::{Decoder, Encoder, code, op};

use crate::clients::programs;

const SERVICE: &str = "zookeeper/localhost@EXAMPLE.COM";
const ALICE: &str = "alice@EXAMPLE.COM";
/// The content of the nodes.
const SECRET: &[u8] = b"only for the owner";
const BOB: &str = "bob/host1.example.com@EXAMPLE.COM";

/// A login module with a keytab, as Java's clients and servers need it.
pub(crate) fn section(name: &str, principal: &str, keytab: &Path) -> String {
    format!(
        "{name} {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
         storeKey=true keyTab=\"{}\" principal=\"{principal}\"; }};\n",
        keytab.display()
    )
}

struct Fixture {
    kdc: Kdc,
    directory: PathBuf,
    server_keys: PathBuf,
    alice_keys: PathBuf,
    bob_keys: PathBuf,
    conf: Krb5Conf,
}

/// Runs all logins.
pub(crate) fn run() -> Result<()> {
    let directory = root().join("target/e2e/kerberos");
    empty_dir(&directory)?;
    let kdc = Kdc::start(&directory.join("kdc"))?;
    let fixture = Fixture {
        server_keys: kdc.keytab("server.keytab", &[SERVICE, "zookeeper/other@EXAMPLE.COM"])?,
        alice_keys: kdc.keytab("alice.keytab", &[ALICE])?,
        bob_keys: kdc.keytab("bob.keytab", &[BOB])?,
        conf: system::krb5_conf(Some(&kdc.krb5_conf())),
        kdc,
        directory,
    };
    ensembles::run()?;
    fixture.missing_keys()?;
    for kind in [Kind::Apache, Kind::Roo] {
        let server = fixture.server(kind, &[])?;
        fixture.our_client(&server)?;
        fixture.wrong_logins(&server)?;
        if kind == Kind::Roo {
            fixture.other_clients(&server)?;
            fixture.new_keys(&server)?;
        }
        println!("{kind:?}: every login ends as it should");
    }
    Ok(())
}

impl Fixture {
    fn server(&self, kind: Kind, more: &[&str]) -> Result<Server> {
        let jaas = self.directory.join("server.conf");
        fs::write(&jaas, section("Server", SERVICE, &self.server_keys))?;
        let lines = [
            "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider".into(),
            "security.auth_to_local=RULE:[2:$1](bob)s/.*/robert/ DEFAULT".into(),
            format!("java.security.auth.login.config={}", jaas.display()),
            format!("java.security.krb5.conf={}", self.kdc.krb5_conf().display()),
        ];
        let lines: Vec<&str> = lines
            .iter()
            .map(String::as_str)
            .chain(more.iter().copied())
            .collect();
        Server::start(kind, &self.directory.join(format!("{kind:?}")), &lines)
    }

    /// A server whose keytab lacks its keys doesn't start.
    fn missing_keys(&self) -> Result<()> {
        let jaas = self.directory.join("missing.conf");
        fs::write(&jaas, section("Server", SERVICE, &self.alice_keys))?;
        let line = format!("java.security.auth.login.config={}", jaas.display());
        let data = self.directory.join("missing");
        let mut server = Server::launch(Kind::Roo, &data, 11_000, &[&line])?;
        let status = server.await_end()?;
        let output = server.output();
        let text = format!("the keytab has no key of {SERVICE}, only of {ALICE}");
        ensure!(
            status.code() == Some(1) && output.contains(&text),
            "{status}: {output}"
        );
        Ok(())
    }

    /// Our client logs in with a keytab, and with the ticket of `kinit`.
    fn our_client(&self, server: &Server) -> Result<()> {
        let cache = self.kdc.kinit(ALICE, &self.alice_keys, "alice.cache")?;
        let keytab = Source::Keytab {
            path: self.bob_keys.clone(),
            client: Principal::parse(BOB)?,
        };
        let robert = "robert/host1.example.com@EXAMPLE.COM";
        for (source, id) in [(Source::Cache(cache), ALICE), (keytab, robert)] {
            let mut session = Session::open(server.address)?;
            let error = log_in(&mut session, self.ticket(&source, SERVICE)?, now()?)?;
            ensure!(error == code::OK, "{id} can't log in: {error}");
            ensure!(own_id(&mut session, id)? == id, "{id} isn't the id");
        }
        Ok(())
    }

    fn ticket(&self, source: &Source, service: &str) -> Result<Credential> {
        let service = Principal::parse(service)?;
        let mut random = Random::new(seed());
        Ok(system::ticket(
            &self.conf,
            source,
            &service,
            now()?,
            &mut random,
        )?)
    }

    /// Logins that both servers refuse.
    fn wrong_logins(&self, server: &Server) -> Result<()> {
        let source = Source::Cache(self.directory.join("kdc/alice.cache"));
        let ticket = self.ticket(&source, SERVICE)?;
        let other = self.ticket(&source, "zookeeper/other@EXAMPLE.COM")?;
        let hour = Duration::from_secs(3600);
        let now = now()?;
        let mut random = Random::new(seed());
        let file = fs::read(&self.server_keys)?;
        let keys = Keytab::parse(&file)?.for_principal(&Principal::parse(SERVICE)?)?;
        let issuer = Issuer::with_key_of(&keys).context("the server has no key")?;
        let alice = Principal::parse(ALICE)?;
        let expired = issuer.issue(&alice, (now - hour * 2, now - hour), &mut random)?;
        let wrong = [
            ("a ticket for another service", other, now),
            ("an expired ticket", expired, now),
            ("a clock that's ahead", ticket.clone(), now + hour),
            ("a clock that's behind", ticket.clone(), now - hour),
        ];
        for (what, ticket, now) in wrong {
            let mut session = Session::open(server.address)?;
            let error = log_in(&mut session, ticket, now)?;
            ensure!(error == code::AUTH_FAILED, "{what}: {error}");
            ensure!(
                session.exists("/").is_err(),
                "{what}: the connection stays open"
            );
        }
        // A recorded login can't be repeated.
        let mut client = ClientExchange::gssapi(ticket, now, seed());
        let Step::Continue(token) = client.step(b"")? else {
            anyhow::bail!("the client has no token");
        };
        for (token, error) in [
            (token.as_slice(), code::OK),
            (token.as_slice(), code::AUTH_FAILED),
            (&token[..token.len() / 2], code::AUTH_FAILED),
            (b"\x60\x80\x06", code::AUTH_FAILED),
        ] {
            let mut session = Session::open(server.address)?;
            let reply = session.call(op::SASL, &Encoder::new().buffer(Some(token)).0)?;
            ensure!(reply.error == error, "{} instead of {error}", reply.error);
        }
        Ok(())
    }

    /// Java's client, with a keytab and with a ticket, and kazoo.
    fn other_clients(&self, server: &Server) -> Result<()> {
        let cache = self.directory.join("kdc/alice.cache");
        let jaas = self.directory.join("client.conf");
        let ticket = format!(
            "Cache {{ com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true \
             ticketCache=\"{}\"; }};\n",
            cache.display()
        );
        fs::write(&jaas, section("Client", BOB, &self.bob_keys) + &ticket)?;
        for (section, id) in [
            ("Client", "sasl: robert/host1.example.com@EXAMPLE.COM"),
            ("Cache", "sasl: alice@EXAMPLE.COM"),
        ] {
            let mut java = apache::java();
            java.arg("-cp").arg(apache::class_path()?).args([
                format!("-Djava.security.auth.login.config={}", jaas.display()),
                format!(
                    "-Djava.security.krb5.conf={}",
                    self.kdc.krb5_conf().display()
                ),
                format!("-Dzookeeper.sasl.clientconfig={section}"),
                "org.apache.zookeeper.ZooKeeperMain".into(),
                "-server".into(),
                format!("localhost:{}", server.address.port()),
                "whoami".into(),
            ]);
            expect(&mut java, id)?;
        }
        // Only these clients may read the nodes that ours has created.
        for (variables, path) in [
            (
                [
                    ("ROO_KERBEROS", "true".into()),
                    ("KRB5CCNAME", cache.clone()),
                ],
                "/alice@EXAMPLE.COM",
            ),
            (
                [
                    ("ROO_CLIENT_CONFIGURATION", self.java_properties(&jaas)?),
                    ("KRB5CCNAME", "/none".into()),
                ],
                "/robert-host1.example.com@EXAMPLE.COM",
            ),
        ] {
            let mut roo = Command::new(roo_binary());
            roo.args([
                "get",
                path,
                "--server",
                &format!("localhost:{}", server.address.port()),
            ]);
            roo.env("KRB5_CONFIG", self.kdc.krb5_conf()).envs(variables);
            expect(&mut roo, &String::from_utf8_lossy(SECRET))?;
        }
        let mut python = Command::new(programs::python_with_kerberos()?);
        python.arg(root().join("tests/e2e/clients/kazoo/ticket.py"));
        python.arg(format!("localhost:{}", server.address.port()));
        python.env("KRB5_CONFIG", self.kdc.krb5_conf());
        python.env("KRB5CCNAME", &cache);
        expect(&mut python, ALICE)
    }

    /// A configuration file of a Java client.
    fn java_properties(&self, jaas: &Path) -> Result<PathBuf> {
        let path = self.directory.join("client.properties");
        let line = format!("java.security.auth.login.config={}\n", jaas.display());
        fs::write(&path, line)?;
        Ok(path)
    }

    /// The server reads its keytab again when it changes.
    fn new_keys(&self, server: &Server) -> Result<()> {
        let path = self.server_keys.display();
        self.kdc.admin(&format!("ktadd -k {path} {SERVICE}\n"))?;
        let cache = self.kdc.kinit(ALICE, &self.alice_keys, "new.cache")?;
        let ticket = self.ticket(&Source::Cache(cache), SERVICE)?;
        wait_until("the new key works", || {
            let mut session = Session::open(server.address)?;
            Ok(log_in(&mut session, ticket.clone(), now()?)? == code::OK)
        })
    }
}

fn expect(command: &mut Command, text: &str) -> Result<()> {
    let output = output_of(command)?;
    ensure!(
        output.contains(text),
        "{command:?} doesn't say {text:?}:\n{output}"
    );
    Ok(())
}

/// Logs in, and returns the error code of the server's last answer.
fn log_in(session: &mut Session, ticket: Credential, now: Duration) -> Result<i32> {
    let mut client = ClientExchange::gssapi(ticket, now, seed());
    let mut challenge = Vec::new();
    loop {
        let (token, is_last) = match client.step(&challenge)? {
            Step::Continue(token) => (token, false),
            Step::Done { token, .. } => (token.unwrap_or_default(), true),
        };
        let reply = session.call(op::SASL, &Encoder::new().buffer(Some(&token)).0)?;
        if reply.error != code::OK || is_last {
            return Ok(reply.error);
        }
        challenge = Decoder(&reply.body).buffer()?.unwrap_or_default().to_vec();
    }
}

/// The id that the server puts into an access control list for `auth`.
fn own_id(session: &mut Session, name: &str) -> Result<String> {
    let path = format!("/{}", name.replace('/', "-"));
    let acl = Encoder::new().int(1).int(31).text("auth").text("");
    let body = Encoder::new()
        .text(&path)
        .buffer(Some(SECRET))
        .raw(&acl.0)
        .int(0);
    let reply = session.call(op::CREATE, &body.0)?;
    ensure!(reply.error == code::OK, "create {path}: {}", reply.error);
    let reply = session.call(op::GET_ACL, &Encoder::new().text(&path).0)?;
    let mut list = Decoder(&reply.body);
    let (count, _permissions) = (list.int()?, list.int()?);
    let (scheme, id) = (list.text()?, list.text()?);
    ensure!(
        count == 1 && scheme == "sasl",
        "{count} entries, {scheme}:{id}"
    );
    Ok(id)
}

#[allow(clippy::disallowed_methods)] // Tickets need the real time.
fn now() -> Result<Duration> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?)
}

fn seed() -> [u8; 32] {
    let mut random = roo_testkit::random::Random::new(roo_testkit::random::fresh_seed());
    std::array::from_fn(|_| u8::try_from(random.below(256)).unwrap_or_default())
}
