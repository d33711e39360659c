//! Prints the results of a mirror: a line for each file that was changed or differs, or one JSON
//! object per comparison.

use std::collections::BTreeMap;

use roo_command::failure::Result;
use roo_command::terminal;
use roo_units::count;
use serde_json::json;

use super::CommonArguments;
use super::plan::{Difference, Files, Plan};

#[derive(Debug)]
pub(super) struct Report {
    is_json: bool,
    is_dry_run: bool,
    /// The differences and the notes on skipped files that were printed last, to avoid repeating
    /// them.
    reported: Option<(BTreeMap<String, Difference>, Vec<String>)>,
}

/// The details that a report shows in addition to the plan.
#[derive(Debug)]
pub(super) struct Context<'a> {
    pub source: &'a Files,
    /// One line for each file or node that can't be mirrored.
    pub skipped: Vec<String>,
    /// The data version of each node, by relative path.
    pub versions: &'a BTreeMap<String, i32>,
}

impl Report {
    pub(super) fn new(common: &CommonArguments) -> Self {
        Self {
            is_json: common.json,
            is_dry_run: common.dry_run,
            reported: None,
        }
    }

    /// Prints what was changed or, after a conflict or in a dry run, what would be.
    pub(super) fn print_plan(
        &mut self,
        plan: &Plan,
        is_applied: bool,
        context: Context<'_>,
    ) -> Result<()> {
        let reported = (plan.differences.clone(), context.skipped.clone());
        let is_new = self.reported.as_ref() != Some(&reported);
        let has_changes = !plan.actions.is_empty() || !plan.restricted.is_empty();
        let shows_actions = has_changes && (is_applied || self.is_dry_run);
        if !is_new && !shows_actions {
            return Ok(());
        }
        self.reported = Some(reported);
        if self.is_json {
            return terminal::print_json(&self.to_json(plan, is_applied, &context));
        }
        if shows_actions {
            for path in &plan.restricted {
                print_line(&format!("restrict  {}", shown(path)))?;
            }
            for (path, action) in &plan.actions {
                let data = context.source.get(path);
                let bytes = data.map(|data| format!("  {} bytes", data.len()));
                print_line(&format!(
                    "{}  {path}{}",
                    action.name(),
                    bytes.unwrap_or_default()
                ))?;
            }
        }
        if is_new {
            for (path, why) in &plan.differences {
                let name = if why.is_conflict() {
                    "conflict"
                } else {
                    "differs"
                };
                let version = context.versions.get(path);
                let version = version.map(|version| format!(" (node version {version})"));
                let version = version.unwrap_or_default();
                print_line(&format!(
                    "{name}  {}  {}{version}",
                    shown(path),
                    explain(*why)
                ))?;
            }
            for text in &context.skipped {
                print_line(&format!("note  {text}"))?;
            }
        }
        if self.is_dry_run {
            return print_line("dry run: nothing was changed");
        }
        if plan.differences.is_empty() {
            return print_line(&format!("in sync  {}", count(context.source.len(), "file")));
        }
        Ok(())
    }

    fn to_json(&self, plan: &Plan, is_applied: bool, context: &Context<'_>) -> serde_json::Value {
        let changes = plan.actions.iter().map(|(path, action)| {
            let bytes = context.source.get(path).map(Vec::len);
            json!({ "action": action.name(), "path": path, "bytes": bytes })
        });
        let restricted = plan.restricted.iter();
        let restricted = restricted
            .map(|path| json!({ "action": "restrict", "path": shown(path), "bytes": null }));
        let differences = plan.differences.iter().map(|(path, why)| {
            json!({
                "path": shown(path),
                "why": explain(*why),
                "conflict": why.is_conflict(),
                "version": context.versions.get(path),
            })
        });
        json!({
            "changes": restricted.chain(changes).collect::<Vec<_>>(),
            "done": is_applied && !self.is_dry_run,
            "differences": differences.collect::<Vec<_>>(),
            "notes": context.skipped,
            "files": context.source.len(),
            "equal": plan.differences.is_empty() && is_applied,
        })
    }
}

/// A relative path as the user sees it.
const fn shown(path: &str) -> &str {
    if path.is_empty() { "." } else { path }
}

/// Explains why a file is left alone.
const fn explain(why: Difference) -> &'static str {
    match why {
        Difference::BothChanged => "changed on both sides",
        Difference::DeletedAndChanged => "deleted in the source, changed in the target",
        Difference::ChangedAndDeleted => "changed in the source, deleted in the target",
        Difference::FileVsDirectory => "a file on one side, a directory on the other",
        Difference::ChangedInTarget => "changed only in the target",
        Difference::Unfinished => "a program is still writing it",
        Difference::Obstructed => "a directory or link in the target is in the way; remove that",
        Difference::CannotRestrict => "its node is private, but its mode cannot be changed",
        Difference::Private | Difference::WouldPublish => {
            "private, but everybody could read its node"
        }
        Difference::Untracked => "only in the target, and never in the source",
    }
}

/// One line of advice about the differences.
pub(super) fn advice(plan: &Plan, is_applied: bool) -> String {
    let number = count(plan.differences.len(), "file");
    let first = |wanted| {
        let found = plan.differences.iter().find(|(_, why)| **why == wanted);
        found.map(|(path, _)| shown(path))
    };
    let (private, outcome) = match is_applied {
        true => (Difference::Private, ""),
        false => (Difference::WouldPublish, "nothing was changed: "),
    };
    if let Some(path) = first(private) {
        return format!(
            "{outcome}{path} is private, but everybody could read its node; to keep it private, log in \
             or set --acl, and add --force if the node exists; to publish it, use --acl \
             world:anyone:cdrwa; or skip it with --ignore"
        );
    }
    if let Some(path) = first(Difference::CannotRestrict).filter(|_| is_applied) {
        return format!(
            "everybody can read {path} although its node is private, and its mode cannot be changed; \
             run chmod as its owner"
        );
    }
    if let Some((path, why @ (Difference::Unfinished | Difference::Obstructed))) =
        plan.differences.iter().max_by_key(|(_, why)| **why)
        && is_applied
    {
        return format!("{path} was not copied: {}", explain(*why));
    }
    if is_applied {
        return format!(
            "{number} not overwritten because they changed in the target; copy them in the other \
             direction, or use --force to overwrite them"
        );
    }
    format!(
        "nothing was changed because of conflicts in {number}; resolve them by hand, or use --force to \
         overwrite the target (with --delete if a file replaces a directory)"
    )
}

/// Prints a line and flushes it, since the output may be read through a pipe.
fn print_line(text: &str) -> Result<()> {
    terminal::print(terminal::escape(text))
}
