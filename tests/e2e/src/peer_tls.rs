//! `e2e peer-tls`: the servers of a running ensemble change to TLS one by one, and then get
//! certificates of another authority, while clients write. No acknowledged write and no session may
//! be lost.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Result, ensure};
use roo_testkit::cluster::Cluster;
use roo_testkit::wait::{WAIT_TIMEOUT, wait_until};
use roo_tls::pki::Authority;
use rustix::process::Signal;

use crate::certificates::{always, authority};
use crate::scenario::{Ensemble, Scenario, USUAL_LOAD, step};

/// The keys of each step of the change, as in the book and in Apache's documentation.
pub(crate) const STEPS: &[(&str, &[&str])] = &[
    ("accept TLS", &["portUnification=true"]),
    ("use TLS", &["sslQuorum=true", "portUnification=true"]),
    ("require TLS", &["sslQuorum=true"]),
];
/// What a server logs when it has read new files.
const RENEWED: &str = "with other servers use the new certificates";

/// Runs the test.
pub(crate) fn run() -> Result<()> {
    Scenario::new().run("peer-tls", |ensemble| {
        ensemble.under_load(USUAL_LOAD, |ensemble, load| {
            let old = authority("CN=Old")?;
            issue(ensemble, &old)?;
            trust(ensemble, &[&old])?;
            for (what, keys) in STEPS {
                step(what, || {
                    ensemble.restart_in_turn(load, |it, at| restart(it, at, keys))
                })?;
            }
            refuse_plaintext(&ensemble.cluster)?;
            let new = authority("CN=New")?;
            trust(ensemble, &[&old, &new])?;
            step("trust both CAs", || reload(ensemble))?;
            issue(ensemble, &new)?;
            step("new certificates", || reload(ensemble))?;
            trust(ensemble, &[&new])?;
            step("trust the new CA", || reload(ensemble))?;
            // The servers have kept their connections. New ones need the new certificates.
            restart(ensemble, 0, STEPS[2].1)
        })
    })
}

/// Issues a certificate for each server.
fn issue(ensemble: &Ensemble, authority: &Authority) -> Result<()> {
    ensemble.servers().try_for_each(|server| {
        let issued = authority.server(&["127.0.0.1"], always())?;
        replace(
            &ensemble.dir.join(format!("{server}.pem")),
            &issued.key_store(),
        )
    })
}

fn trust(ensemble: &Ensemble, authorities: &[&Authority]) -> Result<()> {
    let certificates = String::from_iter(authorities.iter().map(|it| it.certificate()));
    replace(&ensemble.dir.join("trusted.pem"), &certificates)
}

/// Restarts a server with these keys.
fn restart(ensemble: &mut Ensemble, server: usize, keys: &[&str]) -> Result<()> {
    let (dir, member) = (ensemble.dir.display(), &mut ensemble.cluster[server]);
    member.settings = vec![
        format!("ssl.quorum.keyStore.location={dir}/{server}.pem"),
        format!("ssl.quorum.trustStore.location={dir}/trusted.pem"),
    ];
    member.stop()?;
    member.launch(keys)
}

/// Makes all servers read their files, and waits until they have.
fn reload(ensemble: &Ensemble) -> Result<()> {
    ensemble.cluster.members.iter().try_for_each(|member| {
        let renewals = || member.output().matches(RENEWED).count();
        let before = renewals();
        member.running()?.signal(Signal::HUP)?;
        wait_until("a server reloads its files", || Ok(renewals() != before))
    })
}

/// Checks that the servers require TLS: they answer anything else with an alert.
pub(crate) fn refuse_plaintext(cluster: &Cluster) -> Result<()> {
    for member in &cluster.members {
        let mut stream = TcpStream::connect(member.peers())?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        let mut first = [0];
        stream.read_exact(&mut first)?;
        ensure!(first == [21], "server {} answers {first:?}", member.id);
    }
    Ok(())
}

/// Replaces a file at once, so that no server reads half of it.
fn replace(path: &Path, content: &str) -> Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, content)?;
    Ok(fs::rename(new, path)?)
}
