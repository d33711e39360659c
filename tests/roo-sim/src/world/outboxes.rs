//! Passes a process's messages and jobs on, unless `roo-persistence` holds its proposals back for a shared sync.

use std::time::Duration;

use roo_persistence::group_commit::Messages;
use roo_replica::peer_message::PeerMessage;
use roo_zab::effect::Role;
use roo_zab::message::LinkId;

use super::{SimEvent, World};

impl World {
    /// In seeds that never hold proposals, a message leaves at once, so that a crash can separate it
    /// from the next one.
    pub(super) fn queue_message(&mut self, server: usize, link: LinkId, message: PeerMessage) {
        if self.options.max_hold_us == 0 {
            self.send(server, link, message);
        } else {
            self.servers[server].outbox.push_message(link, message);
        }
    }

    pub(super) fn flush_outbox(&mut self, server: usize) {
        let [now, max_delay] = [self.now, self.options.max_hold_us].map(Duration::from_micros);
        let process = &mut self.servers[server];
        process.outbox.on_commit(process.state_zxid, max_delay, now);
        if matches!(process.role, Role::Leading { .. })
            && let Some(hold) = process.outbox.hold(max_delay, || now)
        {
            let us = u64::try_from(hold.timeout.as_micros()).unwrap_or(0);
            self.after(us, SimEvent::HoldEnded { server });
            self.counts.reach("proposals held");
            return self.send_all(server, hold.other_messages);
        }
        process
            .storage
            .jobs
            .extend(process.outbox.release_jobs().drain(..));
        self.flush_messages(server);
    }

    pub(super) fn flush_messages(&mut self, server: usize) {
        let messages = std::mem::take(&mut self.servers[server].outbox.messages);
        self.send_all(server, messages);
    }

    fn send_all(&mut self, server: usize, messages: Messages) {
        for (link, messages) in messages {
            for message in messages {
                self.send(server, link, message);
            }
        }
    }
}
