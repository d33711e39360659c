//! Unauthorised peers that can reach the servers' port.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use roo_credentials::peer_secret::Secret;
use roo_peer::secret::{ProvenServers, SecretConfig};
use roo_peer::{Parameters, PeerEvent, PeerEvents, PeerLinks};
use roo_proto::ensemble::{Ensemble as ServerList, parse_member};
use roo_proto::ids::{ServerId, Zxid};
use roo_replica::peer_message::PeerMessage;
use roo_testkit::wait::wait_until;
use roo_zab::message::{LinkId, PeerKind, PeerState, Vote};
use roo_zab::{Message, Notification, RecoveryStatus};

use super::{GOOD, WRONG, serve, start};
use crate::scenario::Ensemble;

/// The id that outsiders claim.
const CLAIMED: ServerId = ServerId(3);

const SECRET: &str = "0123456789abcdef0123456789abcdef\n";
/// Silent connections per server.
const SILENT: usize = 500;

/// Connections that send nothing must not keep the servers from electing a leader.
pub(super) fn silent_connections(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    start(ensemble, WRONG, list, &[])?;
    ensemble.write_at(&[WRONG])?;
    let control = replace_leader(ensemble)?;
    let mut silent = Vec::new();
    for member in &ensemble.cluster.members {
        for _ in 0..SILENT {
            silent.push(TcpStream::connect(member.peers())?);
        }
    }
    let took = replace_leader(ensemble)?;
    let summary = format!(
        "a new leader after {took:.0?} with {} silent connections, and after {control:.0?} without",
        silent.len()
    );
    // An election that waited for them would take a whole timeout longer.
    let timeout = Parameters::with_defaults(ServerId(1)).handshake_timeout;
    ensure!(took < control * 2 + timeout / 2, "{summary}");
    println!("     {summary}");
    Ok(())
}

/// Kills the leader and restarts it. Returns how long the others took to elect a new one.
fn replace_leader(ensemble: &mut Ensemble) -> Result<Duration> {
    let leader = ensemble.cluster.await_leader()?;
    ensemble.cluster[leader].kill()?;
    let began = Instant::now();
    let next = ensemble.cluster.await_leader()?;
    let took = began.elapsed();
    ensure!(next != leader, "a dead server leads");
    ensemble.cluster[leader].restart()?;
    ensemble.cluster.await_ready()?;
    Ok(took)
}

/// Records the events of the outsider's links.
#[derive(Default)]
struct EventLog(Mutex<Vec<PeerEvent>>);

impl PeerEvents for EventLog {
    fn deliver(&self, event: PeerEvent) {
        if let Ok(mut log) = self.0.lock() {
            log.push(event);
        }
    }
}

impl EventLog {
    fn has(&self, fits: impl Fn(&PeerEvent) -> bool) -> bool {
        self.0.lock().is_ok_and(|log| log.iter().any(fits))
    }

    /// Waits until a link is closed.
    fn await_close(&self, link: LinkId) -> Result<()> {
        let fits =
            |it: &PeerEvent| matches!(it, PeerEvent::LinkClosed { link: other } if *other == link);
        wait_until("the link is closed", || Ok(self.has(fits)))
    }
}

/// A peer that claims to be server 3, with or without a shared secret.
fn outsider(ensemble: &Ensemble, secret: Option<&str>) -> Result<(PeerLinks, Arc<EventLog>)> {
    let mut members = ServerList::default().members;
    for (id, member) in (1..).zip(&ensemble.cluster.members) {
        let port = if id == CLAIMED.0 {
            1
        } else {
            member.peers().port()
        };
        members.insert(ServerId(id), parse_member(&format!("127.0.0.1:{port}"))?);
    }
    if let Some(own) = members.get_mut(&CLAIMED) {
        // Let the system choose a port.
        own.addresses[0].peer_port = 0;
    }
    let list = ServerList {
        members,
        ..ServerList::default()
    };
    let mut parameters = Parameters::with_defaults(CLAIMED);
    parameters.shared_secret = match secret {
        Some(text) => Some(SecretConfig {
            secret: Secret::parse(text)?,
            proven: ProvenServers::default(),
            persist: Arc::new(|_| {}),
        }),
        None => None,
    };
    let log = Arc::new(EventLog::default());
    let events: Arc<dyn PeerEvents> = Arc::<EventLog>::clone(&log);
    Ok((PeerLinks::start(parameters, &list, None, events)?, log))
}

