//! RooKeeper's extension for nodes with very many children: a client lists them page by page, with
//! [`op_code::CHILDREN_PAGE`](crate::op_code::CHILDREN_PAGE).
//!
//! Children are listed in the order of their creation. Each page ends with a position, from which
//! the client continues, on any server. A child that exists throughout the listing is listed
//! exactly once, whatever happens to others. New children come last, so a client that keeps the
//! last position can later ask for the children that were created since.
//!
//! Servers without this extension close the connection of a client that sends this request, so
//! clients should first read [`ANNOUNCEMENT`].

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use crate::jute::{self, Reader, Result};
use crate::reply::decode;
use crate::stat::Stat;

/// A virtual node for detecting RooKeeper's extensions. It isn't in the tree, but clients can read
/// it if the server supports them. Its data lists the extensions' names.
pub const ANNOUNCEMENT: &str = "/keeper/rookeeper";

/// The data of [`ANNOUNCEMENT`].
pub const EXTENSIONS: &str = "childrenPage";

/// A request for some of a node's children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest<'a> {
    /// The parent's path.
    pub path: Cow<'a, str>,
    /// Whether to watch the children, as with getChildren.
    pub watch: bool,
    /// The position from the previous reply. Null and empty mean the beginning.
    pub after: Option<&'a [u8]>,
    /// How many children to return. The server may return fewer, or a few more.
    pub limit: i32,
}

impl<'a> PageRequest<'a> {
    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<Self> {
        Ok(Self {
            path: r.required_string()?,
            watch: r.bool()?,
            after: r.buffer()?,
            limit: r.i32()?,
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        jute::put_string(out, &self.path);
        jute::put_bool(out, self.watch);
        jute::put_buffer(out, self.after);
        jute::put_i32(out, self.limit);
    }
}

/// Some of a node's children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageReply<'a> {
    /// The children's names.
    pub names: Vec<String>,
    /// The opaque position to send as `after` in the next request.
    pub position: &'a [u8],
    /// Whether there are more children after this position.
    pub has_more: bool,
    /// The parent's metadata.
    pub parent: Stat,
}

impl<'a> PageReply<'a> {
    /// Decodes the body of a reply.
    pub fn decode(body: &'a [u8]) -> Result<Self> {
        let mut r = Reader::new(body);
        Ok(Self {
            names: decode::strings(&mut r)?,
            position: r.buffer()?.unwrap_or_default(),
            has_more: r.bool()?,
            parent: Stat::decode(&mut r)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op_code;
    use crate::request::{Request, decode};

    #[test]
    fn requests_keep_their_fields() {
        let request = Request::ChildrenPage(PageRequest {
            path: "/a".into(),
            watch: true,
            after: Some(b"position"),
            limit: 100,
        });
        let mut body = Vec::new();
        request.encode_body(&mut body);
        assert_eq!(request.op(), op_code::CHILDREN_PAGE);
        assert_eq!(decode(request.op(), &body, 100), Ok(request));
        assert!(decode(op_code::CHILDREN_PAGE, &body, 7).is_err());
    }
}
