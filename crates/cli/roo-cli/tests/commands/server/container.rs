//! The server in a container, under systemd, and as `zkServer.sh`.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use roo_testkit::servers::{free_port, free_ports, root};
use roo_testkit::wait::{WAIT_TIMEOUT, await_true};

use crate::support::process::{Server, configured, roo};
use crate::support::{Background, Output};

/// `roo` with the variables of a container.
fn container(dir: &Path, port: u16) -> Command {
    let mut command = roo();
    for variable in ["ZOO_CONF_DIR", "ZOO_DATA_DIR", "ZOO_DATA_LOG_DIR"] {
        command.env(variable, dir);
    }
    let line = format!("server.1=localhost:2888:3888;127.0.0.1:{port}");
    command.env("ZOO_SERVERS", line);
    command.env("ZOO_ADMINSERVER_ENABLED", "false");
    command
}

/// `roo server` with these options in the image, whose directories are below `dir`.
fn in_image(dir: &Path, options: &str) -> Command {
    let mut command = roo();
    command.arg("server").args(options.split_whitespace());
    command.current_dir(dir).env("ROOKEEPER_IN_IMAGE", "1");
    command.env("ZOO_CONF_DIR", dir);
    for variable in ["ZOO_DATA_DIR", "ZOO_DATA_LOG_DIR"] {
        command.env(variable, dir.join("volume"));
    }
    // Other tests have servers and data on this machine.
    command.envs([("ZOOCFG", "zoo.cfg"), ("ZOO_IGNORE_OTHER_DATA", "yes")]);
    command
}

#[test]
fn options_add_to_the_settings_of_the_image_and_its_health_check_knows_them() {
    let (port, peer) = (free_port().unwrap(), free_port().unwrap());
    for options in [
        format!("--client-port {port}"),
        format!("-Dzookeeper.clientPort={port} -DclientPortAddress=127.0.0.1"),
        format!("--id 2 --peers 2=127.0.0.1:{peer} --client-port {port}"),
        format!("-Dserver.2=127.0.0.1:{peer};{port} -DstandaloneEnabled=false"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(in_image(dir.path(), &options));
        assert_eq!(server.address.port(), port);
        assert!(dir.path().join("volume/version-2").exists(), "{options}");
        Output::of(&mut in_image(dir.path(), "--container --alive")).assert_code(0);
    }
}

#[test]
fn no_command_turns_a_member_of_zoo_servers_into_a_standalone_server() {
    let dir = tempfile::tempdir().unwrap();
    let [port, own, other] = [(); 3].map(|()| free_port().unwrap());
    let servers = format!("server.1=127.0.0.1:{other} server.2=127.0.0.1:{own}");
    let command = |options: String| {
        let mut command = in_image(dir.path(), &options);
        command.envs([("ZOO_SERVERS", &*servers), ("ZOO_MY_ID", "2")]);
        command
    };
    let server = Server::start(command(format!("--client-port {port}")));
    Output::of(&mut command(format!("--status --client-port {port}")))
        .assert_code(1)
        .assert_err("not currently serving");
    drop(server);
    let output = Output::of(&mut command(format!("--check {port} other")));
    output.assert_code(2).assert_err("ZOO_SERVERS");
}

#[test]
fn a_container_needs_only_variables_and_answers_to_the_names_of_apaches_scripts() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(1).unwrap()[0];
    let status = || {
        let mut command = container(dir.path(), port);
        Output::of(command.arg0("/bin/zkServer.sh").arg("status"))
    };
    let mut command = container(dir.path(), port);
    command.args(["zkServer.sh", "start-foreground"]);
    let server = Server::start(command);
    assert_eq!(server.address.port(), port);
    let output = status();
    output.assert_code(0);
    assert!(output.out.ends_with("\nMode: standalone\n"), "{output:?}");
    let mut command = roo();
    command
        .arg0("zkCli.sh")
        .args(["-server", &server.address.to_string(), "ls", "/"]);
    Output::of(&mut command)
        .assert_out("Connecting to 127.0.0.1")
        .assert_out("state:SyncConnected type:None path:null zxid: -1\n[zookeeper]");
    assert_eq!(server.stop().code, Some(0));
    let output = status();
    output.assert_code(1).assert_err("Connection refused");
}

#[test]
fn the_health_check_needs_no_leader_and_no_port_without_tls() {
    let dir = tempfile::tempdir().unwrap();
    for line in ["cert ca", "cert server zk"] {
        let output = Output::of(roo().args(line.split(' ')).current_dir(&dir));
        assert_eq!(output.code, Some(0));
    }
    let ports = free_ports(5).unwrap();
    let servers = format!(
        "server.1=127.0.0.1:{}:{};;127.0.0.1:{} server.2=127.0.0.1:{}:{}",
        ports[0], ports[1], ports[2], ports[3], ports[4]
    );
    let stores = "ssl.keyStore.location=server-zk.pem ssl.trustStore.location=ca.pem";
    let command = |options: &[&str]| {
        let mut command = container(dir.path(), 0);
        command.args(["server", "--container"]).args(options);
        command.current_dir(&dir).envs([
            ("ZOO_MY_ID", "1"),
            ("ZOO_SERVERS", &servers),
            ("ZOO_CFG_EXTRA", stores),
        ]);
        command
    };
    let server = Background::start(command(&[]));
    // Without this file, the check asks port 2181, where another test's server may answer.
    await_true("zoo.cfg exists", || dir.path().join("zoo.cfg").exists());
    await_true("the server is alive", || {
        Output::of(&mut command(&["--alive"])).code == Some(0)
    });
    let output = Output::of(&mut command(&["--status"]));
    output.assert_code(1).assert_err("not currently serving");
    assert!(output.out.contains("Client SSL: true"), "{output:?}");
    drop(server);
    let output = Output::of(&mut command(&["--alive"]));
    output.assert_code(1).assert_err("Connection refused");
}

