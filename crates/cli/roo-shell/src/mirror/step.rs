//! One synchronisation (a step) of `roo mirror`: compares the directory with the subtree, and
//! updates whichever of them is the target.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use roo_client::{Client, Error};

use super::local::{self, FileWriter, Scan};
use super::plan::{Action, Base, Files, Plan, Rules, compare, digest};
use super::remote::{Changes, Tree, WatchedSubtree};
use super::report::{Context, Report, advice};
use super::state::{Lock, State};
use super::{Direction, Task, sets};
use crate::failure::{Failure, Result};

/// The maximum number of attempts if other clients change the nodes concurrently.
const ATTEMPTS_MAX: usize = 20;

/// The result of a step.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Both sides are equal, except for what is ignored.
    Equal,
    /// The subtree to pull doesn't exist.
    NoSource,
    /// The sides still differ; this is a one-line summary.
    Differs(String),
}

#[derive(Debug)]
pub(super) struct SyncStep<'a> {
    task: &'a Task,
    client: &'a Client,
    subtree: String,
    /// Whether this is the first step, which also runs an `--exec` that is pending from an earlier
    /// run.
    is_first: bool,
}

/// The current contents of both sides.
struct Sides {
    tree: Tree,
    source: Files,
    target: Files,
    notes: Vec<String>,
}

impl<'a> SyncStep<'a> {
    pub(super) fn new(task: &'a Task, client: &'a Client) -> Self {
        let subtree = match (client.chroot(), task.path.as_str()) {
            ("" | "/", path) => path.to_owned(),
            (chroot, "/") => chroot.to_owned(),
            (chroot, path) => format!("{chroot}{path}"),
        };
        Self {
            task,
            client,
            subtree,
            is_first: true,
        }
    }

