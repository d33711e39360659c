//! Generates clients from the descriptions of the API, in two languages each, and uses them. Also
//! compares the answers to random requests with the description.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use clap::Args;
use roo_testkit::servers::{Kind, Server, empty_dir, fetch, free_port, output_of, root};

use crate::clients::programs;

const PROTO: &str = "crates/server/roo-gateway/proto";

/// Options of `interop api`.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ApiArgs {
    /// Seed of the random requests [default: a fresh one, which is printed]
    #[arg(long)]
    seed: Option<u64>,
}

/// Runs all clients against one server.
pub(crate) fn run(args: ApiArgs) -> Result<()> {
    let work = root().join("target/interop/api");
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
    let (url, address) = (format!("http://{address}"), address.to_string());
    let source = root().join("tests/interop/clients/api");
    let python = programs::python(&source, &work)?;

    let mut generate = Command::new(python.with_file_name("openapi-python-client"));
    let generate = generate.args(["generate", "--meta", "none", "--path"]);
    output_of(
        generate
            .arg(&description)
            .arg("--output-path")
            .arg(work.join("rookeeper")),
    )?;
    compile_proto(
        &python,
        &[("--python_out", &work), ("--grpc_python_out", &work)],
    )?;
    let script = |name: &str, argument: &str| {
        let mut command = Command::new(&python);
        command.arg(source.join(name)).arg(argument);
        output_of(command.env("PYTHONPATH", &work))
    };
    script("openapi.py", &url)?;
    println!("api: Python, from OpenAPI: ok");
    script("grpc_client.py", &address)?;
    println!("api: Python, from .proto: ok");

    test_go(&work, &python, &description, [&url, &address])?;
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

/// Generates both clients for Go, and uses them. The API has a URL, and gRPC an address.
fn test_go(
    work: &Path,
    python: &Path,
    description: &Path,
    [url, address]: [&str; 2],
) -> Result<()> {
    let source = root().join("tests/interop/clients/api/go");
    let module = work.join("go");
    output_of(Command::new("cp").arg("-rT").args([&source, &module]))?;
    let go =
        |arguments: &[&str]| output_of(Command::new("go").args(arguments).current_dir(&module));
    for package in ["rookeeper", "keeper", "bin"] {
        fs::create_dir_all(module.join(package))?;
    }
    let description = description.display().to_string();
    // Unlike `go tool`, this applies GOFLAGS, so it shares the compiled libraries with other builds.
    let generator = "github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen";
    let generate = ["run", generator, "-generate", "types,client"];
    let into = [
        "-package",
        "rookeeper",
        "-o",
        "rookeeper/client.go",
        &description,
    ];
    go(&[&generate[..], &into[..]].concat())?;
    for plugin in [
        "google.golang.org/protobuf/cmd/protoc-gen-go",
        "google.golang.org/grpc/cmd/protoc-gen-go-grpc",
    ] {
        go(&["build", "-o", "bin/", plugin])?;
    }
    let keeper = module.join("keeper");
    compile_proto(python, &[("--go_out", &keeper), ("--go-grpc_out", &keeper)])?;
    go(&["run", "./openapi", url])?;
    println!("api: Go, from OpenAPI: ok");
    go(&["run", "./grpc", address])?;
    println!("api: Go, from .proto: ok");
    Ok(())
}

/// Runs the compiler of .proto files that comes with grpcio-tools, with plugins from the Go module.
fn compile_proto(python: &Path, outputs: &[(&str, &PathBuf)]) -> Result<()> {
    let proto = root().join(PROTO);
    let plugins = root().join("target/interop/api/go/bin");
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new(python);
    command
        .args(["-m", "grpc_tools.protoc", "-I"])
        .arg(&proto)
        .env("PATH", format!("{}:{path}", plugins.display()));
    for (option, directory) in outputs {
        command.arg(format!("{option}={}", directory.display()));
        if option.contains("go") {
            let name = option.replace("_out", "_opt");
            command.arg(format!(
                "{name}=Mrookeeper.proto=tests/interop/keeper,paths=source_relative"
            ));
        }
    }
    output_of(command.arg(proto.join("rookeeper.proto")))?;
    Ok(())
}
