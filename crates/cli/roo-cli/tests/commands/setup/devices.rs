//! The API on `admin.api.securePort`, for devices with a certificate of the ensemble.

use roo_client::{ClientTls, Options};
use roo_testkit::servers::free_ports;
use roo_testkit::text::assert_contains;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::Host;

impl Host {
    /// Sends requests in one write, with the certificate in this file of the host's home, and
    /// returns what the server sends until it closes the connection.
    fn request(&self, port: u16, certificate: Option<&str>, requests: &[&str]) -> String {
        let mut tls = ClientTls::builder().with_trust_store(self.dir().join("ca.pem"), None);
        if let Some(name) = certificate {
            tls = tls.with_key_store(self.home.path().join(name), None);
        }
        let options = Options::default()
            .with_tls(tls.build().unwrap())
            .with_connect_timeout(roo_testkit::wait::WAIT_TIMEOUT);
        let headers = format!(" HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nContent-Length: 0\r\n");
        let text =
            &(requests.join(&format!("{headers}\r\n")) + &headers + "Connection: close\r\n\r\n");
        let address = format!("127.0.0.1:{port}");
        let exchange =
            roo_client::internals::exchange(&address, &options, |mut stream| async move {
                let mut response = Vec::new();
                stream.write_all(text.as_bytes()).await?;
                // A refusal may reset the connection.
                let _ = stream.read_to_end(&mut response).await;
                Ok(String::from_utf8_lossy(&response).into_owned())
            });
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(exchange).unwrap_or_default()
    }
}

#[test]
fn a_device_is_served_until_its_certificate_is_revoked_and_a_stranger_never() {
    let (host, port) = (Host::new(), free_ports(1).unwrap()[0]);
    let server = host.start(&format!("init -Dadmin.api.securePort={port}"));
    server.await_out("  roo join");
    for line in ["cert client lamp", "cert client fan"] {
        host.run(line).assert_code(0);
    }
    let lamp = Some("client-lamp.pem");
    let response = host.request(port, lamp, &["PUT /v1/nodes/lamp", "GET /v1/whoami"]);
    assert_contains(&response, "CN=lamp");
    for page in ["GET /commands/stat", "GET /console/", "GET /metrics"] {
        assert_contains(host.request(port, lamp, &[page]), "HTTP/1.1 404");
    }

    host.run("cert revoke lamp").assert_code(0);
    for line in ["cert ca --dir other", "cert client fan --dir other"] {
        let mut command = host.command(line);
        crate::support::Output::of(command.env("ROO_DIR", "none")).assert_code(0);
    }
    for certificate in [lamp, Some("other/client-fan.pem"), None] {
        let requests = ["PUT /v1/nodes/first", "PUT /v1/nodes/second"];
        assert_eq!(host.request(port, certificate, &requests), "");
    }
    assert_contains(
        host.request(port, Some("client-fan.pem"), &["PUT /v1/nodes/fan"]),
        "HTTP/1.1 201",
    );
    let nodes = host.run("ls /").out;
    assert!(nodes.contains("lamp") && nodes.contains("fan"), "{nodes}");
    assert!(
        !nodes.contains("first") && !nodes.contains("second"),
        "{nodes}"
    );
}
