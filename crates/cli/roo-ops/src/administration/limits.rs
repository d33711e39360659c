//! `roo client limits`: shows the usage and limits of each tenant on each server. A tenant is a set
//! of clients or a subtree for which limits are configured.

use futures_util::future::join_all;
use roo_command::connect::ConnectArguments;
use roo_command::failure::Failure;
use roo_command::output::Output;
use roo_status::responses::{Tenant, Tenants};
use serde::Serialize;

use super::link::EnsembleLinks;

/// A tenant and the name of the server that reported it: one entry of the output.
#[derive(Serialize)]
struct TenantRow<'a> {
    server: &'a str,
    #[serde(flatten)]
    tenant: Tenant,
}

pub(super) async fn show(connect: ConnectArguments, out: &mut Output) -> Result<(), Failure> {
    let servers = EnsembleLinks::open(&connect).await?;
    let requests = servers
        .links
        .iter()
        .map(|link| link.send_command("tenant_list", &[]));
    let (answers, refused) = servers.partition(join_all(requests).await)?;
    let all = answers.into_iter().flat_map(|(server, answer)| {
        let Tenants { tenants, .. } = answer;
        let tenants = tenants.into_iter();
        tenants.map(move |tenant| TenantRow { server, tenant })
    });
    let all: Vec<_> = all.collect();

    let headers = [
        "limits of",
        "server",
        "requests",
        "waited",
        "bytes",
        "watches",
        "refused",
        "clients",
    ];
    out.table(headers, all.iter().map(row), &all)?;
    servers.close(refused).await
}

fn row(entry: &TenantRow<'_>) -> [String; 8] {
    let tenant = &entry.tenant;
    let usage_cell = |used: u64, limit: Option<u64>| match limit {
        Some(limit) => format!("{used} ({limit})"),
        None => used.to_string(),
    };
    [
        tenant.name.clone(),
        entry.server.to_owned(),
        usage_cell(tenant.requests, tenant.requests_per_second),
        tenant.delayed.to_string(),
        usage_cell(tenant.bytes, tenant.bytes_per_second),
        usage_cell(tenant.watches, tenant.max_watches),
        tenant.watches_refused.to_string(),
        tenant.client.clone().unwrap_or_else(|| "all".to_owned()),
    ]
}
