//! Identifies the history that this server holds, by a number in the file `roo.identity`.
//!
//! Every data directory starts with its own random number. A server takes over its leader's
//! history, then its number, and then its epoch. So every later leader has the number of the last
//! leader that a quorum followed, just as it has its history. Once all voters are known to do this,
//! the number is settled. Servers refuse each other if both numbers are settled and differ. ADR
//! 0025 has the reasons.
//!
//! Servers that start empty and elect a leader without the others begin a history whose number isn't
//! settled. A member that returns follows them, but keeps its files (ADR 0053).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use roo_base::clock::Clock;
use roo_base::random::random;
use roo_config::ServerConfig;
use roo_peer::{HistoryId, PeerLinks};
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::{list_logs, list_snapshots};
use roo_store::identity::{self, Identity, Start};
use roo_store::scrub::UncachedDisk;

/// How long files from before the server's first start aren't purged, in ms: time to notice that
/// the directory is a backup.
const FIRST_PURGE_AFTER_MS: i64 = 24 * 3_600_000;

/// Checks that the directories belong together, and returns their identity.
///
/// # Errors
/// When some files are missing or belong to another server, or the disk fails.
pub fn check(
    disk: &dyn Disk,
    dir: &DataDir,
    clock: Clock,
    config: &ServerConfig,
) -> Result<Identity, StoreError> {
    let now = clock.wall();
    let start = Start {
        random: [random(), random()],
        now_ms: now.0,
    };
    let identity = identity::check(disk, dir, start)?;
    if identity.since_ms == now.0
        && let Some(found) = identity.found
    {
        tracing::info!(
            dir = %dir.snapshots.display(),
            upto = %found,
            "first start in this directory: the snapshots and logs in it are not purged, unless an \
             autopurge key is set, and then not before tomorrow"
        );
        if config.ensemble.is_none() && list_logs(disk, &dir.logs)?.is_empty() {
            let snapshots = list_snapshots(disk, &dir.snapshots)?;
            if let Some(newest) = snapshots.iter().find(|file| !file.temporary) {
                warn_of_missing_logs(&dir.logs, &newest.path);
            }
        }
    }
    Ok(identity)
}

fn warn_of_missing_logs(logs: &Path, newest: &Path) {
    tracing::warn!(
        "there are snapshots, but no logs with later changes: if Apache's server kept them \
         elsewhere, stop this server, delete roo.identity in dataDir, roo.state and the log.* files in {}, and \
         all snapshots newer than {}, and set dataLogDir; what was written since this start is \
         lost then",
        logs.display(),
        newest.display()
    );
}

/// Records whether this is a standalone server. If a standalone server with data joins an ensemble
/// later, the ensemble's data must not replace its own. One without data may join.
///
/// # Errors
/// When the file cannot be written.
fn begin(
    disk: &dyn Disk,
    data_dir: &Path,
    identity: &mut Identity,
    is_member: bool,
    nodes: usize,
    has_state: bool,
) -> Result<(), StoreError> {
    let before = identity.clone();
    if has_state {
        // `roo.state` says from now on what the logs must contain.
        identity.has_state = true;
    }
    if is_member && identity.is_alone {
        identity.is_settled = nodes > SYSTEM_NODES;
    }
    identity.is_alone = !is_member && !identity.is_settled;
    if before != *identity {
        match identity::write(disk, data_dir, identity) {
            // With a full disk, this server only serves reads, and the next start writes the file.
            Err(error) if error.is_full() => {}
            written => written?,
        }
    }
    Ok(())
}

/// Nodes of a new server: `/`, `/zookeeper`, and `config` and `quota` there.
const SYSTEM_NODES: usize = 4;

/// What is known about the histories of this server and the others.
pub struct HistoryIdentity {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    known: Mutex<KnownHistories>,
    /// The content of the file. This lock is held while the file is written, and is taken before
    /// `known`.
    file: Mutex<Identity>,
    links: OnceLock<Arc<PeerLinks>>,
}

struct KnownHistories {
    own: HistoryId,
    /// What the others reported when this server last connected to them; `None` for an older
    /// version.
    others: BTreeMap<ServerId, Option<HistoryId>>,
    /// The leader to which this server last connected.
    leader: Option<ServerId>,
    /// Whether that leader has demanded to truncate committed records.
    lacks_commits: bool,
}

impl KnownHistories {
    fn is_unrelated(&self, peer: ServerId) -> bool {
        let is_unique = |it: HistoryId| it.is_settled || it.is_original;
        let theirs = self.others.get(&peer).copied().flatten();
        is_unique(self.own) && theirs.is_some_and(|it| is_unique(it) && it.id != self.own.id)
    }
}

const fn id_of(identity: &Identity) -> HistoryId {
    HistoryId {
        id: identity.history,
        is_settled: identity.is_settled,
        is_original: identity.is_original,
    }
}

