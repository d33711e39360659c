//! The format of segments. Numbers are LEB128, mostly relative to others, so that a change takes less
//! space here than in the log.

use alloc::vec::Vec;

use roo_proto::acl;
use roo_proto::feed::{ChangeKind, Fingerprint};
use roo_proto::ids::Zxid;
use roo_proto::jute::{self, Reader};
use roo_proto::stat::Stat;

use super::acl_history::AclHistory;
use super::fingerprints::Fingerprints;
use super::segment::{Entry, Events, Summary};
use crate::acl_table::{AclId, AclTable};

/// Begins each summary. Segments of other versions are ignored.
const VERSION: u8 = 2;

#[inline]
fn put_numbers<const N: usize>(out: &mut Vec<u8>, numbers: [i64; N]) {
    const { assert!(N <= 12) };
    let (mut bytes, mut len) = ([0; 128], 0_usize);
    let mut push = |byte| {
        bytes[len % 128] = byte;
        len = len.wrapping_add(1);
    };
    for number in numbers {
        let mut rest = number.cast_unsigned();
        while rest >= 0x80 {
            push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        push(rest.to_le_bytes()[0]);
    }
    out.extend_from_slice(&bytes[..len]);
}

fn number<T: TryFrom<i64>>(r: &mut Reader<'_>) -> Option<T> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = r.u8().ok()?;
        number |= i64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return number.try_into().ok();
        }
    }
    None
}

/// A node and its parent right after a change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Content<'a> {
    pub(crate) parent: Option<Stat>,
    pub(crate) node: Option<(Stat, Option<&'a [u8]>)>,
}

impl<'a> Content<'a> {
    #[inline]
    pub(super) fn data_len(&self) -> usize {
        self.node.and_then(|(_, data)| data).map_or(0, <[u8]>::len)
    }

    #[inline]
    pub(super) fn encode(&self, out: &mut Vec<u8>, zxid: Zxid) {
        if let Some(stat) = &self.parent {
            put_stat(out, stat, zxid);
        }
        if let Some((stat, data)) = &self.node {
            put_stat(out, stat, zxid);
            jute::put_bool(out, data.is_some());
            out.extend_from_slice(data.unwrap_or_default());
        }
    }

    pub(super) fn decode(bytes: &'a [u8], entry: &Entry) -> Option<Self> {
        let (r, mut parent, mut node) = (&mut Reader::new(bytes), None, None);
        if matches!(entry.kind, ChangeKind::Created | ChangeKind::Deleted) {
            parent = Some(stat(r, entry.zxid)?);
        }
        if entry.kind != ChangeKind::Deleted {
            node = Some((stat(r, entry.zxid)?, r.bool().ok()?.then(|| r.remaining())));
        }
        Some(Self { parent, node })
    }
}

fn put_stat(out: &mut Vec<u8>, stat: &Stat, Zxid(zxid): Zxid) {
    jute::put_i64(out, stat.mtime);
    put_numbers(
        out,
        [
            stat.czxid ^ zxid,
            stat.mzxid ^ zxid,
            stat.pzxid ^ stat.czxid,
            stat.ctime ^ stat.mtime,
            stat.version.into(),
            stat.cversion.into(),
            stat.aversion.into(),
            stat.ephemeral_owner,
            stat.data_length.into(),
            stat.num_children.into(),
        ],
    );
}

fn stat(r: &mut Reader<'_>, Zxid(zxid): Zxid) -> Option<Stat> {
    let (mtime, czxid) = (r.i64().ok()?, number::<i64>(r)? ^ zxid);
    Some(Stat {
        mtime,
        czxid,
        mzxid: number::<i64>(r)? ^ zxid,
        pzxid: number::<i64>(r)? ^ czxid,
        ctime: number::<i64>(r)? ^ mtime,
        version: number(r)?,
        cversion: number(r)?,
        aversion: number(r)?,
        ephemeral_owner: number(r)?,
        data_length: number(r)?,
        num_children: number(r)?,
    })
}

/// No ACL may have been removed from the table, so that decoding gives each the same id.
fn put_acls(out: &mut Vec<u8>, acls: &AclTable) {
    jute::put_count(out, acls.len());
    acls.iter()
        .for_each(|(_, list)| acl::encode_list(out, list));
}

fn acls(r: &mut Reader<'_>) -> Option<AclTable> {
    let mut acls = AclTable::default();
    for _ in 0..r.count(4).ok()?? {
        acls.insert(acl::decode_list(r).ok()?.into(), 0);
    }
    Some(acls)
}

fn acl_id(r: &mut Reader<'_>, acls: &AclTable) -> Option<AclId> {
    number(r)
        .map(AclId)
        .filter(|it| it.0 as usize <= acls.len())
}

