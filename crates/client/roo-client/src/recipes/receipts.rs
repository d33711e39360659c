//! Changes that take effect exactly once, even if replies are lost.
//!
//! Each writer has its own node, the receipt, and updates it in the same multi as the actual
//! change. The receipt's version counts the writer's changes. Every attempt requires a specific
//! version, so at most one attempt per change can succeed, no matter when and in which order they
//! arrive. The receipt's data is the name of the last change, and a note: a text in which the
//! caller records the change's result. If a reply is lost, the writer finds the result there.

use roo_proto::stat::version_after;

use crate::Acl;
use crate::error::none_if_missing;
use crate::{Client, CreateOptions, Error, ErrorKind, Multi, NodeKind, Result};

use super::names::{child, uuid};
use super::outcome::{ensure_directory, has_kind, is_connection_loss, write_barrier};

/// Where a writer keeps its receipt.
#[derive(Clone, Debug)]
enum ReceiptLocation {
    /// In an ephemeral node with a unique name.
    Session,
    /// In a persistent node with the writer's name.
    Named(String),
}

/// A writer's receipts. Only one change at a time is possible; callers use a mutex.
#[derive(Debug)]
pub(super) struct Receipts {
    client: Client,
    directory: String,
    location: ReceiptLocation,
    acl: Vec<Acl>,
    /// The receipt's path and version, once it exists.
    node: Option<(String, i32)>,
    writer: u128,
    change_count: u64,
}

/// The result of a change.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The change took effect.
    Done,
    /// The change took effect in an attempt whose reply was lost. Contains the note from the
    /// receipt.
    AlreadyDone(String),
    /// The change didn't take effect, and won't, because one of its operations failed.
    Refused(Error),
}

impl Receipts {
    /// Creates receipts that are deleted with the session.
    pub(super) fn of_session(client: &Client, directory: String, acl: Vec<Acl>) -> Self {
        Self::build(client, directory, ReceiptLocation::Session, acl)
    }

    /// Creates receipts that outlive the session, for a named writer.
    pub(super) fn of_writer(
        client: &Client,
        directory: String,
        writer: &str,
        acl: Vec<Acl>,
    ) -> Self {
        Self::build(
            client,
            directory,
            ReceiptLocation::Named(writer.to_owned()),
            acl,
        )
    }

    fn build(client: &Client, directory: String, location: ReceiptLocation, acl: Vec<Acl>) -> Self {
        Self {
            client: client.clone(),
            directory,
            location,
            acl,
            node: None,
            writer: client.unique(),
            change_count: 0,
        }
    }

    /// Returns a unique name for the next change.
    pub(super) fn next_change_name(&mut self) -> String {
        self.change_count += 1;
        format!("{}/{}", uuid(self.writer), self.change_count)
    }

    /// Returns the note for `change`, if it was the last change that took effect.
    pub(super) async fn recorded_note(&mut self, change: &str) -> Result<Option<String>> {
        let (path, _) = self.ensure_receipt().await?;
        write_barrier(&self.client, &path).await?;
        self.read(&path, change).await
    }

    /// Executes `multi` and records `note` for `change`. It retries after lost connections.
    ///
    /// # Errors
    /// If the session is lost or a call times out. `Error::outcome_unknown` says whether the change
    /// may have taken effect.
    pub(super) async fn apply_once(
        &mut self,
        change: &str,
        multi: &Multi,
        note: &str,
    ) -> Result<Outcome> {
        let mut outcome_unknown = false;
        let outcome = self
            .apply_with_retries(change, multi, note, &mut outcome_unknown)
            .await;
        // If an earlier attempt may have taken effect, report an unknown outcome, even if the call
        // that finally failed was never sent.
        outcome.map_err(|error| {
            if outcome_unknown {
                error.with_sent(true)
            } else {
                error
            }
        })
    }

    async fn apply_with_retries(
        &mut self,
        change: &str,
        multi: &Multi,
        note: &str,
        outcome_unknown: &mut bool,
    ) -> Result<Outcome> {
        let receipt_op_index = multi.len();
        loop {
            let (path, version) = self.ensure_receipt().await?;
            let attempt = multi
                .clone()
                .set(&path, format!("{change} {note}"), version);
            let Err(error) = self.client.multi(attempt).await else {
                self.node = Some((path, version_after(version)));
                return Ok(Outcome::Done);
            };
            if is_connection_loss(&error) {
                *outcome_unknown = true;
                continue;
            }
            let Some(failed) = error.failed_op() else {
                return Err(error);
            };
            let receipt_failed = failed == receipt_op_index;
            if receipt_failed && has_kind(&error, &ErrorKind::NoNode) {
                self.node = None;
                if *outcome_unknown {
                    return Err(lost_receipt_error(&path));
                }
                continue;
            }
            let is_version_stale = receipt_failed && has_kind(&error, &ErrorKind::BadVersion);
            if receipt_failed && !is_version_stale {
                return Err(error);
            }
            if *outcome_unknown || is_version_stale {
                write_barrier(&self.client, &path).await?;
                if let Some(note) = self.read(&path, change).await? {
                    return Ok(Outcome::AlreadyDone(note));
                }
                *outcome_unknown = false;
            }
            if !receipt_failed {
                return Ok(Outcome::Refused(error));
            }
        }
    }

    /// Reads the receipt's version, and returns its note if it is for `change`.
    async fn read(&mut self, path: &str, change: &str) -> Result<Option<String>> {
        let Some(node) = none_if_missing(self.client.get(path).await)? else {
            self.node = None;
            return Err(lost_receipt_error(path));
        };
        self.node = Some((path.to_owned(), node.stat.version));
        let text = String::from_utf8_lossy(&node.data);
        let note = text.split_once(' ').filter(|(last, _)| *last == change);
        Ok(note.map(|(_, note)| note.to_owned()))
    }

    /// Returns the receipt and its version. Creates it if it doesn't exist.
    async fn ensure_receipt(&mut self) -> Result<(String, i32)> {
        if let Some((path, version)) = &self.node {
            return Ok((path.clone(), *version));
        }
        let (name, kind) = match &self.location {
            ReceiptLocation::Session => (
                format!("_c_{}-receipt", uuid(self.client.unique())),
                NodeKind::Ephemeral,
            ),
            ReceiptLocation::Named(name) => (name.clone(), NodeKind::Persistent),
        };
        let path = child(&self.directory, &name);
        loop {
            let options = CreateOptions::new(kind, self.acl.clone());
            match self.client.create(&path, b"", options).await {
                Ok(created) => {
                    let node = (path, created.stat.version);
                    self.node = Some(node.clone());
                    return Ok(node);
                }
                Err(error) if has_kind(&error, &ErrorKind::NodeExists) => {
                    write_barrier(&self.client, &path).await?;
                    let Some(stat) = self.client.exists(&path).await? else {
                        continue;
                    };
                    let node = (path, stat.version);
                    self.node = Some(node.clone());
                    return Ok(node);
                }
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    ensure_directory(&self.client, &self.directory, &self.acl).await?;
                }
                Err(error) if is_connection_loss(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Receipts {
    fn drop(&mut self) {
        if let (ReceiptLocation::Session, Some((path, _))) = (&self.location, &self.node) {
            self.client.delete_detached(path);
        }
    }
}

/// The error if someone deleted the receipt, so that a change's outcome can't be determined.
fn lost_receipt_error(path: &str) -> Error {
    let error = Error::new(ErrorKind::ConnectionLoss, "read receipt");
    error.at(path).with_sent(true)
}
