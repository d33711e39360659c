//! Only a client that knows a session's password can resume it.

use super::*;

const SECOND: ConnId = ConnId(2);
const SECRET: &[u8] = b"of the ensemble";

fn keys() -> SessionKeys {
    SessionKeys::new(3, [9; 32])
}

fn connect(session: SessionId, password: &[u8]) -> Connect {
    Connect {
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 8000,
        session,
        password: Some(password.into()),
        read_only: None,
    }
}

fn knock(server: &mut Server, conn: ConnId, session: SessionId, password: &[u8]) {
    let connect = connect(session, password);
    server.handle(Event::Connecting { conn, connect });
}

/// A leader with one client, and the client's session and password.
fn serving(session_keys: SessionKeys) -> (Server, SessionId, [u8; 16]) {
    let mut server = Server::leading(Config {
        session_keys: session_keys.clone(),
        ..config()
    });
    knock(&mut server, CONN, SessionId(0), &[]);
    // The transaction is committed when the follower has it too.
    let zxid = Zxid::new(1, 1);
    server.receive(Message::Ack { zxid });
    let session = server.clients.connected[0];
    (server, session, session_keys.password(session).unwrap())
}

#[test]
fn a_wrong_password_leaves_the_owner_alone() {
    let (mut server, session, password) = serving(keys());
    for wrong in [&[0; 16][..], &[], &password[..15]] {
        knock(&mut server, SECOND, session, wrong);
        assert_eq!(server.clients.connected.pop(), Some(SessionId(0)));
        assert_eq!(server.clients.closed, []);
    }
    knock(&mut server, SECOND, session, &password);
    assert_eq!(server.clients.connected.pop(), Some(session));
    assert_eq!(server.clients.closed, [(CONN, CloseReason::SessionMoved)]);
}

#[test]
fn session_ids_contain_the_server_and_cannot_be_guessed() {
    let mut keys = keys();
    let ids: Vec<u64> = (0..1000)
        .map(|_| keys.next_id().0.cast_unsigned())
        .collect();
    assert!(ids.iter().all(|id| id >> 54 == 3 << 2 | 1));
    let mut steps: Vec<u64> = ids.windows(2).map(|w| w[1].wrapping_sub(w[0])).collect();
    steps.sort_unstable();
    steps.dedup();
    assert_eq!(steps.len(), 999);
    let another = SessionKeys::new(3, [8; 32]).next_id().0.cast_unsigned();
    assert!(!ids.contains(&another));
}

#[test]
fn a_secret_makes_the_password_independent_of_the_id() {
    let (mut server, session, password) = serving(keys().with_secret(SECRET, true));
    assert_ne!(password, session_password(session));
    knock(&mut server, SECOND, session, &session_password(session));
    assert_eq!(
        server.clients.closed.pop(),
        Some((SECOND, CloseReason::UnknownSession))
    );
    knock(&mut server, SECOND, session, &password);
    assert_eq!(server.clients.closed, [(CONN, CloseReason::SessionMoved)]);
}

#[test]
fn sessions_survive_when_the_secret_is_switched_on_and_off() {
    let mut off = keys().with_secret(SECRET, false);
    let mut on = keys().with_secret(SECRET, true);
    // Apache ZooKeeper counts ids up from a value based on the machine's uptime.
    let apache = SessionId(0x0300_0123_4567_0000);
    for session in [off.next_id(), on.next_id(), apache] {
        let password = off.password(session).unwrap();
        assert!(
            on.is_valid_password(session, Some(&password))
                && off.is_valid_password(session, Some(&password))
        );
    }
}

#[test]
fn sessions_survive_when_the_secret_is_replaced_step_by_step() {
    const NEW: &[u8] = b"the next one";
    let steps: [&[&[u8]]; 4] = [&[SECRET], &[SECRET, NEW], &[NEW, SECRET], &[NEW]];
    let with = |secrets: &[&[u8]]| {
        let with = |keys: SessionKeys, secret: &&[u8]| keys.with_secret(secret, true);
        secrets.iter().fold(keys(), with)
    };
    let session = with(&[SECRET]).next_id();
    // During each rolling restart, the client can move between servers of two consecutive steps.
    for pair in steps.windows(2) {
        let (before, after) = (with(pair[0]), with(pair[1]));
        let password = before.password(session).unwrap();
        assert!(after.is_valid_password(session, Some(&password)));
        let password = after.password(session).unwrap();
        assert!(before.is_valid_password(session, Some(&password)));
    }
    let lost = with(&[SECRET]).password(session).unwrap();
    assert!(!with(&[NEW]).is_valid_password(session, Some(&lost)));
}

#[test]
fn a_server_without_the_secret_sends_the_client_to_another() {
    let (mut server, session, password) = serving(keys().with_secret(SECRET, true));
    server.replica.server.config.session_keys = keys();
    knock(&mut server, SECOND, session, &password);
    assert_eq!(server.clients.connected, [session]);
    let closed = [(SECOND, CloseReason::UnknownSession)];
    assert_eq!(server.clients.closed, closed);
}

#[test]
fn a_retired_secret_opens_only_the_sessions_that_it_is_kept_for() {
    const COMMENT: &[u8] = b"# do not edit";
    let (mut server, session, password) = serving(keys().with_secret(SECRET, true));
    let guessed = keys().with_secret(COMMENT, true).password(session).unwrap();
    let keys = server.replica.session_keys_mut();
    keys.set_retired_secret(COMMENT, [SESSION].into());
    knock(&mut server, SECOND, session, &guessed);
    // An older member may have issued it, so the client isn't told that its session has expired.
    assert_eq!(
        server.clients.closed,
        [(SECOND, CloseReason::UnknownSession)]
    );
    let keys = server.replica.session_keys_mut();
    keys.set_retired_secret(COMMENT, [session].into());
    assert!(keys.is_valid_password(session, Some(&guessed)));
    assert_eq!(keys.password(session), Some(password));
}
