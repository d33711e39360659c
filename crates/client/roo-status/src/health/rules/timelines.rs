//! Health rules for histories that have branched off, or that can't be compared.
//!
//! A history branches off when the ensemble continues from older data, as after a restore or
//! `roo recover`. Each branch is a *timeline*.

use roo_proto::lineage::Branch;
use roo_units::message;

use super::{Server, named_servers};
use crate::health::View;
use crate::health::finding::{Finding, error, note, warning};
use crate::status::{Peer, Product, Role};

/// Finds a second leader, even if it isn't among the servers that were asked.
pub(super) fn rival_leader(server: &Server<'_>) -> Option<Finding> {
    let id = server.status.ensemble.as_ref()?.rival_leaders.first()?;
    Some(error(
        message!(
            "rival_leader",
            "server {server} is the leader, but so is server {peer}",
            server = server.name,
            peer = id
        ),
        message!(
            "rival_leader.why",
            "each side accepts writes that the other doesn't see"
        ),
        message!(
            "rival_leader.advice",
            "stop the servers of one side, list the current servers in their zoo.cfg or its \
             dynamicConfigFile, and run `roo recover zoo.cfg --rejoin` on each"
        ),
    ))
}

/// Finds a member with unrelated data that hasn't joined. A member that has joined reports its lost
/// writes itself.
pub(super) fn other_history(server: &Server<'_>, peer: &Peer) -> Option<Finding> {
    let id = peer.id.filter(|_| peer.has_other_history)?;
    let learners = server.status.ensemble.as_ref()?.learners.as_ref()?;
    learners.iter().all(|it| it.id != id).then(|| {
        error(
            message!(
                "other_history",
                "server {server} is the leader, but its history is unrelated to that of server \
                 {peer}",
                server = server.name,
                peer = id
            ),
            message!(
                "other_history.why",
                "clients don't see the writes that the other server has"
            ),
            message!(
                "other_history.advice",
                "see that server's log, and keep its data directory until you know which data is \
                 right"
            ),
        )
    })
}

/// Says where the history last branched off.
pub(super) fn new_timeline(view: &View<'_>) -> Vec<Finding> {
    let mut leaders = view.statuses().filter(|it| it.role == Role::Leader);
    Vec::from_iter(leaders.find_map(|status| {
        let timeline = status.ensemble.as_ref()?.timeline.as_ref()?;
        let cause = match Branch::from_name(&timeline.cause)? {
            Branch::FirstStart => return None,
            Branch::EmptyVoter => message!(
                "new_timeline.empty_voter",
                "the election needed the vote of a server without data"
            ),
            Branch::Standalone => message!(
                "new_timeline.standalone",
                "a member ran as a standalone server"
            ),
            Branch::Restore => {
                message!("new_timeline.restore", "all servers were restored or moved")
            }
            Branch::ForcedRecovery => message!("new_timeline.forced", "`roo recover` was run"),
        };
        let (epoch, after) = (timeline.epoch, timeline.after?);
        Some(note(
            message!(
                "new_timeline",
                "epoch {epoch} began a new timeline after zxid {after}, because {cause}",
                epoch,
                after,
                cause
            ),
            message!(
                "new_timeline.why",
                "any later writes of the previous timeline were discarded"
            ),
            message!(
                "new_timeline.advice",
                "if a server returns with such writes, `roo log lost --data-dir DIR` lists them"
            ),
        ))
    }))
}

/// Finds servers that `roo recover` may have removed, and that follow again. Only they know whether
/// they had writes that were given up, and no configuration has their addresses any more.
pub(super) fn unchecked_servers(server: &Server<'_>) -> Option<Finding> {
    let ensemble = server.status.ensemble.as_ref()?;
    let is_forced = ensemble.timeline.as_ref()?.cause == Branch::ForcedRecovery.name();
    let is_checked = |id| server.view.statuses().any(|it| it.id == Some(id));
    let mut learners = ensemble.learners.iter().flatten();
    let id = learners
        .find(|it| is_forced && it.is_joining && !is_checked(it.id))?
        .id;
    Some(warning(
        message!(
            "lost_writes.unchecked",
            "server {server} wasn't checked for lost writes: run `roo status -s ADDRESS` with its \
             address",
            server = id
        ),
        message!(
            "lost_writes.possible_why",
            "acknowledged writes may have been lost"
        ),
        message!("follow_steps", "follow the steps above"),
    ))
}

/// Says which protections are off in an ensemble that also has Apache ZooKeeper servers.
pub(super) fn apache_members(view: &View<'_>) -> Vec<Finding> {
    let running = |product| {
        view.responding()
            .filter(move |it| it.status.product == product)
    };
    let is_mixed =
        running(Product::Apache).next().is_some() && running(Product::RooKeeper).next().is_some();
    Vec::from_iter(is_mixed.then(|| {
        let names = named_servers(running(Product::Apache).map(|it| it.name));
        note(
            message!(
                "apache_members",
                "Apache ZooKeeper runs on {servers}, without the checks for emptied, copied and \
                 rolled-back directories, for diverged histories, and for differing data",
                servers = names
            ),
            message!(
                "apache_members.why",
                "a mistake with a data directory can lose writes without an alert"
            ),
            message!(
                "apache_members.advice",
                "complete the migration before you restore or replace a data directory"
            ),
        )
    }))
}
