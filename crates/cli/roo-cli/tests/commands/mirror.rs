//! Tests for `roo mirror`.

mod bad_input;
#[cfg(target_os = "linux")]
mod everyday;
mod failing_leader;
mod live;
mod once;
mod privacy;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::Fixture;

/// Creates the directory of a host with this name.
fn host(fixture: &Fixture, name: &str) -> PathBuf {
    let dir = fixture.path().join(name);
    fs::create_dir_all(&dir).unwrap();
    dir
}

/// The files of a directory, read through its links.
fn files(dir: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(at) = pending.pop() {
        for entry in fs::read_dir(at).unwrap() {
            let path = entry.unwrap().path();
            if path.file_name().unwrap().to_string_lossy().starts_with('.') {
                continue;
            }
            if path.is_dir() {
                pending.push(path);
                continue;
            }
            let name = path.strip_prefix(dir).unwrap().display().to_string();
            found.insert(name, fs::read_to_string(&path).unwrap());
        }
    }
    found
}

/// Saves a file as editors do: under a temporary name that is then renamed.
fn save(dir: &Path, name: &str, text: &str) {
    let path = dir.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let beside = path.with_extension("tmp");
    fs::write(&beside, text).unwrap();
    fs::rename(beside, path).unwrap();
}
