//! Reads that set a one-shot watch, and persistent watches.

use roo_proto::error_code::ErrorCode;
use roo_proto::request::Request;
use roo_proto::stat::Stat;

use super::operations::{decode_children, decode_node, decode_stat};
use super::{Client, WatchEffects};
use crate::error::{Error, ErrorKind, Result};
use crate::event::{WatchKind, WatchMode, Watcher};
use crate::session::watches::{Unwatching, WatchedBy};
use crate::session::{NewWatch, OnLoss};
use crate::types::{Children, Node};
use crate::watch::{OneshotWatch, WatchStream};

impl Client {
    fn new_one_shot_watch(&self, by: WatchedBy, server_path: &str) -> (OneshotWatch, WatchEffects) {
        let (watch, watcher) = OneshotWatch::new(self.new_watcher(), self.shared.weak.clone());
        let new_watch = NewWatch {
            watcher: watch.id(),
            by,
            path: server_path.to_owned(),
        };
        (watch, effects_for_watch(new_watch, watcher))
    }

    /// Like [`Client::get`], and sets a watch on the node: it fires when the data is set or the
    /// node is deleted. If the call fails, no watch is set.
    ///
    /// # Errors
    /// Like [`Client::get`].
    pub async fn get_and_watch(&self, path: &str) -> Result<(Node, OneshotWatch)> {
        let (call_info, server_path) = self.prepare_call("get", path)?;
        let (watch, effects) = self.new_one_shot_watch(WatchedBy::GetData, &server_path);
        let request = Request::GetData {
            path: server_path,
            watch: true,
        };
        let reply = self.call_with_watches(call_info, OnLoss::Repeat, &request, effects);
        let reply = reply.await?;
        let node = decode_node(&reply).map_err(|error| self.decode_error(call_info, error))?;
        Ok((node, watch))
    }

    /// Like [`Client::exists`], and sets a watch: if the node exists, it fires when the data is set
    /// or the node is deleted; otherwise it fires when the node is created.
    ///
    /// # Errors
    /// Like [`Client::exists`].
    pub async fn exists_and_watch(&self, path: &str) -> Result<(Option<Stat>, OneshotWatch)> {
        let (call_info, server_path) = self.prepare_call("exists", path)?;
        let (watch, effects) = self.new_one_shot_watch(WatchedBy::Exists, &server_path);
        let request = Request::Exists {
            path: server_path,
            watch: true,
        };
        let reply = self.call_with_watches(call_info, OnLoss::Repeat, &request, effects);
        match reply.await {
            Ok(reply) => {
                let stat =
                    decode_stat(&reply).map_err(|error| self.decode_error(call_info, error))?;
                Ok((Some(stat), watch))
            }
            Err(error) if *error.kind() == ErrorKind::NoNode => Ok((None, watch)),
            Err(error) => Err(error),
        }
    }

    /// Like [`Client::children`], and sets a watch: it fires when a child is created or deleted,
    /// and when the node itself is deleted.
    ///
    /// # Errors
    /// Like [`Client::children`].
    pub async fn children_and_watch(&self, path: &str) -> Result<(Children, OneshotWatch)> {
        let (call_info, server_path) = self.prepare_call("children", path)?;
        let (watch, effects) = self.new_one_shot_watch(WatchedBy::GetChildren, &server_path);
        let request = Request::GetChildren {
            path: server_path,
            watch: true,
            with_stat: true,
        };
        let reply = self.call_with_watches(call_info, OnLoss::Repeat, &request, effects);
        let reply = reply.await?;
        let children =
            decode_children(&reply).map_err(|error| self.decode_error(call_info, error))?;
        Ok((children, watch))
    }

    /// Watches a node or a whole subtree until the stream is dropped. The node doesn't have to
    /// exist. Requires ZooKeeper 3.6 or later. Before 3.9, a session can have only one kind of
    /// watch on a path, so this replaces a one-shot watch or a watch of the other mode.
    ///
    /// # Errors
    /// `Unimplemented` from older servers.
    pub async fn watch(&self, path: &str, mode: WatchMode) -> Result<WatchStream> {
        self.watch_with_buffer(path, mode, None).await
    }

    /// Like [`Client::watch`]. `unread_max` replaces `Options::with_max_buffered_events`.
    pub(crate) async fn watch_with_buffer(
        &self,
        path: &str,
        mode: WatchMode,
        unread_max: Option<usize>,
    ) -> Result<WatchStream> {
        let (call_info, server_path) = self.prepare_call("watch", path)?;
        let (by, wire_mode) = match mode {
            WatchMode::Persistent => (WatchedBy::Persistent, 0),
            WatchMode::PersistentRecursive => (WatchedBy::PersistentRecursive, 1),
        };
        let commands = self.shared.weak.clone();
        let (default_max, memory) = self.shared.watch_buffer.clone();
        let buffer = (unread_max.unwrap_or(default_max), memory);
        let (stream, watcher) = WatchStream::new(self.new_watcher(), buffer, commands);
        let new_watch = NewWatch {
            watcher: stream.id(),
            by,
            path: server_path.clone().into_owned(),
        };
        let request = Request::AddWatch {
            path: Some(server_path),
            mode: wire_mode,
        };
        let effects = effects_for_watch(new_watch, watcher);
        self.call_with_watches(call_info, OnLoss::Repeat, &request, effects)
            .await?;
        Ok(stream)
    }

    /// Removes this session's watches of one kind on a path. The removed watches end with
    /// [`crate::WatchEnd::Removed`].
    ///
    /// # Errors
    /// `NoWatcher` if there is no such watch; `Unimplemented` from servers before 3.9 for
    /// `Persistent` and `PersistentRecursive`. With those servers, use [`WatchKind::Any`] or drop
    /// the stream.
    pub async fn remove_watches(&self, path: &str, watch_kind: WatchKind) -> Result<()> {
        let (call_info, server_path) = self.prepare_call("remove_watches", path)?;
        let is_persistent = matches!(
            watch_kind,
            WatchKind::Persistent | WatchKind::PersistentRecursive
        );
        let watch_kind = match watch_kind {
            WatchKind::Children => Unwatching::Children,
            WatchKind::Data => Unwatching::Data,
            WatchKind::Any => Unwatching::Any,
            WatchKind::Persistent => Unwatching::Persistent,
            WatchKind::PersistentRecursive => Unwatching::PersistentRecursive,
        };
        let request = Request::RemoveWatches {
            path: Some(server_path.clone()),
            kind: watch_kind as i32,
        };
        let effects = WatchEffects {
            watch: None,
            unwatch: Some((watch_kind, server_path.into_owned())),
        };
        let removed = self.call_with_watches(call_info, OnLoss::Repeat, &request, effects);
        let removed = removed.await;
        removed.map(drop).map_err(|error| match error.kind() {
            // Servers before 3.9 reply with a marshalling error to a watch kind that they don't
            // know.
            ErrorKind::Server(ErrorCode::MARSHALLING_ERROR) if is_persistent => {
                Error::new(ErrorKind::Unimplemented, call_info.operation).at(path)
            }
            _ => error,
        })
    }
}

const fn effects_for_watch(new_watch: NewWatch, watcher: Watcher) -> WatchEffects {
    WatchEffects {
        watch: Some((new_watch, watcher)),
        unwatch: None,
    }
}
