//! Fetches and caches each server's diagnostic details, such as its settings and open files. `roo
//! doctor` uses the same details, so the console's health check reports the same problems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use roo_config::keys::hint_if_unknown;
use roo_status::health::{Details, NoDetails, ServerReport};
use roo_units::message;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Console;
use super::peer_client::PEER_TIMEOUT;
use super::peer_query::PeerQuery;

/// How long details are reused. A server with many clients needs milliseconds to count its open files.
const CACHE_TTL: Duration = Duration::from_secs(8);
/// The placeholder for the name of an unrecognised configuration key.
pub(super) const HIDDEN_KEY: &str = "***";

/// The latest details of each server, by name, and when they were requested.
#[derive(Debug, Default)]
pub(super) struct Diagnoses(BTreeMap<String, (Instant, Details)>);

impl Diagnoses {
    /// Adds details to the reports of the reachable servers. If a server doesn't send fresh details
    /// in time, the cached ones are used, so that its problems stay visible.
    pub(super) async fn add_details(
        &mut self,
        console: &Arc<Console>,
        reports: &mut [ServerReport],
    ) {
        // Drop details from before a server's last restart, which may have changed its settings.
        self.0.retain(|name, (at, _)| {
            let report = reports.iter().find(|report| report.name == *name);
            let uptime = report.and_then(|report| report.probed()?.status.uptime_ms);
            uptime.is_some_and(|ms| at.elapsed() <= Duration::from_millis(ms))
        });
        let is_fresh = |name| {
            self.0
                .get(name)
                .is_some_and(|(at, _)| at.elapsed() < CACHE_TTL)
        };
        let mut requests = Vec::new();
        for report in reports.iter() {
            if report.result.is_ok() && !is_fresh(&report.name) {
                requests.push(console.diagnose(report));
            }
        }
        let now = Instant::now();
        for (name, details) in join_all(requests).await.into_iter().flatten() {
            self.0.insert(name, (now, details));
        }
        for report in reports.iter_mut().filter(|report| report.result.is_ok()) {
            let details = self.0.get(&report.name).map(|(_, it)| it.clone());
            report.details = Some(details.ok_or_else(|| {
                let name = &report.name;
                NoDetails::Refused(message!(
                    "no_details.not_sent",
                    "server {server} doesn't send them to the console; run roo doctor",
                    server = name
                ))
            }));
        }
    }
}

impl Console {
    /// Fetches the details of the server in `report`, and returns them with the server's name.
    async fn diagnose(self: &Arc<Self>, report: &ServerReport) -> Option<(String, Details)> {
        let sent_at = self.shared.clock.wall().0;
        let member = self.config.ensemble.as_ref();
        let diagnosis = match report.id().zip(member).filter(|(id, it)| *id != it.me) {
            Some((id, _)) if self.shared.ensemble.is_rookeeper(id) => {
                let response = self.query_peer(id, &PeerQuery::Diagnosis);
                timeout(PEER_TIMEOUT, response).await.ok()??
            }
            Some(_) => return None,
            None => {
                let admin = Arc::clone(&self.admin);
                spawn_blocking(move || admin.diagnosis()).await.ok()?
            }
        };
        let round_trip = (sent_at, self.shared.clock.wall().0);
        let mut details = Details::new(diagnosis, round_trip, hint_if_unknown);
        hide_unknown_keys(&mut details);
        Some((report.name.clone(), details))
    }
}

/// Replaces all unrecognised configuration keys with one placeholder. A stray line in `zoo.cfg` may
/// be a password, and console users never have the superuser's rights.
fn hide_unknown_keys(details: &mut Details) {
    if details.unknown_keys.is_empty() {
        return;
    }
    let settings = &mut details.diagnosis.settings;
    settings.retain(|key, _| !details.unknown_keys.contains_key(key));
    settings.insert(HIDDEN_KEY.into(), String::new());
    details.unknown_keys = [(HIDDEN_KEY.into(), "; roo doctor shows its name".into())].into();
}
