use alloc::vec;

use super::*;
use crate::request::{MultiOp, decode};
use proptest::prelude::*;

fn stat() -> Stat {
    Stat {
        czxid: 1,
        mzxid: 2,
        version: -1,
        pzxid: 9,
        ..Stat::default()
    }
}

fn singles() -> Vec<KeeperOp<'static>> {
    vec![
        KeeperOp::CheckNotExists {
            path: "/a".into(),
            version: -1,
        },
        KeeperOp::CreateIfNotExists(Create {
            op: op_code::CREATE,
            path: Some("/a".into()),
            data: Some(b"x"),
            acl: Some(Vec::new()),
            flags: 1,
            ttl: -1,
        }),
        KeeperOp::RemoveRecursive {
            path: "/a".into(),
            limit: u32::MAX,
        },
        KeeperOp::CheckStat {
            path: "/a".into(),
            version: 3,
            stat: stat(),
        },
        KeeperOp::TryRemove {
            path: "/a".into(),
            version: 3,
        },
    ]
}

fn body(request: &Request<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    request.encode_body(&mut out);
    out
}

#[test]
fn each_operation_is_decoded_alone_and_in_a_multi() {
    for op in singles() {
        let number = op.code();
        let alone = Request::Keeper(op.clone());
        assert_eq!(decode(number, &body(&alone), 99), Ok(alone));
        let multi = Request::Multi(vec![MultiOp::Keeper(op)]);
        let bytes = body(&multi);
        assert_eq!(decode(op_code::KEEPER_MULTI, &bytes, 99), Ok(multi));
        assert_eq!(
            decode(op_code::MULTI, &bytes, 99),
            Err(BadRequest::MalformedWrite)
        );
    }
}

#[test]
fn lists_and_reads_together_are_decoded() {
    let list = |details| {
        Request::FilteredList(FilteredList {
            path: "/a".into(),
            watch: true,
            filter: ListFilter::Ephemeral,
            details,
        })
    };
    let details = ListDetails {
        stat: true,
        data: false,
    };
    let recursive = Request::ListRecursive {
        path: "/a".into(),
        limit: 7,
    };
    let reads = vec![
        list(None),
        list(Some(details)),
        Request::Exists {
            path: "/b".into(),
            watch: true,
        },
        Request::GetChildren {
            path: "/b".into(),
            watch: false,
            with_stat: true,
        },
    ];
    for read in [recursive.clone()].iter().chain(&reads) {
        assert_eq!(decode(read.op(), &body(read), 99).as_ref(), Ok(read));
    }
    let all = Request::KeeperMultiRead(reads);
    let bytes = body(&all);
    assert_eq!(decode(op_code::KEEPER_MULTI_READ, &bytes, 99), Ok(all));
    let nested = body(&Request::KeeperMultiRead(vec![recursive]));
    assert_eq!(
        decode(op_code::KEEPER_MULTI_READ, &nested, 99),
        Err(BadRequest::Malformed)
    );
}

proptest! {
    #[test]
    fn a_mark_is_found_in_its_version_and_nowhere_else(changes in 0usize..100_000, other: i32) {
        for op in singles() {
            let mark = Mark { op: op.code(), changes };
            prop_assert_eq!(mark.version().and_then(Mark::from_version), Some(mark));
        }
        prop_assert!(other < 0 || Mark::from_version(other).is_none());
    }

    #[test]
    fn decoding_never_panics(op in 500..508i32, body: Vec<u8>) {
        for op in [op, op_code::KEEPER_MULTI, op_code::KEEPER_MULTI_READ] {
            let _ = decode(op, &body, 64);
        }
    }
}
