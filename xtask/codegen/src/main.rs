//! `cargo xtask gen`: generates code from peer.proto, or with `--check`, fails if that code is outdated.
//!
//! The code is committed, so that building the product needs no generator. This is a program of its
//! own, because the generator takes longer to compile than the rest of `xtask`.

use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};

/// Relative to the repository, in which `cargo xtask` starts this program.
const PROTO_DIR: &str = "crates/server/roo-peer/proto";
const CODE: &str = "crates/server/roo-peer/src/grpc/generated.rs";

/// The generator's output file, which it names after the package.
const OUTPUT: &str = "roo.peer.rs";

fn main() -> Result<()> {
    match &Vec::from_iter(env::args().skip(1))[..] {
        [] => fs::write(CODE, generate()?).with_context(|| format!("write {CODE}")),
        [only] if only == "--check" => {
            ensure!(
                fs::read(CODE).unwrap_or_default() == generate()?,
                "{CODE} doesn't match peer.proto: run cargo xtask gen"
            );
            Ok(())
        }
        _ => bail!("gen: expected nothing or --check"),
    }
}

fn generate() -> Result<Vec<u8>> {
    let descriptors = protox::compile(["peer.proto"], [PROTO_DIR]).context("read peer.proto")?;
    let out = tempfile::tempdir().context("create a temporary directory")?;
    tonic_prost_build::configure()
        .build_transport(false)
        .bytes(".")
        .out_dir(out.path())
        .compile_fds(descriptors)
        .and_then(|()| fs::read(out.path().join(OUTPUT)))
        .context("generate code")
}
