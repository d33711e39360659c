//! Tests of the shared secret, and of floods of unidentified connections.

use roo_credentials::peer_secret::Secret;
use roo_testkit::wait::await_true;

use super::*;
use crate::secret::{ProvenServers, SecretConfig};

pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef";
const OTHER: &str = "fedcba9876543210fedcba9876543210";

pub(super) fn with_secret(id: i64, secret: &str, proven: &[i64]) -> Parameters {
    Parameters {
        shared_secret: Some(SecretConfig {
            secret: Secret::parse(secret).unwrap(),
            proven: ProvenServers {
                all: false,
                servers: proven.iter().map(|id| ServerId(*id)).collect(),
            },
            persist: Arc::new(|_| {}),
        }),
        ..parameters(id)
    }
}

/// Starts two servers that refuse each other. Returns how each reports it, and checks that no
/// notification got through.
pub(super) fn refusals(one: Parameters, two: Parameters) -> [(RefusalReason, String); 2] {
    let servers = pair(one, two);
    for Server { links, .. } in &servers {
        links.notify(ServerId(1), looking(1));
        links.notify(ServerId(2), looking(1));
    }
    // Both must run until each has reported the refusal.
    let reported = servers.each_ref().map(|server| {
        // Server 1 may be dialled before it knows server 2, so ignore that refusal.
        next!(
            server,
            PeerEvent::Refused { reason, text, .. } if reason != RefusalReason::NotAMember
                => (reason, text)
        )
    });
    for server in servers {
        server.links.shutdown();
        let notified = count!(server, PeerEvent::Notified { .. });
        let reached = count!(server, PeerEvent::Reachable { .. });
        assert_eq!((notified, reached), (0, 0));
    }
    reported
}

#[test]
fn servers_with_the_same_secret_or_none_yet_can_connect() {
    let old_and_new = format!("{OTHER}\n{SECRET}");
    for two in [
        with_secret(2, SECRET, &[]),
        with_secret(2, SECRET, &[1]),
        with_secret(2, &old_and_new, &[1]),
        parameters(2),
    ] {
        let [one, two] = pair(with_secret(1, SECRET, &[]), two);
        reachable(&one, 2);
        reachable(&two, 1);
        two.links.open(LinkId(2), ServerId(1));
        two.send_sync(2);
        next!(one, PeerEvent::Received { .. });
    }
}

#[test]
fn a_server_that_has_proved_the_secret_must_always_prove_it() {
    for (reason, text) in refusals(with_secret(1, SECRET, &[2]), parameters(2)) {
        assert_eq!(reason, RefusalReason::NoSecret);
        check(&text, &["copy roo.secret"]);
    }
}

#[test]
fn a_server_learns_from_the_others_which_absent_members_have_the_secret() {
    // Each of the two dials once and accepts once.
    for (informed, other) in [(1, 2), (2, 1)] {
        let (sender, remembered) = mpsc::channel();
        let mut parameters = with_secret(other, SECRET, &[]);
        parameters.shared_secret.as_mut().unwrap().persist =
            Arc::new(move |proven: &ProvenServers| {
                let _ = sender.send(proven.clone());
            });
        let one = start(with_secret(informed, SECRET, &[3]));
        let two = start(parameters);
        let all = ensemble(&[(informed, one.port()), (other, two.port()), (3, 1)]);
        one.links.set_ensemble(&all);
        two.links.set_ensemble(&all);
        // The first handshake may have come before both knew server 3.
        two.links.open(LinkId(2), ServerId(informed));
        let knows_all = |proven: ProvenServers| proven.all && proven.servers.contains(&ServerId(3));
        while !knows_all(remembered.recv_timeout(WAIT_TIMEOUT).unwrap()) {}
    }
}

/// Lets a new member report to `server` that `absent` has the secret.
pub(super) fn report_proof(server: &Server, absent: (i64, PeerAddress)) -> Server {
    let informed = start(with_secret(7, SECRET, &[absent.0]));
    let known = [server, &informed].map(|it| (it.id.0, it.address.clone()));
    let all = ensemble_of(known.into_iter().chain([absent]));
    server.links.set_ensemble(&all);
    informed.links.set_ensemble(&all);
    informed
}

#[test]
fn streams_without_a_proof_end_when_the_secret_is_required() {
    for is_removed in [false, true] {
        let [one, two] = pair(with_secret(1, SECRET, &[]), parameters(2));
        for (server, other) in [(&one, 2), (&two, 1)] {
            reachable(server, other);
            server.links.open(LinkId(2), ServerId(other));
            take!(server, PeerEvent::LinkOpened { .. });
        }
        let ask = |from: &Server, to| from.links.query(ServerId(to), "a".into()).blocking_recv();
        assert!(ask(&two, 1).is_ok());
        let _informed = if is_removed {
            one.set_peers(&[]);
            None
        } else {
            Some(report_proof(&one, (2, two.address.clone())))
        };
        closed(&one, LinkId(2));
        closed(&two, LinkId(2));
        // Only a new stream can be refused.
        take!(two, PeerEvent::Refused { reason, .. } if is_removed || reason == RefusalReason::NoSecret);
        await_true("the end of the queries", || ask(&two, 1).is_err());
    }
}

#[test]
fn servers_with_different_secrets_refuse_each_other() {
    for (reason, text) in refusals(with_secret(1, SECRET, &[]), with_secret(2, OTHER, &[])) {
        assert_eq!(reason, RefusalReason::WrongSecret);
        assert!(!text.contains(SECRET) && !text.contains(OTHER), "{text}");
    }
}

#[test]
fn a_joiner_needs_the_secret_from_the_start() {
    let one = start(with_joiners(with_secret(1, SECRET, &[])));
    let stranger = join(&one, parameters(9), None);
    assert_eq!(next_refusal(&stranger).1, RefusalReason::NoSecret);
    assert_eq!(next_refusal(&one).1, RefusalReason::NoSecret);
    reachable(&join(&one, with_secret(8, SECRET, &[]), None), 1);
}

#[test]
fn silent_connections_do_not_lock_out_a_server() {
    // No handshake times out, so the server has to make room.
    let one = start(parameters(1));
    let crowd: Vec<_> = (0..500).map(|_| one.connect()).collect();
    let [_one, two] = introduced([one, start(parameters(2))]);
    reachable(&two, 1);
    drop(crowd);
}
