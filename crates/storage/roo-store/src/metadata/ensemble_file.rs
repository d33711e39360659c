//! The ensemble in which this server last served, as `roo.meta` and `roo.state` store it. The server
//! keeps using that ensemble's quorums when the list in its configuration changes.

use roo_proto::ensemble::{Endpoints, Ensemble, EnsembleError, Outdated};
use thiserror::Error;

/// The file in `dataDir` that holds the dynamic configuration if the server can't write beside `zoo.cfg`.
pub const FALLBACK_FILE: &str = "roo.dynamic";
/// The counterpart of [`FALLBACK_FILE`] for a proposed ensemble.
pub const FALLBACK_NEXT_FILE: &str = "roo.dynamic.next";
const CONFIGURED: &str = "configured=";
const ACTIVE: &str = "[in force]";
const PROPOSED: &str = "[proposed]";

/// The ensembles that a data directory records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RememberedEnsembles {
    /// The ensemble that was active when this server last served; `None` if it has never served.
    pub active: Option<Ensemble>,
    /// An ensemble proposed by a leader, which may already be active on other servers.
    pub proposed: Option<Ensemble>,
    /// The addresses in the configuration at the last start. They can differ from the ensemble's
    /// permanently, for example behind proxies.
    pub configured: Endpoints,
    /// With `reconfigEnabled`: the server lists that are known to be no newer than `active`.
    pub earlier_lists: Outdated,
}

impl RememberedEnsembles {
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
        (self.active.is_some() || self.proposed.is_some())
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

/// Why a text doesn't describe ensembles.
#[derive(Debug, Error)]
pub enum ParseError {
    #[error("{0:?} is in none of its sections")]
    OutsideSection(String),
    #[error("{0}")]
    Ensemble(EnsembleError),
}

/// Parses the stored text.
///
/// # Errors
/// If the text is invalid.
pub fn parse(text: &str) -> Result<RememberedEnsembles, ParseError> {
    let (mut active, mut proposed) = (String::new(), String::new());
    let mut section = None;
    let mut configured = Endpoints::new();
    let mut earlier_lists = Outdated::default();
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
                if let Some(lists) = Outdated::parse(line) {
                    earlier_lists = lists;
                    continue;
                }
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
        earlier_lists,
    })
}

fn parse_endpoint(line: &str) -> Option<(String, u16)> {
    let (host, port) = line.strip_prefix(CONFIGURED)?.rsplit_once(':')?;
    Some((host.to_owned(), port.parse().ok()?))
}

/// The text that [`parse`] reads.
pub(crate) fn to_text(ensembles: &RememberedEnsembles) -> String {
    let mut text = ensembles.earlier_lists.to_text();
    for (host, port) in &ensembles.configured {
        text.push_str(&format!("{CONFIGURED}{host}:{port}\n"));
    }
    for (section, ensemble) in [(ACTIVE, &ensembles.active), (PROPOSED, &ensembles.proposed)] {
        if let Some(ensemble) = ensemble {
            text.push_str(&format!("{section}\n{}\n", ensemble.to_text()));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn the_text_has_both_ensembles_and_the_addresses() {
        let ensemble = |text: &str| Some(Ensemble::parse(text).unwrap());
        let mut known = RememberedEnsembles {
            active: ensemble("server.1=a:1:2;3\nserver.2=b:1:2\ngroup.1=1\ngroup.2=2\nversion=7"),
            proposed: ensemble("server.1=a:1:2"),
            configured: [("0:0:0:0:0:0:0:1".into(), 2888)].into(),
            earlier_lists: [7, u64::MAX].into_iter().collect(),
        };
        // The text contains the weight of every voter.
        let found = parse(&to_text(&known)).unwrap();
        assert!(
            found
                .active
                .as_ref()
                .unwrap()
                .has_same_quorums(known.active.as_ref().unwrap())
        );
        assert_eq!(found.proposed, known.proposed);
        assert_eq!(found.configured, known.configured);
        assert_eq!(found.earlier_lists, known.earlier_lists);
        known.proposed = None;
        assert_eq!(parse(&to_text(&known)).unwrap().proposed, None);
    }

    #[test]
    fn another_text_is_refused() {
        for text in [
            "server.1=a:1:2",
            "[in force]\nserver.1=",
            "[in force]\nversion=7",
        ] {
            parse(text).unwrap_err();
        }
    }
}
