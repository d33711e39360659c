//! Health rules for servers that are down, have no leader, or can't connect to each other.

use roo_proto::ids::ServerId;
use roo_units::{duration, server_list};

use super::{Server, server_names};
use crate::health::finding::{Finding, Severity, error, finding, note, warning};
use crate::health::{
    ServerReport, View, is_joining, is_member, is_non_member_address, is_standalone,
    joining_learners, was_removed,
};
use crate::probe::{
    ProbeErrorKind, election_blocker, has_no_data, is_first_start, is_recovering_voter,
};
use crate::status::{Learner, Peer, Role};

const NO_CONNECTION: &str = "without this connection, they can't elect each other or exchange data";

/// Why it matters that a server is out of service.
fn outage_consequence(view: &View<'_>) -> &'static str {
    match view.leader {
        Some(_) => "the ensemble tolerates fewer failures",
        None => "the ensemble needs a majority of its voters to accept writes",
    }
}

pub(super) fn waiting_for_voters(view: &View<'_>) -> Vec<Finding> {
    Vec::from_iter(election_blocker(view.statuses()).map(|waiting| {
        let consequence = "until then, it elects no leader and accepts no writes";
        error(waiting.to_string(), consequence, "follow the steps above")
    }))
}

pub(super) fn unreachable(view: &View<'_>) -> Vec<Finding> {
    let check = |report: &ServerReport| {
        let (why, address) = (report.result.as_ref().err()?, report.address.as_ref()?);
        let advice = match why.kind {
            ProbeErrorKind::Stopped | ProbeErrorKind::Unreachable => {
                "check that the server is running and that its client port is reachable from here; \
                 if it has stopped, see its log"
            }
            ProbeErrorKind::Rejected => {
                "fix the error above, so that this server can be checked too"
            }
        };
        let name = &report.name;
        let problem = match name == address {
            true => format!("server {name} is unreachable ({why})"),
            false => format!("server {name} is unreachable at {address} ({why})"),
        };
        let finding = if was_removed(view.ensemble, report) {
            removed_note(name)
        } else if is_non_member_address(view.ensemble, view.servers, report) {
            warning(
                format!(
                    "{problem}; it isn't in the current configuration, so it was removed or \
                         the address is wrong"
                ),
                "clients that use this address can't connect",
                "remove the address from your connection strings, or correct it",
            )
        } else if view.is_synced(report) {
            let problem = problem + "; the leader reports that it is in sync";
            warning(
                problem,
                "clients may not be able to reach it either",
                advice,
            )
        } else {
            error(problem, outage_consequence(view), advice)
        };
        let server = Some(report.name.clone());
        Some(Finding { server, ..finding })
    };
    view.servers.iter().filter_map(check).collect()
}

/// Notes the members that weren't probed because their client address is unknown.
pub(super) fn no_address(view: &View<'_>) -> Vec<Finding> {
    let failed = view.servers.iter().filter(|it| it.result.is_err());
    let skipped = failed.clone().filter(|report| report.address.is_none());
    // An unreachable address without a known id may belong to one of the skipped members. Report
    // nothing if there are enough such addresses to account for all of them.
    if skipped.clone().count() <= failed.filter(|it| it.id().is_none()).count() {
        return Vec::new();
    }
    let names = server_names(skipped.map(|report| report.name.as_str()));
    vec![note(
        format!(
            "{names}: not checked, because the client port is unknown; name all servers with \
             --server"
        ),
        "there may be problems that this report doesn't show",
        "use --server, or add the client ports to the server.N lines",
    )]
}

pub(super) fn disk_full(
    Server {
        name,
        report,
        status,
        view,
        ..
    }: &Server<'_>,
) -> Option<Finding> {
    if status.role == Role::ReadOnly && is_standalone(report.probed()?) {
        return Some(error(
            format!("server {name} serves reads only, because its disk is full"),
            "it can't accept writes",
            "free up disk space; the server then accepts writes again automatically",
        ));
    }
    status.is_disk_full.then(|| {
        error(
            format!("server {name} can't join the ensemble: the disk is full"),
            outage_consequence(view),
            "free up disk space; the server then rejoins automatically",
        )
    })
}

pub(super) fn not_serving(server: &Server<'_>) -> Option<Finding> {
    let Server { name, status, .. } = server;
    if server.report.probed()?.is_serving() || disk_full(server).is_some() {
        return None;
    }
    let is_looking = matches!(status.role, Role::Looking | Role::ReadOnly);
    let state = match status.role_ms.map(duration) {
        _ if has_no_data(status) && is_recovering_voter(status) => {
            "has no data, so it waits for a leader or for all other voters".into()
        }
        Some(time) if is_looking => format!("has had no leader for {time}"),
        Some(time) => format!("has not been in sync with the leader for {time}"),
        None if is_looking => "has no leader".into(),
        None => "is not in sync with the leader".into(),
    };
    let lost_peers = server.peers().filter(|it| it.is_reachable == Some(false));
    let lost_peers: Vec<String> = lost_peers
        .filter_map(|peer| Some(peer.id?.to_string()))
        .collect();
    let lost_peers = match lost_peers.as_slice() {
        [] => String::new(),
        peers => format!("; it cannot reach {}", server_list(peers)),
    };
    Some(finding(
        Severity::error_if(
            not_member(server).is_none() && !is_joining(server.view.leader, server.report),
        ),
        format!("server {name} {state}{lost_peers}"),
        "it can't accept writes",
        match is_looking {
            true => election_advice(server.view),
            false => "wait until it has caught up; its log shows the progress".into(),
        },
    ))
}

/// Advice for the operator on how to get a leader elected.
fn election_advice(view: &View<'_>) -> String {
    let full = view.responding().filter(|it| it.status.is_disk_full);
    let full: Vec<&str> = full.map(|server| server.name).collect();
    if view.statuses().any(|status| status.role == Role::Leader) {
        "the other servers have a leader; this server's log says which of them it can't reach, \
         or why a connection was refused. The peer ports in the server.N lines must be open in \
         both directions"
            .into()
    } else if !full.is_empty() {
        let full = server_names(full);
        format!("free up space on the disk of {full}: an election needs a majority of the voters")
    } else if election_blocker(view.statuses()).is_some() {
        "follow the steps above".into()
    } else if !view.statuses().any(is_recovering_voter) {
        "start the other servers: a majority of the voters must reach each other".into()
    } else if is_first_start(view.statuses()) {
        "start all servers: a server without data waits for every voter, in case another one has \
         data"
            .into()
    } else {
        "start the other servers: a majority of the voters must have data and reach each other, \
         or all voters must"
            .into()
    }
}

/// Shows the new servers that the leader reports, even if their client addresses are unknown.
pub(super) fn joining(view: &View<'_>) -> Vec<Finding> {
    let describe = |learner: &Learner| {
        let id = learner.id;
        let consequence = "it doesn't count towards a quorum";
        if learner.is_synced {
            note(
                format!(
                    "server {id} has caught up, but isn't a member: add it with `roo member add` or \
                     `roo member replace`, or repeat an interrupted `roo join`"
                ),
                consequence,
                "follow the steps above",
            )
        } else {
            note(
                format!("server {id} is joining, and is still receiving the data"),
                consequence,
                "wait until it has caught up; its log shows the progress",
            )
        }
    };
    joining_learners(view.leader).map(describe).collect()
}

fn removed_note(name: &str) -> Finding {
    note(
        format!("server {name} was removed from the ensemble"),
        "it doesn't count towards a quorum",
        "stop it if it's still running, and remove its address from your connection strings",
    )
}

pub(super) fn not_member(
    Server {
        name, report, view, ..
    }: &Server<'_>,
) -> Option<Finding> {
    if is_joining(view.leader, report) {
        return None;
    }
    if was_removed(view.ensemble, report) {
        return Some(removed_note(name));
    }
    (!is_member(view.ensemble, report)?).then(|| {
        note(
            format!(
                "server {name} is not a member of the ensemble: it only observes, was removed, or \
                 hasn't been added yet"
            ),
            "it doesn't count towards a quorum",
            "stop it if it was removed, and add it if it should vote",
        )
    })
}

pub(super) fn peer_refused(Server { name, .. }: &Server<'_>, peer: &Peer) -> Option<Finding> {
    let refusal = peer.refusal.as_ref()?;
    let other = match peer.id {
        // Don't claim that the peer can't connect: if two servers use its id, the real one may be
        // connected.
        _ if refusal.reason == "SameId" || peer.is_reachable == Some(true) => String::new(),
        Some(id) => format!(" can't connect to server {id}"),
        None => " can't accept a connection from an unknown server".into(),
    };
    Some(finding(
        // An unidentified peer is only a warning, because anybody can connect to the peer port.
        Severity::error_if(peer.id.is_some()),
        format!("server {name}{other}: {}", refusal.text),
        NO_CONNECTION,
        "fix the error above; new certificates are reloaded automatically, other settings need a \
         restart",
    ))
}

/// Reports that a server can't reach a peer. This is only a warning: a server takes a moment to
/// notice a peer's restart, and another rule reports an error if the server has lost its leader.
pub(super) fn peer_unreachable(
    server @ Server { name, view, .. }: &Server<'_>,
    peer: &Peer,
) -> Option<Finding> {
    let id = peer.id?;
    // The finding about a server without a leader already lists the connections that it lacks.
    let lists = |from: &Server<'_>, to: Option<ServerId>| {
        not_serving(from).is_some()
            && from
                .peers()
                .any(|it| it.is_reachable == Some(false) && it.id.map(ServerId) == to)
    };
    let is_cut_off =
        |it: Server<'_>| it.report.id() == Some(ServerId(id)) && lists(&it, server.report.id());
    let has_leader = view.statuses().any(|it| it.role == Role::Leader);
    if has_leader && (lists(server, Some(ServerId(id))) || view.responding().any(is_cut_off)) {
        return None;
    }
    // Skip a peer that is itself down or has a full disk, because other rules report that. An
    // unreachable server without a known id might be this peer.
    let mut servers = view.servers.iter();
    let is_peer_down = match servers.clone().find(|it| it.id() == Some(ServerId(id))) {
        Some(other) => other.result.is_err() || other.is_disk_full(),
        None => servers.any(|it| it.result.is_err() && it.id().is_none()),
    };
    (peer.is_reachable == Some(false) && peer.refusal.is_none() && !is_peer_down).then(|| {
        warning(
            format!("server {name} can't reach server {id}"),
            NO_CONNECTION,
            "check that the other server is running, that its host name in zoo.cfg resolves on \
             this server, and that no firewall blocks its peer port (the first port in its \
             server.N line)",
        )
    })
}
