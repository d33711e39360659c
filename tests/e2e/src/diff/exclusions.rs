//! The requests that the differential test deliberately leaves out. The numbers in brackets are
//! those of docs/book/src/reference/differences.md.

use anyhow::Result;

use super::steps::Request;
use roo_testkit::wire::Decoder;
use roo_testkit::wire::op::{
    AUTH, CREATE_CONTAINER, CREATE_TTL, DELETE, DELETE_CONTAINER, MULTI, RECONFIG, SET_ACL,
    SET_DATA, SET_WATCHES, SET_WATCHES2,
};

/// What the generated requests are used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Compare,
    Quotas,
    Expiry,
    Collections,
    Ensembles,
    Exchange,
}

/// A name, the only purpose for which it matters (`None`: all), and which requests not to send
/// together.
type Exclusion = (&'static str, Option<Purpose>, fn(&[Request]) -> bool);

const EXCLUSIONS: &[Exclusion] = &[
    // Whether Apache ZooKeeper refuses children depends on timing (C-18).
    ("ephemeral container", None, |sent| {
        any(sent, |one| {
            one.op == CREATE_CONTAINER && matches!(one.flags, 1 | 3)
        })
    }),
    // Crashes Apache ZooKeeper (C-04).
    ("negative ttl", None, |sent| {
        sent.iter().any(|(op, body)| {
            *op == CREATE_TTL
                && single(*op, &mut Decoder(body))
                    .is_ok_and(|one| one.ttl < 0 && matches!(one.flags, 0..=4))
        })
    }),
    // Apache ZooKeeper checks the requests behind it against the old ACL (C-08).
    ("setACL among others", None, |sent| {
        sent.len() > 1 && has(sent, SET_ACL)
    }),
    // The sides differ until `Pair` has removed the watches on unreadable nodes (C-272).
    ("requests behind setWatches", None, |sent| {
        let earlier = sent.split_last().map(|(_, earlier)| earlier);
        earlier.is_some_and(|it| has(it, SET_WATCHES) || has(it, SET_WATCHES2))
    }),
    // Its reply may overtake earlier ones.
    ("auth among others", None, |sent| {
        sent.len() > 1 && has(sent, AUTH)
    }),
    // Crashes Apache ZooKeeper at the next change (C-05).
    ("broken counts", None, |sent| {
        any(sent, |one| {
            one.op == SET_DATA
                && one.path.ends_with("/zookeeper_stats")
                && !one.data.as_deref().is_some_and(is_track)
        })
    }),
    // Crashes Apache ZooKeeper (C-60).
    ("limits of /", None, |sent| {
        any(sent, |one| {
            is_create(one.op) && one.path == "/zookeeper/quota/zookeeper_limits"
        })
    }),
    // Crashes Apache ZooKeeper (C-60).
    ("limits without quota", None, |sent| {
        any(sent, |one| {
            let parent = one.path.strip_suffix("/zookeeper_limits");
            one.op == DELETE && parent.is_some_and(is_in_no_quota)
        })
    }),
    // Apache ZooKeeper takes them for the limits of /X (C-260).
    ("limits beside the quotas", None, |sent| {
        any(sent, |one| {
            is_create(one.op) && one.path == "/zookeeper/quotaX/zookeeper_limits"
        })
    }),
    // Apache ZooKeeper ignores changes in progress when it checks a quota (C-225).
    ("concurrent changes", Some(Purpose::Quotas), |sent| {
        sent.len() > 1 || has(sent, MULTI)
    }),
    // Apache ZooKeeper logs a wrong digest (C-17).
    ("contradictory flags", Some(Purpose::Exchange), |sent| {
        any(sent, |one| match one.op {
            CREATE_CONTAINER => one.flags != 4,
            op => is_create(op) && one.flags == 4,
        })
    }),
    // An Apache leader uses the zxid of the previous record, and its followers never reply (C-12).
    ("undecodable write", Some(Purpose::Ensembles), |sent| {
        sent.iter().any(|(op, body)| is_undecodable(*op, body))
    }),
    // The node names the servers and their ports.
    ("config", Some(Purpose::Ensembles), |sent| {
        let config = b"/zookeeper/config";
        sent.iter()
            .any(|(_, body)| body.windows(config.len()).any(|part| part == config))
    }),
    // The two ensembles may be in different epochs.
    ("setWatches", Some(Purpose::Ensembles), |sent| {
        sent.iter().any(|(op, body)| {
            let seen = Decoder(body).long().unwrap_or_default();
            matches!(*op, SET_WATCHES | SET_WATCHES2) && (1..1 << 40).contains(&seen)
        })
    }),
    // It would change the ensembles.
    ("reconfig", Some(Purpose::Ensembles), |sent| {
        has(sent, RECONFIG)
    }),
    // Apache ZooKeeper deletes the node without checking its ACL (C-130).
    ("deleteContainer", None, |sent| has(sent, DELETE_CONTAINER)),
];

/// The name of the exclusion that applies to these requests when they're sent together, if any.
pub(crate) fn excluded(sent: &[Request], purpose: Purpose) -> Option<&'static str> {
    let matters = |only: Option<Purpose>| only.is_none_or(|only| only == purpose);
    let found = EXCLUSIONS
        .iter()
        .find(|(_, only, applies)| matters(*only) && applies(sent));
    found.map(|(id, ..)| *id)
}

