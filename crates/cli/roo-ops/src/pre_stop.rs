//! `roo pre-stop`: the Helm chart's preStop hook. When the ensemble is scaled down, it keeps a pod
//! running until its server is no longer a voter.
//!
//! When a StatefulSet shrinks, Kubernetes stops the surplus pods at once, and at the same time
//! restarts the others with a smaller configured ensemble. The quorum needs the surplus servers
//! until that ensemble is active. A pod can only tell a removal from a restart by asking
//! Kubernetes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use roo_command::connect::{self, ConnectArguments, SecurityArguments};
use roo_command::failure::{Failure, Result};
use roo_proto::ids::ServerId;
use rustix::system::uname;
use serde_json::Value;

use crate::http::HttpClient;
use crate::servers::FourLetterClient;

/// Where Kubernetes mounts the credentials of a pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const API_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to try Kubernetes before the pod stops without knowing whether it's being removed.
const ATTEMPTS: u32 = 3;

/// Arguments of `roo pre-stop`.
#[derive(Args, Debug)]
pub struct PreStopArguments {
    #[command(flatten)]
    connect: ConnectArguments,
}

/// Returns when this pod may stop.
pub fn run(arguments: PreStopArguments, global_options: &ConnectArguments) -> Result<()> {
    let connect = arguments.connect.merge(global_options);
    let host = uname().nodename().to_string_lossy().into_owned();
    let (stateful_set, ordinal) = split_pod_name(&host)
        .ok_or_else(|| Failure::usage(format!("{host} isn't a pod of a StatefulSet")))?;
    let api = Api::of_this_pod()?;
    let (words, address) = (FourLetterClient::new(&connect)?, connect.checked_servers()?);
    let replicas = async || api.replicas(stateful_set).await;
    let is_voter = async || {
        let probed = words.probe(&address).await.ok()?;
        let id = ServerId(probed.status.id?);
        Some(probed.ensemble?.is_voter(id))
    };
    connect::block_on(wait_until_safe_to_stop(
        ordinal,
        replicas,
        is_voter,
        POLL_INTERVAL,
    ))
}

/// Waits as long as this pod is being removed (its `ordinal` isn't below the number of replicas)
/// and its server may still be a voter. `is_voter` returns `None` if that can't be determined.
async fn wait_until_safe_to_stop(
    ordinal: u64,
    mut replicas: impl AsyncFnMut() -> Result<u64, ApiError>,
    mut is_voter: impl AsyncFnMut() -> Option<bool>,
    interval: Duration,
) -> Result<()> {
    let (mut is_removed, mut attempts) = (false, 0);
    loop {
        attempts += 1;
        match replicas().await {
            // Without any replicas, the whole ensemble stops.
            Ok(replicas) if replicas == 0 || replicas > ordinal => return Ok(()),
            Ok(_) => is_removed = true,
            Err(ApiError::Unavailable(_)) if is_removed || attempts < ATTEMPTS => {}
            Err(ApiError::Unavailable(why) | ApiError::Refused(why)) => {
                return Err(Failure::failed(format!(
                    "cannot ask Kubernetes whether this pod is being removed, so it stops now: {why}"
                )));
            }
        }
        if is_voter().await == Some(false) {
            return Ok(());
        }
        tokio::time::sleep(interval).await;
    }
}

/// The StatefulSet and the ordinal in a pod's host name.
fn split_pod_name(host: &str) -> Option<(&str, u64)> {
    let (stateful_set, ordinal) = host.split('.').next()?.rsplit_once('-')?;
    Some((stateful_set, ordinal.parse().ok()?))
}

