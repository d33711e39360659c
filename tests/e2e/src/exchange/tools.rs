//! Runs the log and snapshot tools of both projects on the files of a killed server; they must
//! agree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use roo_testkit::apache;
use roo_testkit::servers::{output_of, roo_binary};

/// Our tool must find no errors in the logs, and both tools must read the same from the newest log
/// and the newest valid snapshot. Apache ZooKeeper writes snapshots in place, so the last one may
/// be incomplete.
pub(super) fn agree(files: &Path) -> Result<()> {
    roo(&["log", "check"], files)?;
    // Apache's tool can't read a file that a killed server has only created.
    let has_records = |path: &Path| {
        let dumped = roo(&["log", "dump"], path);
        dumped.is_ok_and(|text| text.contains(" session 0x"))
    };
    let log = newest(files, "log.", has_records)?;
    let (theirs, ours) = (
        java("persistence.TxnLogToolkit", &log)?,
        roo(&["log", "dump"], &log)?,
    );
    let theirs: Vec<&str> = theirs
        .lines()
        .filter_map(|line| word_behind(line, " zxid "))
        .collect();
    let ours: Vec<&str> = ours
        .lines()
        .filter(|line| line.contains(" session 0x"))
        .filter_map(|line| line.split_whitespace().nth(1))
        .collect();
    ensure!(
        !ours.is_empty() && theirs == ours,
        "{}: Apache's tool reads {theirs:?}, ours {ours:?}",
        log.display()
    );
    let is_sound = |path: &Path| roo(&["snapshot", "check"], path).is_ok();
    let snapshot = newest(files, "snapshot.", is_sound)?;
    let theirs = java("SnapshotFormatter", &snapshot)?
        .matches("pZxid = ")
        .count();
    let ours = roo(&["snapshot", "dump"], &snapshot)?
        .lines()
        .filter(|line| line.starts_with('/') && line.contains(" czxid 0x"))
        .count();
    ensure!(
        ours > 0 && theirs == ours,
        "{}: Apache's tool reads {theirs} nodes, ours {ours}",
        snapshot.display()
    );
    Ok(())
}

fn word_behind<'a>(line: &'a str, mark: &str) -> Option<&'a str> {
    line.split_once(mark)?.1.split_whitespace().next()
}

/// The valid file with the highest zxid, ignoring temporary files.
fn newest(files: &Path, prefix: &str, is_sound: impl Fn(&Path) -> bool) -> Result<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(files)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let zxid = name
            .strip_prefix(prefix)
            .and_then(|rest| rest.split('.').next())
            .and_then(|zxid| u64::from_str_radix(zxid, 16).ok());
        if let Some(zxid) = zxid.filter(|_| !name.contains("tmp")) {
            all.push((zxid, path.clone()));
        }
    }
    all.sort();
    all.into_iter()
        .rev()
        .map(|(_, path)| path)
        .find(|path| is_sound(path))
        .with_context(|| format!("no sound {prefix}* in {}", files.display()))
}

fn roo(words: &[&str], path: &Path) -> Result<String> {
    output_of(Command::new(roo_binary()).args(words).arg(path))
}

fn java(class: &str, path: &Path) -> Result<String> {
    let class = format!("org.apache.zookeeper.server.{class}");
    let mut java = apache::java();
    output_of(
        java.arg("-cp")
            .arg(apache::class_path()?)
            .arg(class)
            .arg(path),
    )
}