/// How the leader's history relates to this server's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Same,
    /// The histories may differ.
    Unknown,
    /// The histories differ.
    Other,
}

impl HistoryIdentity {
    /// Creates the identity of a server whose data has this number of nodes. `has_state` says whether
    /// there is a `roo.state`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn new(
        disk: Arc<dyn Disk>,
        config: &ServerConfig,
        mut identity: Identity,
        nodes: usize,
        has_state: bool,
    ) -> Result<Self, StoreError> {
        let data_dir = config.data_dir.clone();
        let is_member = config.ensemble.is_some();
        begin(
            disk.as_ref(),
            &data_dir,
            &mut identity,
            is_member,
            nodes,
            has_state,
        )?;
        let own = id_of(&identity);
        Ok(Self {
            disk,
            data_dir,
            known: Mutex::new(KnownHistories {
                own,
                others: BTreeMap::new(),
                leader: None,
                lacks_commits: false,
            }),
            file: Mutex::new(identity),
            links: OnceLock::new(),
        })
    }

    /// Chooses a new number for a member without data, unless it's waiting to get its history back.
    /// If it's elected, its zxids mean something else than those of the history that was here.
    pub fn start_empty(&self, is_recovering: bool) {
        let own = &mut self.known.lock().own;
        if !(is_recovering && own.is_settled) {
            *own = HistoryId {
                id: random(),
                is_settled: false,
                is_original: true,
            };
        }
    }

    /// Tells the other servers which history this one has, also after later changes.
    pub fn announce(&self, links: &Arc<PeerLinks>) {
        links.set_history(self.known.lock().own);
        // This can't fail, because there is only one set of links.
        let _ = self.links.set(Arc::clone(links));
    }

    /// The number of this server's history. While the server has a leader, it's the leader's.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.known.lock().own.id
    }

    /// Whether this server has served in its ensemble.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.known.lock().own.is_settled
    }

    fn become_known(&self, known: &mut KnownHistories, own: HistoryId) {
        if known.own != own {
            known.own = own;
            if let Some(links) = self.links.get() {
                links.set_history(own);
            }
        }
    }

    /// Records which history a peer has. If most voters have another history than this server,
    /// returns why it must stop.
    pub fn on_handshake(
        &self,
        peer: ServerId,
        history: Option<HistoryId>,
        ensemble: &Ensemble,
    ) -> Option<String> {
        let mut known = self.known.lock();
        known.others.insert(peer, history);
        let theirs = common(&known.others, ensemble)?;
        (known.own.is_settled && theirs != known.own.id).then(|| {
            self.explain(&format!(
                "most servers of the ensemble have another history ({theirs:016x}, here {:016x})",
                known.own.id
            ))
        })
    }

    pub fn dials(&self, leader: ServerId) {
        let mut known = self.known.lock();
        known.lacks_commits &= known.leader == Some(leader);
        known.leader = Some(leader);
    }

    /// Notes that the last contacted leader has demanded to truncate committed records.
    pub fn on_lost_commits(&self) {
        self.known.lock().lacks_commits = true;
    }

    /// Whether the last contacted leader is known to lack what this server has committed.
    #[must_use]
    pub fn leader_lacks_commits(&self) -> bool {
        let known = self.known.lock();
        known.lacks_commits
            || known
                .leader
                .is_some_and(|leader| known.is_unrelated(leader))
    }

    /// Whether a peer's history began independently of this server's.
    #[must_use]
    pub fn is_unrelated(&self, peer: ServerId) -> bool {
        self.known.lock().is_unrelated(peer)
    }

    /// Adopts the leader's number after taking over its history. [`HistoryIdentity::save`] must
    /// follow before this server confirms the epoch.
    pub fn follows(&self) {
        let mut known = self.known.lock();
        let theirs = known.leader.and_then(|leader| known.others.get(&leader));
        // Apache's leaders have no number, and their history may be older than this server's number.
        let theirs = theirs.copied().flatten().unwrap_or(HistoryId {
            is_original: false,
            ..known.own
        });
        if !known.own.is_settled || known.leader.is_some_and(|it| known.is_unrelated(it)) {
            self.become_known(&mut known, theirs);
        }
        known.lacks_commits = false;
    }

    /// How the history of the last contacted leader relates to this server's.
    #[must_use]
    pub fn relation(&self) -> Relation {
        let known = self.known.lock();
        let theirs = known.leader.and_then(|leader| known.others.get(&leader));
        match theirs.copied().flatten() {
            Some(theirs) if theirs.id == known.own.id => Relation::Same,
            Some(_) if known.own.is_settled => Relation::Other,
            Some(_) | None => Relation::Unknown,
        }
    }

    /// Settles the number if that is safe. Returns whether [`HistoryIdentity::save`] has something
    /// to write. Must be called regularly while this server leads or follows.
    #[must_use]
    pub fn settle(&self, me: ServerId, ensemble: &Ensemble) -> bool {
        let mut known = self.known.lock();
        if let Some(own) = settled(known.own, &known.others, me, ensemble) {
            self.become_known(&mut known, own);
        }
        let own = known.own;
        drop(known);
        // If the file is locked, it's being written.
        let file = self.file.try_lock();
        file.is_some_and(|file| id_of(&file) != own)
    }

    /// Writes the file if its content is outdated.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save(&self) -> Result<(), StoreError> {
        let mut file = self.file.lock();
        let own = self.known.lock().own;
        if id_of(&file) == own {
            return Ok(());
        }
        self.change(&mut file, |identity| {
            (identity.history, identity.is_settled) = (own.id, own.is_settled);
            identity.is_original = own.is_original;
        })
    }

    /// Changes the file, and its content in memory if that works.
    fn change(
        &self,
        file: &mut Identity,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), StoreError> {
        let mut identity = file.clone();
        change(&mut identity);
        identity::write(self.disk.as_ref(), &self.data_dir, &identity)?;
        *file = identity;
        Ok(())
    }

    /// See [`identity::repair`].
    ///
    /// # Errors
    /// When a file is inaccessible or cannot be written.
    pub fn repair(&self, dir: &DataDir, found: &mut Vec<String>) -> Result<(), StoreError> {
        let disk = UncachedDisk::new(Arc::clone(&self.disk), |_| Ok(()));
        identity::repair(&disk, dir, &self.file.lock(), found)
    }

    /// See [`spared`].
    #[must_use]
    pub fn spared(&self, is_configured: bool, now: WallTime) -> Option<Zxid> {
        spared(&self.file.lock(), is_configured, now)
    }

    /// Records that only files up to `last` are left of those found at the first start; `None`
    /// means none. Otherwise, files of the leader's history with lower zxids would never be purged.
    pub fn gave_up_behind(&self, last: Option<Zxid>) {
        let mut file = self.file.lock();
        let found = file.found.min(last);
        if file.found != found {
            file.found = found;
            // The next start corrects the file.
            if let Err(error) = identity::write(self.disk.as_ref(), &self.data_dir, &file) {
                tracing::warn!(%error, "cannot write the identity");
            }
        }
    }

    /// Explains why this server cannot follow its leader, and what to do.
    #[must_use]
    pub fn explain(&self, what: &str) -> String {
        let dir = self.data_dir.display();
        format!(
            "{what}: following it would replace the data in {dir}, so this server stops and \
             changes nothing. If the ensemble has the right data, move version-2 and roo.identity \
             out of {dir}, and this server copies everything from the others. If this server has \
             it, stop the others, move theirs away, and start this one first"
        )
    }
}