/// The fields of a write that the exclusions check.
#[derive(Debug, Default)]
struct WriteFields {
    op: i32,
    path: String,
    data: Option<Vec<u8>>,
    flags: i32,
    ttl: i64,
    /// Whether the ACL is null rather than an empty list.
    without_acl: bool,
}

/// Whether a node `zookeeper_limits` below `parent` isn't a quota, although it's below
/// `/zookeeper`.
fn is_in_no_quota(parent: &str) -> bool {
    let subject = parent.strip_prefix("/zookeeper/quota");
    parent.starts_with("/zookeeper")
        && subject.is_none_or(|subject| subject.split('/').all(|name| name.trim().is_empty()))
}

fn has(sent: &[Request], op: i32) -> bool {
    sent.iter().any(|(other, _)| *other == op)
}

const fn is_create(op: i32) -> bool {
    matches!(op, 1 | 15 | CREATE_CONTAINER | CREATE_TTL)
}

/// Whether `wanted` is true for any of the writes, including those in a multi. Undecodable requests
/// are ignored, since both servers refuse them.
fn any(sent: &[Request], wanted: impl Fn(&WriteFields) -> bool) -> bool {
    sent.iter().any(|(op, body)| {
        let mut r = Decoder(body);
        if *op != MULTI {
            return single(*op, &mut r).is_ok_and(|one| wanted(&one));
        }
        while let (Ok(op), Ok(false), Ok(_)) = (r.int(), r.flag(), r.int()) {
            match single(op, &mut r) {
                Ok(one) if wanted(&one) => return true,
                Ok(_) => {}
                Err(_) => return false,
            }
        }
        false
    })
}

fn single(op: i32, r: &mut Decoder<'_>) -> Result<WriteFields> {
    let mut one = WriteFields {
        op,
        path: r.text()?,
        ..WriteFields::default()
    };
    match op {
        DELETE | 13 => {
            r.int()?;
        }
        SET_DATA => {
            one.data = r.buffer()?.map(<[u8]>::to_vec);
            r.int()?;
        }
        SET_ACL => {
            acl(r)?;
            r.int()?;
        }
        RECONFIG => {
            r.text()?;
            r.text()?;
            r.long()?;
        }
        op if is_create(op) => {
            one.data = r.buffer()?.map(<[u8]>::to_vec);
            one.without_acl = acl(r)? < 0;
            one.flags = r.int()?;
            if op == CREATE_TTL {
                one.ttl = r.long()?;
            }
        }
        _ => {}
    }
    Ok(one)
}

fn acl(r: &mut Decoder<'_>) -> Result<i32> {
    let count = r.int()?;
    for _ in 0..count {
        r.int()?;
        r.text()?;
        r.text()?;
    }
    Ok(count)
}

/// Whether Apache ZooKeeper fails to decode this write and assigns no zxid to it.
fn is_undecodable(op: i32, body: &[u8]) -> bool {
    let is_write = is_create(op) || matches!(op, DELETE | SET_DATA | SET_ACL | RECONFIG);
    let mut r = Decoder(body);
    if op == MULTI {
        return any(&[(op, body.to_vec())], |one| one.without_acl);
    }
    is_write && single(op, &mut r).is_err()
}

/// Whether Apache ZooKeeper can definitely parse this as quota counts.
fn is_track(text: &[u8]) -> bool {
    let pair = |pair: &str| {
        let value = pair.split('=').nth(1);
        value.is_some_and(|value| value.parse::<i64>().is_ok())
    };
    std::str::from_utf8(text).is_ok_and(|text| text.is_empty() || text.split([',', ';']).all(pair))
}

#[cfg(test)]
mod tests {
    use super::*;
    use roo_testkit::wire::{self, Encoder};

