//! Serves RooKeeper's request for one page of a node's children, for lists that are too long for
//! one reply. A child's *position* is its place in the order of creation; the client sends the last
//! one back to get the next page. The protocol is described in [`roo_proto::pages`].

use alloc::vec::Vec;

use roo_proto::error_code::ErrorCode;
use roo_proto::jute;
use roo_proto::pages::PageRequest;

use super::{ReadContext, put_count_at};
use crate::tree::Position;
use crate::watch::Modes;

/// The maximum number of children in a page.
const MAX_PAGE_CHILDREN: usize = 10_000;

/// A page ends once its names exceed this many bytes, because clients reject long replies.
const PAGE_BYTES: usize = 512 * 1024;

impl Position {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (czxid, rest) = bytes.split_first_chunk::<8>()?;
        Some(Self {
            czxid: i64::from_be_bytes(*czxid),
            name_hash: u32::from_be_bytes(rest.try_into().ok()?),
        })
    }

    fn encode(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        let (czxid, name_hash) = bytes.split_at_mut(8);
        czxid.copy_from_slice(&self.czxid.to_be_bytes());
        name_hash.copy_from_slice(&self.name_hash.to_be_bytes());
        bytes
    }
}

impl ReadContext<'_> {
    pub(super) fn children_page(
        &mut self,
        request: &PageRequest<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let tree = &self.state.tree;
        let parent = self.find_readable(&request.path)?;
        let mut last = match request.after.unwrap_or_default() {
            [] => None,
            position => Some(Position::decode(position).ok_or(ErrorCode::BAD_ARGUMENTS)?),
        };
        let limit = usize::try_from(request.limit)
            .unwrap_or(0)
            .clamp(1, MAX_PAGE_CHILDREN);
        let (start, mut count, mut has_more) = (out.len(), 0, false);
        jute::put_count(out, 0);
        for (position, child) in tree.children_after(parent, last) {
            let is_full = count >= limit || out.len() - start > PAGE_BYTES;
            // Children can share a position. Keep those on one page, because the next page begins
            // after that position.
            if is_full && last != Some(position) {
                has_more = true;
                break;
            }
            jute::put_string(out, tree.name(child));
            last = Some(position);
            count += 1;
        }
        put_count_at(out, start, count);
        let position = last.map(Position::encode);
        jute::put_buffer(
            out,
            Some(position.as_ref().map_or(&[], <[u8; 12]>::as_slice)),
        );
        jute::put_bool(out, has_more);
        tree.stat(parent).encode(out);
        self.watch(&request.path, request.watch, Modes::CHILD)
    }
}

#[cfg(test)]
mod tests;
