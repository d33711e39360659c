//! Reconfigurations open, move and close every server's port for TLS, under a leader of each kind.

use std::fs;

use anyhow::{Result, ensure};
use roo_testkit::servers::free_ports;
use roo_testkit::session::Change;

use super::{Parameters, reconfigurations};
use crate::certificates::Certificates;
use crate::scenario::{Ensemble, SETTLE_WAIT};

pub(super) fn run(parameters: &Parameters<'_>) -> Result<()> {
    let stores = Certificates::create(&parameters.dir.join("stores"))?.lines("ssl");
    let netty = "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory";
    let mut lines = [reconfigurations::LINES, &[netty]].concat();
    lines.extend(stores.lines());
    parameters.with_lines(&lines).run(scenario)
}

fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    let count = ensemble.servers().len();
    let ports = free_ports(2 * count)?;
    let (first, second) = ports.split_at(count);
    for leader in ensemble.candidates() {
        change(ensemble, "opened", first, &ports)?;
        // Apache's servers only close a port that their line had when they started.
        for server in ensemble.servers() {
            if !ensemble.cluster[server].is_ours() {
                ensemble.cluster[server].stop()?;
                ensemble.cluster[server].restart()?;
                ensemble.settle()?;
            }
        }
        ensemble.lead(leader)?;
        change(ensemble, "moved", second, &ports)?;
        change(ensemble, "closed", &[], &ports)?;
    }
    Ok(())
}

/// Gives each server one of the `wanted` ports, or none, and waits until only these are open.
fn change(ensemble: &mut Ensemble, what: &str, wanted: &[u16], all: &[u16]) -> Result<()> {
    let leader = ensemble.settle()?;
    let what = format!("ports for TLS are {what} under {}", ensemble.name(leader));
    ensemble.step(&what, |ensemble| {
        let lines = ensemble.servers().map(|server| {
            let line = ensemble.cluster[server].full_line(ensemble.cluster[server].role);
            match wanted.get(server) {
                Some(port) => format!("{line};127.0.0.1:{port}"),
                None => line,
            }
        });
        let lines: Vec<String> = lines.collect();
        let mut session = ensemble.open(leader)?;
        session.auth("digest", "super:test")?;
        match session.reconfig(&Change::members(&lines.join(","))) {
            // Apache's servers close all their connections when they close a port.
            Err(_) if wanted.is_empty() && !ensemble.cluster[leader].is_ours() => {}
            reply => ensure!(reply?.error == 0, "the change is refused"),
        }
        for port in all {
            let has_changed = || Ok(is_listening(*port)? == wanted.contains(port));
            SETTLE_WAIT.until(&format!("port {port} changes"), has_changed)?;
        }
        for server in ensemble.servers() {
            SETTLE_WAIT.until_ok("the list changes", || check_list(ensemble, server, &lines))?;
        }
        Ok(())
    })
}

fn check_list(ensemble: &Ensemble, server: usize, lines: &[String]) -> Result<()> {
    let mut session = ensemble.open(server)?;
    let text = String::from_utf8(session.get("/zookeeper/config")?)?;
    session.close()?;
    let listed = text.lines().filter(|line| line.starts_with("server."));
    ensure!(listed.eq(lines), "{} lists {text}", ensemble.name(server));
    Ok(())
}

/// Asks the kernel, because Apache's servers log an error for a connection without a handshake.
fn is_listening(port: u16) -> Result<bool> {
    const LISTEN: &str = "0A";
    let sockets = fs::read_to_string("/proc/net/tcp")?
        + &fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    let end = format!(":{port:04X}");
    Ok(sockets.lines().any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        matches!(fields[..], [_, local, _, LISTEN, ..] if local.ends_with(&end))
    }))
}
