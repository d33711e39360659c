//! Runs a null server on a port of 127.0.0.1 until it's killed.

use std::path::Path;

use anyhow::{Context as _, Result};
use null_server::{NullServer, ReplySizes};

/// The defaults of `roo bench`.
const SIZES: ReplySizes = ReplySizes {
    value_size: 1024,
    children: 10,
    multi_ops: 100,
};

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let port = arguments.next().and_then(|it| it.parse::<u16>().ok());
    let port = port.context("usage: null-server PORT [LOG_FILE]")?;
    let log = arguments.next();
    let log = log.as_deref().map(Path::new);
    NullServer::bind(([127, 0, 0, 1], port).into(), SIZES, log)?.serve()
}
