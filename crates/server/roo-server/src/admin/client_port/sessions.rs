//! The admin commands `session_list` and `session_kill`, which list and end sessions.

use roo_proto::ids::SessionId;
use roo_replica::event::Event;
use roo_status::hexadecimal;
use roo_status::responses::{Session, Sessions};

use super::{Context, Reply, page};
use crate::client::admin_call::Call;
use crate::shared::inbox::Input;

/// Parses a hexadecimal session id, as shown in logs and by other commands.
pub(super) fn parse(text: &str) -> Result<SessionId, String> {
    let parse_error = || format!("{}: not a session id in hexadecimal", text.escape_debug());
    hexadecimal::parse(text)
        .map(SessionId)
        .ok_or_else(parse_error)
}

pub(in crate::admin) fn list(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let after = call.arguments.get("after").map(parse).transpose()?;
    let state = context.admin.shared.state.read();
    let sessions = state
        .sessions()
        .iter()
        .map(|(session, timeout)| (*session, *timeout));
    let (sessions, next) = page(sessions, after);
    let sessions = sessions.into_iter().map(|(session, timeout_ms)| Session {
        session: session.to_string(),
        timeout_ms,
        ephemerals: state.tree.count_ephemerals_of(session),
    });
    let sessions = sessions.collect();
    drop(state);
    Reply::json(&Sessions {
        sessions,
        next: next.map(|session| session.to_string()),
    })
}

/// Ends a session for the whole ensemble, as if it had expired.
pub(in crate::admin) fn kill(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let session = parse(call.required("session")?)?;
    let shared = &context.admin.shared;
    if !shared.state.read().sessions().contains_key(&session) {
        return Err(format!(
            "{session}: no such session; it may have ended already"
        ));
    }
    crate::admin::client_events::record_kill(shared, session, &call.principal);
    shared.inbox.push(Input::Event(Event::SessionEnded {
        session,
        conn: call.key.conn(),
        xid: call.xid,
    }));
    Ok(Reply::Later)
}
