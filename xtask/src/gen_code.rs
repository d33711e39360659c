//! `cargo xtask gen`: generates code from peer.proto. The code is committed, so that building the
//! product needs no generator.

use std::fs;

use anyhow::{Context, Result, bail};

use crate::root;

const PROTO: &str = "crates/server/roo-peer/proto/peer.proto";
const CODE: &str = "crates/server/roo-peer/src/grpc/generated.rs";

/// The generator's output file, which it names after the package.
const OUTPUT: &str = "roo.peer.rs";

/// Updates the generated file or, with `--check`, only checks that it's up to date.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    match arguments {
        [] => {
            fs::write(root().join(CODE), generate()?).with_context(|| format!("write {CODE}"))?;
            println!("gen: {CODE} is renewed");
            Ok(())
        }
        [only] if only == "--check" => match stale()? {
            Some(error) => bail!("{error}"),
            None => Ok(()),
        },
        _ => bail!("gen: expected nothing or --check"),
    }
}

/// An error message, if the committed file is outdated.
pub(crate) fn stale() -> Result<Option<String>> {
    let is_stale = fs::read(root().join(CODE)).unwrap_or_default() != generate()?;
    Ok(is_stale.then(|| format!("{CODE} does not come from {PROTO}: run cargo xtask gen")))
}

fn generate() -> Result<Vec<u8>> {
    let proto = root().join(PROTO);
    let folder = proto.parent().context("the folder of the .proto file")?;
    let descriptors =
        protox::compile([&proto], [folder]).with_context(|| format!("read {PROTO}"))?;
    // Each process needs its own directory, since tests and the command may run concurrently.
    let out = root().join(format!("target/xtask-gen-{}", std::process::id()));
    fs::create_dir_all(&out).with_context(|| format!("make {}", out.display()))?;
    let code = tonic_prost_build::configure()
        .build_transport(false)
        .bytes(".")
        .out_dir(&out)
        .compile_fds(descriptors)
        .and_then(|()| fs::read(out.join(OUTPUT)));
    fs::remove_dir_all(&out).with_context(|| format!("remove {}", out.display()))?;
    code.context("generate code")
}
