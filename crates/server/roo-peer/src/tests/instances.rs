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
