//! `dns-srv://name`: finds servers through SRV records (RFC 2782). Priorities are used, but weights
//! are ignored: all servers with the same priority are treated alike.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::proto::rr::rdata::SRV;
use tokio::time::timeout;

use super::resolve::{Lookup, NamedEndpoint, Resolution, merge_lookups};
use crate::session::Endpoint;

/// The most SRV targets (servers) to use for one name; further targets are ignored.
const TARGETS_MAX: usize = 256;

/// Looks up the SRV records of a name, then resolves all targets concurrently.
pub(super) async fn resolve_service(name: &str, lookup: Lookup) -> Result<Resolution, String> {
    let resolver = resolver(lookup)?;
    let records = match timeout(lookup.wait, resolver.srv_lookup(name)).await {
        Ok(Ok(reply)) => reply,
        Ok(Err(error)) => return Err(describe_error(&error)),
        Err(_) => return Err("no response from any DNS server".into()),
    };
    let mut targets = Vec::new();
    for record in records.answers() {
        if let RData::SRV(target) = &record.data {
            targets.push(target);
        }
    }
    // By RFC 2782, the target "." (the DNS root) means that the service isn't available.
    targets.retain(|target| !target.target.is_root());
    if targets.is_empty() {
        return Err("the name has no such records".into());
    }
    targets.truncate(TARGETS_MAX);
    let endpoints = targets
        .iter()
        .map(|target| resolve_target(&resolver, target, lookup.wait));
    Ok(merge_lookups(join_all(endpoints).await))
}

async fn resolve_target(
    resolver: &TokioResolver,
    srv: &SRV,
    time_limit: Duration,
) -> Result<Vec<NamedEndpoint>, String> {
    let target = srv.target.to_string();
    let target = target.trim_end_matches('.');
    let name = format!("{}:{}", target.escape_debug(), srv.port);
    match timeout(time_limit, resolver.lookup_ip(srv.target.clone())).await {
        Ok(Ok(addresses)) => {
            let endpoint = |ip| Endpoint {
                address: SocketAddr::new(ip, srv.port),
                priority: srv.priority,
            };
            Ok(NamedEndpoint::with_name(
                target,
                addresses.iter().map(endpoint),
            ))
        }
        Ok(Err(error)) if error.is_no_records_found() => Err(format!("{name}: has no address")),
        Ok(Err(error)) => Err(format!("{name}: {}", describe_error(&error))),
        Err(_) => Err(format!("{name}: no response from any DNS server")),
    }
}

/// Creates a resolver. This is done for each round of attempts, because the system's configuration
/// may have changed.
fn resolver(lookup: Lookup) -> Result<TokioResolver, String> {
    let builder = match lookup.name_server {
        None => TokioResolver::builder_tokio(),
        Some(address) => {
            let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()];
            let connections = connections.map(|mut connection| {
                connection.port = address.port();
                connection
            });
            let server = NameServerConfig::new(address.ip(), true, connections.into());
            let config = ResolverConfig::from_name_servers(vec![server]);
            let provider = TokioRuntimeProvider::default();
            Ok(TokioResolver::builder_with_config(config, provider))
        }
    };
    let built = builder.and_then(|builder| builder.build());
    built.map_err(|error| format!("cannot find the name servers: {}", describe_error(&error)))
}

/// Formats the error in one line.
fn describe_error(error: &NetError) -> String {
    if error.is_nx_domain() {
        "there is no such name".into()
    } else if error.is_no_records_found() {
        "the name has no such records".into()
    } else if matches!(error, NetError::Timeout) {
        "no response from any DNS server".into()
    } else {
        error.to_string().replace('\n', " ")
    }
}
