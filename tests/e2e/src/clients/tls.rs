//! Runs the clients over TLS. Their port also accepts plaintext, which our own helpers use.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use roo_testkit::apache;

use crate::certificates::Certificates;

/// The clients that support TLS as their registries deliver them.
pub(super) const CLIENTS: [&str; 4] = ["java", "curator", "kazoo", "go"];

/// Lines of zoo.cfg, besides those for the stores.
pub(super) const LINES: &str = "client.portUnification=true\nssl.clientAuth=want\n";

impl Certificates {
    /// Makes a client's program use TLS.
    pub(super) fn equip(&self, command: &mut Command) {
        command.env("TLS_CA", &self.ca);
        command.env("JAVA_TOOL_OPTIONS", self.java_options().join(" "));
    }

    fn java_options(&self) -> Vec<String> {
        vec![
            "-Dzookeeper.client.secure=true".into(),
            "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty".into(),
            format!("-Dzookeeper.ssl.trustStore.location={}", self.ca.display()),
        ]
    }

    /// Asks the server, with Apache's shell and a certificate, who we are.
    pub(super) fn check_identity(&self, address: &str) -> Result<()> {
        let output = apache::java()
            .args(self.java_options())
            .arg(format!(
                "-Dzookeeper.ssl.keyStore.location={}",
                self.client.display()
            ))
            .arg("-cp")
            .arg(apache::class_path()?)
            .args(["org.apache.zookeeper.ZooKeeperMain", "-server", address])
            .arg("whoami")
            .stdin(Stdio::null())
            .output()
            .context("start zkCli")?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(
            text.contains("x509: CN=alice,O=Interop"),
            "whoami doesn't show the certificate:\n{text}\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}
