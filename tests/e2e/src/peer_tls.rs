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
use crate::scenario::{in_work_dir, step, while_writing};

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
    in_work_dir("peer-tls", |dir| {
        let cluster = Cluster::builder(dir).start()?;
        while_writing(cluster, |cluster| Fixture { cluster, dir }.run_scenario())
    })
}

struct Fixture<'e> {
    cluster: &'e mut Cluster,
    dir: &'e Path,
}

impl Fixture<'_> {
    fn run_scenario(&mut self) -> Result<()> {
        let old = authority("CN=Old")?;
        self.issue(&old)?;
        self.trust(&[&old])?;
        for (what, keys) in STEPS {
            let mut all = 0..self.cluster.size();
            step(what, || all.try_for_each(|it| self.restart(it, keys)))?;
        }
        refuse_plaintext(self.cluster)?;
        let new = authority("CN=New")?;
        self.trust(&[&old, &new])?;
        self.reload("trust both CAs")?;
        self.issue(&new)?;
        self.reload("new certificates")?;
        self.trust(&[&new])?;
        self.reload("trust the new CA")?;
        // The servers have kept their connections. New ones need the new certificates.
        self.restart(0, STEPS[2].1)
    }

    /// Issues a certificate for each server.
    fn issue(&self, authority: &Authority) -> Result<()> {
        for member in &self.cluster.members {
            let issued = authority.server(&["127.0.0.1"], always())?;
            let path = self.dir.join(format!("{}.pem", member.id));
            replace(&path, &issued.key_store())?;
        }
        Ok(())
    }

    fn trust(&self, authorities: &[&Authority]) -> Result<()> {
        let certificates = authorities.iter().map(|authority| authority.certificate());
        replace(
            &self.dir.join("trusted.pem"),
            &certificates.collect::<String>(),
        )
    }

    /// Restarts a server with these keys, and waits until it serves again.
    fn restart(&mut self, server: usize, keys: &[&str]) -> Result<()> {
        let own = self.dir.join(format!("{}.pem", server + 1));
        let trusted = self.dir.join("trusted.pem");
        let member = &mut self.cluster[server];
        member.settings = vec![
            format!("ssl.quorum.keyStore.location={}", own.display()),
            format!("ssl.quorum.trustStore.location={}", trusted.display()),
        ];
        member.stop()?;
        member.launch(keys)?;
        self.cluster.await_ready()
    }

    /// Makes all servers read their files, and waits until they have.
    fn reload(&mut self, what: &str) -> Result<()> {
        step(what, || {
            self.cluster.members.iter().try_for_each(|member| {
                let renewals = || member.output().matches(RENEWED).count();
                let before = renewals();
                member.running()?.signal(Signal::HUP)?;
                wait_until("a server reloads its files", || Ok(renewals() != before))
            })
        })
    }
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
