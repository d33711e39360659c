//! Answers four-letter words, which clients send to the client port. The answers are formatted
//! exactly like those of Apache's server. Java: `FourLetterCommands` and its commands.
//!
//! A separate thread answers them, so that a long answer doesn't delay other clients.

use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;

use roo_proto::four_letter_word::FourLetterWord;
use roo_replica::effect::CloseReason;

use super::command::Command;
use super::environment::VERSION;
use super::json::Response;
use super::{Admin, NOT_SERVING, TRACE_MASK};
use crate::client::admin_call::WordRequest;
use crate::shared::io_handle::OutboxItem;

/// Runs the thread that answers four-letter words, until the server stops.
pub(crate) fn run(admin: &Admin, requests: &Receiver<WordRequest>) {
    for request in requests {
        let response = admin.respond_to_word(request.word, request.argument);
        let Some(io) = admin.shared.clients.io.get(request.key.io) else {
            continue;
        };
        let mut locked = io.shared.lock();
        locked.outbox.bytes.extend_from_slice(response.as_bytes());
        let item = OutboxItem::FourLetterWord {
            len: response.len(),
        };
        locked.outbox.push(request.key, item);
        let close = OutboxItem::Close {
            why: CloseReason::SessionClosed,
            flush: true,
        };
        locked.outbox.push(request.key, close);
        drop(locked);
        io.notify();
    }
    // The I/O threads have ended, so no further command needs the disk thread.
    admin.shared.disk_usage.close();
}

impl Admin {
    /// The response to a four-letter word.
    fn respond_to_word(&self, word: FourLetterWord, argument: Option<i64>) -> String {
        let name = word.name();
        if !self.shared.config.lock().allows_word(name) {
            return format!("{name} is not executed because it is not in the whitelist.\n");
        }
        let command = Command::find(name);
        let Some((command, text)) = command.and_then(|it| Some((it, it.text?))) else {
            return String::new();
        };
        // The only word with an argument.
        if word == FourLetterWord::Stmk {
            let mask = argument.unwrap_or(TRACE_MASK);
            self.trace_mask.store(mask, Ordering::Relaxed);
        }
        // A server that is shutting down reports that it isn't serving, so that readiness probes
        // such as `roo ping --ready` fail.
        let is_leaving = self.shared.clients.is_shutting_down.load(Ordering::Relaxed);
        if !command.needs_leader || (self.is_serving() && !is_leaving) {
            return text(self);
        }
        match word {
            FourLetterWord::Ruok => text(self),
            FourLetterWord::Isro => "null".into(),
            FourLetterWord::Hash => NOT_SERVING.into(),
            // Compat: C-143 in differences.md: Apache omits the version here. It lets our tools
            // recognise RooKeeper without sending a word that Apache doesn't know.
            FourLetterWord::Srvr => format!("{NOT_SERVING}\nSoftware: {VERSION}\n"),
            // Compat: C-143 in differences.md: our own metrics say why there is no leader. Probes
            // look for `zk_` or for a role, and must not find either.
            FourLetterWord::Mntr => {
                let roles = ["leader", "follower", "observer", "standalone"];
                let own: String = text(self)
                    .split_inclusive('\n')
                    .filter_map(|it| it.strip_prefix("zk_"))
                    .filter(|it| {
                        it.starts_with("roo_") && !roles.iter().any(|role| it.contains(role))
                    })
                    .collect();
                format!("{NOT_SERVING}\n{own}")
            }
            _ => format!("{NOT_SERVING}\n"),
        }
    }

    /// The response to the four-letter word `peer`.
    pub(super) fn status_text(&self) -> String {
        self.status().to_json("status") + "\n"
    }
}
