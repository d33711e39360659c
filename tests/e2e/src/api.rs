//! Generates a client from the OpenAPI description, and uses it. Also compares
//! the answers to random requests with the description.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use clap::Args;
use roo_testkit::servers::{Kind, Server, empty_dir, fetch, free_port, output_of, root};

use crate::clients::programs;

/// Options of `e2e api`.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ApiArgs {
    /// Seed of the random requests [default: a fresh one, which is printed]
    #[arg(long)]
    seed: Option<u64>,
}

/// Runs both checks against one server.
pub(crate) fn run(args: ApiArgs) -> Result<()> {
    let work = root().join("target/e2e/api");
    empty_dir(&work)?;
    let port = free_port()?;
    let http = format!("admin.serverPort={port}");
    let server = Server::start(
        Kind::Roo,
        &work.join("data"),
        &[
            "admin.enableServer=true",
            "extendedTypesEnabled=true",
            &http,
        ],
    )?;
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let description = work.join("openapi.json");
    fs::write(&description, fetch(address, "/v1/openapi.json")?)?;
    let url = format!("http://{address}");
    let source = root().join("tests/e2e/clients/api");
    let python = programs::python(&source, &work)?;

    let mut generate = Command::new(python.with_file_name("openapi-python-client"));
    let generate = generate.args(["generate", "--meta", "none", "--path"]);
    output_of(
        generate
            .arg(&description)
            .arg("--output-path")
            .arg(work.join("rookeeper")),
    )?;
    let mut script = Command::new(&python);
    script.arg(source.join("openapi.py")).arg(&url);
    output_of(script.env("PYTHONPATH", &work))?;
    println!("api: generated client: ok");

    // This leaves nodes behind, and changes ACLs.
    test_randomly(args.seed, &python, &description, &url)?;
    println!("api: random requests: ok");
    server.kill()?;
    Ok(())
}

/// Sends valid and invalid requests. Every answer must have a status and a body that the description
/// declares, and none may say that the server has failed.
fn test_randomly(seed: Option<u64>, python: &Path, description: &Path, url: &str) -> Result<()> {
    let mut command = Command::new(python.with_file_name("schemathesis"));
    let work = description.parent().context("no directory")?;
    command.current_dir(work).arg("run").arg(description);
    command.args(["--url", url, "--no-color", "--generation-database", "none"]);
    command.args(["--phases", "examples,coverage,fuzzing"]);
    command.args(["--max-examples", "50", "--continue-on-failure"]);
    // This check times the generator, and so fails on a busy machine.
    command.args(["--suppress-health-check", "too_slow"]);
    if let Some(seed) = seed {
        command.args(["--seed", &seed.to_string()]);
    }
    // The description can't say which paths and identities are valid.
    command.args(["--exclude-checks", "positive_data_acceptance"]);
    // These answers don't end.
    for path in ["/v1/watch/{path}", "/v1/feed/{path}", "/v1/session"] {
        command.args(["--exclude-path", path]);
    }
    output_of(&mut command)?;
    Ok(())
}