/// Kubernetes' API server.
struct Api {
    address: String,
    namespace: String,
    token: String,
    client: HttpClient,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ApiError {
    /// Another attempt may succeed.
    Unavailable(String),
    /// The pod has no permission, for example because the chart was uninstalled.
    Refused(String),
}

impl Api {
    fn of_this_pod() -> Result<Self> {
        let variable = |name| {
            std::env::var(name).map_err(|_| Failure::usage(format!("{name} isn't set in this pod")))
        };
        let read = |name| match fs::read_to_string(Path::new(ACCOUNT).join(name)) {
            Ok(text) => Ok(text.trim().to_owned()),
            Err(error) => Err(Failure::usage(format!(
                "cannot read {ACCOUNT}/{name}: {error}"
            ))),
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let security = SecurityArguments {
            tls: true,
            ca: Some(Path::new(ACCOUNT).join("ca.crt")),
            ..SecurityArguments::default()
        };
        let connect = ConnectArguments {
            security,
            ..ConnectArguments::default()
        };
        Ok(Self {
            address: if host.contains(':') {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            },
            namespace: read("namespace")?,
            token: read("token")?,
            client: HttpClient::new(connect.options()?, API_TIMEOUT),
        })
    }

    /// How many pods a StatefulSet should have.
    async fn replicas(&self, stateful_set: &str) -> Result<u64, ApiError> {
        let (address, namespace, token) = (&self.address, &self.namespace, &self.token);
        let request = hyper::Request::get(format!(
            "/apis/apps/v1/namespaces/{namespace}/statefulsets/{stateful_set}/scale"
        ))
        .header("Authorization", format!("Bearer {token}"))
        .header("Accept", "application/json");
        match self.client.send(address, request, "").await {
            Ok((status, body)) => parse_scale(status, &body),
            Err(error) => Err(ApiError::Unavailable(format!("{address}: {error}"))),
        }
    }
}

fn parse_scale(status: u16, body: &str) -> Result<u64, ApiError> {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let why = || {
        body["message"].as_str().map_or_else(
            || format!("unexpected response with status {status}"),
            str::to_owned,
        )
    };
    match status {
        // Kubernetes omits `spec.replicas` if it's 0.
        200 if body["kind"] == "Scale" => Ok(body["spec"]["replicas"].as_u64().unwrap_or(0)),
        401 | 403 | 404 => Err(ApiError::Refused(why())),
        _ => Err(ApiError::Unavailable(why())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What Kubernetes and the server answer in one round.
    type Round = (Result<u64, ApiError>, Option<bool>);

    /// Whether the hook of the pod with ordinal 3 succeeds. It must end in the last round.
    fn succeeds_after(rounds: &[Round]) -> bool {
        let (mut asked, mut probed) = (rounds.iter(), rounds.iter());
        let replicas = async || asked.next().expect("it waits too long").0.clone();
        let votes = async || probed.next().unwrap().1;
        let done = connect::block_on(wait_until_safe_to_stop(3, replicas, votes, Duration::ZERO));
        assert_eq!(asked.next(), None, "it ends too early");
        done.is_ok()
    }

    #[test]
    fn only_a_removed_voter_waits() {
        let votes = Some(true);
        assert!(succeeds_after(&[(Ok(4), votes)]));
        assert!(succeeds_after(&[(Ok(0), votes)]));
        assert!(succeeds_after(&[(Ok(3), votes), (Ok(5), votes)]));
        let removal = [(Ok(3), votes), (Ok(3), None), (Ok(3), Some(false))];
        assert!(succeeds_after(&removal));
    }

    #[test]
    fn a_removed_voter_outlasts_an_outage_of_kubernetes_but_not_its_release() {
        let down = || (Err(ApiError::Unavailable(String::new())), Some(true));
        let refused = (Err(ApiError::Refused(String::new())), Some(true));
        assert!(!succeeds_after(&[down(), down(), down()]));
        let removed = (Ok(3), Some(true));
        let rounds = [down(), removed, down(), down(), down(), refused];
        assert!(!succeeds_after(&rounds));
    }

    #[test]
    fn names_and_responses_are_parsed() {
        assert_eq!(split_pod_name("zk-1-10.zk-headless"), Some(("zk-1", 10)));
        assert_eq!(split_pod_name("zk-a"), None);
        let three = r#"{"kind":"Scale","spec":{"replicas":3}}"#;
        assert_eq!(parse_scale(200, three), Ok(3));
        assert_eq!(parse_scale(200, r#"{"kind":"Scale","spec":{}}"#), Ok(0));
        let truncated = ApiError::Unavailable("unexpected response with status 200".into());
        assert_eq!(parse_scale(200, &three[..20]), Err(truncated));
        let refused = ApiError::Refused("no".into());
        assert_eq!(parse_scale(403, r#"{"message":"no"}"#), Err(refused));
    }
}
