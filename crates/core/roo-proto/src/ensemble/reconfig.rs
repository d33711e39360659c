//! Applies a client's reconfig request to an ensemble, or refuses it. Java: `PrepRequestProcessor`,
//! case reconfig.
//!
//! Before calling [`plan`], the caller checks that reconfiguration is enabled, that the session is
//! alive, and that the server isn't standalone. Afterwards, it checks that a quorum of the new
//! ensemble is up to date (`NEW_CONFIG_NO_QUORUM`), and then that the client may write to
//! `/zookeeper/config`.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::IpAddr;

use super::member::parse_keyed;
use super::{Ensemble, EnsembleError, Fault, Member, Voting};
use crate::error_code::ErrorCode;
use crate::ids::{ServerId, Zxid};
use crate::request::Reconfig;

/// The leader's state when it prepares a reconfig.
#[derive(Clone, Copy, Debug)]
pub struct ReconfigContext<'a> {
    /// The active ensemble.
    pub committed: &'a Ensemble,
    /// The ensemble proposed last; it has the same version as `committed` if no reconfiguration is
    /// in progress.
    pub last_seen: &'a Ensemble,
    /// Minimum number of voters: 2 if a single server would run standalone (`standaloneEnabled`),
    /// otherwise 1.
    pub min_voters: usize,
}

/// Why a reconfig is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error code for the client.
    pub code: ErrorCode,
    /// The reason, for the log.
    pub why: String,
}

/// Returns the requested ensemble; its version is the zxid of the reconfig's transaction.
///
/// # Errors
/// In this order: another reconfiguration is in progress, the client's version is outdated, the
/// strings are invalid, there are too few voters, or the ensemble exceeds a limit.
pub fn plan(
    request: &Reconfig<'_>,
    context: &ReconfigContext<'_>,
    zxid: Zxid,
) -> Result<Ensemble, Refusal> {
    let last_seen = context.last_seen;
    if last_seen.version != context.committed.version {
        let why = "another reconfiguration is in progress";
        return Err(refusal(ErrorCode::RECONFIG_IN_PROGRESS, why));
    }
    if request.config_id != -1 && request.config_id != last_seen.version {
        let (requested, current) = (request.config_id, last_seen.version);
        let why = format!("the configuration has version {current:x}, not {requested:x}");
        return Err(refusal(ErrorCode::BAD_VERSION, &why));
    }
    let mut next = match &request.new_members {
        Some(members) => parse_new_members(members, context.min_voters)?,
        None => {
            let joining = request.joining_servers.as_deref().unwrap_or_default();
            let leaving = request.leaving_servers.as_deref().unwrap_or_default();
            apply_incremental(last_seen, joining, leaving)?
        }
    };
    if next.voters().count() < context.min_voters {
        let min = context.min_voters;
        let why = format!("at least {min} participants must remain");
        return Err(refusal(ErrorCode::BAD_ARGUMENTS, &why));
    }
    next.outdated = last_seen.outdated.after_reconfig();
    next.version = zxid.0;
    // Every server will write this ensemble to a file, and must be able to read it again.
    next.check()?;
    Ok(next)
}

/// Parses a complete new list, separated by commas or line ends.
fn parse_new_members(members: &str, min_voters: usize) -> Result<Ensemble, Refusal> {
    let next = Ensemble::parse(&members.replace(',', "\n"))?;
    let voters = next.voters().count();
    if voters < min_voters && voters < next.members.len() {
        let why = "a list with observers needs participants too";
        return Err(refusal(ErrorCode::MARSHALLING_ERROR, why));
    }
    Ok(next)
}

/// Removes the leaving servers from the list, then adds the joining ones.
fn apply_incremental(
    last_seen: &Ensemble,
    joining: &str,
    leaving: &str,
) -> Result<Ensemble, Refusal> {
    if last_seen.voting != Voting::Majority {
        let why =
            "an ensemble with groups or weights needs the complete new list (-members or -file)";
        return Err(refusal(ErrorCode::BAD_ARGUMENTS, why));
    }
    let mut members = last_seen.members.clone();
    for id in entries(leaving) {
        members.remove(&server_id(id)?);
    }
    for entry in entries(joining) {
        let parts: Vec<&str> = entry.split('=').map(str::trim).collect();
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        let [key, text] = parts.as_slice() else {
            let why = format!("{entry}: expected server.N=HOST:PORT:PORT;PORT");
            return Err(refusal(ErrorCode::BAD_ARGUMENTS, &why));
        };
        let id = server_id(key.rsplit('.').next().unwrap_or_default())?;
        let member = parse_keyed(key, text)?;
        if member.client_addresses().next().is_none() {
            let why = format!(
                "{entry}: the client port is missing (;PORT at the end, or ;;PORT for TLS)"
            );
            return Err(refusal(ErrorCode::BAD_ARGUMENTS, &why));
        }
        check_address_conflicts(id, &member, &members)?;
        members.insert(id, member);
    }
    Ok(Ensemble {
        version: last_seen.version,
        members,
        voting: Voting::Majority,
        ..Ensemble::default()
    })
}

/// Splits a comma-separated list; ignores empty entries. Java: `StringUtils.split`.
fn entries(text: &str) -> impl Iterator<Item = &str> {
    let entries = text.split(',').map(str::trim);
    entries.filter(|entry| !entry.is_empty())
}

fn server_id(text: &str) -> Result<ServerId, Refusal> {
    text.parse().map(ServerId).map_err(|_| {
        let why = format!("{text:?} is not a valid server ID");
        refusal(ErrorCode::MARSHALLING_ERROR, &why)
    })
}

/// Refuses a server whose address another one already has. Loopback and wildcard addresses are
/// allowed, because the servers may be on different machines.
// Compat: C-40 in differences.md: - hosts are compared as text, not resolved.
pub fn check_address_conflicts(
    id: ServerId,
    joiner: &Member,
    members: &BTreeMap<ServerId, Member>,
) -> Result<(), Refusal> {
    let new_addresses = addresses(joiner);
    for (other, member) in members.iter().filter(|(other, _)| **other != id) {
        if let Some((host, port)) = addresses(member).iter().find(|a| new_addresses.contains(a)) {
            let (id, other) = (id.0, other.0);
            let why = format!("server.{id} and server.{other} both have the address {host}:{port}");
            return Err(refusal(ErrorCode::BAD_ARGUMENTS, &why));
        }
    }
    Ok(())
}

/// The hosts and ports of a member that no other member may use.
fn addresses(member: &Member) -> Vec<(String, u16)> {
    let peers = member.addresses.iter().flat_map(|address| {
        let ports = [Some(address.peer_port), address.election_port];
        ports
            .into_iter()
            .flatten()
            .map(|port| (address.host.to_ascii_lowercase(), port))
    });
    let client = member.client_addresses();
    let client = client.map(|client| (client.host.to_ascii_lowercase(), client.port));
    let all = peers.chain(client);
    all.filter(|(host, _)| !is_loopback_or_wildcard(host))
        .collect()
}

/// Whether every machine has this address: a loopback or wildcard address.
fn is_loopback_or_wildcard(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => host == "localhost",
    }
}

impl From<EnsembleError> for Refusal {
    fn from(error: EnsembleError) -> Self {
        let code = match error.fault {
            Fault::Syntax => ErrorCode::BAD_ARGUMENTS,
            Fault::Value => ErrorCode::MARSHALLING_ERROR,
        };
        refusal(code, &error.to_string())
    }
}

fn refusal(code: ErrorCode, why: &str) -> Refusal {
    Refusal {
        code,
        why: why.to_owned(),
    }
}
