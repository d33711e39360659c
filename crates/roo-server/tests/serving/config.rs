//! The configuration of servers for tests. Other test programs include this file, too.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use roo_server::config::ServerConfig;
use roo_server::config::admin::AdminConfig;
use roo_server::config::backup::BackupSettings;
use tracing::Level;
use tracing_subscriber::fmt::TestWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

/// Any free port.
pub(crate) const FREE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A server with its files in `dir`, on a free port, that answers every four-letter word.
pub(crate) fn local(dir: &Path) -> ServerConfig {
    show_log();
    ServerConfig {
        client_address: Some(FREE),
        data_dir: dir.to_path_buf(),
        data_log_dir: dir.to_path_buf(),
        io_threads: 1,
        pre_alloc_size: 0,
        four_letter_words: vec!["*".into()],
        // Tests run as the server's user, but most of their clients stand for other users.
        admin: AdminConfig {
            trusts_server_user: false,
            ..AdminConfig::default()
        },
        backup: BackupSettings {
            has_low_priority: false,
            ..BackupSettings::default()
        },
        ..ServerConfig::default()
    }
}

/// Adds what servers log to the output of their test, which is shown if it fails.
pub(crate) fn show_log() {
    // Errors bypass the capture, since a fatal one ends the process with all tests.
    let writer = std::io::stderr
        .with_max_level(Level::ERROR)
        .or_else(TestWriter::new);
    // Another test may have done this already.
    let _ = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(writer)
        .try_init();
}
