use alloc::format;
use alloc::string::String;
use alloc::vec;

use roo_proto::pages::PageReply;
use roo_proto::reply::decode::ReplyHeader;
use roo_proto::request::Request;

use super::*;
use crate::read::serve;
use crate::rules::Rules;
use crate::state::State;
use crate::testing::{self, READER};
use crate::watch::WatchTable;

/// Creates a node in each transaction.
fn create(state: &mut State, paths: impl IntoIterator<Item = String>) {
    for path in paths {
        testing::create(state, testing::node(&path), 0);
    }
}

fn state(children: impl IntoIterator<Item = String>) -> State {
    let mut state = State::new(Rules::default(), 1);
    create(&mut state, ["/a".into()]);
    create(&mut state, children);
    state
}

/// Returns the error, or the page's names, its position, and whether more follow.
fn page(state: &State, after: &[u8], most: i32) -> Result<(Vec<String>, Vec<u8>, bool), ErrorCode> {
    let request = Request::ChildrenPage(PageRequest {
        path: "/a".into(),
        watch: false,
        after: Some(after),
        limit: most,
    });
    let (mut watches, mut out) = (WatchTable::new(), vec![]);
    let code = serve(state, &mut watches, READER, 1, &request, &mut out);
    if code != ErrorCode::OK {
        return Err(code);
    }
    let (_, body) = ReplyHeader::split(&out[4..]).unwrap();
    let reply = PageReply::decode(body).unwrap();
    assert_eq!(
        reply.parent,
        state.tree.stat(state.tree.find("/a").unwrap())
    );
    Ok((reply.names, reply.position.to_vec(), reply.has_more))
}

#[test]
fn pages_follow_the_order_of_creation() {
    let mut state = state(["/a/x".into(), "/a/b".into(), "/a/c".into()]);
    let (names, position, has_more) = page(&state, b"", 2).unwrap();
    assert_eq!((names, has_more), (vec!["x".into(), "b".into()], true));
    let (names, position, has_more) = page(&state, &position, 2).unwrap();
    assert_eq!((names, has_more), (vec!["c".into()], false));
    // Without new children, the position stays.
    let same = page(&state, &position, 2).unwrap();
    assert_eq!(same, (vec![], position.clone(), false));
    create(&mut state, ["/a/a".into()]);
    assert_eq!(page(&state, &position, 2).unwrap().0, ["a"]);
}

#[test]
fn a_node_without_children_has_one_empty_page() {
    assert_eq!(page(&state([]), b"", 10), Ok((vec![], vec![], false)));
}

#[test]
fn large_pages_are_cut_short() {
    let many = state((0..12_000).map(|number| format!("/a/{number}")));
    let (names, _, has_more) = page(&many, b"", i32::MAX).unwrap();
    assert_eq!((names.len(), has_more), (10_000, true));
    let long = "x".repeat(100_000);
    let long = state((0..9).map(|number| format!("/a/{long}{number}")));
    let (names, position, has_more) = page(&long, b"", -1).unwrap();
    assert_eq!((names.len(), has_more), (1, true));
    let (names, _, has_more) = page(&long, &position, 100).unwrap();
    assert_eq!((names.len(), has_more), (6, true));
}

#[test]
fn an_invalid_position_is_refused() {
    for position in [&b"x"[..], &[0; 11], &[0; 13]] {
        let result = page(&state([]), position, 10);
        assert_eq!(result, Err(ErrorCode::BAD_ARGUMENTS));
    }
}
