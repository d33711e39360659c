//! What happens to the release, with the commands in the book.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use roo_testkit::servers::output_of;
use roo_testkit::session::Session;
use roo_testkit::writers::Writers;

use super::release::{NAMESPACE, ROLLOUT_WAIT, Release, helm, kubectl, status, voters};
use super::{BACKUP, DIR};
use crate::certificates::{always, authority};
use crate::scenario::step;

/// Runs a step, and reports how long clients had to wait during it.
fn under_load<T>(what: &str, writers: &Writers, act: impl FnOnce() -> Result<T>) -> Result<()> {
    step(what, || {
        writers.longest_pause();
        act()?;
        writers.await_writes()?;
        let pause = writers.longest_pause().as_millis();
        Ok(format!(" (longest pause {pause} ms)"))
    })
}

pub(super) fn upgrade(zk: &Release, writers: &Writers) -> Result<()> {
    // Kubernetes begins with the last pod.
    let leader = zk.leader()?;
    if leader != 2 {
        zk.roo(leader, "leader transfer 3")?;
    }
    under_load("upgrade, the leader first", writers, || {
        zk.upgrade("image.tag=new")?;
        let images = kubectl("get pods --output jsonpath={.items[*].spec.containers[0].image}")?;
        ensure!(images.matches(":new").count() == 3, "{images}");
        zk.await_voters(3)
    })
}

pub(super) fn scale(zk: &Release, writers: &Writers) -> Result<()> {
    under_load("grow to five", writers, || {
        zk.upgrade("replicas=5")?;
        zk.await_voters(5)
    })?;
    zk.refuses("replicas=2", "first set replicas=3")?;
    under_load("shrink to three", writers, || {
        shrink(zk, || zk.upgrade("replicas=3").map(drop))
    })?;
    under_load("roll back to five, with the old volumes", writers, || {
        zk.roll_back()?;
        zk.await_voters(5)
    })?;
    under_load("kubectl scale, and roll back to three", writers, || {
        shrink(zk, || {
            kubectl(&format!("scale statefulset {} --replicas=3", zk.full_name))?;
            zk.roll_back()
        })
    })
}

/// Checks that the last two of five servers run until the others no longer count on their votes.
fn shrink(zk: &Release, act: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    let leaving = zk.servers()?.split_off(3);
    thread::scope(|scope| {
        let acting = scope.spawn(act);
        ROLLOUT_WAIT.until("a server stops", || {
            let has_stopped = leaving.iter().any(|server| status(*server).is_err());
            Ok(has_stopped || acting.is_finished())
        })?;
        let staying = zk.servers()?.into_iter().take(3);
        let known: Vec<_> = staying.flat_map(status).map(|it| voters(&it)).collect();
        acting.join().map_err(|_| anyhow!("a thread panicked"))??;
        ensure!(
            known.contains(&3),
            "a server stopped while the others counted {known:?} voters"
        );
        zk.await_voters(3)
    })
}

pub(super) fn turn_on_tls(zk: &Release, writers: &Writers) -> Result<()> {
    let name = &zk.full_name;
    let pods = format!("*.{name}-headless.{NAMESPACE}.svc.cluster.local");
    let authority = authority("CN=Kubernetes test CA")?;
    let issued = authority.server(&[&pods, &format!("{name}.{NAMESPACE}")], always())?;
    let dir = format!("{DIR}/certificates");
    fs::create_dir(&dir)?;
    fs::write(format!("{dir}/ca.crt"), authority.certificate())?;
    fs::write(format!("{dir}/tls.crt"), issued.certificates)?;
    fs::write(format!("{dir}/tls.key"), issued.key)?;
    kubectl(&format!("create secret generic tls --from-file {dir}"))?;
    zk.refuses("tls.secret=tls", "first set tls.betweenServers=accept")?;
    for values in [
        "tls.secret=tls,tls.betweenServers=accept",
        "tls.betweenServers=use",
        // The test's clients have no TLS.
        "tls.betweenServers=require,tls.allowPlaintext=true",
    ] {
        under_load(values, writers, || zk.upgrade(values))?;
    }
    zk.await_voters(3)
}

