//! `roo cert rotate`: replaces the ensemble's CA. Each step is one change of the registry (the list
//! of trusted CAs, hosts and certificates), and the servers do the rest by themselves. So an
//! interrupted step can be repeated.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use roo_command::connect::{self, ConnectArguments};
use roo_command::failure::Failure;
use roo_command::output::Output;
use roo_credentials::change::Change;
use roo_credentials::host_dir::{CA, HOST_KEY, HostDir};
use roo_credentials::random_text;
use roo_credentials::registry::{Client, Registry, millis};
use roo_credentials::trust_store::Report;
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;
use roo_tls::{StoreSettings, TlsSettings, describe};
use serde_json::json;

use super::now;
use super::records::survey;
use super::signer::read_authority;
use crate::registry;

const CA_DAYS: u32 = 30 * 365;

/// A new CA is valid from 2020-01-01, and so are the hosts' certificates. If the start came from this
/// host's clock, and that clock was ahead, nobody could connect to any server.
const CA_START: Duration = Duration::from_hours(18_262 * 24);

#[derive(Debug, Subcommand)]
pub(super) enum Step {
    /// Create the new CA. Both are trusted, and new certificates come from the new one.
    Begin {
        /// Use your own CA: a directory with ca.pem and ca-key.pem
        #[arg(long, value_name = "DIR")]
        ca: Option<PathBuf>,
    },
    /// Stop trusting the old CA, once all clients use the new one.
    Finish {
        /// Finish although clients still use the old CA, which shuts them out, or servers are down
        #[arg(long)]
        force: bool,
    },
}

/// A CA for an ensemble: a new one, or the operator's in `dir`, which must be able to issue its certificates.
pub(crate) fn ensemble_authority(dir: Option<&Path>, host: &str) -> Result<Authority> {
    let Some(dir) = dir else {
        let validity = Validity {
            from: UNIX_EPOCH + CA_START,
            ..Validity::days(now(), CA_DAYS)
        };
        return Ok(Authority::create(
            &format!("RooKeeper {}", random_text()?),
            validity,
        )?);
    };
    let authority = read_authority(dir)?;
    let refuse =
        |why: &str| Failure::usage(format!("cannot use {}: {why}", dir.join(CA).display()));
    let (ca, bundle) = (describe(authority.certificate())?, authority.certificate());
    ensure!(
        !bundle.contains("PRIVATE KEY"),
        refuse("all clients get this file, so it must not contain a key")
    );
    ensure!(
        ca.is_authority,
        refuse("its first certificate isn't a CA's")
    );
    ensure!(
        (ca.valid.from..ca.valid.to).contains(&now()),
        refuse("it has expired, or isn't valid yet")
    );
    let root = describe(
        bundle
            .rfind("-----BEGIN")
            .and_then(|at| bundle.get(at..))
            .unwrap_or(bundle),
    )?;
    ensure!(
        root.subject == root.issuer,
        refuse("append the certificates above it, up to the root; some clients need them")
    );
    let sample = authority.server(
        &[host, "localhost", "127.0.0.1", "::1"],
        Validity::days(now(), 1),
    )?;
    let settings = TlsSettings {
        key_store: Some(StoreSettings::in_memory(
            "sample",
            sample.key_store().into(),
        )),
        trust_store: Some(StoreSettings::at(dir.join(CA))),
        ..TlsSettings::default()
    };
    match roo_tls::check(&settings, Some(host), now())?.refusal {
        Some(why) => Err(refuse(&format!(
            "its certificate for {host} and localhost would be refused: {why}"
        ))
        .into()),
        None => Ok(authority),
    }
}

pub(super) fn run(step: &Step, host: &HostDir, out: &mut Output) -> Result<(), Failure> {
    let connect = ConnectArguments::for_operator(host);
    let (registry, text) = match step {
        Step::Begin { ca } => {
            connect.run(async |client| begin(client, host, ca.as_deref()).await)?
        }
        Step::Finish { force } => connect::block_on(finish(&connect, host, *force))?,
    };
    let generations = Vec::from_iter(registry.trusted_cas().iter().map(|(_, it)| it.generation));
    out.result(text, &json!({ "trusted_cas": generations }))
}

/// The members that don't have the latest CA yet.
fn servers_behind(registry: &Registry) -> Vec<String> {
    let hosts = registry.trusted_hosts().map(|(_, it)| it);
    let behind =
        hosts.filter(|it| it.member_in.is_some() && it.ca_generation < registry.ca_generation());
    behind.map(|it| it.id.to_string()).collect()
}

