//! What the client reports to `tracing`. The subscriber is global, so this is a program of its own.

use roo_client::{Client, NodeKind, Options};
use roo_server::testing::TestServer;

#[tokio::test]
async fn events_have_states_and_calls_but_no_secrets() {
    let log = tempfile::NamedTempFile::new().unwrap();
    tracing_subscriber::fmt()
        .with_env_filter("roo_client=trace")
        .with_ansi(false)
        .with_writer(log.reopen().unwrap())
        .init();
    let server = TestServer::start(|_| {});
    let options = Options::default().with_auth("digest", "alice:secret");
    let client = Client::connect(&server.address.to_string(), options)
        .await
        .unwrap();
    client
        .create("/a/b", "secret", NodeKind::Persistent)
        .await
        .unwrap_err();
    let text = std::fs::read_to_string(log.path()).unwrap();
    for expected in [
        "connecting",
        "state=Connected",
        r#"operation="create" path="/a/b" error=Some(NoNode)"#,
    ] {
        assert!(text.contains(expected), "{text}");
    }
    assert!(!text.contains("secret"), "{text}");
}
