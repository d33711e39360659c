//! Servers of both kinds change to TLS and to logins one by one, while clients write, and use
//! several addresses.

use std::fs;
use std::path::Path;

use anyhow::Result;
use roo_testkit::kdc::Kdc;
use roo_testkit::writers::Writers;

use super::LOAD;
use crate::certificates::Certificates;
use crate::kerberos::section;
use crate::peer_tls::STEPS;
use crate::scenario::Ensemble;
use crate::stores::{PASSWORD, keytool, openssl};

/// Separates what a scenario has added to a server's zoo.cfg.
const MARK: &str = "# Added by the test\n";

/// The keys of each step to logins.
const LOGINS: &[(&str, &[&str])] = &[
    ("accept logins", &["quorum.auth.enableSasl=true"]),
    (
        "log in",
        &[
            "quorum.auth.enableSasl=true",
            "quorum.auth.learnerRequireSasl=true",
        ],
    ),
    (
        "require logins",
        &[
            "quorum.auth.enableSasl=true",
            "quorum.auth.learnerRequireSasl=true",
            "quorum.auth.serverRequireSasl=true",
        ],
    ),
];

const JAAS: &str = r#"QuorumServer {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_zk="quorum-secret";
};
QuorumLearner {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="zk"
    password="quorum-secret";
};
"#;

pub(super) fn tls(ensemble: &mut Ensemble) -> Result<()> {
    let dir = ensemble.dir.clone();
    make_stores(&dir)?;
    change(ensemble, STEPS, |step, server| {
        // Each server uses every kind of file once.
        let (kind, password) = [("jks", true), ("p12", true), ("pem", false)][(step + server) % 3];
        let mut lines = Vec::new();
        for (store, file) in [("keyStore", "server"), ("trustStore", "ca")] {
            let path = dir.join(file).with_extension(kind);
            lines.push(format!("ssl.quorum.{store}.location={}", path.display()));
            if password {
                lines.push(format!("ssl.quorum.{store}.password={PASSWORD}"));
            }
        }
        lines
    })
}

pub(super) fn sasl(ensemble: &mut Ensemble) -> Result<()> {
    let jaas = ensemble.dir.join("jaas.conf");
    fs::write(&jaas, JAAS)?;
    change(ensemble, LOGINS, |_, _| {
        vec![
            format!("java.security.auth.login.config={}", jaas.display()),
            // Apache's servers don't use MD5 in this mode.
            "fips-mode=false".to_owned(),
        ]
    })
}

pub(super) fn kerberos(ensemble: &mut Ensemble) -> Result<()> {
    let dir = ensemble.dir.clone();
    let kdc = Kdc::start(&dir.join("kdc"))?;
    let (service, learner) = ("zkquorum/127.0.0.1", "learner/127.0.0.1");
    let keytab = kdc.keytab("servers.keytab", &[service, learner])?;
    let sections = [("QuorumServer", service), ("QuorumLearner", learner)];
    let sections = sections.map(|(name, principal)| section(name, principal, &keytab));
    let jaas = dir.join("jaas.conf");
    fs::write(&jaas, sections.concat())?;
    change(ensemble, LOGINS, |_, _| {
        vec![
            format!("java.security.auth.login.config={}", jaas.display()),
            format!("java.security.krb5.conf={}", kdc.krb5_conf().display()),
            "quorum.auth.kerberos.servicePrincipal=zkquorum/_HOST".to_owned(),
        ]
    })
}

/// Every server listens on two addresses, and all begin again with new data: in use, a list of
/// servers is changed in other ways.
pub(super) fn addresses(ensemble: &mut Ensemble) -> Result<()> {
    for member in &mut ensemble.cluster.members {
        member.kill()?;
        member.wipe()?;
        let path = member.config_file();
        let text = fs::read_to_string(&path)?;
        let lines = text.lines().map(|line| match line.split_once('=') {
            Some((key, address)) if key.starts_with("server.") => {
                let (ports, role) = address.rsplit_once(':').unwrap_or_default();
                let other = ports.replace("127.0.0.1", "127.0.0.2");
                format!("{key}={ports}|{other}:{role}\n")
            }
            _ => format!("{line}\n"),
        });
        let text: String = lines.collect();
        fs::write(path, text + "multiAddress.enabled=true\n")?;
    }
    ensemble.cluster.restart_all()?;
    ensemble.under_load(LOAD, lead_in_turn)
}

/// Restarts all servers one by one with the keys of each step, and `more` lines for the step and the
/// server. After each step, servers of each kind lead the others.
fn change(
    ensemble: &mut Ensemble,
    steps: &[(&str, &[&str])],
    more: impl Fn(usize, usize) -> Vec<String>,
) -> Result<()> {
    ensemble.under_load(LOAD, |ensemble, load| {
        for (step, (what, keys)) in steps.iter().enumerate() {
            ensemble.step(&format!("all servers {what}"), |ensemble| {
                ensemble.restart_in_turn(load, |ensemble, server| {
                    let keys = keys.iter().map(|key| (*key).to_owned());
                    let lines: Vec<String> = keys.chain(more(step, server)).collect();
                    restart_with_lines(ensemble, server, &lines)
                })
            })?;
            lead_in_turn(ensemble, load)?;
        }
        Ok(())
    })
}

/// Restarts a server with these lines instead of those of the last step.
fn restart_with_lines(ensemble: &mut Ensemble, server: usize, lines: &[String]) -> Result<()> {
    let member = &mut ensemble.cluster[server];
    member.stop()?;
    let path = member.config_file();
    let text = fs::read_to_string(&path)?;
    let (kept, _) = text.split_once(MARK).unwrap_or((&text, ""));
    fs::write(&path, format!("{kept}{MARK}{}\n", lines.join("\n")))?;
    member.restart()
}

fn lead_in_turn(ensemble: &mut Ensemble, load: &Writers) -> Result<()> {
    for candidate in ensemble.candidates() {
        let leader = ensemble.lead(candidate)?;
        let what = format!("{} leads", ensemble.name(leader));
        ensemble.step(&what, |_| {
            load.await_writes()?;
            Ok(())
        })?;
    }
    Ok(())
}

/// Makes a certificate for all servers, and writes it and its authority in every format.
fn make_stores(dir: &Path) -> Result<()> {
    Certificates::create(dir)?;
    let export = "pkcs12 -export -in server.pem -out server.p12 -passout";
    openssl(dir, &format!("{export} pass:{PASSWORD}"))?;
    let copy = "-importkeystore -srckeystore server.p12 -destkeystore server.jks -srcstorepass";
    let to_jks = [PASSWORD, "-deststoretype", "JKS"];
    keytool(dir, copy, &to_jks)?;
    for (file, kind) in [("ca.p12", "PKCS12"), ("ca.jks", "JKS")] {
        let import = "-importcert -noprompt -alias authority -file ca.pem -keystore";
        keytool(dir, import, &[file, "-storetype", kind])?;
    }
    Ok(())
}
