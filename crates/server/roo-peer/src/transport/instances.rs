//! Applies the rules of [`roo_zab::instances`], which decide between processes that claim the same
//! server id, to this server's streams.
//!
//! A caller is accepted at once unless there is evidence against it, so a member that this server
//! can't dial still takes part.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use parking_lot::Mutex;
use roo_proto::ids::{ServerId, Time};
use roo_zab::instances::{Answer, Claim, Claimants, OwnClaim, ProcessId, Standing};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::dial::Target;
use crate::events::ClusterId;

/// Random numbers that a process chooses for itself. They are in no file, so a copy has others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instance {
    /// Sent in every handshake.
    pub(crate) number: u64,
    /// Never sent.
    pub(crate) seed: [u8; 16],
}

/// A secret that a process presents when it calls one other server.
pub(crate) type Key = [u8; 32];

impl Instance {
    pub(crate) fn random() -> io::Result<Self> {
        let mut seed = [0; 16];
        getrandom::fill(&mut seed).map_err(io::Error::other)?;
        let number = getrandom::u64().map_err(io::Error::other)?;
        Ok(Self { number, seed })
    }

    /// Each server gets its own key, so none can pose as this process to a third one.
    pub(crate) fn key_for(&self, server: ServerId) -> Key {
        let hash = Sha256::new_with_prefix(self.seed).chain_update(server.0.to_be_bytes());
        hash.finalize().into()
    }
}

pub(crate) fn key_hash(key: Key) -> u128 {
    let hash = Sha256::digest(key);
    u128::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

/// What the addresses of a member have answered.
#[derive(Default)]
pub(crate) struct Survey {
    /// All addresses of the member.
    pub(crate) resolved: Vec<SocketAddr>,
    pub(crate) answers: Vec<(Target, Answer)>,
}

impl Survey {
    pub(crate) fn answers(&self) -> Vec<Answer> {
        self.answers.iter().map(|(_, answer)| *answer).collect()
    }
}

/// The processes that have used each member's id, and this process's claim to its own.
pub(crate) struct Instances {
    members: Mutex<BTreeMap<ServerId, Known>>,
    own: watch::Sender<OwnClaim>,
    started: Instant,
}

#[derive(Default)]
struct Known {
    claimants: Claimants,
    streams: Vec<OpenStream>,
    is_probing: bool,
}

struct OpenStream {
    process: ProcessId,
    /// Set if this server has dialled the stream.
    target: Option<Target>,
    ended: CancellationToken,
}

impl Known {
    fn holder(&self) -> Option<(ProcessId, &Target)> {
        let mut open = self.streams.iter().filter(|it| !it.ended.is_cancelled());
        open.find_map(|it| Some((it.process, it.target.as_ref()?)))
    }

    /// The holder, if its address still belongs to the member but hasn't answered.
    fn silent_holder(&self, survey: &Survey) -> Option<ProcessId> {
        let (process, Target { address, .. }) = self.holder()?;
        let has_answered = survey.answers.iter().any(|it| it.0.address == *address);
        (survey.resolved.contains(address) && !has_answered).then_some(process)
    }

    fn end_streams_except(&self, process: ProcessId) {
        for other in self.streams.iter().filter(|it| it.process != process) {
            other.ended.cancel();
        }
    }
}

impl Instances {
    pub(crate) fn new(own: OwnClaim) -> Self {
        Self {
            members: Mutex::default(),
            own: watch::Sender::new(own),
            started: Instant::now(),
        }
    }

    pub(crate) fn own(&self) -> OwnClaim {
        self.own.borrow().clone()
    }

    /// Changes this process's claim. If it then waits, it leaves the others.
    pub(crate) fn change_own(&self, change: impl FnOnce(&mut OwnClaim, Time)) {
        let now = Time(u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX));
        self.own.send_modify(|own| change(own, now));
        if self.own().standing() == Standing::Waiting {
            for known in self.members.lock().values() {
                known.streams.iter().for_each(|it| it.ended.cancel());
            }
        }
    }

    /// Waits until this process has asked its own name, and returns whether it takes part.
    pub(crate) async fn has_joined(&self) -> bool {
        let mut own = self.own.subscribe();
        let decided = own.wait_for(|it| it.standing() != Standing::Starting).await;
        decided.is_ok_and(|it| it.standing() != Standing::Waiting)
    }

    pub(crate) async fn stops_serving(&self) {
        let mut own = self.own.subscribe();
        // Can't fail: `self` has the sender.
        let _ = own.wait_for(|it| it.standing() != Standing::Serving).await;
    }

    /// The process to which this server has dialled a stream that is still open, and where.
    pub(crate) fn holder(&self, member: ServerId) -> Option<(ProcessId, Target)> {
        let members = self.members.lock();
        let (process, target) = members.get(&member)?.holder()?;
        Some((process, target.clone()))
    }

    pub(crate) fn check(&self, member: ServerId, caller: ProcessId) -> Claim {
        let check = |it: &Known| it.claimants.check(caller, it.holder().map(|it| it.0));
        let members = self.members.lock();
        members.get(&member).map_or(Claim::Uncontested, check)
    }

    /// Whether a dial may use the process that it has reached, which has the only answer in `survey`.
    pub(crate) fn may_use(&self, member: ServerId, survey: &Survey) -> bool {
        let mut members = self.members.lock();
        let known = members.entry(member).or_default();
        let silent = known.silent_holder(survey);
        let mut answers = survey.answers.iter();
        answers.all(|(_, answer)| known.claimants.may_use(answer, silent))
    }

    /// Records a new stream with a member. A dialled one, which has a `target`, shows which process is
    /// at the member's address, so it ends the streams of all others.
    pub(crate) fn register(
        &self,
        (member, process): (ServerId, ProcessId),
        target: Option<Target>,
        ended: &CancellationToken,
    ) {
        let mut members = self.members.lock();
        let known = members.entry(member).or_default();
        if target.is_some() {
            known.claimants.on_dialled(process);
            known.end_streams_except(process);
        }
        known.streams.retain(|it| !it.ended.is_cancelled());
        known.streams.push(OpenStream {
            process,
            target,
            ended: ended.clone(),
        });
    }

    /// Chooses the member among the processes at its addresses, and ends the streams of all others.
    /// `caller` is a process that had claimed the id before the survey began.
    pub(crate) fn choose(
        &self,
        member: ServerId,
        survey: &Survey,
        caller: Option<ProcessId>,
        own: Option<ClusterId>,
    ) -> Option<ProcessId> {
        let mut members = self.members.lock();
        let known = members.entry(member).or_default();
        let (answers, silent) = (survey.answers(), known.silent_holder(survey));
        let chosen = known.claimants.choose(&answers, silent, own)?;
        known.end_streams_except(chosen);
        if let Some(caller) = caller {
            known.claimants.on_probe(caller, &answers);
        }
        Some(chosen)
    }

    /// Marks a probe of the member's addresses as begun or ended. Returns false if it already was.
    pub(crate) fn set_probing(&self, member: ServerId, is_probing: bool) -> bool {
        let mut members = self.members.lock();
        let known = members.get_mut(&member);
        known.is_some_and(|it| std::mem::replace(&mut it.is_probing, is_probing) != is_probing)
    }

    /// Forgets all servers that are no longer members.
    pub(crate) fn retain_members(&self, is_member: impl Fn(ServerId) -> bool) {
        self.members.lock().retain(|id, _| is_member(*id));
    }
}