#[test]
fn the_health_check_waits_as_long_as_apaches_script() {
    let dir = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let mut command = container(dir.path(), port);
    command.env("ROO_CLIENT_PORT", port.to_string());
    let output = Output::of(command.args(["server", "--container", "--alive"]));
    output.assert_code(1).assert_err("timed out after 5s");
}

#[test]
fn the_health_check_writes_no_files() {
    let (dir, elsewhere) = (tempfile::tempdir().unwrap(), configured(""));
    let server = Server::of(elsewhere.path());
    let port = server.address.port();
    let check = || {
        let mut command = container(dir.path(), port);
        command.env("ROO_CLIENT_PORT", port.to_string());
        command.env("ZOO_MY_ID", "1");
        Output::of(command.args(["server", "--container", "--alive"])).assert_code(0);
        std::fs::read_dir(&dir).unwrap().count()
    };
    assert_eq!(check(), 0);
    let file = "dataDir=/nowhere\n";
    std::fs::write(dir.path().join("zoo.cfg"), file).unwrap();
    assert_eq!(check(), 1);
}

#[test]
fn systemd_learns_when_the_server_is_ready_and_when_it_stops() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let receive = || {
        let mut message = [0; 100];
        let length = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let mut command = container(dir.path(), free_ports(1).unwrap()[0]);
    command.args(["server", "--container"]);
    command.env("NOTIFY_SOCKET", &socket);
    let server = Server::start(command);
    assert_eq!(receive(), "READY=1\n");
    server.stop();
    assert_eq!(receive(), "STOPPING=1\n");
}

#[test]
fn bitnamis_variables_keep_clients_without_a_login_out() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = container(dir.path(), free_ports(1).unwrap()[0]);
    command.args(["server", "--container"]).envs([
        ("ZOO_ENABLE_AUTH", "yes"),
        ("ZOO_SERVER_USERS", "ann,bob"),
        ("ZOO_SERVER_PASSWORDS", "one,two"),
    ]);
    let server = Server::start(command);
    let create = |login: &[(&str, &str)]| {
        let mut command = roo();
        command.args(["-s", &server.address.to_string(), "create", "/a"]);
        Output::of(command.envs(login.iter().copied()))
    };
    assert_ne!(create(&[]).code, Some(0));
    let output = create(&[("ROO_USER", "bob"), ("ROO_PASSWORD", "two")]);
    output.assert_code(0);
}

#[test]
fn the_start_script_lets_bash_evaluate_the_java_flags() {
    let dir = configured("");
    let script = "flags() { echo -Dzookeeper.snapCount=many; }\nJVMFLAGS+=$(flags)\n";
    std::fs::write(dir.path().join("java.env"), script).unwrap();
    let direct = Output::of(roo().arg("server").arg(dir.path().join("zoo.cfg")));
    direct.assert_code(2).assert_err("zkServer.sh");
    let mut command = Command::new(root().join("packaging/bin/zkServer.sh"));
    command.arg("--config").arg(dir.path());
    command.env("ROO", env!("CARGO_BIN_EXE_roo"));
    let output = Output::of(command.arg("start-foreground"));
    output.assert_err("JVMFLAGS: snapCount=many");
}

#[test]
fn bitnamis_variables_open_a_port_for_clients_with_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| Output::of(roo().args(line.split(' ')).current_dir(&dir));
    for line in ["cert ca", "cert server zk 127.0.0.1", "cert client ann"] {
        assert_eq!(run(line).code, Some(0));
    }
    let ports = free_ports(2).unwrap();
    let mut command = container(dir.path(), ports[0]);
    command.args(["server", "--container"]).current_dir(&dir);
    command.envs([
        ("ZOO_TLS_CLIENT_ENABLE", "yes"),
        ("ZOO_TLS_PORT_NUMBER", &ports[1].to_string()),
        ("ZOO_TLS_CLIENT_KEYSTORE_FILE", "server-zk.pem"),
        ("ZOO_TLS_CLIENT_TRUSTSTORE_FILE", "ca.pem"),
        ("ZOO_CFG_secureClientPortAddress", "127.0.0.1"),
    ]);
    let _server = Server::start(command);
    let port = ports[1];
    let output = run(&format!(
        "-s 127.0.0.1:{port} --ca ca.pem --cert client-ann.pem whoami"
    ));
    output.assert_out("CN=ann");
}