impl Events {
    /// Encodes the events of the segment with this summary.
    #[must_use]
    pub fn encode(&self, summary: &Summary) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.memory());
        summary.put(&mut out);
        put_acls(&mut out, &self.acls);
        self.fingerprints.encode(&mut out);
        let mut previous = (summary.after.0, 0, 0);
        for it in &self.entries {
            let (zxid, path_end, content_end) =
                core::mem::replace(&mut previous, (it.zxid, it.path_end, it.content_end));
            put_numbers(
                &mut out,
                [
                    it.zxid.0 ^ zxid.0,
                    it.kind as i64,
                    it.acl.0.into(),
                    it.other_acl.0.into(),
                    (it.path_end - path_end).into(),
                    (it.content_end - content_end).into(),
                ],
            );
        }
        out.extend_from_slice(self.paths.as_bytes());
        out
    }

    /// Returns `None` if the bytes are damaged, or belong to another segment.
    #[must_use]
    pub fn decode(bytes: &[u8], summary: &Summary) -> Option<Self> {
        let r = &mut Reader::new(bytes);
        Summary::decode(r).filter(|it| it == summary)?;
        let (acls, fingerprints, mut entries) = (acls(r)?, Fingerprints::decode(r)?, Vec::new());
        let (mut zxid, mut path_end, mut content_end) = (summary.after.0, 0_u32, 0_u32);
        for _ in summary.numbers.clone() {
            zxid.0 ^= number::<i64>(r)?;
            let (kind, acl, other_acl) = (
                ChangeKind::from_code(number(r)?)?,
                acl_id(r, &acls)?,
                acl_id(r, &acls)?,
            );
            path_end = path_end.checked_add(number(r)?)?;
            content_end = content_end.checked_add(number(r)?)?;
            entries.push(Entry {
                zxid,
                kind,
                acl,
                other_acl,
                ends_acl: false,
                path_end,
                content_end,
            });
        }
        let paths = str::from_utf8(r.remaining()).ok()?.into();
        Some(Self {
            entries,
            paths,
            acls,
            fingerprints,
        })
    }
}

impl Summary {
    /// Encodes what a start must know of the segment: this summary, and the ACLs that end in it.
    #[must_use]
    pub fn encode(&self, events: &Events) -> Vec<u8> {
        let (mut out, mut ends, mut acls) = (Vec::new(), Vec::new(), AclTable::default());
        self.put(&mut out);
        for (index, entry) in events
            .entries
            .iter()
            .enumerate()
            .filter(|(_, it)| it.ends_acl)
        {
            let acl = acls.acquire_copy(&events.acls, entry.ended_acl());
            put_numbers(
                &mut ends,
                [
                    (self.numbers.start + index as u64).cast_signed(),
                    entry.kind as i64,
                    acl.0.into(),
                ],
            );
            jute::put_buffer(&mut ends, Some(events.path(index).as_bytes()));
        }
        put_acls(&mut out, &acls);
        [out, ends].concat()
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        for (zxid, fingerprint) in [self.after, self.last] {
            jute::put_i64(out, zxid.0);
            fingerprint.encode(out);
        }
        put_numbers(
            out,
            [self.numbers.start, self.numbers.end, self.logged_bytes].map(u64::cast_signed),
        );
        put_numbers(out, self.subtrees.0.map(u64::cast_signed));
    }

    /// Leaves the ACLs for [`decode_acl_ends`].
    pub(super) fn decode(r: &mut Reader<'_>) -> Option<Self> {
        r.u8().ok().filter(|it| *it == VERSION)?;
        let mut position = || {
            Some((
                Zxid(r.i64().ok()?),
                Fingerprint(r.i64().ok()?.cast_unsigned()),
            ))
        };
        let (after, last) = (position()?, position()?);
        let mut summary = Self {
            after,
            last,
            numbers: number(r)?..number(r)?,
            logged_bytes: number::<u32>(r)?.into(),
            ..Self::default()
        };
        for word in &mut summary.subtrees.0 {
            *word = number::<i64>(r)?.cast_unsigned();
        }
        (after.0 < last.0 && summary.numbers.start <= summary.numbers.end).then_some(summary)
    }
}

/// Adds the ACLs that follow an encoded summary to `history`. All segments must use the same table
/// `known`, so that equal ACLs share their memory, as they did before the restart.
pub(super) fn decode_acl_ends(
    r: &mut Reader<'_>,
    known: &mut AclTable,
    history: &mut AclHistory,
) -> Option<()> {
    let acls = acls(r)?;
    while !r.remaining().is_empty() {
        let (entry, kind, acl) = (
            number(r)?,
            ChangeKind::from_code(number(r)?)?,
            acl_id(r, &acls)?,
        );
        let acl = if acl == AclId::OPEN {
            acl
        } else {
            known.acquire(&acls.list(acl).into())
        };
        history.record(
            entry,
            kind,
            str::from_utf8(r.buffer().ok()??).ok()?,
            known,
            acl,
        );
    }
    Some(())
}
