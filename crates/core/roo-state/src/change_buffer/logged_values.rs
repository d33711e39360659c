//! Leaves large values out of a saved segment, and puts them back from the log, which has them anyway.
//!
//! Each content of more than [`MIN_LOGGED_BYTES`] is saved after one byte: the number of its bytes that
//! precede the omitted value, or 0 if it's complete.

use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::feed::ChangeKind;
use roo_proto::ids::Zxid;
use roo_proto::jute::Reader;
use roo_proto::txn::Txn;

use super::encoding::Content;
use super::segment::Events;

/// Shorter values are cheaper to save than to find in the log.
const MIN_LOGGED_BYTES: usize = 256;

/// Whether a change's value of `len` bytes is taken from the log. The server computes some of the
/// values below `/zookeeper` itself.
#[inline]
pub(super) fn is_logged(kind: ChangeKind, path: &str, len: usize) -> bool {
    len >= MIN_LOGGED_BYTES && kind != ChangeKind::AclChanged && !path.starts_with("/zookeeper/")
}

/// The values of a transaction for which [`is_logged`] holds, in order.
fn logged_values(txn: Txn) -> Vec<Bytes> {
    let (path, data) = match txn {
        Txn::Multi(parts) => return parts.into_iter().flat_map(logged_values).collect(),
        Txn::Create { node, .. } | Txn::CreateContainer(node) | Txn::CreateTtl { node, .. } => {
            (node.path, node.data)
        }
        Txn::SetData { path, data, .. } => (path, data),
        _ => return Vec::new(),
    };
    Vec::from_iter(data.filter(|it| is_logged(ChangeKind::DataChanged, &path, it.len())))
}

impl Events {
    /// The segment's `contents` without the values that can be taken from the log; `None` if they
    /// don't belong to these events.
    #[must_use]
    pub fn omit_logged_values(&self, contents: &[u8]) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let mut content = contents.get(self.span(index, |it| it.content_end))?;
            if content.len() > MIN_LOGGED_BYTES {
                let len = Content::decode(content, entry)?.data_len();
                if is_logged(entry.kind, self.path(index), len) {
                    content = &content[..content.len() - len];
                    out.push(u8::try_from(content.len()).ok()?);
                } else {
                    out.push(0);
                }
            }
            out.extend_from_slice(content);
        }
        Some(out)
    }

    /// Reverses [`Self::omit_logged_values`]. `log` has the segment's transactions, and may begin
    /// earlier. Returns `None` if a value is missing.
    pub fn restore_logged_values(
        &self,
        saved: &[u8],
        log: impl Iterator<Item = (Zxid, Txn)>,
    ) -> Option<Vec<u8>> {
        let mut values =
            log.flat_map(|(zxid, txn)| logged_values(txn).into_iter().map(move |it| (zxid, it)));
        let (mut saved, mut out) = (Reader::new(saved), Vec::new());
        for (index, entry) in self.entries.iter().enumerate() {
            let len = self.span(index, |it| it.content_end).len();
            let kept = if len > MIN_LOGGED_BYTES {
                usize::from(saved.u8().ok()?)
            } else {
                0
            };
            if kept == 0 {
                out.extend_from_slice(saved.take(len).ok()?);
            } else {
                // Values that didn't fit into the segment have no content, and are skipped here.
                let (_, value) =
                    values.find(|(zxid, it)| *zxid == entry.zxid && kept + it.len() == len)?;
                out.extend_from_slice(saved.take(kept).ok()?);
                out.extend_from_slice(&value);
            }
        }
        Some(out)
    }
}
