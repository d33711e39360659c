//! Reads that must see what other servers have acknowledged (`readMode=quorum`).

use roo_proto::op_code;
use roo_testkit::proxy::Proxy;

use crate::client::Client;
use crate::ensemble::Ensemble;

const NO_NODE: i32 = -101;
const PING: i32 = -2;

/// Waits until the server, which has one I/O thread, has read everything sent before.
fn await_round(other: &mut Client) {
    other.send_empty(PING, op_code::PING);
    assert_eq!(other.reply(), (PING, 0));
}

#[test]
fn reads_wait_for_writes_acknowledged_by_another_server() {
    let ensemble = Ensemble::start();
    let (mut writer, mut reader) = (ensemble.at_leader(), ensemble.at_follower());
    let (mut leaving, mut other) = (ensemble.at_follower(), ensemble.at_follower());
    ensemble.proxies.iter().for_each(Proxy::stall);
    writer.send_create(1, "/a");
    assert_eq!(writer.reply(), (1, 0));
    reader.send_exists(1, "/a", false);
    // A client that has closed its sending side still gets its reply.
    leaving.send_exists(1, "/a", false);
    leaving.hang_up();
    await_round(&mut other);
    assert!(reader.is_silent() && leaving.is_silent());
    // Later requests wait, too.
    reader.send_empty(PING, op_code::PING);
    reader.send_exists(2, "/b", false);
    await_round(&mut other);
    assert!(reader.is_silent());
    ensemble.proxies.iter().for_each(Proxy::open);
    assert_eq!(reader.reply(), (1, 0));
    assert_eq!(reader.reply(), (PING, 0));
    assert_eq!(reader.reply(), (2, NO_NODE));
    assert_eq!(leaving.reply(), (1, 0));
    assert_eq!(leaving.receive(), None);
    ensemble.stop();
}

#[test]
fn replies_keep_the_order_of_their_requests() {
    let ensemble = Ensemble::start();
    for mut client in [ensemble.at_follower(), ensemble.at_leader()] {
        for round in 0..30 {
            let path = format!("/a{round}");
            client.send_exists(1, &path, false);
            client.send_create(2, &path);
            client.send_exists(3, &path, false);
            client.send_empty(PING, op_code::PING);
            client.send_sync(4, &path);
            client.send_exists(5, &path, false);
            client.send_delete(6, &path);
            assert_eq!(client.reply(), (1, NO_NODE));
            assert_eq!(client.reply(), (2, 0));
            assert_eq!(client.reply(), (3, 0));
            assert_eq!(client.reply(), (PING, 0));
            assert_eq!(client.reply(), (4, 0));
            assert_eq!(client.reply(), (5, 0));
            assert_eq!(client.reply(), (6, 0));
        }
    }
    ensemble.stop();
}

#[test]
fn clients_waiting_for_a_lost_leader_are_disconnected() {
    let ensemble = Ensemble::start();
    let (mut reader, mut other) = (
        ensemble.short_session_at_follower(),
        ensemble.short_session_at_follower(),
    );
    ensemble.proxies.iter().for_each(Proxy::stall);
    reader.send_exists(1, "/a", false);
    await_round(&mut other);
    assert!(reader.is_silent());
    ensemble.proxies.iter().for_each(Proxy::block);
    assert_eq!(reader.receive(), None);
    assert_eq!(other.receive(), None);
    ensemble.stop();
}