/// The names of a server's files, and its accepted epoch. The outsider must not change them.
fn files(ensemble: &Ensemble, server: usize) -> Result<(BTreeSet<String>, String)> {
    let member = &ensemble.cluster[server];
    let epoch = fs::read_to_string(member.data_dir().join("version-2/acceptedEpoch"))?;
    let dir = member.config_file();
    let dir = dir.parent().context("a directory")?;
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into()));
    Ok((names.collect::<Result<_>>()?, epoch))
}

/// With a shared secret, the servers must reject peers without it, even if the server that such a
/// peer claims to be is down.
pub(super) fn outsider_with_a_secret(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    for server in ensemble.servers() {
        let dir = ensemble.cluster[server].data_dir().to_owned();
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("roo.secret"), SECRET)?;
        // Without this file, the server would take the existing directory for one that has lost its
        // data.
        fs::write(dir.join("initialize"), "")?;
    }
    serve(ensemble, list, &[])?;
    start(ensemble, WRONG, list, &[])?;
    ensemble.write_at(&[WRONG])?;
    for server in GOOD {
        ensemble.await_log(server, &["no server is accepted without it"])?;
    }
    ensemble.cluster[WRONG].kill()?;
    let before = (files(ensemble, 0)?, files(ensemble, 1)?);
    let other = SECRET.replace('0', "1");
    for (secret, message) in [
        (None, "does not have the ensemble's shared secret"),
        (Some(other.as_str()), "has a different shared secret"),
    ] {
        let (links, log) = outsider(ensemble, secret)?;
        for (link, id) in [(LinkId(2), 1), (LinkId(4), 2)] {
            links.open(link, ServerId(id));
            log.await_close(link)?;
        }
        ensemble.await_log(0, &[message])?;
        let got_in = |event: &PeerEvent| {
            matches!(
                event,
                PeerEvent::LinkOpened { .. }
                    | PeerEvent::Reachable { .. }
                    | PeerEvent::Notified { .. }
                    | PeerEvent::Received { .. }
            )
        };
        ensure!(!log.has(got_in), "an outsider got in");
        links.shutdown();
    }
    ensure!(
        before == (files(ensemble, 0)?, files(ensemble, 1)?),
        "something was written"
    );
    // The real server must still be accepted, also after another server has restarted.
    ensemble.cluster[0].stop()?;
    ensemble.cluster[0].restart()?;
    ensemble.cluster[2].restart()?;
    ensemble.cluster.await_ready()
}

/// Without a shared secret, an outsider can impersonate a server that is down. Its messages must
/// not make the leader fail, nor leave files that prevent a server from starting.
pub(super) fn outsider_without_a_secret(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &["reconfigEnabled=true"])?;
    let before = (files(ensemble, 0)?, files(ensemble, 1)?);
    let (links, log) = outsider(ensemble, None)?;
    for (link, accepted_epoch) in [(2, 9), (4, u32::MAX), (6, i32::MAX.unsigned_abs())] {
        let link = LinkId(link);
        links.open(link, ServerId(2));
        let message = Message::FollowerInfo {
            accepted_epoch,
            config_version: 0,
            observer: false,
            recovery_status: RecoveryStatus::Intact,
            kind: PeerKind::RooKeeper,
            priority: 1,
            is_resuming: false,
            configured: None,
        };
        links.send(link, PeerMessage::Zab(message));
        log.await_close(link)?;
    }
    for server in GOOD {
        let empty = ServerList {
            version: i64::MAX,
            ..ServerList::default()
        };
        let vote = Vote {
            peer_epoch: 1,
            zxid: Zxid(1),
            leader: CLAIMED,
        };
        links.notify(
            ServerId(ensemble.cluster[server].id.into()),
            Notification {
                vote,
                round: 1,
                state: PeerState::Looking,
                ensemble: Arc::new(empty),
                highest_known_position: None,
                witnessed: Zxid::ZERO,
                report: None,
            },
        );
        ensemble.await_log(server, &["an invalid ensemble"])?;
    }
    links.shutdown();
    let after = (files(ensemble, 0)?, files(ensemble, 1)?);
    ensure!(before == after, "{before:?} became {after:?}");
    for server in GOOD {
        let member = &mut ensemble.cluster[server];
        member.stop()?;
        member.restart()?;
    }
    ensemble.cluster.await_ready()
}
