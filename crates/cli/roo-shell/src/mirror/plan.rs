//! Decides what `roo mirror` must do, by a three-way comparison of the source, the target, and
//! their contents when they were last equal (the base). This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use roo_client::internals::name_matches;
use sha2::{Digest, Sha256};

/// Files by their relative path, with `/` as the separator.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// Relative paths of files and directories. That of the top directory is empty.
pub(super) type Paths = BTreeSet<String>;

/// The digest of each file at the time when both sides were last equal.
pub(super) type Base = BTreeMap<String, String>;

/// A change to a file on the target side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Create the file.
    Create,
    /// Replace its contents by the source's.
    Change,
    /// Delete the file.
    Delete,
}

impl Action {
    /// The name in the output.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Change => "change",
            Self::Delete => "delete",
        }
    }
}

/// Why a file is left alone although the sides differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    /// Both sides have changed the file since they were last equal, or they never were equal.
    BothChanged,
    /// The source has deleted the file, but the target has changed it.
    DeletedAndChanged,
    /// The source has changed the file, but the target has deleted it.
    ChangedAndDeleted,
    /// The path is a file on one side and a directory on the other.
    FileVsDirectory,
    /// Only the target has changed or deleted the file, so the change should go in the other
    /// direction.
    ChangedInTarget,
    /// Only the target has the file, and the sides never were equal. It may be new on the target or
    /// deleted on the source.
    Untracked,
    /// A foreign directory or link has the name that the link to the current set needs.
    Obstructed,
    /// The source's file is still being written.
    Unfinished,
    /// The node is private, but the mode of its public copy can't be changed.
    CannotRestrict,
    /// The file is private, but its node is or would be public. The other files don't wait for it.
    Private,
    /// The same, for a change that the other files may depend on.
    WouldPublish,
}

impl Difference {
    /// Whether the user must resolve this before anything is changed.
    pub(super) const fn is_conflict(self) -> bool {
        !matches!(
            self,
            Self::ChangedInTarget
                | Self::Untracked
                | Self::Obstructed
                | Self::Unfinished
                | Self::CannotRestrict
                | Self::Private
        )
    }
}

/// The user's options.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    /// Delete files on the target that the source has deleted.
    pub delete: bool,
    /// Overwrite all differences with the source's version.
    pub force: bool,
}

/// The result of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The changes to make, by path.
    pub actions: BTreeMap<String, Action>,
    /// The differences to leave alone, and the reasons.
    pub differences: BTreeMap<String, Difference>,
    /// What becomes private in the target, because it is in the source.
    pub restricted: Paths,
    /// Files that are equal. With those in `actions`, they're the base for the next comparison.
    pub equal: BTreeSet<String>,
}

impl Plan {
    /// Whether a conflict prevents any changes.
    pub(super) fn has_conflict(&self) -> bool {
        self.differences.values().any(|why| why.is_conflict())
    }
}

pub(super) fn compare(source: &Files, target: &Files, base: &Base, rules: Rules) -> Plan {
    let mut plan = Plan::default();
    let paths: BTreeSet<&String> = source.keys().chain(target.keys()).collect();
    for path in paths {
        let (from, to) = (source.get(path), target.get(path));
        if from == to {
            plan.equal.insert(path.clone());
            continue;
        }
        match decide(from, to, base.get(path), rules) {
            Some(Ok(action)) => {
                plan.actions.insert(path.clone(), action);
            }
            Some(Err(difference)) => {
                plan.differences.insert(path.clone(), difference);
            }
            None => {}
        }
    }
    find_clashes(&mut plan, target);
    plan
}

/// Decides about a file whose contents differ between source (`from`) and target (`to`). Returns
/// `Ok` with the action to take, `Err` with the difference to report instead, or `None` to ignore
/// it.
fn decide(
    from: Option<&Vec<u8>>,
    to: Option<&Vec<u8>>,
    base: Option<&String>,
    rules: Rules,
) -> Option<Result<Action, Difference>> {
    let is_base = |data: &[u8]| base.is_some_and(|base| *base == digest(data));
    let if_forced = |action, difference| {
        Some(if rules.force {
            Ok(action)
        } else {
            Err(difference)
        })
    };
    match (from, to) {
        (Some(_), None) if base.is_none() => Some(Ok(Action::Create)),
        (Some(from), None) if is_base(from) => {
            if_forced(Action::Create, Difference::ChangedInTarget)
        }
        (Some(_), None) => if_forced(Action::Create, Difference::ChangedAndDeleted),
        (Some(_), Some(to)) if is_base(to) => Some(Ok(Action::Change)),
        (Some(from), Some(_)) if is_base(from) => {
            if_forced(Action::Change, Difference::ChangedInTarget)
        }
        (Some(_), Some(_)) => if_forced(Action::Change, Difference::BothChanged),
        (None, Some(_)) if !rules.delete => None,
        (None, Some(to)) if is_base(to) => Some(Ok(Action::Delete)),
        (None, Some(_)) if base.is_none() => if_forced(Action::Delete, Difference::Untracked),
        (None, Some(_)) => if_forced(Action::Delete, Difference::DeletedAndChanged),
        (None, None) => None,
    }
}

