//! The ACLs of the nodes that a push writes. A private file, which other users of the machine can't
//! read, only gets into a node that everybody may read if `--acl` says so.

use std::collections::BTreeMap;

use roo_client::subtree::Change;
use roo_client::{Acl, acls};
use roo_command::failure::Result;

use super::CommonArguments;
use super::local::DirContents;
use super::plan::{Action, Difference, Paths, Plan, covers, parents};
use super::remote::{Access, Tree, WatchedSubtree, is_public};

/// The ACLs for one push.
#[derive(Debug, Default)]
pub(super) struct Acls {
    /// The value of `--acl`.
    explicit: Option<Vec<Acl>>,
    /// The files and directories whose nodes must not be public.
    private: Paths,
    /// The changes that make the nodes in [`Plan::restricted`] private.
    pub restrictions: BTreeMap<String, Change>,
}

impl Acls {
    pub(super) fn new(explicit: Option<Vec<Acl>>, local: &DirContents) -> Self {
        let publishes = explicit.as_deref().is_some_and(is_public);
        let has_node = |path: &&String| path.is_empty() || covers(&local.files, path);
        let private = local.private.iter().filter(|_| !publishes).filter(has_node);
        Self {
            explicit,
            private: private.cloned().collect(),
            restrictions: BTreeMap::new(),
        }
    }

    /// The ACL of a new node.
    pub(super) fn of(&self, relative: &str) -> Vec<Acl> {
        match &self.explicit {
            Some(acl) => acl.clone(),
            None if self.private.contains(relative) => acls::creator_all(),
            None => acls::open(),
        }
    }

    /// Without `--acl` and a login, there is no ACL for a private node.
    async fn can_protect(&self, subtree: &mut WatchedSubtree<'_>) -> Result<bool> {
        Ok(self.explicit.is_some() || subtree.has_login().await?)
    }

    /// Takes the files out of `plan` that need a new private node, if there is no ACL for one.
    pub(super) async fn check_new_nodes(
        &self,
        subtree: &mut WatchedSubtree<'_>,
        tree: &Tree,
        plan: &mut Plan,
        common: &CommonArguments,
    ) -> Result<()> {
        let is_new = |dir: &&str| match *dir {
            "" => !tree.exists,
            dir => !tree.versions.contains_key(dir) || plan.actions.contains_key(dir),
        };
        let needs_acl = |path: &str| {
            let mut new = parents(path).chain([""]).filter(is_new).chain([path]);
            new.any(|it| self.private.contains(it))
        };
        let actions = plan.actions.iter();
        let files = actions.filter(|(path, action)| **action == Action::Create && needs_acl(path));
        let files = Vec::from_iter(files.map(|(path, _)| path.clone()));
        if files.is_empty() || self.can_protect(subtree).await? {
            return Ok(());
        }
        // A stray file must not stop a running mirror.
        let why = match common.follow {
            true => Difference::Private,
            false => Difference::WouldPublish,
        };
        for path in files {
            plan.actions.remove(&path);
            plan.differences.insert(path, why);
        }
        Ok(())
    }

    /// Finds the public nodes of private files. It plans to restrict those whose files were public
    /// before, and only reports the others: their files may be private because of a pull's umask, and
    /// other clients may need the nodes. Returns the paths in `were_public` whose nodes still are.
    pub(super) async fn check_existing_nodes(
        &mut self,
        subtree: &mut WatchedSubtree<'_>,
        (tree, local): (&Tree, &DirContents),
        plan: &mut Plan,
        were_public: &Paths,
        force: bool,
    ) -> Result<Paths> {
        let stays = |path: &&String| {
            let is_replaced = plan
                .actions
                .get(*path)
                .is_some_and(|it| *it != Action::Change);
            tree.versions.contains_key(*path) && !is_replaced
        };
        let paths = Vec::from_iter(self.private.iter().filter(stays).cloned());
        let (found, mut still_public) = (subtree.access(&paths).await?, Paths::new());
        for (path, access) in paths.into_iter().zip(found) {
            let Access::Public(mut acl, stat) = access else {
                continue;
            };
            still_public.extend(were_public.get(&path).cloned());
            if (force || were_public.contains(&path)) && self.can_protect(subtree).await? {
                acl.retain(|it| it.id != Acl::open().id);
                acl.extend(self.of(&path));
                let version = stat.aversion.into();
                plan.restricted.insert(path.clone());
                (self.restrictions).insert(path, Change::SetAcl { acl, version });
            } else if plan.actions.remove(&path).is_some() {
                plan.differences.insert(path, Difference::WouldPublish);
            } else if local.files.contains_key(&path) {
                plan.differences.entry(path).or_insert(Difference::Private);
            }
        }
        Ok(still_public)
    }
}
