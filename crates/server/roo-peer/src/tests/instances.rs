//! Tests of several processes with one server id.

use super::*;

#[test]
fn a_refused_server_is_accepted_once_the_address_leads_to_it() {
    let [one, old] = pair(parameters(1), parameters(2));
    reachable(&one, 2);
    let new = dial(one.port());
    refusal(&new, RefusalReason::IdInUse, "another server 2");
    assert_eq!(count!(new, PeerEvent::Reachable { .. }), 0);
    one.set_peers(&[(2, new.port())]);
    reachable(&new, 1);
    refusal(&old, RefusalReason::IdInUse, "another server 2");
}

#[test]
fn an_open_stream_to_its_predecessor_does_not_keep_a_server_out() {
    let [one, old] = [start(parameters(1)), start(with_joiners(parameters(2)))];
    one.set_peers(&[(2, old.port())]);
    reachable(&one, 2);
    let new = start(with_joiners(parameters(2)));
    one.set_peers(&[(2, new.port())]);
    new.set_peers(&[(1, one.port())]);
    reachable(&new, 1);
    assert_eq!(count!(new, PeerEvent::Refused { .. }), 0);
    one.links.notify(ServerId(2), looking(1));
    take!(new, PeerEvent::Notified { .. });
}

/// The members 1 and 2, with an address for each of `twos`.
fn with_two_at(one: &Server, twos: &[&Server]) -> Ensemble {
    let mut all = members(&[one, twos[0]]);
    let two = all.members.get_mut(&ServerId(2)).unwrap();
    two.addresses = twos.iter().map(|it| it.address.clone()).collect();
    all
}

#[test]
fn a_twin_waits_and_never_replaces_the_original() {
    let [one, two] = pair(parameters(1), parameters(2));
    reachable(&one, 2);
    two.links.set_state(true, true);
    let twin = start(parameters(2));
    one.links.set_ensemble(&with_two_at(&one, &[&twin, &two]));
    twin.set_peers(&[(1, one.port())]);
    refusal(&twin, RefusalReason::IdInUse, "this server waits");
    assert_eq!(count!(twin, PeerEvent::Reachable { .. }), 0);

    // Each new stream reaches the original, although the twin has the first address.
    for round in 1..=5 {
        one.links.redial(ServerId(2));
        reachable(&one, 2);
        one.links.notify(ServerId(2), looking(round));
        next!(two, PeerEvent::Notified { notification, .. } if notification.round == round);
    }
    two.links.shutdown();
    one.links.open(LinkId(2), ServerId(2));
    closed(&one, LinkId(2));
    assert_eq!(
        count!(
            twin,
            PeerEvent::Notified { .. } | PeerEvent::LinkAccepted { .. }
        ),
        0
    );
}

#[test]
fn a_paused_twin_does_not_hold_up_a_dial() {
    let mut patient = parameters(1);
    patient.handshake_timeout = Duration::from_secs(3600);
    let [one, two] = [start(patient), start(with_joiners(parameters(2)))];
    two.links.set_state(true, true);
    let paused = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut all = members(&[&one, &two]);
    let addresses = &mut all.members.get_mut(&ServerId(2)).unwrap().addresses;
    addresses.push(loopback(paused.local_addr().unwrap().port(), None));
    one.links.set_ensemble(&all);
    reachable(&one, 2);
}

/// Opens a link from `caller` to `leader`, and asks whether `listed` vouches for it.
fn is_vouched(leader: &Server, caller: &Server, id: u64, listed: PeerAddress) -> bool {
    caller.links.open(LinkId(id), leader.id);
    let link = next!(leader, PeerEvent::LinkAccepted { link, has_credentials: false, .. } => link);
    let lines = ensemble_of([(2, listed)]).members.into_values();
    leader.links.verify(link, lines.collect());
    next!(leader, PeerEvent::LinkVerified { is_vouched, .. } => is_vouched)
}

#[test]
fn an_address_only_vouches_for_the_process_that_answers_there() {
    let one = start(with_joiners(parameters(1)));
    let (caller, other) = (dial(one.port()), start(with_joiners(parameters(2))));
    assert!(is_vouched(&one, &caller, 2, caller.address.clone()));
    assert!(!is_vouched(&one, &caller, 4, other.address.clone()));
    // If nobody answers, the caller's own address counts.
    assert!(is_vouched(
        &one,
        &caller,
        6,
        loopback(free_port().unwrap(), None)
    ));
}