    fn ids(sent: &[Request], purpose: Purpose) -> &'static str {
        excluded(sent, purpose).unwrap_or_default()
    }

    fn create(op: i32, path: &str, flags: i32) -> Encoder {
        Encoder::new()
            .text(path)
            .buffer(None)
            .open_acl()
            .int(flags)
            .raw(&if op == CREATE_TTL {
                (-1i64).to_be_bytes().to_vec()
            } else {
                Vec::new()
            })
    }

    fn multi(op: i32, body: &[u8]) -> Request {
        let header = Encoder::new().int(op).flag(false).int(-1);
        let end = Encoder::new().int(-1).flag(true).int(-1);
        (MULTI, header.raw(body).raw(&end.0).0)
    }

    #[test]
    fn each_request_of_the_table_is_recognised_alone_and_in_a_multi() {
        let container = create(CREATE_CONTAINER, "/a", 1).0;
        let limits = create(1, "/zookeeper/quota/zookeeper_limits", 0).0;
        let set = |path: &str, text: &str| Encoder::new().text(path).text(text).int(-1).0;
        let broken = set("/zookeeper/quota/a/zookeeper_stats", "count");
        let delete = |path: &str| wire::delete(path);
        for (id, op, body) in [
            ("ephemeral container", CREATE_CONTAINER, container),
            ("limits of /", 1, limits),
            ("broken counts", SET_DATA, broken),
            (
                "limits without quota",
                DELETE,
                delete("/zookeeper/x/zookeeper_limits"),
            ),
        ] {
            assert_eq!(ids(&[multi(op, &body)], Purpose::Compare), id);
            assert_eq!(ids(&[(op, body)], Purpose::Compare), id);
        }
        let fine = set("/zookeeper/quota/a/zookeeper_stats", "count=1,bytes=2=;x=4");
        assert!(excluded(&[(SET_DATA, set("/b", "count"))], Purpose::Compare).is_none());
        assert!(excluded(&[(SET_DATA, fine)], Purpose::Compare).is_none());
        let blank = delete("/zookeeper/quota/ /zookeeper_limits");
        assert_eq!(
            ids(&[(DELETE, blank)], Purpose::Compare),
            "limits without quota"
        );
        let usual = delete("/zookeeper/quota/x/zookeeper_limits");
        assert!(excluded(&[(DELETE, usual)], Purpose::Compare).is_none());
    }

    #[test]
    fn a_negative_ttl_is_left_out_where_the_mode_has_none() {
        let sent = |flags| [(CREATE_TTL, create(CREATE_TTL, "/a", flags).0)];
        assert_eq!(ids(&sent(0), Purpose::Compare), "negative ttl");
        assert_eq!(ids(&sent(5), Purpose::Compare), "");
        let in_multi = multi(CREATE_TTL, &create(CREATE_TTL, "/a", 0).0);
        assert_eq!(ids(&[in_multi], Purpose::Compare), "");
    }

    #[test]
    fn requests_excluded_only_in_combination_may_occur_alone() {
        for (op, id) in [
            (SET_ACL, "setACL among others"),
            (AUTH, "auth among others"),
        ] {
            let sent = [(op, Vec::new()), (11, Vec::new())];
            assert_eq!(ids(&sent, Purpose::Compare), id);
            assert_eq!(ids(&sent[..1], Purpose::Compare), "");
        }
        let two = [(11, Vec::new()), (11, Vec::new())];
        assert_eq!(ids(&two, Purpose::Quotas), "concurrent changes");
        assert_eq!(ids(&two, Purpose::Compare), "");
        let plain = [(1, create(1, "/a", 4).0)];
        assert_eq!(ids(&plain, Purpose::Exchange), "contradictory flags");
        let cut = [(1, plain[0].1[..9].to_vec())];
        assert_eq!(ids(&cut, Purpose::Ensembles), "undecodable write");
        assert_eq!(ids(&plain, Purpose::Ensembles), "");
        let config = [(4, wire::read("/zookeeper/config"))];
        assert_eq!(ids(&config, Purpose::Ensembles), "config");
        assert_eq!(ids(&config, Purpose::Compare), "");
        let seen = |zxid| [(SET_WATCHES, Encoder::new().long(zxid).0)];
        assert_eq!(ids(&seen(7), Purpose::Ensembles), "setWatches");
        assert_eq!(ids(&seen(0), Purpose::Ensembles), "");
        assert_eq!(
            ids(&[(RECONFIG, Vec::new())], Purpose::Ensembles),
            "undecodable write"
        );
        let reconfig = Encoder::new().int(-1).int(-1).int(-1).long(0).0;
        assert_eq!(ids(&[(RECONFIG, reconfig)], Purpose::Ensembles), "reconfig");
        let without_acl = Encoder::new().text("/a").int(-1).int(-1).int(0).0;
        let several = [multi(1, &without_acl)];
        assert_eq!(ids(&several, Purpose::Ensembles), "undecodable write");
        assert_eq!(ids(&several, Purpose::Compare), "");
        assert_eq!(ids(&plain, Purpose::Compare), "");
    }
}
