//! Logs at intervals that there is no leader, and the likely reason. Without this, an election that
//! reaches too few servers would fail silently.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_replica::Role;

use crate::limits;
use crate::shared::Shared;

#[derive(Debug, Default)]
pub(super) struct LeaderlessWarning {
    /// Since when there has been no leader.
    since: Option<Time>,
    said: Option<Time>,
}

impl LeaderlessWarning {
    /// Checks for a leader. Must be called about once a second.
    pub(super) fn check(&mut self, shared: &Arc<Shared>, me: Option<ServerId>) {
        let Some(me) = me.filter(|_| shared.ensemble.is_member) else {
            return;
        };
        let (role, _) = *shared.ensemble.role.lock();
        if !is_leaderless(role) {
            *self = Self::default();
            let ensemble = Arc::clone(&shared.ensemble.current.lock());
            if shared.ensemble.history.settle(me, &ensemble) {
                save_origin(shared);
            }
            return;
        }
        let now = shared.clock.now();
        let since = *self.since.get_or_insert(now);
        let is_early = now.millis_since(since) < limits::LEADERLESS_MS;
        let is_said = |said: Time| now.millis_since(said) < limits::WARN_INTERVAL_MS;
        if is_early || self.said.is_some_and(is_said) {
            return;
        }
        self.said = Some(now);
        let ensemble = shared.ensemble.current.lock().clone();
        let reached: BTreeSet<ServerId> = shared
            .ensemble
            .peers
            .lock()
            .iter()
            .filter(|(_, info)| info.reachable.is_some_and(|(reachable, _)| reachable))
            .filter_map(|(peer, _)| peer)
            .chain([me])
            .collect();
        let voters: Vec<ServerId> = ensemble.voters().collect();
        let is_empty = shared.state.read().last_zxid() == Zxid::ZERO;
        let is_blank = is_empty && !shared.ensemble.history.is_settled();
        let text = trouble(&voters, &reached, is_blank, now.millis_since(since));
        // Catching up holds the state's lock, so the server may have a leader by now.
        let (role, _) = *shared.ensemble.role.lock();
        if is_leaderless(role) {
            tracing::warn!("{text}");
        }
    }
}

const fn is_leaderless(role: Role) -> bool {
    matches!(role, Role::Looking | Role::ReadOnly)
}

/// Saves the history's identity on a separate thread, because a slow disk must not delay
/// four-letter words, which are needed most at such times. The next check retries after a failure.
fn save_origin(shared: &Arc<Shared>) {
    let shared = Arc::clone(shared);
    let save = move || {
        if let Err(error) = shared.ensemble.history.save() {
            tracing::debug!(%error, "cannot write the identity");
        }
    };
    let thread = thread::Builder::new().name("roo-identity".into());
    if let Err(error) = thread.spawn(save) {
        tracing::debug!(%error, "cannot start a thread");
    }
}

fn trouble(voters: &[ServerId], reached: &BTreeSet<ServerId>, is_blank: bool, ms: u64) -> String {
    let missing: Vec<String> = voters
        .iter()
        .filter(|id| !reached.contains(id))
        .map(|id| id.0.to_string())
        .collect();
    let (all, needed) = (voters.len(), voters.len() / 2 + 1);
    let here = all - missing.len();
    let seconds = ms / 1000;
    if is_blank && here < all && here >= needed {
        format!(
            "no leader for {seconds} s: the first start needs all {all} voting servers; start {} \
             (an empty server waits for all of them, because one may have the data. Only if this \
             ensemble has never held data, you can start it without {}: create a file `initialize` \
             in the data directory of each server that runs, and restart them)",
            missing.join(", "),
            if missing.len() == 1 { "it" } else { "them" }
        )
    } else if here < needed {
        let needed = match is_blank {
            true => "all are needed for the first start".to_owned(),
            false => format!("{needed} are needed"),
        };
        format!(
            "no leader for {seconds} s: {here} of {all} voting servers reachable, {needed}; start \
             {} or check why they are unreachable",
            missing.join(", ")
        )
    } else {
        format!(
            "no leader for {seconds} s although {here} of {all} voting servers are reachable: \
             check the logs of the others"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_missing_servers_are_named() {
        let voters = [1, 2, 3].map(ServerId);
        let reached = |ids: &[i64]| ids.iter().copied().map(ServerId).collect();
        let one = |is_blank| trouble(&voters, &reached(&[1]), is_blank, 3_100);
        assert_eq!(
            one(false),
            "no leader for 3 s: 1 of 3 voting servers reachable, 2 are needed; start 2, 3 or \
             check why they are unreachable"
        );
        assert!(one(true).contains("all are needed for the first start; start 2, 3 or check"));
        let two = |is_blank| trouble(&voters, &reached(&[1, 3]), is_blank, 3_100);
        assert!(two(false).contains("although 2 of 3"));
        let first = "no leader for 3 s: the first start needs all 3 voting servers; start 2 (";
        assert!(two(true).starts_with(first), "{}", two(true));
        assert!(two(true).contains("Only if this ensemble has never held data"));
    }
}
