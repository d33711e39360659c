//! Clients that log in with SASL. The outcomes are those of a genuine server with the same keys.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;
use std::time::Instant;

use roo_base::clock::Clock;
use roo_config::parse::Settings;
use roo_kerberos::initiator::Credential;
use roo_kerberos::issuer::Issuer;
use roo_kerberos::key::EncryptionType;
use roo_kerberos::principal::Principal;
use roo_kerberos::random::Random;
use roo_proto::op_code;
use roo_sasl::{ClientExchange, Credentials, Service, Step};
use roo_server::security::login_throttle::DELAY;
use roo_server::testing::TestServer;
use roo_testkit::wait::await_true;
use roo_testkit::wire::{self, Decoder, Encoder, code, op};

use crate::client::{call, log_in, next, serve, session, wait_for};

const PROVIDER: &str = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
const REQUIRE_SASL_AUTH: i32 = -124;
const INVALID_ACL: i32 = -114;

/// A server with these keys, and with the users super, root and bob.
fn with_users(keys: &[&str]) -> (TestServer, SocketAddr) {
    let users = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required\n\
                 user_super=\"adminsecret\" user_root=\"rootsecret\" user_bob=\"bobsecret\"; };";
    with_logins(users, keys)
}

/// A server with these keys and this JAAS file.
fn with_logins(logins: &str, keys: &[&str]) -> (TestServer, SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let jaas = dir.path().join("jaas.conf");
    fs::write(&jaas, logins).unwrap();
    let mut settings = Settings::default();
    let text = format!("dataDir={}\n{}", dir.path().display(), keys.join("\n"));
    settings.read_text("zoo.cfg", text.as_bytes()).unwrap();
    let jaas = format!("java.security.auth.login.config={}", jaas.display());
    settings.argument(&jaas).unwrap();
    let config = settings.config().unwrap();
    assert_eq!(settings.warnings, Vec::<String>::new());
    serve(|it| it.auth = config.auth)
}

struct Client(wire::Client);

impl Client {
    fn new(address: SocketAddr) -> Self {
        Self(session(address))
    }

    fn logged_in(address: SocketAddr, user: &str, password: &str) -> Self {
        let mut client = Self::new(address);
        assert_eq!(client.log_in(user, password), code::OK);
        client
    }

    fn sasl(&mut self, token: &[u8]) -> (i32, Option<Vec<u8>>) {
        let body = Encoder::new().buffer(Some(token));
        let reply = self.0.call(1, op_code::SASL, &body.0).unwrap();
        let token = Decoder(&reply.body).buffer().unwrap();
        (reply.error, token.map(<[u8]>::to_vec))
    }

    /// Logs in, and returns the error code of the last reply.
    fn log_in_with(&mut self, mut exchange: ClientExchange) -> i32 {
        let mut token = Vec::new();
        loop {
            match exchange.step(&token).unwrap() {
                Step::Done { token, .. } => {
                    return token.map_or(code::OK, |token| self.sasl(&token).0);
                }
                Step::Continue(response) => match self.sasl(&response) {
                    (code::OK, Some(next)) => token = next,
                    (error, next) => {
                        assert_eq!(next, None);
                        return error;
                    }
                },
            }
        }
    }

    fn log_in(&mut self, user: &str, password: &str) -> i32 {
        let login = credentials(user, password);
        self.log_in_with(ClientExchange::digest_md5(Service::CLIENTS, login, [2; 32]))
    }

    /// The identities, as SCHEME:NAME.
    fn ids(&mut self) -> Vec<String> {
        let reply = self.0.call(2, op_code::WHO_AM_I, &[]).unwrap();
        let mut body = Decoder(&reply.body);
        let count = body.int().unwrap();
        let mut id = || format!("{}:{}", body.text().unwrap(), body.text().unwrap());
        (0..count).map(|_| id()).collect()
    }

    /// Creates a node on which the identity has all permissions.
    fn create(&mut self, path: &str, scheme: &str, id: &str) -> i32 {
        let body = wire::create_with_acl(path, b"1", &[(31, scheme, id)], 0);
        call(&mut self.0, op::CREATE, &body)
    }

    fn get(&mut self, path: &str) -> i32 {
        call(&mut self.0, op::GET_DATA, &wire::read(path))
    }

    fn is_closed(&mut self) -> bool {
        self.0.receive().unwrap().is_none()
    }
}

fn credentials(user: &str, password: &str) -> Credentials {
    Credentials {
        user: user.into(),
        password: password.into(),
    }
}

