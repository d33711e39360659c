//! Decides between processes that claim the same server id, such as a member and a copy of it: the
//! id belongs to the process that answers at the member's address.
//!
//! A caller is accepted at once unless there is evidence against it, so a member that this server
//! can't dial still takes part.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use tokio_util::sync::CancellationToken;

use crate::limits::MAX_DUPLICATES;

/// A random number that a server chooses at each start. It's in no file, so a copy has another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InstanceId(pub(crate) u64);

/// What is known about a caller's claim to a member's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Uncontested,
    /// A stream to another process at the member's address is open. That process may have died
    /// without closing it.
    Contested,
    /// Another process has answered at the member's address while the caller was running.
    Duplicate,
}

/// Which side has opened a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Dialled,
    Accepted,
}

/// The processes that have used each member's id.
#[derive(Default)]
pub(crate) struct Instances(Mutex<BTreeMap<ServerId, Claimants>>);

#[derive(Default)]
struct Claimants {
    streams: Vec<OpenStream>,
    /// The processes that were found to be copies of the member. They stay refused while the member
    /// is down, or they would replace it at its next restart.
    duplicates: VecDeque<InstanceId>,
    is_probing: bool,
}

struct OpenStream {
    instance: InstanceId,
    direction: Direction,
    ended: CancellationToken,
}

impl Instances {
    pub(crate) fn check(&self, member: ServerId, caller: InstanceId) -> Claim {
        let contests = |it: &OpenStream| {
            it.direction == Direction::Dialled && it.instance != caller && !it.ended.is_cancelled()
        };
        match self.0.lock().get(&member) {
            Some(known) if known.duplicates.contains(&caller) => Claim::Duplicate,
            Some(known) if known.streams.iter().any(contests) => Claim::Contested,
            _ => Claim::Uncontested,
        }
    }

    /// Records a new stream with a member. A dialled one shows which process is at the member's
    /// address, so it ends the streams of all others.
    pub(crate) fn register(
        &self,
        (member, instance): (ServerId, InstanceId),
        direction: Direction,
        ended: &CancellationToken,
    ) {
        let mut members = self.0.lock();
        let known = members.entry(member).or_default();
        if direction == Direction::Dialled {
            known.duplicates.retain(|it| *it != instance);
            for other in known.streams.iter().filter(|it| it.instance != instance) {
                other.ended.cancel();
            }
        }
        known.streams.retain(|it| !it.ended.is_cancelled());
        known.streams.push(OpenStream {
            instance,
            direction,
            ended: ended.clone(),
        });
    }

    /// Returns false if a probe of the member's address is already in progress.
    pub(crate) fn begin_probe(&self, member: ServerId) -> bool {
        let mut members = self.0.lock();
        let known = members.get_mut(&member);
        known.is_some_and(|it| !std::mem::replace(&mut it.is_probing, true))
    }

    /// Records which process, if any, has answered a probe that began after `caller` had called.
    pub(crate) fn end_probe(
        &self,
        member: ServerId,
        caller: InstanceId,
        answered: Option<InstanceId>,
    ) {
        let mut members = self.0.lock();
        let Some(known) = members.get_mut(&member) else {
            return;
        };
        known.is_probing = false;
        if answered.is_some_and(|it| it != caller) && !known.duplicates.contains(&caller) {
            known.duplicates.push_front(caller);
            known.duplicates.truncate(MAX_DUPLICATES);
        }
    }

    /// Forgets all servers that are no longer members.
    pub(crate) fn retain_members(&self, is_member: impl Fn(ServerId) -> bool) {
        self.0.lock().retain(|id, _| is_member(*id));
    }
}
