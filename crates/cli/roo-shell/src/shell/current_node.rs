//! `cd`, and paths relative to the current node. Scripts for zkCli expect an error for a relative path, so a
//! script only has a current node after its first `cd`.

use clap::{Arg, Command};
use roo_command::errors::{check_path, node_failure};
use roo_command::failure::{Failure, Result};

use super::options::ParsedArguments;
use super::{Parsing, Shell};

pub(super) fn cd_command() -> Command {
    Command::new("cd")
        .about("Change the node that relative paths start from")
        .arg(Arg::new("PATH").default_value("/"))
}

/// Applies a relative path to `base`. A final slash stays, because a sequential node's name may be empty.
fn join(base: &str, relative: &str) -> String {
    let mut names = Vec::from_iter(base.split('/').filter(|it| !it.is_empty()));
    for name in relative.split('/') {
        match name {
            "." => {}
            ".." => _ = names.pop(),
            _ => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

impl Shell {
    /// Makes a path absolute, if there is a current node.
    pub(super) fn resolve(&self, path: &mut String) {
        if let Some(base) = &self.current_node
            && !path.starts_with('/')
            && !path.is_empty()
        {
            *path = join(base, path);
        }
    }

    /// Resolves the path of one of zkCli's commands. `ls` needs none.
    pub(super) fn resolve_arguments(&self, args: &mut ParsedArguments) {
        let may_omit = self.current_node.is_some()
            || (!self.for_zkcli && matches!(self.parsing, Parsing::Checked));
        match args.positionals.first_mut() {
            Some(path) if args.spec.name != "addauth" => self.resolve(path),
            None if args.spec.name == "ls" && may_omit => args
                .positionals
                .push(self.current_node.clone().unwrap_or("/".into())),
            _ => {}
        }
    }

    pub(super) async fn cd(&mut self, words: &[String]) -> Result<()> {
        let target = match words {
            [] => "/",
            [target] => target,
            _ => return Err(Failure::usage("usage: cd [path]")),
        };
        let base = self
            .current_node
            .as_deref()
            .filter(|_| !target.starts_with('/'));
        let path = join(base.unwrap_or("/"), target.trim_matches('/'));
        let found = async {
            check_path(&path)?;
            let stat = self.client()?.exists(&path).await.map_err(node_failure)?;
            stat.map(drop)
                .ok_or_else(|| Failure::failed(format!("{path} doesn't exist")))
        };
        let found = found.await;
        // A script goes on after an error, and must not change nodes in the previous place.
        if found.is_ok() || self.for_zkcli {
            self.current_node = found.is_ok().then_some(path);
        }
        found
    }
}