/// The settled number that a majority of the voters has, if any.
fn common(others: &BTreeMap<ServerId, Option<HistoryId>>, ensemble: &Ensemble) -> Option<u64> {
    let mut votes: BTreeMap<u64, usize> = BTreeMap::new();
    for voter in ensemble.voters() {
        if let Some(Some(HistoryId {
            id,
            is_settled: true,
            ..
        })) = others.get(&voter)
        {
            *votes.entry(*id).or_default() += 1;
        }
    }
    let majority = ensemble.voters().count() / 2 + 1;
    let most = votes.into_iter().find(|(_, count)| *count >= majority);
    most.map(|(id, _)| id)
}

/// The number on which this server can settle, given what the others have reported.
fn settled(
    own: HistoryId,
    others: &BTreeMap<ServerId, Option<HistoryId>>,
    me: ServerId,
    ensemble: &Ensemble,
) -> Option<HistoryId> {
    if own.is_settled {
        return None;
    }
    let settled = |id| HistoryId {
        id,
        is_settled: true,
        is_original: false,
    };
    if let Some(id) = common(others, ensemble).filter(|id| !own.is_original || *id == own.id) {
        return Some(settled(id));
    }
    let mut voters = ensemble.voters().filter(|voter| *voter != me);
    // An Apache server may lead without a number, and take over another one later.
    let agree = voters.all(|voter| match others.get(&voter) {
        Some(Some(theirs)) => !theirs.is_settled || theirs.id == own.id,
        Some(None) | None => false,
    });
    agree.then(|| settled(own.id))
}

/// Files up to this zxid must not be purged. `is_configured` says whether the operator has set an
/// autopurge key.
// Compat: C-111 Apache purges whatever is in the directory.
#[must_use]
pub fn spared(identity: &Identity, is_configured: bool, now: WallTime) -> Option<Zxid> {
    let is_early = identity.age_ms(now.0) < FIRST_PURGE_AFTER_MS;
    identity.found.filter(|_| is_early || !is_configured)
}

#[cfg(test)]
mod tests;
