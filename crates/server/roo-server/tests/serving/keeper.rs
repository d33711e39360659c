//! ClickHouse's clients, and that nobody else notices what they are offered.
//!
//! The files beside this one were recorded with ClickHouse 26.11: each line is a frame without its
//! length, `>` from the client and `<` from a server whose answers it accepted.

use std::collections::VecDeque;
use std::net::SocketAddr;

use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_proto::pages::{self, PageReply, PageRequest};
use roo_proto::reply::decode::{self, ListedChildren, MultiResult, ReadResult};
use roo_proto::request::Request;
use roo_proto::stat::Stat;
use roo_testkit::servers::{four_letter_word, metric_of};
use roo_testkit::text::assert_contains;
use roo_testkit::wire::{self, Client, Decoder, Encoder, Reply, code, op};

use crate::client::{next, serve, session, start};

const FLAGS: &str = "/keeper/feature_flags";

fn request(client: &mut Client, op: i32, body: &[u8]) -> Reply {
    client.send(1, op, body).unwrap();
    next(client)
}

/// What must be equal in two Stats: times and zxids differ, and Keeper counts changes of children in
/// another way.
fn comparable(stat: &Stat) -> String {
    let is_ephemeral = stat.ephemeral_owner != 0;
    format!(
        "{} {} {} {} {is_ephemeral}",
        stat.version, stat.aversion, stat.data_length, stat.num_children
    )
}

fn show_children(list: &ListedChildren<'_>) -> String {
    let mut children: Vec<_> = list
        .names
        .iter()
        .enumerate()
        .map(|(at, name)| (name, list.stats.get(at).map(comparable), list.data.get(at)))
        .collect();
    children.sort();
    format!("{:?} {children:?}", list.parent.as_ref().map(comparable))
}

fn show_read(read: &ReadResult<'_>) -> String {
    match read {
        ReadResult::Exists(stat) => comparable(stat),
        ReadResult::Data { data, stat } => format!("{data:?} {}", comparable(stat)),
        ReadResult::Children(list) => show_children(list),
        ReadResult::Failed(code) => code.name().into(),
    }
}

fn show_change(change: &MultiResult<'_>) -> String {
    match change {
        MultiResult::Created { path, .. } => format!("created {path}"),
        MultiResult::Set(stat) => comparable(stat),
        other => format!("{other:?}"),
    }
}

/// A reply without what differs between two servers.
fn show(op: i32, reply: &Reply) -> String {
    let mut r = Reader::new(&reply.body);
    let body = match op {
        _ if reply.error != code::OK => String::new(),
        op::EXISTS | op::SET_DATA => comparable(&Stat::decode(&mut r).unwrap()),
        op::GET_DATA => {
            let data = r.buffer().unwrap();
            format!("{data:?} {}", comparable(&Stat::decode(&mut r).unwrap()))
        }
        op::GET_CHILDREN | op::GET_CHILDREN2 | op_code::FILTERED_LIST_WITH_DATA => {
            show_children(&decode::children(op, &mut r).unwrap())
        }
        op::MULTI => {
            let results = decode::multi(&reply.body).unwrap();
            format!("{:?}", results.iter().map(show_change).collect::<Vec<_>>())
        }
        op_code::MULTI_READ => {
            let results = decode::keeper_multi_read(&reply.body).unwrap();
            format!("{:?}", results.iter().map(show_read).collect::<Vec<_>>())
        }
        _ => format!("{:?}", reply.body),
    };
    format!("{} {} {body}", reply.xid, reply.error)
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<_> = hex.chars().map(|c| c.to_digit(16).unwrap()).collect();
    let bytes = digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]);
    bytes.map(|byte| u8::try_from(byte).unwrap()).collect()
}