pub(super) fn close_plaintext(zk: &Release) -> Result<()> {
    let notes = zk.upgrade("tls.allowPlaintext=false")?;
    for server in zk.servers()? {
        ensure!(TcpStream::connect(server).is_err(), "{server} is open");
    }
    let command = notes.lines().find(|line| line.contains("roo status"));
    let command = command.context("the notes don't say how to show the status")?;
    let status = output_of(Command::new("sh").args(["-c", command]))?;
    ensure!(status.contains("3 of 3 voters"), "{status}");
    Ok(())
}

pub(super) fn lose_volume(zk: &Release, writers: &Writers) -> Result<()> {
    let pod = zk.pod(zk.leader()?);
    let claim = format!("persistentvolumeclaim/data-{pod}");
    let volume = || kubectl(&format!("get {claim} -o jsonpath={{.spec.volumeName}}"));
    let old = volume()?;
    under_load("delete the leader with its volume", writers, || {
        kubectl(&format!("delete {claim} pod/{pod}"))?;
        zk.await_voters(3)?;
        ensure!(volume()? != old, "{pod} still has its volume");
        Ok(())
    })
}

/// `last` is the last node that the clients have created.
pub(super) fn restore(zk: &Release, copy: &Release, last: &str) -> Result<()> {
    let show = || zk.roo(0, &format!("backup show {BACKUP} {last}"));
    let wait = ROLLOUT_WAIT.every_ms(5_000);
    wait.until_ok("the backup has the last write", show)?;
    copy.install(&format!("image.tag=new,restore.from={BACKUP}"))?;
    copy.await_voters(3)?;
    let (parent, _) = last.rsplit_once('/').context("no parent")?;
    let nodes = |server| -> Result<BTreeSet<String>> {
        let mut session = Session::open_soon(server)?;
        let nodes = session.children(parent)?;
        session.close()?;
        Ok(nodes.into_iter().collect())
    };
    let original = nodes(zk.service()?)?;
    for server in copy.servers()? {
        ensure!(nodes(server)? == original, "{server} has other nodes");
    }
    copy.roo(0, "create /restored")?;
    helm(&format!("uninstall {} --wait", copy.name)).map(drop)
}

pub(super) fn reinstall(zk: &Release, last: &str) -> Result<()> {
    let name = &zk.full_name;
    kubectl(&format!("delete statefulset {name} --cascade=orphan"))?;
    zk.upgrade("persistence.size=20Gi")?;
    let advice = "persistence.log.enabled can't change";
    zk.refuses("persistence.log.enabled=true", advice)?;
    helm(&format!("uninstall {} --wait", zk.name))?;
    kubectl("wait pods --all --for delete --timeout 5m")?;
    zk.install("image.tag=new,serviceAccount.mountToken=false")?;
    zk.roo(0, &format!("get {last}"))?;
    // These pods have no preStop hook.
    zk.refuses("replicas=2", "serviceAccount.mountToken=true")?;
    kubectl(&format!("scale statefulset {name} --replicas=2"))?;
    kubectl(&format!("wait pod/{} --for delete --timeout 5m", zk.pod(2)))?;
    zk.refuses("replicas=2", "--replicas=3")
}

pub(super) fn scale_small(small: &Release) -> Result<()> {
    small.install("image.tag=new,replicas=1")?;
    small.roo(0, "create /kept")?;
    for replicas in [3, 2] {
        small.upgrade(&format!("replicas={replicas}"))?;
        small.await_voters(replicas)?;
        small.roo(replicas - 1, "get /kept")?;
    }
    small.refuses("replicas=1", "two servers can't become one")
}
