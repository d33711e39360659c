//! Asks a member's addresses which processes run there. A *probe* is a handshake for queries that
//! sends none, and so causes no further probes. [`roo_zab::instances`] judges the answers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use roo_proto::ensemble::{Member, MemberRole, is_wildcard};
use roo_proto::ids::ServerId;
use roo_zab::instances::{Answer, ProcessId, Standing, vouches};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::dial::ask;
use crate::limits::CONNECTION_ATTEMPT_DELAY;
use crate::transport::Shared;
use crate::transport::admission::{Claimant, comes_from_member, is_among};
use crate::transport::dial::{Connection, Reached, connect_all, connect_to, resolve};
use crate::transport::instances::Survey;

/// Connects to a member. If several of its addresses accept, this chooses between their processes.
/// Also returns all addresses of the member.
pub(super) async fn connect(
    shared: &Arc<Shared>,
    id: ServerId,
    member: &Member,
) -> Result<(Connection, Vec<SocketAddr>), String> {
    let known = shared.instances.holder(id).map(|(_, it)| it.address);
    let mut reached = connect_all(shared, id, &member.addresses, known).await;
    if reached.connections.len() < 2 {
        let connection = reached.connections.pop();
        return Ok((
            connection.ok_or_else(|| reached.errors.join("; "))?,
            reached.resolved,
        ));
    }
    let first = reached.connections[0].target.clone();
    let own = shared.local.lock().cluster_id;
    // A paused twin accepts connections, and would hold up every dial.
    let is_member = |it: &Answer| it.standing == Standing::Serving && !it.is_foreign(own);
    let survey = ask_all(shared, (id, member), reached, is_member).await;
    let chosen = shared.instances.choose(id, &survey, None, own);
    // Without a candidate, the handshake reports what is wrong.
    let rank = |it: &Answer| (Some(it.process) == chosen, it.standing >= Standing::Looking);
    let best = survey.answers.into_iter().max_by_key(|(_, it)| rank(it));
    let target = best.map_or(first, |(target, _)| target);
    Ok((connect_to(shared, target).await?, survey.resolved))
}

/// Asks all addresses of a `server.N` line.
pub(crate) async fn survey(shared: &Arc<Shared>, id: ServerId, member: &Member) -> Survey {
    let reached = connect_all(shared, id, &member.addresses, None).await;
    ask_all(shared, (id, member), reached, |_| false).await
}

/// After an answer that `suffices`, the others only get a moment.
async fn ask_all(
    shared: &Arc<Shared>,
    (id, member): (ServerId, &Member),
    reached: Reached,
    suffices: impl Fn(&Answer) -> bool,
) -> Survey {
    let mut probes = JoinSet::new();
    for connection in reached.connections {
        let (shared, member) = (Arc::clone(shared), member.clone());
        probes.spawn(async move {
            let target = connection.target.clone();
            Some((target, ask(&shared, (id, &member), connection).await?))
        });
    }
    let (mut answers, mut patience) = (Vec::new(), Duration::MAX);
    while let Ok(Some(asked)) = timeout(patience, probes.join_next()).await {
        if let Ok(Some((target, answer))) = asked {
            if suffices(&answer) {
                patience = CONNECTION_ATTEMPT_DELAY;
            }
            answers.push((target, answer));
        }
    }
    Survey {
        resolved: reached.resolved,
        answers,
    }
}

/// Finds out in the background which process is the member, and whether that is `caller`.
pub(crate) fn probe(shared: &Arc<Shared>, id: ServerId, caller: Option<ProcessId>) {
    let Some(member) = shared.member(id) else {
        return;
    };
    if !shared.instances.set_probing(id, true) {
        return;
    }
    let shared = Arc::clone(shared);
    shared.tasks.clone().spawn(async move {
        let surveyed = Box::pin(survey(&shared, id, &member));
        if let Some(survey) = shared.stop.run_until_cancelled(surveyed).await {
            let own = shared.local.lock().cluster_id;
            shared.instances.choose(id, &survey, caller, own);
        }
        shared.instances.set_probing(id, false);
    });
}

/// Whether an address in one of the `lines` for server `id` vouches for a caller.
pub(crate) async fn is_vouched(
    shared: &Arc<Shared>,
    (id, caller): (ServerId, Claimant),
    lines: Vec<Member>,
) -> bool {
    let holder = shared.instances.holder(id);
    let holder = holder.filter(|(process, _)| Some(*process) == caller.process);
    let mut distinct: Vec<Member> = Vec::new();
    for line in &lines {
        for address in line.addresses.iter().filter(|it| !is_wildcard(&it.host)) {
            if holder.as_ref().is_some_and(|(_, it)| it.is_for(address)) {
                return true;
            }
            let addresses = vec![address.clone()];
            if !distinct.iter().any(|it| it.addresses == addresses) {
                distinct.push(Member {
                    addresses,
                    ..line.clone()
                });
            }
        }
    }
    // Each address decides alone: one from another server's list may lead elsewhere from here.
    let mut verdicts = JoinSet::new();
    for line in distinct {
        let shared = Arc::clone(shared);
        verdicts.spawn(async move { address_vouches(&shared, (id, caller), &line).await });
    }
    while let Some(verdict) = verdicts.join_next().await {
        if matches!(verdict, Ok(true)) {
            return true;
        }
    }
    false
}

async fn address_vouches(
    shared: &Arc<Shared>,
    (id, caller): (ServerId, Claimant),
    line: &Member,
) -> bool {
    let resolved = resolve(shared, &line.addresses).await;
    let hosts: Vec<IpAddr> = resolved.iter().map(|it| it.ip().to_canonical()).collect();
    // A follower relays Apache's observers, after it has checked where they connect from.
    let may_be_relayed = caller.process.is_none() && line.role == MemberRole::Observer;
    let is_source = is_among(caller.from.ip(), &hosts)
        || (may_be_relayed && comes_from_member(shared, &shared.ensemble(), caller.from).await);
    // This server keeps dialling that address anyway, and ends the link if another process answers. A
    // probe would hold up every election if a firewall drops it.
    let is_dialled = |it: Member| line.addresses.iter().all(|at| it.addresses.contains(at));
    let is_silent =
        shared.member(id).is_some_and(is_dialled) && shared.instances.holder(id).is_none();
    (is_source && is_silent)
        || vouches(
            caller.process,
            &survey(shared, id, line).await.answers(),
            is_source,
        )
}