/// Sends the recorded requests, and compares the replies. Events may come at another place.
fn replay(recording: &str) {
    let (_server, address) = serve(|_| {});
    let mut client = session(address);
    let (mut asked, mut events, mut recorded_events) = (VecDeque::new(), Vec::new(), Vec::new());
    for line in recording.lines() {
        let (from, hex) = line.split_once(' ').unwrap();
        let frame = bytes(hex);
        if from == ">" {
            asked.push_back(i32::from_be_bytes(frame[4..8].try_into().unwrap()));
            client.send_frame(&frame).unwrap();
            continue;
        }
        let expected = Reply::read(&frame).unwrap();
        if expected.xid == -1 {
            recorded_events.push(expected.body);
            continue;
        }
        let reply = loop {
            let reply = next(&mut client);
            if reply.xid != -1 {
                break reply;
            }
            events.push(reply.body);
        };
        let op = asked.pop_front().unwrap();
        if reply.xid != 1 {
            assert_eq!(show(op, &reply), show(op, &expected), "operation {op}");
        }
    }
    events.sort();
    recorded_events.sort();
    assert_eq!(events, recorded_events);
}

#[test]
fn a_key_value_table_of_clickhouse_works_as_with_its_own_keeper() {
    replay(include_str!("keeper/keeper-map.txt"));
}

#[test]
fn a_replicated_table_of_clickhouse_works_as_with_its_own_keeper() {
    replay(include_str!("keeper/replicated-table.txt"));
}

#[test]
fn transactions_of_clickhouse_work_as_with_its_own_keeper() {
    replay(include_str!("keeper/transactions.txt"));
}

#[test]
fn clickhouse_can_list_as_many_children_as_other_clients() {
    let (_server, address) = serve(|config| config.memory.reply = 1000);
    let mut client = session(address);
    client
        .create(&format!("/{}", "n".repeat(2000)), b"")
        .unwrap();
    request(&mut client, op::GET_DATA, &wire::read(FLAGS));
    let expected = request(&mut client, op::GET_CHILDREN2, &wire::read("/"));
    let unfiltered = [wire::read("/"), vec![0]].concat();
    let reply = request(&mut client, op_code::FILTERED_LIST, &unfiltered);
    assert_eq!((reply.error, reply.body), (code::OK, expected.body));
}

/// The flags that a server offers to a new client.
fn flags(address: SocketAddr) -> Result<Vec<u8>, i32> {
    let reply = request(&mut session(address), op::GET_DATA, &wire::read(FLAGS));
    match reply.error {
        code::OK => Ok(Reader::new(&reply.body).buffer().unwrap().unwrap().to_vec()),
        error => Err(error),
    }
}

#[test]
fn only_clients_that_have_asked_may_use_the_extensions() {
    let (_server, address) = serve(|_| {});
    let removal = Encoder::new().text("/a").int(-1).0;
    let unknown = [op_code::KEEPER_MULTI, op_code::KEEPER_MULTI_READ];
    for op in (500..508).chain(unknown) {
        let mut client = session(address);
        // A write in progress doesn't change the answer.
        client
            .send(7, op::SYNC, &Encoder::new().text("/").0)
            .unwrap();
        client
            .send(8, op::CREATE, &wire::create("/a", b"", 0))
            .unwrap();
        client.send(9, op, &removal).unwrap();
        let replies = [(); 3].map(|()| next(&mut client));
        assert_eq!((replies[2].xid, replies[2].error), (9, code::UNIMPLEMENTED));
        assert_eq!(client.receive().unwrap(), None);
    }
    let mut client = session(address);
    assert_eq!(
        request(&mut client, op::GET_DATA, &wire::read(FLAGS)).error,
        0
    );
    assert_eq!(request(&mut client, op_code::TRY_REMOVE, &removal).error, 0);
    let exists = request(&mut client, op::EXISTS, &wire::read("/a"));
    assert_eq!(exists.error, code::NO_NODE);
    let internal = request(&mut client, op_code::KEEPER_MULTI, &removal);
    assert_eq!(internal.error, code::UNIMPLEMENTED);
}

