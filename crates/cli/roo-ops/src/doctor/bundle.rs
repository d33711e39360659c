//! Packs what `roo doctor` has found out into an archive for a bug report. The servers leave secrets
//! out of their answers, and nothing here reads znodes.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use roo_command::failure::Failure;
use roo_command::terminal::escape_multiline;
use roo_status::health::EnsembleHealth;
use serde::Serialize;
use tar::{Builder, Header};

use super::report_text;

/// Writes the archive. It's only readable by its owner, because it names hosts and paths. An existing
/// file could belong to others or be a link, so it's refused.
pub(super) fn write(path: &Path, health: &EnsembleHealth) -> Result<(), Failure> {
    let open = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let write_error = |error: io::Error| {
        let advice = match error.kind() {
            io::ErrorKind::AlreadyExists => "; remove it, or choose another name",
            _ => "",
        };
        Failure::failed(format!("cannot write {}: {error}{advice}", path.display()))
    };
    let file = open.map_err(write_error)?;
    pack(file, health).map_err(|error| {
        // Remove the partial archive, or the next attempt would fail because the file exists.
        let _ = fs::remove_file(path);
        write_error(error)
    })
}

fn pack(out: impl Write, health: &EnsembleHealth) -> io::Result<()> {
    let mut archive = Builder::new(GzEncoder::new(out, Compression::default()));
    let mut add = |name: String, content: &[u8]| {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or(0));
        archive.append_data(&mut header, format!("roo-doctor/{name}"), content)
    };
    let findings = report_text(health);
    add(
        "findings.txt".into(),
        escape_multiline(&findings).as_bytes(),
    )?;
    add("findings.json".into(), &json(&health.findings)?)?;
    for server in health.servers.iter().filter(|it| it.address.is_some()) {
        // A server without an id has its address as a name.
        let name = server.name.replace(['/', ':', '[', ']'], "_");
        match &server.result {
            Ok(it) => add(format!("server-{name}/status.json"), &json(&it.status)?)?,
            Err(why) => {
                let why = escape_multiline(&why.message);
                add(format!("server-{name}/unreachable.txt"), why.as_bytes())?;
            }
        }
        if let Some(details) = server.details() {
            add(
                format!("server-{name}/diagnosis.json"),
                &json(&details.diagnosis)?,
            )?;
            add(
                format!("server-{name}/metrics.json"),
                &json(&details.metrics)?,
            )?;
        }
    }
    archive.into_inner()?.finish()?.flush()
}

fn json(value: &(impl Serialize + ?Sized)) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(value)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use roo_status::health::{ProbeScope, check};

    use super::*;

    #[test]
    fn the_archive_is_private_and_replaces_no_file_even_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let [new, old, link] = ["new", "old", "link"].map(|name| dir.path().join(name));
        let health = check(Vec::new(), ProbeScope::All);
        write(&new, &health).unwrap();
        let mode = fs::metadata(&new).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::write(&old, "precious").unwrap();
        symlink(dir.path().join("missing"), &link).unwrap();
        for path in [&old, &link] {
            let refused = write(path, &health).unwrap_err().to_string();
            assert!(refused.contains("choose another name"), "{refused}");
        }
        assert_eq!(fs::read(&old).unwrap(), b"precious");
        assert!(!dir.path().join("missing").exists());
    }
}