#[test]
fn users_get_access_by_their_names() {
    let (_server, address) = with_users(&[PROVIDER]);
    let mut bob = Client::logged_in(address, "bob", "bobsecret");
    assert_eq!(bob.ids(), ["sasl:bob", "ip:127.0.0.1"]);
    assert_eq!(bob.create("/bob", "sasl", "bob"), code::OK);
    assert_eq!(bob.create("/auth", "auth", ""), code::OK);
    assert_eq!(bob.create("/odd", "sasl", "a b"), code::OK);
    assert_eq!(bob.get("/auth"), code::OK);

    let mut nobody = Client::new(address);
    assert_eq!(nobody.ids(), ["ip:127.0.0.1"]);
    assert_eq!(nobody.get("/bob"), code::NO_AUTH);
    assert_eq!(nobody.create("/n", "auth", ""), INVALID_ACL);

    let mut root = Client::logged_in(address, "super", "adminsecret");
    for path in ["/bob", "/auth", "/odd"] {
        assert_eq!(root.get(path), code::OK);
    }
}

#[test]
fn scram_is_a_login_too() {
    let (_server, address) = with_users(&[PROVIDER]);
    let login = |password| ClientExchange::scram_sha_256(credentials("bob", password), [2; 32]);
    let mut bob = Client::new(address);
    assert_eq!(bob.log_in_with(login("bobsecret")), code::OK);
    assert_eq!(bob.ids(), ["sasl:bob", "ip:127.0.0.1"]);
    let mut eve = Client::new(address);
    assert_eq!(eve.log_in_with(login("guess")), code::AUTH_FAILED);
    assert!(eve.is_closed());
}

#[test]
fn kerberos_keys_can_be_replaced_while_the_server_runs() {
    let dir = tempfile::tempdir().unwrap();
    let keytab = dir.path().join("zk.keytab");
    let mut random = Random::new([1; 32]);
    let service = Principal::parse("zookeeper/a.example.com@X").unwrap();
    let mut issuer = Issuer::new(service, EncryptionType::Aes256Sha1, &mut random);
    fs::write(&keytab, issuer.keytab()).unwrap();
    let login = format!(
        "Server {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
         keyTab=\"{}\" principal=\"zookeeper/_HOST@X\"; }};",
        keytab.display()
    );
    let keys = [
        PROVIDER,
        "kerberos.removeRealmFromPrincipal=true",
        "java.security.krb5.realm=X",
    ];
    let (_server, address) = with_logins(&login, &keys);

    let now = Duration::from_millis(Clock::new().wall().0.try_into().unwrap());
    let alice = Principal::parse("alice@X").unwrap();
    let hour = Duration::from_secs(3600);
    let mut ticket = |issuer: &Issuer| {
        issuer
            .issue(&alice, (now, now + hour), &mut random)
            .unwrap()
    };
    let old = ticket(&issuer);
    let old_keys = issuer.keytab();
    issuer.version = 2;
    issuer.key = old.key.clone();
    let new = ticket(&issuer);
    let log_in = |ticket: &Credential, seed| {
        let mut client = Client::new(address);
        let exchange = ClientExchange::gssapi(ticket.clone(), now, [seed; 32]);
        let error = client.log_in_with(exchange);
        (error, client)
    };
    let (error, mut client) = log_in(&old, 1);
    assert_eq!((error, client.ids()[0].as_str()), (code::OK, "sasl:alice"));
    let (error, mut client) = log_in(&new, 2);
    assert_eq!(error, code::AUTH_FAILED);
    assert!(client.is_closed());
    // As ktadd does, which keeps the old keys.
    fs::write(&keytab, [&old_keys, &issuer.keytab()[2..]].concat()).unwrap();
    await_true("the new key is used", || log_in(&new, 3).0 == code::OK);
    assert_eq!(log_in(&old, 4).0, code::OK);
    // Logins don't wait for a file whose content doesn't arrive.
    let pipe = dir.path().join("pipe");
    roo_testkit::disk::make_pipe(&pipe).unwrap();
    let _writer = fs::File::options()
        .read(true)
        .write(true)
        .open(&pipe)
        .unwrap();
    fs::rename(&pipe, &keytab).unwrap();
    assert_eq!(log_in(&new, 5).0, code::OK);
}

#[test]
fn a_failed_login_ends_the_connection() {
    let (_server, address) = with_users(&[PROVIDER]);
    for (user, password) in [("bob", "guess"), ("nobody", "bobsecret")] {
        let mut client = Client::new(address);
        assert_eq!(client.log_in(user, password), code::AUTH_FAILED);
        assert!(client.is_closed());
    }
    // A login can't be repeated either.
    let mut bob = Client::logged_in(address, "bob", "bobsecret");
    assert_eq!(bob.sasl(b""), (code::AUTH_FAILED, None));
    assert!(bob.is_closed());
    wait_for(address, "auth_failed_count", |n| n == 3);
}