    pub(super) async fn watch(&self) -> Result<WatchedSubtree<'a>> {
        WatchedSubtree::watch(self.client, &self.task.path, &self.task.common.ignore).await
    }

    /// Runs a single step.
    pub(super) async fn once(mut self, report: &mut Report) -> Result<Outcome> {
        let mut subtree = self.watch().await?;
        self.run(&mut subtree, report).await
    }

    /// Compares both sides and updates the target.
    pub(super) async fn run(
        &mut self,
        subtree: &mut WatchedSubtree<'_>,
        report: &mut Report,
    ) -> Result<Outcome> {
        let (task, dir) = (self.task, self.task.dir.as_path());
        let common = &task.common;
        if !common.dry_run {
            self.check_layout()?;
        }
        let _lock = match common.dry_run {
            true => None,
            false => Some(Lock::take(dir).await?),
        };
        let mut last_error = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let mut state = State::load(dir, &self.subtree, common.force)?;
            let before = state.clone();
            let sides = self.read_sides(subtree).await?;
            if !sides.tree.exists && matches!(task.direction, Direction::Pull { .. }) {
                return Ok(Outcome::NoSource);
            }
            let base = state.effective_base(|path| sides.target.get(path).map(|data| digest(data)));
            let rules = Rules {
                delete: common.delete,
                force: common.force,
            };
            let plan = compare(&sides.source, &sides.target, &base, rules);
            let is_refused = self.is_refused(&plan);
            if is_refused || common.dry_run {
                report.print_plan(&plan, false, sides.context())?;
                return Ok(if plan.differences.is_empty() {
                    Outcome::Equal
                } else {
                    Outcome::Differs(advice(&plan, !is_refused))
                });
            }
            if plan.actions.is_empty() {
                self.repair_links()?;
            } else {
                state.base.clone_from(&base);
                state.intent = intent(&plan, &sides.source);
                state.exec_due = common.exec.is_some();
                state.save(dir)?;
                if let Some(refusal) = self.apply(subtree, &plan, &sides).await? {
                    last_error = refusal.to_string();
                    continue;
                }
            }
            state.base = next_base(&base, &plan, &sides);
            state.intent = BTreeMap::new();
            if state != before {
                state.save(dir)?;
            }
            report.print_plan(&plan, true, sides.context())?;
            self.exec(&mut state, &plan).await?;
            return Ok(if plan.differences.is_empty() {
                Outcome::Equal
            } else {
                Outcome::Differs(advice(&plan, true))
            });
        }
        Err(Failure::failed(format!(
            "nothing was changed: another client changed the nodes in each of {ATTEMPTS_MAX} \
             attempts: {last_error}"
        )))
    }

    /// Checks that the directory's layout matches the mode: ordinary files with `--plain`,
    /// otherwise links into a set of files (see the module `sets`).
    fn check_layout(&self) -> Result<()> {
        let dir = self.task.dir.as_path();
        match self.task.direction {
            Direction::Pull { is_plain: true, .. } if sets::uses_sets(dir) => {
                Err(Failure::failed(format!(
                    "{} was created without --plain; pull without --plain, or into another directory",
                    dir.display()
                )))
            }
            _ if self.writes_sets() => sets::require_only_links(dir),
            _ => Ok(()),
        }
    }

    /// Whether all files are replaced at once, as a set: a pull without `--plain`.
    const fn writes_sets(&self) -> bool {
        matches!(
            self.task.direction,
            Direction::Pull {
                is_plain: false,
                ..
            }
        )
    }

    /// Completes the update of the links if an earlier mirror was killed during it.
    fn repair_links(&self) -> Result<()> {
        let dir = self.task.dir.as_path();
        if self.writes_sets() && sets::uses_sets(dir) {
            sets::clean_up(dir)?;
        }
        Ok(())
    }

    async fn read_sides(&self, subtree: &mut WatchedSubtree<'_>) -> Result<Sides> {
        let (dir, common) = (self.task.dir.as_path(), &self.task.common);
        let found = if dir.is_dir() {
            let root = sets::open_current(dir)?;
            let scan = Scan {
                root: &root,
                ignore: &common.ignore,
            };
            scan.read()?
        } else {
            local::DirContents::default()
        };
        let mut tree = subtree.read().await?;
        let nodes = std::mem::take(&mut tree.files);
        let mut notes = found.skipped;
        Ok(match self.task.direction {
            Direction::Push { .. } => Sides {
                tree,
                source: found.files,
                target: nodes,
                notes,
            },
            Direction::Pull { .. } => {
                let dirs_with_data = tree.with_data.iter();
                notes.extend(dirs_with_data.map(|path| {
                    format!("{path}: data skipped, because it has children and becomes a directory")
                }));
                Sides {
                    tree,
                    source: nodes,
                    target: found.files,
                    notes,
                }
            }
        })
    }

    /// Whether the plan must not be applied: if it has a conflict or, when all files are replaced
    /// at once, if any file was changed locally.
    fn is_refused(&self, plan: &Plan) -> bool {
        plan.has_conflict() || (self.writes_sets() && !plan.differences.is_empty())
    }

    /// Makes the planned changes. Returns `Ok(Some(_))` if a push has conflicted with another
    /// client's write, and must be planned again.
    async fn apply(
        &self,
        subtree: &WatchedSubtree<'_>,
        plan: &Plan,
        sides: &Sides,
    ) -> Result<Option<Error>> {
        let dir = self.task.dir.as_path();
        match &self.task.direction {
            Direction::Push { in_parts, acl } => {
                let changes = Changes {
                    plan,
                    source: &sides.source,
                    acl,
                };
                return subtree.apply(&changes, &sides.tree, *in_parts).await;
            }
            Direction::Pull {
                is_plain: true,
                mode,
            } => {
                let dir = &local::open(dir)?;
                let plain = FileWriter { dir, mode: *mode };
                plain.apply(plan, &sides.source, &sides.target)?;
            }
            Direction::Pull { mode, .. } => {
                let mut set = sides.target.clone();
                for (path, action) in &plan.actions {
                    match sides.source.get(path) {
                        Some(data) if *action != Action::Delete => {
                            set.insert(path.clone(), data.clone());
                        }
                        _ => {
                            set.remove(path);
                        }
                    }
                }
                sets::publish(dir, &set, *mode)?;
            }
        }
        Ok(None)
    }

    /// Runs the `--exec` command if something was changed, or if it didn't succeed after the last
    /// change of an earlier run.
    async fn exec(&mut self, state: &mut State, plan: &Plan) -> Result<()> {
        let is_first = std::mem::replace(&mut self.is_first, false);
        let Some(command) = &self.task.common.exec else {
            return Ok(());
        };
        if plan.actions.is_empty() && !(is_first && state.exec_due) {
            return Ok(());
        }
        let changed: Vec<&str> = plan.actions.keys().map(String::as_str).collect();
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(command).stdin(Stdio::null());
        shell.env("ROO_MIRROR_CHANGED", changed.join("\n"));
        shell.env("ROO_MIRROR_DIR", &self.task.dir);
        shell.env("ROO_MIRROR_PATH", &self.task.path);
        // On another thread, so that the session stays alive.
        let status = tokio::task::spawn_blocking(move || shell.status()).await;
        let status = status.map_err(|error| Failure::failed(error.to_string()))?;
        let status = status.map_err(|error| Failure::failed(format!("cannot run sh: {error}")))?;
        if !status.success() {
            return Err(Failure::failed(format!(
                "the files are up to date, but the --exec command failed ({status}); it will run again \
                 after the next change or start"
            )));
        }
        state.exec_due = false;
        state.save(Path::new(&self.task.dir))
    }
}

impl Sides {
    fn context(&self) -> Context<'_> {
        Context {
            source: &self.source,
            skipped: self.notes.clone(),
            versions: &self.tree.versions,
        }
    }
}

/// The planned changes for the state file: each path with its new digest, or `None` for a deletion.
fn intent(plan: &Plan, source: &Files) -> BTreeMap<String, Option<String>> {
    let digest = |path: &String| source.get(path).map(|data| digest(data));
    let actions = plan.actions.keys();
    actions.map(|path| (path.clone(), digest(path))).collect()
}

/// The new base: the current contents of equal files, and the old base of those that differ.
fn next_base(before: &Base, plan: &Plan, sides: &Sides) -> Base {
    let exists = |path: &String| sides.source.contains_key(path) || sides.target.contains_key(path);
    let mut base: Base = before
        .iter()
        .filter(|(path, _)| exists(path))
        .map(|(path, digest)| (path.clone(), digest.clone()))
        .collect();
    for path in plan.equal.iter().chain(plan.actions.keys()) {
        match sides.source.get(path) {
            Some(data) => base.insert(path.clone(), digest(data)),
            None => base.remove(path),
        };
    }
    base
}
