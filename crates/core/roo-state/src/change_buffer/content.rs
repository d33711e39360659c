//! Encodes the stats and data of a change for the *change buffer*, in which a server keeps its
//! latest changes for clients that have missed them. Numbers have a variable length (LEB128) and
//! are mostly relative to others, so that more changes fit.

use alloc::vec::Vec;

use roo_proto::feed::ChangeKind;
use roo_proto::ids::Zxid;
use roo_proto::jute::{self, Reader};
use roo_proto::stat::Stat;

use super::segment::Entry;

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
