//! Finds out whether another process has this server's id, and keeps this one out for as long as that
//! is so. [`roo_zab::instances::OwnClaim`] has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use roo_zab::instances::Standing;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::events::RefusalReason;
use crate::grpc::probe::{probe, survey};
use crate::limits::{BACK_OFF_MAX, BACK_OFF_MIN, OWN_NAME_TIMEOUT};
use crate::refusal::{Refusal, RefusedPeer};
use crate::transport::Shared;
use crate::transport::dial::resolve;
use crate::transport::instances::Instance;

/// Begins to watch, once the peer port is bound.
pub(super) fn watch(shared: &Arc<Shared>) {
    let (shared, stop) = (Arc::clone(shared), shared.stop.clone());
    shared
        .tasks
        .clone()
        .spawn(stop.run_until_cancelled_owned(async move {
            loop {
                match shared.instances.own().standing() {
                    Standing::Starting => ask_own_name(&shared).await,
                    Standing::Waiting => ask_all_names(&shared).await,
                    Standing::Looking => choose_again(&shared).await,
                    Standing::Serving => shared.instances.stops_serving().await,
                }
                sleep(BACK_OFF_MIN).await;
            }
        }));
}

async fn ask_own_name(shared: &Arc<Shared>) {
    let id = shared.parameters.id;
    let ask = async {
        let own = shared.member(id)?;
        let has_several = resolve(shared, &own.addresses).await.len() > 1;
        has_several.then_some(())?;
        Some(survey(shared, id, &own).await.answers())
    };
    let answers = timeout(OWN_NAME_TIMEOUT, Box::pin(ask)).await;
    let answers = answers.ok().flatten().unwrap_or_default();
    let local = shared.local.lock().clone();
    shared.instances.change_own(|own, now| {
        own.on_own_name(now, local.instance.number, &answers, local.cluster_id);
    });
}

async fn ask_all_names(shared: &Arc<Shared>) {
    let local = shared.local.lock().clone();
    let text = format!(
        "this server waits, because another process runs as server {} under the same name. If that \
         belongs to another ensemble, give each ensemble its own network or its own ensemble.name, such \
         as ${{COMPOSE_PROJECT_NAME}}, and restart this server. If this server replaces that process, it \
         joins once that has been silent for initLimit ticks and a quorum serves without it",
        local.id.0
    );
    let waits = Refusal::new(RefusalReason::IdInUse, text);
    shared
        .refusal_log
        .report(&RefusedPeer::DuplicateId(local.id), waits);
    sleep(BACK_OFF_MAX).await;
    let mut surveys = JoinSet::new();
    for (id, member) in local.ensemble.members.clone() {
        let shared = Arc::clone(shared);
        surveys.spawn(async move { (id, survey(&shared, id, &member).await.answers()) });
    }
    let answers = BTreeMap::from_iter(surveys.join_all().await);
    let silence_ms = u64::try_from(shared.parameters.replacement_delay.as_millis());
    let limits = (&local.ensemble, silence_ms.unwrap_or(u64::MAX));
    shared.instances.change_own(|own, now| {
        own.on_all_names(
            now,
            local.instance.number,
            &answers,
            local.cluster_id,
            limits,
        );
    });
    if shared.instances.own().standing() == Standing::Starting
        && let Ok(instance) = Instance::random()
    {
        tracing::info!("the other process with this server's id is gone, so this one replaces it");
        shared.local.lock().instance = instance;
    }
}

/// Servers that start together may each have found another process at a name. They only come to the
/// same choice if they look again.
async fn choose_again(shared: &Arc<Shared>) {
    sleep(BACK_OFF_MAX).await;
    for (id, member) in shared.ensemble().members {
        if shared.instances.own().standing() == Standing::Looking
            && shared.instances.holder(id).is_some()
            && resolve(shared, &member.addresses).await.len() > 1
        {
            probe(shared, id, None);
        }
    }
}
