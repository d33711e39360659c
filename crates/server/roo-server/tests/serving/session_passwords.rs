//! The passwords of sessions on a standalone server.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use roo_proto::connect::session_password;
use roo_proto::ids::SessionId;
use roo_replica::session_keys::SessionKeys;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{LONG_TIMEOUT_MS, SHORT_TIMEOUT_MS, await_true};
use roo_testkit::wire::{self, Client, ConnectRequest, op};

use crate::client::{call, session_with, start};

const COMMENT: &str = "# Managed by the platform team, do not edit";

/// Runs a server with this value of `secretSessionPasswords` while `work` runs.
fn serving<T>(dir: &Path, setting: Option<bool>, work: impl FnOnce(SocketAddr) -> T) -> T {
    let (server, address) = start(dir, |it| {
        it.secret_session_passwords = setting;
        it.max_session_timeout_ms = LONG_TIMEOUT_MS;
    })
    .unwrap();
    let result = work(address);
    server.stop();
    result
}

fn open(address: SocketAddr) -> ConnectRequest {
    session_with(address, LONG_TIMEOUT_MS).resumption()
}

fn resume(address: SocketAddr, hello: &ConnectRequest) -> Option<Client> {
    let hello = ConnectRequest {
        timeout: LONG_TIMEOUT_MS,
        ..hello.clone()
    };
    Some(Client::connect(address, &hello).unwrap()).filter(|it| it.session == hello.session)
}

/// Resumes a session as a client library does: it goes on with the password from the reply.
fn reconnect(address: SocketAddr, hello: &mut ConnectRequest) {
    let mut client = resume(address, hello).unwrap();
    call(&mut client, op::DELETE, &wire::delete("/none"));
    *hello = client.resumption();
}

fn from_id(hello: &ConnectRequest) -> ConnectRequest {
    ConnectRequest {
        password: session_password(SessionId(hello.session)).to_vec(),
        ..hello.clone()
    }
}

/// The handshake with the password that version 0.6.0 derives from the comment.
fn from_comment(hello: &ConnectRequest) -> ConnectRequest {
    let keys = SessionKeys::new(1, [0; 32]).with_secret(COMMENT.as_bytes(), true);
    ConnectRequest {
        password: keys.password(SessionId(hello.session)).unwrap().to_vec(),
        ..hello.clone()
    }
}

#[test]
fn new_sessions_have_secret_passwords_unless_the_setting_says_otherwise() {
    for settings in [[None, Some(false), None], [Some(false), None, Some(true)]] {
        let dir = tempfile::tempdir().unwrap();
        for setting in settings {
            let is_open = serving(dir.path(), setting, |it| resume(it, &from_id(&open(it))));
            assert_eq!(is_open.is_some(), setting == Some(false), "{settings:?}");
        }
    }
}

#[test]
fn a_session_with_apaches_password_gets_a_secret_one_and_can_go_back() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    // This start leaves no secret, like Apache ZooKeeper.
    let (mut own, mut late) = serving(dir, Some(false), |it| (open(it), open(it)));
    serving(dir, None, |address| {
        // The reply to this handshake is lost.
        assert!(resume(address, &own).is_some());
        reconnect(address, &mut own);
        assert!(resume(address, &from_id(&own)).is_none());
    });
    serving(dir, None, |address| {
        assert!(resume(address, &from_id(&own)).is_none());
        reconnect(address, &mut own);
        reconnect(address, &mut late);
    });
    serving(dir, Some(false), |address| reconnect(address, &mut own));
    assert_eq!(own.password, from_id(&own).password);
    serving(dir, None, |address| reconnect(address, &mut own));
    assert_ne!(own.password, from_id(&own).password);
}

#[test]
fn the_secret_of_an_ensemble_works_too() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, shared) = (dir.path(), dir.path().join("roo.secret"));
    let mut own = serving(dir, None, open);
    fs::rename(dir.join("roo.session-secret"), &shared).unwrap();
    serving(dir, None, |address| {
        reconnect(address, &mut own);
        assert!(resume(address, &from_id(&open(address))).is_none());
    });
    fs::write(shared, "too short\n").unwrap();
    let refused = start(dir, |_| {}).err().unwrap().to_string();
    assert_contains(&refused, "a secret has 9 characters");
}

/// Leaves a session in `dir` as version 0.6.0 would, with a comment above the secret.
fn upgraded_with_comment(dir: &Path, timeout_ms: i32) -> ConnectRequest {
    fs::write(
        dir.join("roo.secret"),
        format!("{COMMENT}\n{}", "k".repeat(32)),
    )
    .unwrap();
    let older = serving(dir, None, |it| session_with(it, timeout_ms).resumption());
    fs::remove_file(dir.join("roo.session-ids")).unwrap();
    from_comment(&older)
}

#[test]
fn a_comment_above_the_secret_opens_no_session_from_after_the_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let mut older = upgraded_with_comment(dir.path(), LONG_TIMEOUT_MS);
    let later = serving(dir.path(), None, |address| {
        let later = from_comment(&open(address));
        assert!(resume(address, &later).is_none());
        later
    });
    serving(dir.path(), None, |address| {
        assert!(resume(address, &later).is_none());
        reconnect(address, &mut older);
        assert_ne!(older.password, from_comment(&older).password);
    });
}

#[test]
fn a_comment_stops_opening_older_sessions_when_they_have_had_time_to_reconnect() {
    let dir = tempfile::tempdir().unwrap();
    let guessed = upgraded_with_comment(dir.path(), SHORT_TIMEOUT_MS);
    serving(dir.path(), None, |address| {
        let mut own = guessed.clone();
        reconnect(address, &mut own);
        await_true("the comment is void", || {
            resume(address, &guessed).is_none()
        });
        reconnect(address, &mut own);
    });
}
