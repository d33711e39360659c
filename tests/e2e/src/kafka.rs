//! Runs a Kafka broker that logs in to a server with a password, and another with a certificate.
//! Their settings in `tests/e2e/clients/kafka` are those in the book.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::clients::programs;
use roo_testkit::apache::JVM_OPTIONS;
use roo_testkit::servers::{Kind, Server, empty_dir, free_ports, output_of, roo_binary, root};

/// A way for a broker to prove who it is.
struct Login {
    /// The directory of the settings.
    name: &'static str,
    /// Arguments of `roo cert`.
    certificates: &'static [&'static [&'static str]],
    /// Whether Kafka's tool for access control lists has to read server.properties.
    needs_file: bool,
    /// The broker in ACLs.
    id: &'static str,
}

const LOGINS: &[Login] = &[
    Login {
        name: "password",
        certificates: &[],
        needs_file: false,
        id: "sasl:kafka",
    },
    Login {
        name: "certificate",
        certificates: &[
            &["ca"],
            &["server", "zk1", "localhost"],
            &["client", "kafka"],
        ],
        needs_file: true,
        id: "x509:CN=kafka",
    },
];

/// Settings that tests need besides those in the book.
const BROKER: &str = "broker.id=1
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
";

/// Runs a broker with each login.
pub(crate) fn run() -> Result<()> {
    for login in LOGINS {
        check(login)?;
        println!("{}: Kafka's nodes belong to {}", login.name, login.id);
    }
    Ok(())
}

fn check(login: &Login) -> Result<()> {
    let dir = root().join("target/e2e/kafka").join(login.name);
    empty_dir(&dir)?;
    let port = write_settings(login.name, &dir)?;
    for arguments in login.certificates {
        let mut roo = Command::new(roo_binary());
        output_of(roo.args(["cert", "--dir"]).arg(&dir).args(*arguments))?;
    }
    let server = start(&dir, port)?;
    let settings = dir.join("server.properties");
    let mut kafka = programs::library("kafka")?;
    kafka.arg(&settings).arg(server.address.to_string());
    if login.needs_file {
        kafka.arg("--zk-tls-config-file").arg(&settings);
    }
    let jaas = dir.join("kafka-jaas.conf");
    let mut options = format!("-Xmx256m {}", JVM_OPTIONS.join(" "));
    if jaas.exists() {
        options += &format!(" -Djava.security.auth.login.config={}", jaas.display());
    }
    // Kafka leaves the nodes of very old consumers open.
    let secure = format!(
        "owned by [{}]; strangers may write to [/kafka/consumers]",
        login.id
    );
    let expected = [
        "read [one, two]",
        "read after a restart [three]",
        &secure,
        "owned by []; strangers may write to all nodes",
        &secure,
    ];
    programs::expect(kafka.env("JDK_JAVA_OPTIONS", options), expected)
}

/// Writes the settings in the book with free ports and with paths in this directory. Returns the
/// server's port without TLS.
fn write_settings(name: &str, dir: &Path) -> Result<u16> {
    let ports = free_ports(3)?;
    let path = dir.display().to_string();
    for file in fs::read_dir(root().join("tests/e2e/clients/kafka").join(name))? {
        let file = file?;
        let mut text = fs::read_to_string(file.path())?
            .replace("/etc/rookeeper", &path)
            .replace("/etc/kafka", &path)
            .replace("zk1:", "localhost:")
            .replace(":2181", &format!(":{}", ports[0]))
            .replace(":2281", &format!(":{}", ports[1]))
            .replace("=2281", &format!("={}", ports[1]));
        if file.file_name() == "server.properties" {
            text += BROKER;
            text += &format!("listeners=PLAINTEXT://127.0.0.1:{}\n", ports[2]);
            text += &format!("log.dirs={path}/messages\n");
        }
        fs::write(dir.join(file.file_name()), text)?;
    }
    Ok(ports[0])
}

/// Starts a server with the lines of zoo.cfg in this directory.
fn start(dir: &Path, port: u16) -> Result<Server> {
    let text = fs::read_to_string(dir.join("zoo.cfg"))?;
    let mut lines: Vec<&str> = text.lines().collect();
    if text.contains("secureClientPort") {
        lines.push("secureClientPortAddress=127.0.0.1");
    }
    let mut server = Server::launch(Kind::Roo, &dir.join("data"), port, &lines)?;
    server.await_service()?;
    Ok(server)
}