#[test]
fn guesses_are_slowed_down_but_the_right_password_is_accepted() {
    let (_server, address) = with_users(&[PROVIDER]);
    let began = Instant::now();
    for guess in 0..12 {
        assert_eq!(
            Client::new(address).log_in("root", &guess.to_string()),
            code::AUTH_FAILED
        );
    }
    assert_eq!(Client::new(address).log_in("root", "rootsecret"), code::OK);
    assert!(began.elapsed() >= 2 * DELAY);
}

#[test]
fn clients_can_stay_after_a_failed_login() {
    let (_server, address) = with_users(&[PROVIDER, "allowSaslFailedClients=true"]);
    let mut eve = Client::logged_in(address, "bob", "guess");
    for _ in 0..3 {
        assert_eq!(eve.sasl(b""), (code::OK, None));
    }
    assert_eq!(eve.ids(), ["ip:127.0.0.1"]);
    // The repetitions aren't logged.
    wait_for(address, "auth_failed_count", |n| n == 1);
}

#[test]
fn clients_can_be_required_to_log_in() {
    for key in [
        "sessionRequireClientSASLAuth=true",
        "enforce.auth.enabled=true\nenforce.auth.schemes=sasl",
    ] {
        let keys = [PROVIDER, "allowSaslFailedClients=true", key];
        let (_server, address) = with_users(&keys);
        let mut nobody = Client::new(address);
        assert_eq!(nobody.get("/"), REQUIRE_SASL_AUTH);
        assert!(nobody.is_closed());
        let mut eve = Client::new(address);
        assert_eq!(eve.log_in("bob", "guess"), REQUIRE_SASL_AUTH);
        assert!(eve.is_closed());
        let mut bob = Client::logged_in(address, "bob", "bobsecret");
        assert_eq!(bob.get("/"), code::OK);
    }
}

#[test]
fn one_of_several_schemes_is_enough() {
    let enforced = "enforce.auth.enabled=true\nenforce.auth.schemes=sasl, digest";
    let (_server, address) = with_users(&[PROVIDER, enforced]);
    let mut client = Client::new(address);
    log_in(&mut client.0, "a:b");
    assert_eq!(client.get("/"), code::OK);
}

#[test]
fn super_users_may_do_everything() {
    let keys = [PROVIDER, "superUser=root", "superUser.2=bob"];
    let (_server, address) = with_users(&keys);
    let mut digest = Client::new(address);
    assert_eq!(digest.create("/d", "digest", "a:b"), code::OK);
    for (user, password, found) in [
        ("root", "rootsecret", code::OK),
        ("bob", "bobsecret", code::OK),
        // Its name only counts for nodes of other SASL users.
        ("super", "adminsecret", code::NO_AUTH),
    ] {
        let mut client = Client::logged_in(address, user, password);
        let is_super = client.ids().contains(&"super:".to_owned());
        assert_eq!((is_super, client.get("/d")), (found == code::OK, found));
    }
}

#[test]
fn a_key_replaces_the_password_of_the_user_super() {
    let keys = [PROVIDER, "SASLAuthenticationProvider.superPassword=other"];
    let (_server, address) = with_users(&keys);
    assert_eq!(Client::new(address).log_in("super", "other"), code::OK);
    assert_eq!(
        Client::new(address).log_in("super", "adminsecret"),
        code::AUTH_FAILED
    );
}

#[test]
fn an_id_can_stand_for_every_user() {
    let (_server, address) = with_users(&[PROVIDER, "letAnySaslUserDoX=any"]);
    let mut nobody = Client::new(address);
    assert_eq!(nobody.create("/x", "sasl", "any"), code::OK);
    assert_eq!(nobody.get("/x"), code::NO_AUTH);
    let mut bob = Client::logged_in(address, "bob", "bobsecret");
    assert_eq!(bob.get("/x"), code::OK);
}

#[test]
fn a_server_without_a_jaas_file_answers_without_a_token() {
    let (_server, address) = serve(|_| {});
    let mut client = Client::new(address);
    assert_eq!(client.sasl(b""), (code::OK, None));
    assert_eq!(client.ids(), ["ip:127.0.0.1"]);
}

