//! `roo init --adopt` and `roo join --adopt`.

use std::fs;

use roo_testkit::servers::free_ports;
use roo_testkit::wait::Wait;

use super::Host;
use crate::support::Background;

/// Starts an ensemble without TLS, whose `server.N` lines have the client ports `plain`.
fn start_plain(hosts: &[Host], plain: &[u16]) -> Vec<Background> {
    let line = |(id, (host, plain)): (u8, (&Host, &u16))| {
        format!(
            "server.{id}=127.0.0.1:{}:{};127.0.0.1:{plain}\n",
            host.ports[1], host.ports[2]
        )
    };
    let lines: String = (1..).zip(hosts.iter().zip(plain)).map(line).collect();
    let start = |(id, host): (u8, &Host)| {
        let home = host.home.path();
        let config = format!(
            "id={id}\ndataDir={}/data\ninitLimit=10\nsyncLimit=5\nforceSync=no\nadmin.enableServer=false\n\
             peer.heartbeatTimeoutMs=5000\n{lines}",
            home.display()
        );
        fs::write(home.join("old.cfg"), config).unwrap();
        host.start("server old.cfg")
    };
    (1..).zip(hosts).map(start).collect()
}

#[test]
fn a_running_ensemble_is_adopted_with_its_sessions_although_the_command_is_killed() {
    let (hosts, plain) = ([(); 3].map(|()| Host::new()), free_ports(3).unwrap());
    let ([a, b, c], mut servers) = (&hosts, start_plain(&hosts, &plain));
    let all = Vec::from_iter(plain.iter().map(|port| format!("127.0.0.1:{port}"))).join(",");
    let await_all = || a.await_output(&format!("-s {all} status"), "3 of 3");
    await_all();
    a.run(&format!("-s {all} token create"))
        .assert_code(1)
        .assert_err("ensemble of `roo init`");
    a.run(&format!(
        "-s {all} --auth digest:app:secret create /private x auth::cdrwa"
    ))
    .assert_code(0);
    let original = fs::read(c.home.path().join("old.cfg")).unwrap();
    let _owner = a.start(&format!("-s {all} group /group app -- cat"));
    a.await_output(&format!("-s {all} ls /group"), "app");
    let member = a.run(&format!("-s {all} stat /group")).out;

    a.run("init --adopt old.cfg --token-file token")
        .assert_code(0);
    let join = format!(
        "join --token-file {}/token --adopt old.cfg",
        a.home.path().display()
    );
    await_all();
    b.run("init --adopt old.cfg").refused(1, "roo token create");
    for file in ["host-key.pem", "credentials", "server.pem", "zoo.cfg"] {
        let _killed = b.start(&join);
        Wait::DEFAULT
            .every_ms(1)
            .until(file, || Ok(b.dir().join(file).exists()))
            .unwrap();
    }
    b.run(&join).assert_out("Continue with server 3");
    servers.pop();
    servers.push(c.start("server old.cfg"));
    await_all();
    a.await_output("status", "3 of 3");
    c.run(&join).assert_out("All servers are adopted");

    a.await_output("status", "3 of 3");
    assert_eq!(a.run(&format!("-s {all} stat /group")).out, member);
    assert!(!c.run("config").out.contains(';'));
    c.run("cert client app").assert_code(0);
    c.run("--client-configuration client-app.cfg --auth digest:app:secret get /private")
        .assert_out("x");

    servers.pop();
    let file = c.home.path().join("old.cfg");
    let config = fs::read_to_string(&file).unwrap();
    fs::write(&file, config.replace("\nclientPort", "\n#clientPort")).unwrap();
    let closed = c.start("server old.cfg -Dsecurity.strict=true");
    c.await_output("status", "3 of 3");
    drop(closed);

    // A configuration manager puts the old file back.
    fs::write(&file, original).unwrap();
    let reverted = c.start("server old.cfg");
    servers[0].await_log("has lost pki.dir");
    c.run(&join).assert_err("had lost pki.dir");
    drop(reverted);
    let _repaired = c.start("server old.cfg");
    c.await_output("status", "3 of 3");
}
