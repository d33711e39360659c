//! The admin command behind `roo member`, which adds, removes or replaces a server of the ensemble.
//! Each call asks the leader's consensus state machine (Zab) for the next step, such as waiting for
//! the new server to catch up or proposing a reconfiguration, and reports the progress.

use roo_proto::ensemble::{Member, parse_member};
use roo_proto::ids::ServerId;
use roo_replica::event::Event;
use roo_status::responses::MemberProgress;
use roo_zab::{MemberChange, MemberStep};

use super::{Context, Reply};
use crate::client::admin_call::Call;
use crate::shared::inbox::Input;

/// Takes the next step of the change in the arguments `remove` (an id) and `add` (`ID=SPEC`), without
/// waiting for it. The caller repeats the command until it's done.
pub(in crate::admin) fn change(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let admin = &context.admin;
    let config = admin.config.ensemble.as_ref();
    let min_voters = config
        .ok_or("a standalone server has no members")?
        .fewest_voters();
    let change = MemberChange {
        remove: call.arguments.get("remove").map(parse_id).transpose()?,
        add: call.arguments.get("add").map(parse_line).transpose()?,
    };
    if let (Some(trust), Some((id, _))) = (&admin.config.pki.trust, &change.add)
        && trust.is_authenticated(*id)
        && !trust.registry().trusts_server(id.0)
    {
        return Err(format!(
            "no host has the credentials of server {}; `roo token create` prints the command that adds one",
            id.0
        ));
    }
    let event = Event::MemberChangeRequested(Box::new(change.clone()));
    let planned = admin.query(move |replica| {
        let zab = replica.zab()?;
        Some((
            zab.plan_member_change(&change, min_voters),
            zab.ensemble().dynamic_file_text(),
        ))
    });
    let planned = planned.flatten();
    // A new server only gets the data while the leader hears that the command is waiting for it.
    if let Some((MemberStep::Propose(_) | MemberStep::AwaitConnection | MemberStep::AwaitSync, _)) =
        planned
    {
        admin.shared.inbox.push(Input::Event(event));
    }
    let progress = match planned {
        Some((MemberStep::Refuse(why), _)) => {
            return Err(format!("cannot change the members: {why}"));
        }
        Some((MemberStep::Propose(_) | MemberStep::Retry, _)) | None => MemberProgress::Retry,
        Some((MemberStep::NotLeader, _)) => MemberProgress::NotLeader,
        Some((MemberStep::AwaitConnection, _)) => MemberProgress::Connecting,
        Some((MemberStep::AwaitSync, _)) => MemberProgress::Syncing,
        Some((MemberStep::Done, servers)) => MemberProgress::Done {
            servers,
            is_static: !admin.config.reconfig_enabled,
        },
    };
    Reply::json(&progress)
}

fn parse_id(text: &str) -> Result<ServerId, String> {
    let id = text.parse().ok().filter(|id| *id >= 0).map(ServerId);
    id.ok_or_else(|| format!("{}: not a valid server ID", text.escape_debug()))
}

fn parse_line(text: &str) -> Result<(ServerId, Member), String> {
    let (id, line) = text.split_once('=').ok_or("add: expected ID=SPEC")?;
    Ok((
        parse_id(id)?,
        parse_member(line).map_err(|error| error.to_string())?,
    ))
}
