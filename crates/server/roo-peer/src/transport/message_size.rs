//! Estimates the size of a message between servers, for the byte limits of the send and receive
//! queues. An estimate is cheap to compute, and never less than the size of the protobuf encoding.
//! The numbers below are upper bounds for the fixed-size fields, tags and lengths of each element.

use roo_proto::ensemble::{Ensemble, Voting};
use roo_replica::peer_message::{ForwardedRequest, PeerMessage, SnapshotPart, ToLeader};
use roo_zab::{Message, Notification, Proposal};

/// Covers the numbers, tags and lengths in a packet, and its entry in our queues.
const OVERHEAD_BYTES: usize = 64;

/// The size of a message in bytes.
pub(crate) fn of(message: &PeerMessage) -> usize {
    OVERHEAD_BYTES
        + match message {
            PeerMessage::Zab(message) => of_zab(message),
            PeerMessage::Snapshot(SnapshotPart::Slice(bytes)) => bytes.len(),
            PeerMessage::ToLeader(ToLeader::Request(ForwardedRequest { body, ids, .. })) => {
                let ids: usize = ids
                    .iter()
                    .map(|id| 16 + id.scheme.len() + id.id.len())
                    .sum();
                body.len() + ids
            }
            PeerMessage::ToLeader(ToLeader::Touched { sessions }) => sessions.len() * 20,
            PeerMessage::Snapshot(SnapshotPart::End { .. })
            | PeerMessage::ToLeader(
                ToLeader::Sync
                | ToLeader::Revalidate { .. }
                | ToLeader::WatchesEnded { .. }
                | ToLeader::Renew { .. }
                | ToLeader::ReadIndex { .. }
                | ToLeader::Digest { .. }
                | ToLeader::DigestMismatch,
            )
            | PeerMessage::ToLearner(_) => 0,
        }
}

/// The size of a notification in bytes.
pub(crate) fn of_notification(notification: &Notification) -> usize {
    2 * OVERHEAD_BYTES + of_ensemble(&notification.ensemble)
}

fn of_zab(message: &Message) -> usize {
    match message {
        Message::Proposal(batch) => {
            batch.bytes()
                + (batch.count() - 1) * OVERHEAD_BYTES
                + batch.ensemble().map_or(0, |it| of_ensemble(it))
        }
        Message::Inform(proposal) | Message::InformAndActivate { proposal, .. } => {
            of_proposal(proposal)
        }
        Message::NewLeader { ensemble, .. } => of_ensemble(ensemble),
        Message::FollowerInfo { configured, .. } => configured.as_deref().map_or(0, of_ensemble),
        Message::LeaderInfo {
            active, proposed, ..
        } => active
            .iter()
            .chain(proposed)
            .map(|it| of_ensemble(it))
            .sum(),
        Message::Lineage { lineage, .. } => 48 * lineage.epochs().len(),
        Message::AckEpoch { .. }
        | Message::Fetch { .. }
        | Message::Diff { .. }
        | Message::Trunc { .. }
        | Message::Snap { .. }
        | Message::Ack { .. }
        | Message::Durable { .. }
        | Message::Commit { .. }
        | Message::CommitAndActivate { .. }
        | Message::UpToDate
        | Message::Ping { .. }
        | Message::Pong { .. } => 0,
    }
}

fn of_proposal(proposal: &Proposal) -> usize {
    proposal.txn.len() + proposal.ensemble.as_deref().map_or(0, of_ensemble)
}

fn of_ensemble(ensemble: &Ensemble) -> usize {
    let mut bytes = 48 + size_of_val(ensemble.outdated.fingerprints());
    for member in ensemble.members.values() {
        bytes += 48;
        for address in &member.addresses {
            bytes += 32 + address.host.len();
        }
        for client in member.client_addresses() {
            bytes += 24 + client.host.len();
        }
    }
    if let Voting::Hierarchical { groups, weights } = &ensemble.voting {
        bytes += weights.len() * 32;
        bytes += groups
            .values()
            .map(|members| 32 + members.len() * 11)
            .sum::<usize>();
    }
    bytes
}
