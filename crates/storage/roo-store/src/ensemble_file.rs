//! `roo.ensemble`: the ensemble in which this server last served, so that it keeps using that
//! ensemble's quorums when the server list in its configuration changes. The file is stored next to
//! `myid`, because it belongs to this server alone; in `version-2` it would be copied to others.

use std::path::{Path, PathBuf};

use roo_proto::ensemble::{Endpoints, Ensemble, EnsembleError};
use thiserror::Error;

use crate::disk::Disk;
use crate::error::StoreError;
use crate::small_file;

/// The name of the file.
pub const NAME: &str = "roo.ensemble";
/// The file in `dataDir` that holds the dynamic configuration if the server can't write beside `zoo.cfg`.
pub const FALLBACK_FILE: &str = "roo.dynamic";
/// The counterpart of [`FALLBACK_FILE`] for a proposed ensemble.
pub const FALLBACK_NEXT_FILE: &str = "roo.dynamic.next";
/// Maximum length of the file.
const MAX_TEXT: usize = 1 << 20;
const HEADER_COMMENT: &str =
    "# The servers of the ensemble in which this server last served. RooKeeper keeps this file.\n";
const CONFIGURED: &str = "configured=";
const ACTIVE: &str = "[in force]";
const PROPOSED: &str = "[proposed]";
const ADVICE: &str = "restore it from a backup of this server, or remove it if the configuration \
                      lists the servers that made up the ensemble when this server last ran";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RememberedEnsembles {
    /// The ensemble that was active when this server last served; `None` if it has never served.
    pub active: Option<Ensemble>,
    /// An ensemble proposed by a leader, which may already be active on other servers.
    pub proposed: Option<Ensemble>,
    /// The addresses in the configuration at the last start. They can differ from the ensemble's
    /// permanently, for example behind proxies.
    pub configured: Endpoints,
}

/// The configuration versions of the active and the proposed ensemble. As a pair, they only
/// decrease when a proposed ensemble is discarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Versions {
    pub active: Option<i64>,
    pub proposed: Option<i64>,
}

impl RememberedEnsembles {
    pub(crate) fn versions(&self) -> Versions {
        let version = |ensemble: &Ensemble| ensemble.version;
        Versions {
            active: self.active.as_ref().map(version),
            proposed: self.proposed.as_ref().map(version),
        }
    }

    /// All addresses of the active, the proposed and the configured ensemble.
    #[must_use]
    pub fn endpoints(&self) -> Endpoints {
        let ensembles = self.active.iter().chain(&self.proposed);
        ensembles
            .flat_map(Ensemble::endpoints)
            .chain(self.configured.clone())
            .collect()
    }

    /// Whether the stored ensembles have no address in common with `configured`, which suggests
    /// that the file belongs to another cluster. False if no ensemble is stored.
    #[must_use]
    pub fn is_foreign_to(&self, configured: &Endpoints) -> bool {
        let stored = self.endpoints();
        self.versions() != Versions::default()
            && !stored.is_empty()
            && stored.is_disjoint(configured)
    }

    /// Records `ensemble` as the active one. A proposed ensemble with a higher version is kept,
    /// because its transaction may already be on disk.
    pub fn activate(&mut self, ensemble: &Ensemble) {
        if let Some(before) = self.active.replace(ensemble.clone()) {
            // Forget the addresses of removed members. A cluster that starts from a copy of this
            // directory may reuse them, and must still be recognised as a different cluster.
            for retired in before.endpoints().difference(&ensemble.endpoints()) {
                self.configured.remove(retired);
            }
        }
        self.proposed
            .take_if(|next| next.version <= ensemble.version);
    }
}

/// The path of the file.
#[must_use]
pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(NAME)
}

/// Reads the file; without it, both ensembles are `None`.
///
/// # Errors
/// If the file can't be read or is invalid.
pub fn load(disk: &dyn Disk, data_dir: &Path) -> Result<RememberedEnsembles, StoreError> {
    let path = path(data_dir);
    let Some(bytes) = small_file::read(disk, &path, MAX_TEXT)? else {
        return Ok(RememberedEnsembles::default());
    };
    let text = small_file::without_checksum(&bytes);
    let text = text.ok_or_else(|| "the checksum doesn't match the content".to_owned());
    text.and_then(|text| parse(text).map_err(|error| error.to_string()))
        .map_err(|what| StoreError::corrupt(&path, 0, what, ADVICE))
}

/// Why the text of `roo.ensemble` is invalid.
#[derive(Debug, Error)]
pub enum ParseError {
    #[error("{0:?} is in none of its sections")]
    OutsideSection(String),
    #[error("{0}")]
    Ensemble(EnsembleError),
}

