//! Servers that log in to each other with Kerberos. Each has its own host, `127.0.0.ID`, and so its own
//! principal.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use roo_testkit::cluster::Role;
use roo_testkit::kdc::{Kdc, REALM};
use roo_testkit::servers::Kind;
use roo_testkit::wait::await_true;

use super::section;
use crate::scenario::{Ensemble, Scenario};

const LINES: &[&str] = &[
    "quorum.auth.enableSasl=true",
    "quorum.auth.learnerRequireSasl=true",
    "quorum.auth.serverRequireSasl=true",
    "quorum.auth.kerberos.servicePrincipal=zookeeper/_HOST",
    "audit.enable=true",
    // Such rules are only for clients. This one would turn a stranger into a server.
    "security.auth_to_local=RULE:[2:$1](hdfs)s/.*/zookeeper/ DEFAULT",
];

/// Principals with valid tickets, and why they aren't servers.
const STRANGERS: [(&str, &str); 3] = [
    ("mallory", "a principal of the form SERVICE/HOST"),
    ("zookeeper/elsewhere", "names the host elsewhere"),
    ("hdfs/127.0.0.3", "the same service and realm"),
];

pub(super) fn run() -> Result<()> {
    let scenario = Scenario::new().settings(LINES).stopped();
    scenario.run("kerberos-servers", |ensemble| {
        let mut realm = Realm::new(ensemble)?;
        realm.strangers_are_refused()?;
        realm.elections_need_no_kdc()?;
        realm.a_server_gets_a_new_key()?;
        realm.tickets_are_renewed()
    })?;
    let kinds = [Kind::Roo, Kind::Apache, Kind::Roo].map(|kind| (kind, Role::Participant));
    scenario.roles(&kinds).run("kerberos-mixed", |ensemble| {
        let mut realm = Realm::new(ensemble)?;
        realm.either_kind_leads()?;
        realm.a_stranger_with_apaches_server_is_refused()
    })
}

/// A KDC and three servers.
struct Realm<'e> {
    ensemble: &'e mut Ensemble,
    kdc: Kdc,
    keytabs: Vec<PathBuf>,
}

fn principal(server: usize) -> String {
    format!("zookeeper/127.0.0.{}@{REALM}", server + 1)
}

impl<'e> Realm<'e> {
    fn new(ensemble: &'e mut Ensemble) -> Result<Self> {
        for member in &mut ensemble.cluster.members {
            for (id, line) in (1..).zip(&mut member.list) {
                *line = line.replace("127.0.0.1", &format!("127.0.0.{id}"));
            }
        }
        let kdc = Kdc::start(&ensemble.dir.join("kdc"))?;
        let keytab = |server| kdc.keytab(&format!("{server}.keytab"), &[&principal(server)]);
        Ok(Self {
            keytabs: ensemble.servers().map(keytab).collect::<Result<_>>()?,
            ensemble,
            kdc,
        })
    }

    fn launch(&mut self, server: usize) -> Result<()> {
        let keytab = self.keytabs[server].clone();
        self.launch_as(server, &principal(server), &keytab)
    }

    /// Starts a server at a member's address, but with the keys of another principal.
    fn launch_stranger(&mut self, server: usize, name: &str) -> Result<()> {
        let file = format!("{}.keytab", name.replace('/', "-"));
        let keytab = self.kdc.keytab(&file, &[name])?;
        self.launch_as(server, name, &keytab)
    }

    fn launch_as(&mut self, server: usize, name: &str, keytab: &Path) -> Result<()> {
        let jaas = self.ensemble.dir.join(format!("{server}.jaas"));
        let sections = ["QuorumServer", "QuorumLearner"].map(|it| section(it, name, keytab));
        fs::write(&jaas, sections.concat())?;
        self.ensemble.cluster[server].launch(&[
            &format!("java.security.auth.login.config={}", jaas.display()),
            &format!("java.security.krb5.conf={}", self.kdc.krb5_conf().display()),
        ])
    }

    /// Waits until all running servers serve, and writes through each of them.
    fn write(&mut self) -> Result<()> {
        self.ensemble.check_service(&self.ensemble.members())
    }

    /// Waits until a server's audit log has this many lines about its own login.
    fn await_audit(&self, server: usize, operation: &str, result: &str, count: usize) {
        let file = self.ensemble.cluster[server].data_dir().join("audit.log");
        let user = principal(server);
        let line = format!("user={user}\toperation={operation}\tresult={result}");
        let found = || fs::read_to_string(&file).unwrap_or_default();
        await_true(&line, || found().matches(&line).count() >= count);
    }

