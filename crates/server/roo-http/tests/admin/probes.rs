//! What supervisors learn.

use std::thread;

use roo_config::parse::Settings;
use roo_server::testing::FREE;
use roo_testkit::servers::{fetch, four_letter_word, free_address, free_ports};
use roo_testkit::text::assert_contains;
use roo_testkit::wait::Wait;

use crate::client::Server;

#[test]
fn a_server_without_a_leader_lives_but_is_not_ready() {
    let ports = free_ports(4).unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let server = Server::start(|config| {
        let text = format!(
            "dataDir={}\nclientPort={}\ninitLimit=10\nsyncLimit=5\nserver.1=127.0.0.1:{}\n\
             server.2=127.0.0.1:{}\nserver.3=127.0.0.1:{}\n",
            dir.path().display(),
            ports[0],
            ports[1],
            ports[2],
            ports[3]
        );
        let mut settings = Settings::default();
        settings.read_text("zoo.cfg", text.as_bytes()).unwrap();
        *config = settings.config().unwrap();
        config.admin.address = Some(FREE);
    });
    assert_eq!(server.get("/livez").parts(), (200, "ok\n"));
    let ready = server.get("/readyz");
    assert_eq!(ready.status, 503);
    assert!(
        ready.text().starts_with("not ready: there is no leader"),
        "{ready:?}"
    );
    let response = server.get("/commands/ruok");
    assert_eq!(response.status, 200);
    assert!(response.text().contains("not currently serving requests"));
    assert_contains(server.get("/commands/zabstate").text(), "\"error\" : null");
    server.running.stop();
}

#[test]
fn a_standalone_server_is_ready() {
    let server = Server::start(|_| {});
    let ready = (200, "ready: this server is standalone\n");
    assert_eq!(server.get("/readyz").parts(), ready);
    assert_eq!(server.request("POST", "/readyz", "").status, 405);
}

#[test]
fn the_admin_port_is_ready_as_soon_as_the_client_port_answers() {
    let (clients, admin) = (free_address().unwrap(), free_address().unwrap());
    let probe = thread::spawn(move || {
        let attempt = || Ok(four_letter_word(clients, "srvr"));
        let answer = Wait::DEFAULT.every_ms(0).poll("the client port", attempt);
        assert_contains(answer.unwrap(), "Mode: standalone");
        fetch(admin, "/readyz")
    });
    let _server = Server::start(|config| {
        config.client_address = Some(clients);
        config.admin.address = Some(admin);
        // The first thread could answer while the others are being started.
        config.io_threads = 64;
    });
    probe.join().unwrap().unwrap();
}
