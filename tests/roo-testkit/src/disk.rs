//! Faults of disks: damaged files, old copies, and preloaded libraries that make system calls fail
//! or slow them down.

pub mod volume;

use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cache::prepare_once;
use crate::servers::{empty_dir, output_of, root};

/// The size of the header of a log or a snapshot.
pub const HEADER: usize = 16;

/// The size of the blocks that a disk loses.
const BLOCK: usize = 4096;

fn c_compiler() -> Command {
    let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
    compiler.arg("-std=gnu23");
    compiler
}

/// A program that runs `program` with the libraries in `LD_PRELOAD`. The `roo` in packages is static and
/// would ignore them, so that tests would pass without their faults.
pub fn with_preloading(program: PathBuf) -> Result<PathBuf> {
    let mut head = Vec::new();
    if let Ok(file) = fs::File::open(&program) {
        file.take(4096).read_to_end(&mut head)?;
    }
    let has_loader = head.windows(4).any(|it| it == b"/ld-");
    if has_loader || !head.starts_with(b"\x7fELF") {
        return Ok(program);
    }
    launcher(&fs::canonicalize(program)?)
}

/// A program that runs `program`, and passes its disk operations to another process, which has the libraries
/// in `LD_PRELOAD`. `program` is an absolute path, or a name in `PATH`.
pub fn launcher(program: &Path) -> Result<PathBuf> {
    let program = program.display().to_string();
    let launcher = root()
        .join("target/e2e/launchers")
        .join(program.replace('/', "_"));
    let source = root().join("tests/roo-testkit/src/disk/launcher.c");
    prepare_once(
        &launcher.with_added_extension("stamp"),
        &fs::read_to_string(&source)?,
        || {
            let mut compiler = c_compiler();
            compiler.args(["-O1", "-pthread", &format!("-DPROGRAM={program:?}"), "-o"]);
            output_of(compiler.arg(&launcher).arg(&source)).map(drop)
        },
    )?;
    Ok(launcher)
}

/// Compiles a C file to a library for `LD_PRELOAD` in `dir`.
pub fn preload_library(dir: &Path, source: &Path) -> Result<PathBuf> {
    let library = dir.join("library.so");
    let mut compiler = c_compiler();
    compiler.args(["-shared", "-fPIC", "-O1", "-o"]);
    output_of(compiler.arg(&library).arg(source).arg("-ldl"))?;
    Ok(library)
}

/// Compiles the library that simulates the fault in the environment variable `FAULT` while the file
/// `FAULT_FROM` exists. Its source lists the faults.
pub fn failing_library(dir: &Path) -> Result<PathBuf> {
    preload_library(dir, &root().join("tests/roo-testkit/src/disk/failing.c"))
}

/// Compiles the library that slows syncs down. Its source lists the environment variables.
pub fn slow_library(dir: &Path) -> Result<PathBuf> {
    preload_library(dir, &root().join("tests/roo-testkit/src/disk/slow.c"))
}

/// Compiles the library that lets each sync take at least `sync_time`, and returns the environment
/// variables with which a server uses it. Syncs of a file wait for each other.
pub fn slow_disk(dir: &Path, sync_time: Duration) -> Result<Vec<(&'static str, OsString)>> {
    let library = slow_library(dir)?;
    Ok(vec![
        ("LD_PRELOAD", library.into()),
        ("SYNC_US", sync_time.as_micros().to_string().into()),
    ])
}

/// Creates a named pipe. It doesn't run `mkfifo`, because a child process would inherit the locks of
/// other tests for a moment.
pub fn make_pipe(path: &Path) -> Result<()> {
    Ok(nix::unistd::mkfifo(path, nix::sys::stat::Mode::S_IRWXU)?)
}

/// Replaces a directory by a copy of another one, keeping symbolic links.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    empty_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type()?;
        if kind.is_symlink() {
            symlink(fs::read_link(&path)?, target)?;
        } else if kind.is_dir() {
            copy_dir(&path, &target)?;
        } else {
            fs::copy(&path, target).with_context(|| format!("copy {}", path.display()))?;
        }
    }
    Ok(())
}

/// The files of a data directory that are named after `kind` ("log" or "snapshot") and a zxid, the
/// oldest first.
pub fn files_by_zxid(data_dir: &Path, kind: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(data_dir.join("version-2"))? {
        let entry = entry?;
        let name = entry.file_name();
        let zxid = name.to_str().and_then(|name| {
            let hex = name.strip_prefix(kind)?.strip_prefix('.')?;
            u64::from_str_radix(hex, 16).ok()
        });
        files.extend(zxid.map(|zxid| (zxid, entry.path())));
    }
    files.sort();
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// The length of a file's content without the zeros at its end, which logs have in advance.
pub fn used_length(content: &[u8]) -> usize {
    let last = content.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}

/// Damage to a file, at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The lowest bit of this byte is flipped.
    FlippedBit(usize),
    /// The block of 4 KiB with this byte reads as zeros.
    ZeroedBlock(usize),
    /// The file ends before this byte.
    Cut(usize),
}

impl Damage {
    /// Damages a file in place: it keeps its inode, and a process may be writing other parts of it.
    pub fn apply(self, path: &Path) -> Result<()> {
        let damaged = || {
            let file = fs::File::options().read(true).write(true).open(path)?;
            match self {
                Self::FlippedBit(at) => {
                    let mut byte = [0];
                    file.read_exact_at(&mut byte, at as u64)?;
                    file.write_all_at(&[byte[0] ^ 1], at as u64)
                }
                Self::ZeroedBlock(at) => {
                    let start = (at / BLOCK * BLOCK) as u64;
                    let rest = file.metadata()?.len().saturating_sub(start);
                    let length = usize::try_from(rest).map_or(BLOCK, |rest| rest.min(BLOCK));
                    file.write_all_at(&[0; BLOCK][..length], start)
                }
                Self::Cut(at) => file.set_len(at as u64),
            }
        };
        damaged().with_context(|| format!("cannot damage {}: {self:?}", path.display()))
    }
}