/// Prepares a new CA, unless a rotation has begun whose new CA is still good.
fn new_ca(mut registry: Registry, host: &HostDir, dir: Option<&Path>) -> Result<Option<Change>> {
    ensure!(
        registry.keyless_members().next().is_none(),
        "not all servers have a recorded key yet; see `roo doctor`"
    );
    let name = registry
        .trusted_hosts()
        .next()
        .map_or("localhost", |(_, it)| it.name());
    let authority = ensemble_authority(dir, name)?;
    let new_id = describe(authority.certificate())?.key_id;
    if let [_, .., latest] = registry.trusted_cas()[..]
        && (dir.is_none() || latest.0 == new_id)
        && registry
            .former_key_holders(latest.1.generation)
            .next()
            .is_none()
    {
        return Ok(None);
    }
    ensure!(
        !registry.cas.contains_key(&new_id),
        Failure::usage("the ensemble has already used this CA's key; the new CA needs a new one")
    );
    registry.add_ca(authority.certificate(), false, &host.read_key(HOST_KEY)?)?;
    // The key must be durable before the ensemble knows the CA.
    host.write_ca_keys(&registry, &[authority.key()])?;
    Ok(registry
        .cas
        .remove_entry(&new_id)
        .map(|(id, ca)| Change::AddCa { id, ca }))
}

async fn begin(
    client: &roo_client::Client,
    host: &HostDir,
    dir: Option<&Path>,
) -> Result<(Registry, String), Failure> {
    let mut registry = registry::read(client).await?;
    if let Some(change) = new_ca(registry.clone(), host, dir)? {
        registry::change(client, &change).await?;
    }
    roo_command::terminal::print_stderr("waiting for up to 30 s until all servers have the new CA");
    let distributed = registry::poll(async || {
        registry = registry::read(client).await?;
        Ok(servers_behind(&registry).is_empty().then_some(()))
    });
    let servers = match distributed.await? {
        Some(()) => "All servers have it".to_owned(),
        None => format!(
            "It hasn't reached {} yet",
            roo_units::server_list(&servers_behind(&registry))
        ),
    };
    let text = format!(
        "CA {} is the new CA. {servers}, and the old one is still trusted. Next:
1. Run `roo cert renew` for each client. Give it the new files, including {CA}, and restart it.
2. When `roo cert list` shows that nobody uses the old CA, run `roo cert rotate finish`.",
        registry.ca_generation()
    );
    Ok((registry, text))
}

/// The clients that would be locked out if the old CA were retired now.
fn clients_behind(
    Report {
        registry,
        connections,
        ..
    }: &Report,
) -> BTreeSet<&str> {
    let mut behind = BTreeSet::new();
    for mut certificates in registry.clients_by_subject().into_values() {
        certificates.retain(|(_, it)| registry.refusal_of(it).is_none());
        let (new, old): (Vec<_>, Vec<_>) = certificates
            .into_iter()
            .partition(|(_, it)| it.ca_generation == registry.ca_generation());
        let is_replaced = |old: &Client| {
            new.iter()
                .any(|(_, it)| it.last_used.is_some() || old.last_used.is_none())
        };
        let is_needed = |(id, it): &(&str, &Client)| {
            connections.contains_key(*id) || (it.expires_at > millis(now()) && !is_replaced(it))
        };
        behind.extend(old.into_iter().filter(is_needed).map(|(_, it)| it.name()));
    }
    behind
}

fn check_ready(report: &Report) -> Result<()> {
    let (servers, clients) = (
        servers_behind(&report.registry),
        Vec::from_iter(clients_behind(report)),
    );
    ensure!(
        servers.is_empty(),
        "the new CA hasn't reached {}; start or remove what is down, or add --force",
        roo_units::server_list(&servers)
    );
    ensure!(
        report
            .registry
            .former_key_holders(report.registry.ca_generation())
            .next()
            .is_none(),
        "a removed host has the new CA's key, too; run `roo cert rotate begin` again, or add --force if its disk was erased"
    );
    ensure!(
        clients.is_empty(),
        "these clients still depend on the old CA: {}. Renew and restart them, revoke them, or add --force to shut them out",
        clients.join(", ")
    );
    Ok(())
}

async fn finish(
    connect: &ConnectArguments,
    host: &HostDir,
    force: bool,
) -> Result<(Registry, String), Failure> {
    let report = survey(connect, connect.with_client(registry::read_all).await?).await?;
    let [_, .., latest] = report.registry.trusted_cas()[..] else {
        return Ok((
            report.registry.clone(),
            "Only one CA is trusted, so there is nothing to finish.".into(),
        ));
    };
    host.authority(latest)
        .context("this host doesn't have the new CA's key yet")?;
    if !force {
        check_ready(&report)?;
    }
    let generation = latest.1.generation;
    let retire = Change::RetireCas { before: generation };
    connect
        .with_client(async |client| registry::change(client, &retire).await)
        .await?;
    let mut registry = report.registry.clone().shared();
    registry.retire_cas_before(generation);
    // The next command needs this host's new files.
    let probe = ConnectArguments {
        connect_timeout: Some(crate::servers::REPLY_TIMEOUT),
        ..connect.clone()
    };
    registry::poll(async || {
        let is_written = host.read(CA).is_ok_and(|it| it == registry.ca_bundle());
        Ok((is_written && probe.with_client(async |_| Ok(())).await.is_ok()).then_some(()))
    })
    .await?;
    survey(connect, connect.with_client(registry::read).await?).await?;
    let text = format!(
"Only CA {generation} is trusted now. Run `roo cert save DIR` to save it.
Clients trust the old CA until their next renewal. If its key was stolen, renew them once more now."
    );
    Ok((registry, text))
}
