//! HBase's and Solr's client libraries protect their nodes, each in its own way.

use std::fs;

use anyhow::Result;

use crate::clients::programs;
use roo_testkit::servers::{Kind, Server, empty_dir, root};

/// For the server and for HBase.
const JAAS: &str = "Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_hbase=\"secret\";
};
Client {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username=\"hbase\"
    password=\"secret\";
};
";

/// Each library, and what its program prints. 31 stands for all permissions, and 1 for reading.
const LIBRARIES: &[(&str, &[&str])] = &[
    (
        "hbase",
        &[
            "/hbase/master admin=31 hbase=31 anyone=1",
            "/hbase/splits admin=31 hbase=31",
        ],
    ),
    (
        "solr",
        &["admin writes", "reader reads", "stranger may not read"],
    ),
];

/// Runs the programs.
pub(crate) fn run() -> Result<()> {
    let dir = root().join("target/e2e/libraries");
    empty_dir(&dir)?;
    let jaas = dir.join("jaas.conf");
    fs::write(&jaas, JAAS)?;
    let file = format!("java.security.auth.login.config={}", jaas.display());
    let provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let server = Server::start(Kind::Roo, &dir.join("data"), &[provider, &file])?;
    for (name, expected) in LIBRARIES {
        let mut program = programs::library(name)?;
        let port = server.address.port().to_string();
        program.args(["127.0.0.1", &port]);
        program.env("JDK_JAVA_OPTIONS", format!("-Xmx256m -D{file}"));
        programs::expect(&mut program, expected.iter().copied())?;
        println!("{name}: as expected");
    }
    Ok(())
}