/// Finds paths that would have to be both a file and a directory.
fn find_clashes(plan: &mut Plan, target: &Files) {
    let mut after: BTreeSet<&String> = target.keys().collect();
    for (path, action) in &plan.actions {
        match action {
            Action::Delete => after.remove(path),
            Action::Create | Action::Change => after.insert(path),
        };
    }
    let clashes: Vec<String> = after
        .iter()
        .flat_map(|path| parents(path).map(str::to_owned))
        .filter(|parent| after.contains(parent))
        .collect();
    for path in clashes {
        plan.differences.insert(path, Difference::FileVsDirectory);
    }
}

/// Joins a relative directory path and a name. An empty `dir` stands for the mirror's root.
pub(super) fn join(dir: &str, name: &str) -> String {
    match dir {
        "" => name.to_owned(),
        dir => format!("{dir}/{name}"),
    }
}

/// The parent directories of a path, the nearest first.
pub(super) fn parents(path: &str) -> impl Iterator<Item = &str> {
    let slashes = path.rmatch_indices('/');
    slashes.filter_map(move |(at, _)| path.get(..at))
}

/// Whether `files` has a file at or below `path`.
pub(super) fn covers<T>(files: &BTreeMap<String, T>, path: &str) -> bool {
    let prefix = format!("{path}/");
    let next = files.range(prefix.clone()..).next();
    files.contains_key(path) || next.is_some_and(|(next, _)| next.starts_with(&prefix))
}

/// SHA-256 in hex.
pub(super) fn digest(data: &[u8]) -> String {
    let digest = Sha256::digest(data);
    hex::encode(digest)
}

/// Whether a name is ignored on both sides: hidden files, and temporary files of editors.
pub(super) fn is_ignored(name: &str, patterns: &[String]) -> bool {
    name.starts_with('.')
        || name.ends_with('~')
        || (name.len() > 1 && name.starts_with('#') && name.ends_with('#'))
        || [".tmp", ".swp", ".swx"]
            .iter()
            .any(|end| name.ends_with(end))
        || patterns.iter().any(|pattern| name_matches(pattern, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELETE: Rules = Rules {
        delete: true,
        force: false,
    };
    const FORCE: Rules = Rules {
        delete: true,
        force: true,
    };

    fn files(text: &str) -> Files {
        let pairs = text
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(path, data)| (path.to_owned(), data.as_bytes().to_vec()))
            .collect()
    }

    fn base(text: &str) -> Base {
        let files = files(text).into_iter();
        files.map(|(path, data)| (path, digest(&data))).collect()
    }

    fn shown(source: &str, target: &str, old: &str, rules: Rules) -> String {
        let plan = compare(&files(source), &files(target), &base(old), rules);
        let done = plan
            .actions
            .iter()
            .map(|(p, a)| format!("{} {p}", a.name()));
        let left = plan.differences.iter().map(|(p, d)| format!("{d:?} {p}"));
        done.chain(left).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn changes_of_one_side_go_to_the_other() {
        assert_eq!(shown("a=1", "", "", DELETE), "create a");
        assert_eq!(shown("a=2", "a=1", "a=1", DELETE), "change a");
        assert_eq!(shown("", "a=1", "a=1", DELETE), "delete a");
        assert_eq!(shown("", "a=1", "a=1", Rules::default()), "");
        assert_eq!(shown("a=1 b=2", "a=1 b=2", "", DELETE), "");
    }

    #[test]
    fn conflicting_changes_are_not_overwritten() {
        let cases = [
            ("a=2", "a=3", "a=1", "BothChanged a", "change a"),
            ("a=2", "a=3", "", "BothChanged a", "change a"),
            ("a=2", "", "a=1", "ChangedAndDeleted a", "create a"),
            ("", "a=2", "a=1", "DeletedAndChanged a", "delete a"),
            ("a=1", "a=2", "a=1", "ChangedInTarget a", "change a"),
            ("a=1", "", "a=1", "ChangedInTarget a", "create a"),
            ("", "a=1", "", "Untracked a", "delete a"),
        ];
        for (source, target, old, left, forced) in cases {
            assert_eq!(shown(source, target, old, DELETE), left);
            assert_eq!(shown(source, target, old, FORCE), forced);
        }
    }

    #[test]
    fn files_become_directories_only_if_they_may_be_deleted() {
        let gone = shown("a/x=1", "a=1", "a=1", DELETE);
        assert_eq!(gone, "delete a, create a/x");
        let kept = shown("a/x=1", "a=1", "a=1", Rules::default());
        assert_eq!(kept, "create a/x, FileVsDirectory a");
        assert_eq!(
            shown("a=1", "a/b/x=1", "", Rules::default()),
            "create a, FileVsDirectory a"
        );
    }

    #[test]
    fn temporary_files_of_editors_are_skipped() {
        for name in [".git", "..data", "a~", "#a#", "a.tmp", ".a.swp", "x.bak"] {
            assert!(is_ignored(name, &["*.bak".to_owned()]), "{name}");
        }
        for name in ["a", "a.conf", "#", "tmp", "a.bakery"] {
            assert!(!is_ignored(name, &["*.bak".to_owned()]), "{name}");
        }
    }

    #[test]
    fn parents_are_listed_nearest_first() {
        assert_eq!(parents("a/b/c").collect::<Vec<_>>(), ["a/b", "a"]);
        assert_eq!(parents("a").count(), 0);
    }
}