/// Parses the text of the file.
///
/// # Errors
/// If the text is invalid.
pub fn parse(text: &str) -> Result<RememberedEnsembles, ParseError> {
    let (mut active, mut proposed) = (String::new(), String::new());
    let mut section = None;
    let mut configured = Endpoints::new();
    for line in text.lines() {
        match (line.trim(), &mut section) {
            (ACTIVE, _) => section = Some(&mut active),
            (PROPOSED, _) => section = Some(&mut proposed),
            (line, _) if line.is_empty() || line.starts_with('#') => {}
            (line, Some(section)) => {
                section.push_str(line);
                section.push('\n');
            }
            (line, None) => {
                let endpoint = parse_endpoint(line)
                    .ok_or_else(|| ParseError::OutsideSection(line.to_owned()))?;
                configured.insert(endpoint);
            }
        }
    }
    let ensemble = |text: String| {
        let parsed = (!text.is_empty()).then(|| Ensemble::parse(&text));
        parsed.transpose().map_err(ParseError::Ensemble)
    };
    Ok(RememberedEnsembles {
        active: ensemble(active)?,
        proposed: ensemble(proposed)?,
        configured,
    })
}

fn parse_endpoint(line: &str) -> Option<(String, u16)> {
    let (host, port) = line.strip_prefix(CONFIGURED)?.rsplit_once(':')?;
    Some((host.to_owned(), port.parse().ok()?))
}

/// Durably replaces the file.
///
/// # Errors
/// If a disk operation fails; the file then has its old or its new content.
pub fn store(
    disk: &dyn Disk,
    data_dir: &Path,
    ensembles: &RememberedEnsembles,
) -> Result<(), StoreError> {
    let mut text = HEADER_COMMENT.to_owned();
    for (host, port) in &ensembles.configured {
        text.push_str(&format!("{CONFIGURED}{host}:{port}\n"));
    }
    for (section, ensemble) in [(ACTIVE, &ensembles.active), (PROPOSED, &ensembles.proposed)] {
        if let Some(ensemble) = ensemble {
            text.push_str(&format!("{section}\n{}\n", ensemble.to_text()));
        }
    }
    small_file::replace(disk, &path(data_dir), &small_file::with_checksum(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::disk_with;

    #[test]
    fn the_address_of_a_removed_member_is_no_longer_the_ensembles() {
        let [both, left, clone] = [
            "server.1=a:1:2\nserver.2=b:1:2",
            "server.1=a:1:2",
            "server.7=b:1:2",
        ]
        .map(|text| Ensemble::parse(text).unwrap());
        let mut known = RememberedEnsembles {
            configured: both.endpoints(),
            ..RememberedEnsembles::default()
        };
        known.activate(&both);
        assert!(!known.is_foreign_to(&clone.endpoints()));
        known.activate(&left);
        assert!(known.is_foreign_to(&clone.endpoints()));
        assert!(!known.is_foreign_to(&both.endpoints()));
    }

    #[test]
    fn stored_ensembles_survive_a_crash() {
        let (disk, dir) = (disk_with(&["/d"]), Path::new("/d"));
        assert_eq!(load(&disk, dir).unwrap(), RememberedEnsembles::default());
        let ensemble = |text: &str| Some(Ensemble::parse(text).unwrap());
        let mut known = RememberedEnsembles {
            active: ensemble("server.1=a:1:2;3\nserver.2=b:1:2\ngroup.1=1\ngroup.2=2\nversion=7"),
            proposed: ensemble("server.1=a:1:2"),
            configured: [("0:0:0:0:0:0:0:1".into(), 2888)].into(),
        };
        store(&disk, dir, &known).unwrap();
        disk.crash(&mut |_| 0);
        // The text contains the weight of every voter.
        let found = load(&disk, dir).unwrap();
        assert!(
            found
                .active
                .as_ref()
                .unwrap()
                .has_same_quorums(known.active.as_ref().unwrap())
        );
        assert_eq!(found.proposed, known.proposed);
        assert_eq!(found.configured, known.configured);
        known.proposed = None;
        store(&disk, dir, &known).unwrap();
        assert_eq!(load(&disk, dir).unwrap().proposed, None);
    }

    #[test]
    fn another_text_is_refused_with_the_name_of_the_file() {
        for text in [
            "server.1=a:1:2",
            "[in force]\nserver.1=",
            "[in force]\nversion=7",
        ] {
            let (disk, dir) = (disk_with(&["/d"]), Path::new("/d"));
            small_file::replace(&disk, &path(dir), &small_file::with_checksum(text)).unwrap();
            let error = load(&disk, dir).unwrap_err().to_string();
            assert!(error.contains("/d/roo.ensemble"), "{error}");
        }
    }
}