    fn strangers_are_refused(&mut self) -> Result<()> {
        for (name, reason) in STRANGERS {
            // A server logs the refusal of a caller only once a minute, unless it restarts.
            self.launch(0)?;
            self.launch(1)?;
            self.launch_stranger(2, name)?;
            for server in [0, 1] {
                self.ensemble
                    .await_log(server, &["is refused: it has logged in as", name, reason])?;
            }
            self.ensemble
                .await_log(2, &["refuses the login of this server"])?;
            self.ensemble.cluster.await_leader()?;
            let mode = self.ensemble.cluster[2].mode();
            ensure!(mode.is_none(), "{name} serves as {mode:?}");
            self.ensemble.cluster.kill_all()?;
        }
        println!("strangers with valid tickets are refused");
        Ok(())
    }

    fn elections_need_no_kdc(&mut self) -> Result<()> {
        for server in 0..3 {
            let data = self.ensemble.cluster[server].data_dir();
            fs::remove_dir_all(data)?;
            self.launch(server)?;
        }
        self.write()?;
        for server in 0..3 {
            self.await_audit(server, "login", "success", 2);
        }
        self.kdc.kill()?;
        let leader = self.ensemble.cluster.await_leader()?;
        self.ensemble.cluster[leader].stop()?;
        self.await_audit(leader, "logout", "success", 1);
        self.ensemble.cluster.await_leader()?;
        self.write()?;
        self.launch(leader)?;
        let texts = ["without a Kerberos ticket", "no KDC of the realm"];
        self.ensemble.await_log(leader, &texts)?;
        self.await_audit(leader, "login", "failure", 1);
        self.kdc.restart()?;
        self.write()?;
        println!(
            "a leader is elected while the KDC is down, and a server that starts waits for it"
        );
        Ok(())
    }

    /// The leader's tickets for the server are worthless afterwards, because the old key is gone.
    fn a_server_gets_a_new_key(&mut self) -> Result<()> {
        let leader = self.ensemble.cluster.await_leader()?;
        let server = (leader + 1) % 3;
        self.ensemble.cluster[server].kill()?;
        let (keytab, name) = (&self.keytabs[server], principal(server));
        fs::remove_file(keytab)?;
        let command = format!("ktadd -k {} {name}\n", keytab.display());
        self.kdc.admin(&command)?;
        self.launch(server)?;
        self.await_audit(leader, "ticketRenewal", "success", 1);
        self.write()?;
        println!("tickets for an old key are replaced");
        Ok(())
    }

    fn tickets_are_renewed(&mut self) -> Result<()> {
        let server = (self.ensemble.cluster.await_leader()? + 1) % 3;
        self.ensemble.cluster[server].kill()?;
        fs::remove_file(self.ensemble.cluster[server].data_dir().join("audit.log"))?;
        let command = format!("modprinc -maxlife \"3 seconds\" {}\n", principal(server));
        self.kdc.admin(&command)?;
        self.launch(server)?;
        self.write()?;
        self.await_audit(server, "ticketRenewal", "success", 4);
        self.kdc.kill()?;
        self.await_audit(server, "ticketRenewal", "failure", 1);
        self.ensemble
            .await_log(server, &["cannot renew the Kerberos ticket"])?;
        // Without the KDC, it can't rejoin once its ticket has expired.
        self.ensemble.excused = vec![server];
        println!("tickets are renewed");
        Ok(())
    }

    fn either_kind_leads(&mut self) -> Result<()> {
        // Of two servers with the same data, the one with the larger id wins.
        self.launch(0)?;
        self.launch(1)?;
        self.ensemble.cluster[1].await_mode("leader")?;
        self.launch(2)?;
        self.write()?;
        self.ensemble.cluster[1].kill()?;
        self.ensemble.cluster.await_leader()?;
        self.ensemble.cluster[1].restart()?;
        self.ensemble.cluster[1].await_mode("follower")?;
        self.write()?;
        println!("Apache's server and ours log in to each other, with either one as the leader");
        // The next launch empties the log of Apache's server.
        self.ensemble.check_logs()
    }

    fn a_stranger_with_apaches_server_is_refused(&mut self) -> Result<()> {
        let [_, (name, reason), _] = STRANGERS;
        self.ensemble.cluster[1].kill()?;
        self.launch_stranger(1, name)?;
        for server in [0, 2] {
            self.ensemble
                .await_log(server, &["is refused: it has logged in as", name, reason])?;
        }
        let mode = self.ensemble.cluster[1].mode();
        ensure!(mode.is_none(), "{name} serves as {mode:?}");
        // Its log is full of failed logins.
        self.ensemble.cluster[1].kill()?;
        self.launch(1)?;
        self.write()?;
        println!("a stranger that runs Apache's server is refused");
        Ok(())
    }
}
