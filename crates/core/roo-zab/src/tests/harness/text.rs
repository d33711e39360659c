//! The lines of transcripts.

use std::format;
use std::string::{String, ToString};

use roo_proto::ids::{ServerId, Zxid};

use crate::{Message, Notification, Role};

/// Formats a zxid as `epoch.counter`.
pub(crate) fn short(zxid: Zxid) -> String {
    format!("{}.{}", zxid.epoch(), zxid.counter())
}

pub(super) fn role_text(role: Role) -> String {
    match role {
        Role::Looking => "looking".to_string(),
        Role::Leading { epoch } => format!("leading epoch {epoch}"),
        Role::Learning {
            leader,
            epoch,
            observer,
            ..
        } => {
            let does = if observer { "observing" } else { "following" };
            format!("{does} {} in epoch {epoch}", leader.0)
        }
    }
}

pub(super) fn notice_text(from: ServerId, to: ServerId, notice: &Notification) -> String {
    let vote = notice.vote;
    let leader = match vote.leader {
        crate::message::NO_VOTE => "nobody".to_string(),
        ServerId(id) => id.to_string(),
    };
    let zxid = match vote.zxid {
        Zxid(i64::MIN) => "none".to_string(),
        zxid => short(zxid),
    };
    format!(
        "E {}>{} {:?} for {leader} ({}, {zxid}) round {} version {:x}",
        from.0, to.0, notice.state, vote.peer_epoch, notice.round, notice.ensemble.version
    )
}

pub(super) fn message_text(from: ServerId, to: ServerId, message: &Message) -> String {
    let what = match message {
        Message::FollowerInfo {
            accepted_epoch,
            config_version,
            observer,
            ..
        } => {
            let name = if *observer {
                "OBSERVERINFO"
            } else {
                "FOLLOWERINFO"
            };
            format!("{name} {accepted_epoch}.0 version {config_version:x}")
        }
        Message::LeaderInfo { epoch, .. } => format!("LEADERINFO {epoch}.0"),
        Message::AckEpoch {
            current_epoch,
            last_zxid,
        } => {
            let epoch = current_epoch.map_or("-1".to_string(), |epoch| epoch.to_string());
            format!("ACKEPOCH {} epoch {epoch}", short(*last_zxid))
        }
        Message::Lineage { .. } => "LINEAGE".to_string(),
        Message::Fetch { after } => format!("FETCH {}", short(*after)),
        Message::Diff { upto } => format!("DIFF {}", short(*upto)),
        Message::Trunc { to } => format!("TRUNC {}", short(*to)),
        Message::Snap { zxid } => format!("SNAP {}", short(*zxid)),
        Message::Proposal(batch) => format!("PROPOSAL {}", short(batch.last())),
        Message::Ack { zxid } => format!("ACK {}", short(*zxid)),
        Message::Commit { zxid } => format!("COMMIT {}", short(*zxid)),
        Message::CommitAndActivate { zxid, leader, .. } => {
            format!("COMMITANDACTIVATE {} leader {}", short(*zxid), leader.0)
        }
        Message::Inform(proposal) => format!("INFORM {}", short(proposal.zxid)),
        Message::InformAndActivate { proposal, leader } => {
            let zxid = short(proposal.zxid);
            format!("INFORMANDACTIVATE {zxid} leader {}", leader.0)
        }
        Message::NewLeader { epoch, ensemble } => {
            format!("NEWLEADER {epoch}.0 version {:x}", ensemble.version)
        }
        Message::Durable { zxid } => format!("DURABLE {}", short(*zxid)),
        Message::UpToDate => "UPTODATE".to_string(),
        Message::Ping { zxid, .. } => format!("PING {}", short(*zxid)),
        Message::Pong { .. } => "PONG".to_string(),
    };
    format!("{}>{} {what}", from.0, to.0)
}
