use std::fs;
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

use roo_proto::acl::Id;

use super::rotated_file::Rotation;
use super::writer::AuditThread;
use super::*;

const UNLIMITED: Rotation = Rotation {
    max_bytes: 0,
    old_files: 0,
};

const DEADLINE: Duration = roo_testkit::wait::WAIT_TIMEOUT;

fn log(on_failure: OnFailure) -> Arc<AuditLog> {
    let settings = AuditSettings {
        on_failure,
        denied: true,
        ..AuditSettings::default()
    };
    Arc::new(AuditLog::new(settings, "roo".into(), Clock::new()))
}

/// Adds lines until the queue is full.
fn fill(audit: &Audit<'_>) -> usize {
    let reason = "x".repeat(AuditSettings::default().queue_bytes / 16);
    let client = Client {
        session: SessionId(0),
        ids: &[],
        address: [127, 0, 0, 1].into(),
    };
    for _ in 0..20 {
        audit.log_denied(&client, "authenticate", &reason);
    }
    let lost = audit.counters.audit_queue.load(Ordering::Relaxed);
    usize::try_from(lost).unwrap()
}

#[test]
fn a_full_queue_loses_lines_or_refuses_writes() {
    for on_failure in [OnFailure::Continue, OnFailure::Refuse] {
        let (log, counters) = (log(on_failure), Counters::default());
        let audit = Audit {
            log: &log,
            counters: &counters,
        };
        assert!(!audit.must_refuse(op_code::CREATE));
        assert_eq!(fill(&audit), 4);
        let is_strict = on_failure == OnFailure::Refuse;
        assert_eq!(audit.must_refuse(op_code::CREATE), is_strict);
        assert!(
            !audit.must_refuse(op_code::GET_DATA) && !audit.must_refuse(op_code::CLOSE_SESSION)
        );
        // A write that was accepted before still gets its line if others are refused.
        let written = log.add(true, |add| {
            add(&Record::new("", "create", Outcome::Success))
        });
        assert_eq!(written, usize::from(!is_strict));
        let mut lines = Vec::new();
        log.take(Duration::ZERO, &mut lines);
        let text = String::from_utf8(lines).unwrap();
        let lost = if is_strict { 4 } else { 5 };
        let end = format!("operation=auditLinesLost\tcount={lost}\tresult=failure\n");
        assert!(text.ends_with(&end));
        log.record_write_result(true);
        assert!(!audit.must_refuse(op_code::CREATE));
    }
}

#[test]
fn a_disk_that_does_not_respond_blocks_neither_clients_nor_the_stop() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    roo_testkit::disk::make_pipe(&path).unwrap();
    // Opening it for both keeps this from waiting for the other side.
    let mut reader = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(&path)
        .unwrap();
    let (log, counters) = (log(OnFailure::Refuse), Counters::default());
    let thread = AuditThread::open(Arc::clone(&log), &path, UNLIMITED).unwrap();
    let audit = Audit {
        log: &log,
        counters: &counters,
    };
    let began = Instant::now();
    while !audit.must_refuse(op_code::SET_DATA) {
        fill(&audit);
        assert!(began.elapsed() < DEADLINE, "the queue never fills up");
    }
    let mut start = [0; 4];
    reader.read_exact(&mut start).unwrap();
    assert_eq!(&start[..2], b"20", "a date");
    thread.stop();
}

#[test]
fn denied_access_names_the_client() {
    let (log, counters) = (log(OnFailure::Continue), Counters::default());
    let audit = Audit {
        log: &log,
        counters: &counters,
    };
    let ids = [Id::new("super", ""), Id::new("digest", "ann:hash")];
    let mut client = Client {
        session: SessionId(0),
        ids: &ids,
        address: [127, 0, 0, 1].into(),
    };
    audit.log_denied(&client, "tlsHandshake", "certificate expired");
    let long = [Id::new("sasl", &"\u{fc}".repeat(limits::AUDIT_USER_BYTES))];
    client.ids = &long;
    client.session = SessionId(16);
    audit.log_denied(&client, "authenticate", "");
    let mut lines = Vec::new();
    log.take(Duration::ZERO, &mut lines);
    let text = String::from_utf8(lines).unwrap();
    let (first, second) = text.split_once('\n').unwrap();
    let expected = "ERROR o.a.z.a.Slf4jAuditLogger: user=ann\tip=127.0.0.1\t\
                    operation=tlsHandshake\treason=certificate expired\tresult=failure";
    assert!(first.ends_with(expected), "{first}");
    assert!(
        second.contains(": session=0x10\tuser=\u{fc}\u{fc}"),
        "{second}"
    );
    assert!(
        second.contains("\u{fc}\u{fc}...\tip=127.0.0.1\t"),
        "{second}"
    );
}

#[test]
fn invented_names_do_not_displace_proved_ones() {
    let long = Id::new("digest", &format!("{}:hash", "x".repeat(5_000)));
    let many = (0..1_000).map(|n| Id::new("digest", &format!("user{n}:hash")));
    for mut ids in [vec![long], many.collect()] {
        ids.extend([Id::new("x509", "CN=eve"), Id::new("sasl", "eve")]);
        let client = Client {
            session: SessionId(0),
            ids: &ids,
            address: [127, 0, 0, 1].into(),
        };
        let users = client.users();
        assert!(users.starts_with("CN=eve,eve,"), "{users}");
        assert_eq!(users.len(), limits::AUDIT_USER_BYTES + "...".len());
    }
}