#[test]
fn the_flags_are_in_no_node() {
    let (_server, address) = serve(|_| {});
    assert_eq!(flags(address), Ok(vec![0xFF, 0xF6]));
    let mut client = session(address);
    let list = request(&mut client, op::GET_CHILDREN, &wire::read("/"));
    assert_eq!(list.body, Encoder::new().int(1).text("zookeeper").0);
    for path in ["/keeper", FLAGS] {
        let exists = request(&mut client, op::EXISTS, &wire::read(path));
        assert_eq!(exists.error, code::NO_NODE);
    }
    // Somebody's own node of this name is more important.
    let made = request(&mut client, op::CREATE, &wire::create("/keeper", b"", 0));
    assert_eq!(made.error, code::OK);
    assert_eq!(flags(address), Err(code::NO_NODE));
}

#[test]
fn the_extensions_can_be_turned_off() {
    let dir = tempfile::tempdir().unwrap();
    let (server, address) = start(dir.path(), |config| config.keeper_extensions = false).unwrap();
    assert_eq!(flags(address), Err(code::NO_NODE));
    server.stop();
    let (server, address) =
        start(dir.path(), |config| config.extended_types_enabled = true).unwrap();
    assert_eq!(flags(address), Ok(vec![0xFF, 0xFE]));
    server.stop();
}

#[test]
fn four_letter_words_tell_operators_of_clickhouse_the_same() {
    let (_server, address) = serve(|_| {});
    session(address).create("/a", b"").unwrap();
    let flags = four_letter_word(address, "ftfl").unwrap();
    assert!(flags.starts_with("filtered_list\t1\nmulti_read\t1\n"));
    assert!(flags.ends_with("max_request_size\t1\nlist_with_options\t0\n"));
    assert_eq!(four_letter_word(address, "apiv").unwrap(), "3");
    let log = four_letter_word(address, "lgif").unwrap();
    // One transaction for the session, and one for the node.
    assert_contains(&log, "last_committed_log_idx\t2\n");
}

#[test]
fn the_average_latency_is_an_integer_where_clickhouse_is_used() {
    let (_server, address) = serve(|_| {});
    let mut client = session(address);
    client.create("/clickhouse", b"").unwrap();
    let latency = || metric_of::<String>(address, "avg_latency").unwrap();
    assert!(latency().contains('.'));
    client.create("/clickhouse/sessions", b"").unwrap();
    assert!(latency().parse::<u64>().is_ok());
}

#[test]
fn any_client_may_list_children_in_pages() {
    let (_server, address) = serve(|config| config.keeper_extensions = false);
    let mut client = session(address);
    for path in ["/a", "/a/y", "/a/x"] {
        client.create(path, b"").unwrap();
    }
    let announced = request(&mut client, op::GET_DATA, &wire::read(pages::ANNOUNCEMENT));
    assert_eq!(announced.error, code::OK);
    let mut page = |after: Option<&[u8]>| {
        let page = Request::ChildrenPage(PageRequest {
            path: "/a".into(),
            watch: true,
            after,
            limit: 1,
        });
        let mut body = Vec::new();
        page.encode_body(&mut body);
        request(&mut client, op_code::CHILDREN_PAGE, &body)
    };
    let first = page(None);
    let first = PageReply::decode(&first.body).unwrap();
    assert_eq!((first.names, first.has_more), (vec!["y".into()], true));
    let second = page(Some(first.position));
    let second = PageReply::decode(&second.body).unwrap();
    assert_eq!((second.names, second.has_more), (vec!["x".into()], false));
    // The announcement has left the form of other requests alone.
    let reads = wire::multi(&[(op::GET_DATA, wire::read("/none"))]);
    let results = request(&mut client, op_code::MULTI_READ, &reads);
    assert_eq!(Decoder(&results.body).int().unwrap(), -1);
    // The pages have left a watch.
    session(address).create("/a/z", b"").unwrap();
    assert_eq!(next(&mut client).xid, -1);
}
