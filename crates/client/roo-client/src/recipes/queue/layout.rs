//! How the queue recipe names its nodes and encodes their data. Each *layout* matches a queue class
//! of Apache Curator (Java) or kazoo (Python), so that this client can share a queue with them.

use bytes::{Buf as _, Bytes};
use roo_proto::path::join;

use crate::Result;

use super::super::outcome::bad_data;

/// The layout of a queue's nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueLayout {
    /// Curator's `SimpleDistributedQueue`: `qn-<sequence>` below the path, with the item as data.
    /// That class removes items without a lock, like [`super::Queue::pop`].
    #[default]
    CuratorSimple,
    /// Curator's `DistributedQueue`: `queue-<sequence>` below the path, with one or more items in
    /// Curator's encoding as data. It locks items if it has a `lockPath`; see
    /// [`super::Queue::with_locks_at`].
    Curator,
    /// kazoo's `Queue`: `entry-<priority>-<sequence>` below the path. That class removes items
    /// without a lock.
    Kazoo,
    /// kazoo's `LockingQueue`: `entries/entry-<priority>-<sequence>` below the path, and locks in
    /// `taken/`.
    KazooLocking,
}

/// The header of data in the format of Curator's `ItemSerializer`.
const FORMAT_VERSION: u32 = 0x0001_0001;
/// Precedes each item's length and bytes in Curator's format.
const ITEM_TAG: u8 = 1;
/// Follows the last item in Curator's format.
const END_TAG: u8 = 2;

impl QueueLayout {
    pub(super) fn items_path(self, path: &str) -> String {
        match self {
            Self::KazooLocking => join(path, "entries"),
            _ => path.to_owned(),
        }
    }

    pub(super) fn locks_path(self, path: &str) -> String {
        match self {
            Self::KazooLocking => join(path, "taken"),
            _ => format!("{path}-locks"),
        }
    }

    /// The name of an item without its sequence number.
    pub(super) fn prefix(self, priority: u16) -> String {
        match self {
            Self::CuratorSimple => "qn-".to_owned(),
            Self::Curator => "queue-".to_owned(),
            Self::Kazoo | Self::KazooLocking => format!("entry-{priority:03}-"),
        }
    }

    pub(super) fn is_item(self, name: &str) -> bool {
        name.starts_with(match self {
            Self::CuratorSimple => "qn-",
            Self::Curator => "queue-",
            Self::Kazoo | Self::KazooLocking => "entry-",
        })
    }

    /// Sorts items by priority and age. Sequence numbers wrap around after 2^31 items, so they are
    /// compared by their wrapping difference from an arbitrary item's number.
    pub(super) fn sort(self, names: &mut [String]) {
        let number = |name: &String| Some(self.position(name)?.1);
        let reference = names.iter().find_map(number).unwrap_or(0);
        names.sort_unstable_by(|a, b| {
            let key = |name| {
                let position = self.position(name);
                position.map(|(priority, number)| (priority, number.wrapping_sub(reference)))
            };
            key(a).cmp(&key(b)).then_with(|| a.cmp(b))
        });
    }

    /// The priority and the sequence number in an item's name.
    fn position(self, name: &str) -> Option<(&str, i32)> {
        let (priority, number) = match self {
            Self::CuratorSimple => ("", name.strip_prefix("qn-")?),
            Self::Curator => ("", name.strip_prefix("queue-")?),
            Self::Kazoo | Self::KazooLocking => name.strip_prefix("entry-")?.split_once('-')?,
        };
        Some((priority, number.parse().ok()?))
    }

    pub(super) fn encode(self, item: &[u8]) -> Vec<u8> {
        if self != Self::Curator {
            return item.to_vec();
        }
        let mut out = FORMAT_VERSION.to_be_bytes().to_vec();
        out.push(ITEM_TAG);
        // A node holds less than 2^31 bytes.
        let length = u32::try_from(item.len()).unwrap_or(u32::MAX);
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(item);
        out.push(END_TAG);
        out
    }

    pub(super) fn decode(self, path: &str, data: &Bytes) -> Result<Vec<Bytes>> {
        if self != Self::Curator {
            return Ok(vec![data.clone()]);
        }
        decode_items(data.clone())
            .ok_or_else(|| bad_data(path, "not an item of Curator's DistributedQueue"))
    }
}

/// Decodes the items in data in Curator's format; `None` if the data is malformed.
fn decode_items(mut data: Bytes) -> Option<Vec<Bytes>> {
    if data.try_get_u32().ok()? != FORMAT_VERSION {
        return None;
    }
    let mut found = Vec::new();
    loop {
        match data.try_get_u8().ok()? {
            END_TAG => return Some(found),
            ITEM_TAG => {
                let length = usize::try_from(data.try_get_i32().ok()?).ok()?;
                if length > data.len() {
                    return None;
                }
                found.push(data.split_to(length));
            }
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_at_the_root_has_valid_directories() {
        assert_eq!(QueueLayout::KazooLocking.items_path("/"), "/entries");
        assert_eq!(QueueLayout::KazooLocking.locks_path("/"), "/taken");
    }

    #[test]
    fn items_keep_their_order_after_an_overflow() {
        let sorted = |layout: QueueLayout, names: &[&str]| {
            let mut all: Vec<String> = names.iter().rev().map(|&name| name.to_owned()).collect();
            layout.sort(&mut all);
            assert_eq!(all, names);
        };
        let simple = [
            "qn-2147483646",
            "qn-2147483647",
            "qn--2147483648",
            "qn--2147483647",
        ];
        sorted(QueueLayout::CuratorSimple, &simple);
        sorted(
            QueueLayout::Curator,
            &["queue--000000001", "queue-0000000000"],
        );
        let by_priority = [
            "entry-001-2147483647",
            "entry-001--2147483648",
            "entry-100-2147483646",
        ];
        sorted(QueueLayout::Kazoo, &by_priority);
    }

    #[test]
    fn an_item_is_framed_as_curator_does() {
        let framed = QueueLayout::Curator.encode(b"ab");
        assert_eq!(framed, [0, 1, 0, 1, 1, 0, 0, 0, 2, b'a', b'b', 2]);
        let back = QueueLayout::Curator.decode("/q", &framed.into());
        assert_eq!(back.expect("framed"), [Bytes::from_static(b"ab")]);
    }

    #[test]
    fn nodes_may_contain_several_items_or_none() {
        let two = Bytes::from_static(&[0, 1, 0, 1, 1, 0, 0, 0, 1, b'a', 1, 0, 0, 0, 0, 2]);
        assert_eq!(
            decode_items(two),
            Some(vec![Bytes::from_static(b"a"), Bytes::new()])
        );
        assert_eq!(
            decode_items(Bytes::from_static(&[0, 1, 0, 1, 2])),
            Some(Vec::new())
        );
    }

    #[test]
    fn other_data_is_not_an_item() {
        for data in [
            &[][..],
            b"text",
            &[0, 1, 0, 1],
            &[0, 1, 0, 1, 1, 0, 0, 0, 9, 1, 2],
        ] {
            assert_eq!(decode_items(Bytes::copy_from_slice(data)), None);
        }
        assert_eq!(
            decode_items(Bytes::from_static(&[0, 1, 0, 1, 1, 255, 255, 255, 255, 2])),
            None
        );
        assert_eq!(decode_items(Bytes::from_static(&[0, 1, 0, 1, 3])), None);
    }
}
