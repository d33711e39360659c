//! The admin command `restore`, which starts the server again.

use std::fs;
use std::net::TcpStream;

use roo_testkit::http::exchange;
use roo_testkit::servers::free_ports;
use roo_testkit::session::Session;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::await_true;

use crate::support::file_names;
use crate::support::process::{Server, server_command};

#[test]
fn a_restored_server_has_the_data_of_the_snapshot_for_good() {
    let dir = tempfile::tempdir().unwrap();
    let ports = free_ports(2).unwrap();
    let text = format!(
        "audit.enable=true\ndataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.serverPort={}\n",
        dir.path().join("data").display(),
        ports[0],
        ports[1],
    );
    fs::write(dir.path().join("zoo.cfg"), text).unwrap();
    let start = || {
        let mut command = server_command(dir.path());
        command.env_remove("ROO_ADMIN_ENABLE_SERVER");
        Server::start(command)
    };
    let server = start();
    let (address, admin) = (server.address, ("127.0.0.1", ports[1]));
    let open = || Session::open(address).unwrap();
    open().create("/old", b"").unwrap();
    let token = fs::read_to_string(dir.path().join("data/roo.token")).unwrap();
    let login = format!("Authorization: Bearer {token}\r\n");
    let request = |method, target, body: &[u8]| {
        let stream = TcpStream::connect(admin).unwrap();
        exchange(stream, method, target, &login, body)
    };
    let snapshot = request("GET", "/commands/snapshot", b"");
    open().create("/new", b"").unwrap();
    let response = request("POST", "/commands/restore", &snapshot.body);
    assert_eq!(response.status, 200, "{}", response.text());
    assert_contains(response.text(), "last_zxid");
    await_true("the server has the data of the snapshot", || {
        Session::open(address).is_ok_and(|mut client| client.exists("/new").is_ok_and(|it| !it))
    });
    open().create("/later", b"").unwrap();
    server.stop();
    let server = start();
    let has = ["/old", "/later", "/new"].map(|path| open().exists(path).unwrap());
    assert_eq!(has, [true, true, false]);
    server.stop();
    let audit = fs::read_to_string(dir.path().join("data/audit.log")).unwrap();
    let line = "operation=administer\treason=restore\tresult=success";
    assert_eq!(audit.matches(line).count(), 1, "{audit}");
    let mut names = file_names(&dir.path().join("data")).into_iter();
    assert!(names.any(|name| name.starts_with("version-2.replaced-")));
}