#[test]
fn clients_of_other_ensembles_are_turned_away() {
    let provider = "authProvider.2=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider";
    let keys = [PROVIDER, provider, "ensembleAuthName=blue, green"];
    let (_server, address) = with_users(&keys);
    let name = |name: &[u8]| Encoder::new().int(0).text("ensemble").buffer(Some(name));
    for expected in ["green", ""] {
        let mut client = Client::new(address);
        let reply = client.0.call(-4, op::AUTH, &name(expected.as_bytes()).0);
        assert_eq!(reply.unwrap().error, code::OK);
        assert_eq!(client.ids(), ["ip:127.0.0.1"]);
    }
    let mut client = Client::new(address);
    client.0.send(-4, op::AUTH, &name(b"red").0).unwrap();
    assert!(client.is_closed());
    for count in ["success", "skip", "fail"] {
        let name = format!("ensemble_auth_{count}");
        wait_for(address, &name, |n| n == 1);
    }
}

/// The frames in which a genuine server refuses a login, after their length.
#[test]
fn refusals_are_those_of_a_genuine_server() {
    let (_server, address) = with_users(&[PROVIDER]);
    let mut client = session(address);
    let token = |text: &[u8]| Encoder::new().buffer(Some(text)).0;
    client.send(1, op_code::SASL, &token(b"")).unwrap();
    assert_eq!(next(&mut client).error, code::OK);
    client
        .send(2, op_code::SASL, &token(b"username=\"bob\""))
        .unwrap();
    let refusal = client.receive().unwrap().unwrap();
    let hex: String = hex::encode(refusal);
    assert_eq!(hex, "000000020000000000000000ffffff8dffffffff");
    assert_eq!(client.receive().unwrap(), None);
}

/// A server whose JAAS file is in the directory, and has these options and the user ann.
fn with_jaas_file(options: &str) -> (TestServer, SocketAddr, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    write_users(&dir, options);
    let mut settings = Settings::default();
    let text = format!(
        "dataDir={0}\n{PROVIDER}\njava.security.auth.login.config={0}/jaas.conf\n\
         loginThrottle.enabled=false\nSASLAuthenticationProvider.superPassword=replaced",
        dir.path().display()
    );
    settings.read_text("zoo.cfg", text.as_bytes()).unwrap();
    let config = settings.config().unwrap();
    let (server, address) = serve(|it| it.auth = config.auth);
    (server, address, dir)
}

fn write_users(dir: &tempfile::TempDir, options: &str) {
    let text = format!(
        "Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required \
         user_ann=\"${{file.separator}}\" user_super=\"x\" {options}; }};"
    );
    fs::write(dir.path().join("jaas.conf"), text).unwrap();
}

#[test]
fn a_password_that_leaves_the_jaas_file_stops_working_and_the_others_go_on() {
    let (_server, address, dir) = with_jaas_file("user_bob=\"old\" user_eve=\"old\"");
    let mut ann = Client::logged_in(address, "ann", "/");
    let mut root = Client::logged_in(address, "super", "replaced");
    let former = ["bob", "eve"].map(|user| Client::logged_in(address, user, "old"));
    let mut slow = Client::new(address);
    let login = credentials("eve", "old");
    let mut begun = ClientExchange::digest_md5(Service::CLIENTS, login, [2; 32]);
    begun.step(&[]).unwrap();
    let Step::Continue(answer) = begun.step(&slow.sasl(&[]).1.unwrap()).unwrap() else {
        unreachable!()
    };

    write_users(&dir, "user_bob=\"new\"");
    let scram = |user, password| {
        let exchange = ClientExchange::scram_sha_256(credentials(user, password), [2; 32]);
        Client::new(address).log_in_with(exchange)
    };
    await_true("the new password works", || scram("bob", "new") == code::OK);
    for (user, password) in [("bob", "old"), ("eve", "old"), ("super", "x")] {
        assert_ne!(scram(user, password), code::OK, "{user}");
        assert_ne!(Client::new(address).log_in(user, password), code::OK);
    }
    assert_ne!(slow.sasl(&answer).0, code::OK);
    for mut client in former {
        assert!(client.is_closed());
    }
    assert_eq!([ann.get("/"), root.get("/")], [code::OK; 2]);
    Client::logged_in(address, "ann", "/");
}

#[test]
fn a_jaas_file_that_is_being_rewritten_locks_nobody_out() {
    let (_server, address, dir) = with_jaas_file("");
    let mut ann = Client::logged_in(address, "ann", "/");
    let file = dir.path().join("jaas.conf");
    for (text, problem) in [
        (Some(""), "it's empty"),
        (Some("Server {"), "line 1"),
        (None, "No such file"),
    ] {
        text.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text))
            .unwrap();
        let line = format!("{}: {problem}", file.display());
        await_true(&line, || roo_server::testing::has_logged(&line));
        assert_eq!(ann.get("/"), code::OK);
        Client::logged_in(address, "ann", "/");
    }
    fs::write(&file, "// Nobody may log in.").unwrap();
    await_true("ann is refused", || {
        Client::new(address).log_in("ann", "/") != code::OK
    });
}
