//! SIGHUP makes a server take over new settings.

use std::fs;
use std::net::SocketAddr;

use roo_testkit::session::Session;
use roo_testkit::wait::await_true;

use super::origins::list;
use super::slow_disk::{prepare, reports};
use crate::support::process::{Server, configure, signal, standalone};

fn accepts_two_clients(address: SocketAddr) -> bool {
    let clients = [(); 2].map(|()| Session::open(address));
    clients.iter().all(Result::is_ok)
}

#[test]
fn a_server_takes_over_new_limits_and_names_what_needs_a_restart() {
    let (dir, server) = standalone("maxClientCnxns=1\n");
    assert!(!accepts_two_clients(server.address));

    let lines = "maxClientCnxns=10\nsnapCount=5000\n4lw.commands.whitelist=ruok\n";
    configure(dir.path(), lines);
    signal(server.id(), "HUP");
    server.await_log("changed settings require a restart");
    await_true("the new limit applies", || {
        accepts_two_clients(server.address)
    });
    assert!(reports(server.address, "ruok", "imok"));
    // A mistake in the file changes nothing.
    fs::write(dir.path().join("zoo.cfg"), "maxClientCnxns=many\n").unwrap();
    signal(server.id(), "HUP");
    let ended = server.stop();
    ended.assert_code(0);
    for line in [
        "new values for 4lw.commands.whitelist, maxClientCnxns",
        "changed settings require a restart: snapCount",
    ] {
        assert!(ended.err.contains(line), "{line}: {ended:?}");
    }
}

#[test]
fn lines_that_the_server_has_moved_itself_need_no_restart() {
    let dir = tempfile::tempdir().unwrap();
    let list = list();
    let own = list.lines().next().unwrap();
    prepare(dir.path(), 1, &format!("reconfigEnabled=true\n{own}\n"));
    let server = Server::of(dir.path());
    await_true("it has rewritten its zoo.cfg", || {
        let text = fs::read_to_string(dir.path().join("zoo.cfg")).unwrap();
        text.contains("dynamicConfigFile=")
    });
    signal(server.id(), "HUP");
    server.await_log("received SIGHUP: no setting");
    let ended = server.stop();
    assert!(!ended.err.contains("require a restart"), "{ended:?}");
}
