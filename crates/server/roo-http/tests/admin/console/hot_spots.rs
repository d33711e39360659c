//! Hot spots: where the load goes, and who causes it.

use roo_proto::op_code;
use roo_testkit::wait::await_value;
use roo_testkit::wire::{self, Client, Encoder};
use serde_json::{Value, json};

use super::Browser;
use super::nodes::{client_of_ann, create_for_ann};
use crate::client::{Server, setup};

fn call(client: &mut Client, op: i32, body: &[u8]) {
    assert_eq!(client.call(1, op, body).unwrap().error, 0);
}

/// Causes load until the console has noticed it: it only samples from its first query on.
pub(super) fn await_load(
    browser: &Browser<'_>,
    path: &str,
    mut load: impl FnMut(),
    fits: impl Fn(&Value) -> bool,
) -> Value {
    let look = || {
        load();
        browser.get(&format!("hot?seconds=3600&path={path}"))
    };
    await_value("the load", look, fits)
}

/// The kinds of load that aren't zero.
pub(super) fn kinds(load: &Value) -> Vec<&'static str> {
    let all = ["reads", "writes", "events", "watches"].into_iter();
    all.filter(|kind| load[kind].as_f64() > Some(0.0)).collect()
}

/// The load of the row with this path or session.
pub(super) fn load_of<'v>(hot: &'v Value, name: &str) -> &'v Value {
    let lists = ["subtrees", "clients"].into_iter();
    let mut rows = lists.flat_map(|list| hot[list].as_array().unwrap());
    let row = rows.find(|row| row["path"] == name || row["session"] == name);
    row.map_or(&Value::Null, |row| &row["load"])
}

#[test]
fn each_kind_of_load_has_its_subtrees_and_clients() {
    let (server, mut writer) = setup();
    let (mut reader, mut watcher) = (server.client(), server.client());
    for path in ["/app", "/app/read", "/app/set", "/app/set/a", "/app/epoch"] {
        writer.create(path, &[0; 1000]).unwrap();
    }
    let recursive = Encoder::default().text("/app/set").int(1);
    call(&mut watcher, op_code::ADD_WATCH, &recursive.0);
    let check = Encoder::default().text("/app/epoch").int(0);
    let multi = wire::multi(&[
        (op_code::CHECK, check.0),
        (op_code::SET_DATA, wire::set("/app/set/a", b"")),
    ]);
    let load = || {
        call(&mut writer, op_code::MULTI, &multi);
        call(&mut reader, op_code::GET_DATA, &wire::read("/app/read"));
    };
    let browser = Browser::open(&server);
    let hot = await_load(&browser, "/app", load, |hot| {
        kinds(&hot["total"]).len() == 4
    });
    let of = |name: &str| kinds(load_of(&hot, name));
    assert_eq!(of("/app/read"), ["reads"]);
    assert_eq!(of("/app/set"), ["writes", "events", "watches"]);
    assert!(of("/app/epoch").is_empty(), "{hot}");
    let by = |client: &Client| of(&format!("{:#x}", client.session));
    assert_eq!((by(&reader), by(&writer)), (vec!["reads"], vec!["writes"]));
    assert_eq!(by(&watcher), ["events", "watches"]);
    let read = |kind: &str| load_of(&hot, "/app/read")[kind].as_f64().unwrap();
    assert!((1000.0..1200.0).contains(&(read("bytes") / read("reads"))));
    assert_eq!(hot["missing"], json!([]));
    for query in ["seconds=0", "seconds=3601", "seconds=x", "path=app"] {
        assert_eq!(browser.try_get(&format!("hot?{query}")).status, 400);
    }
}

#[test]
fn load_shows_no_names_that_a_user_could_not_list() {
    let server = Server::start(|_| {});
    let mut client = client_of_ann(&server);
    create_for_ann(&mut client, "/ann", 0);
    client.create("/ann/hidden", b"").unwrap();
    let (mut ann, stranger) = (Browser::open(&server), Browser::open(&server));
    ann.log_in("digest", "ann", "secret");
    let load = || {
        let missing = wire::read_and_watch("/hidden-and-missing");
        client.call(1, op_code::EXISTS, &missing).unwrap();
        call(&mut client, op_code::GET_DATA, &wire::read("/ann/hidden"));
    };
    await_load(&ann, "/ann", load, |hot| {
        kinds(load_of(hot, "/ann/hidden")) == ["reads"]
    });
    assert_eq!(stranger.try_get("hot?path=/ann").status, 403);
    let shown = stranger.get("hot?seconds=3600").to_string();
    assert!(
        !shown.contains("hidden") && !shown.contains("/ann"),
        "{shown}"
    );
    // Nor can a stranger guess the names afterwards.
    for path in ["/ann/hidden", "/ann"] {
        call(&mut client, op_code::DELETE, &wire::delete(path));
    }
    server.client().create("/ann", b"").unwrap();
    let hot = stranger.get("hot?seconds=3600&path=/ann");
    assert_eq!(hot["total"]["reads"], 0.0);
}

#[test]
fn a_burst_is_recorded_without_a_console() {
    let (server, mut client) = setup();
    for _ in 0..2000 {
        call(
            &mut client,
            op_code::GET_DATA,
            &wire::read("/zookeeper/quota"),
        );
    }
    let hot = Browser::open(&server).get("hot?seconds=3600&path=/");
    assert_eq!(kinds(load_of(&hot, "/zookeeper")), ["reads"]);
}

#[test]
fn the_clients_of_a_subtree_are_only_those_of_readable_nodes() {
    let (server, mut reader) = setup();
    let mut owner = client_of_ann(&server);
    reader.create("/app", b"").unwrap();
    create_for_ann(&mut owner, "/app/hers", 0);
    owner.create("/app/hers/open", b"").unwrap();
    let (mut ann, stranger) = (Browser::open(&server), Browser::open(&server));
    ann.log_in("digest", "ann", "secret");
    // Sampling begins, so the next node's first load counts for its parent.
    ann.get("hot");
    create_for_ann(&mut owner, "/app/new", 0);
    let sessions = [&reader, &owner].map(|client| format!("{:#x}", client.session));
    let load = || {
        call(&mut reader, op_code::GET_DATA, &wire::read("/app"));
        for path in ["/app/hers", "/app/hers/open", "/app/new"] {
            call(&mut owner, op_code::GET_DATA, &wire::read(path));
        }
    };
    let reads = |hot: &Value| {
        sessions
            .each_ref()
            .map(|it| kinds(load_of(hot, it)).contains(&"reads"))
    };
    await_load(&ann, "/app", load, |hot| reads(hot) == [true, true]);
    let hot = await_load(&stranger, "/app", || {}, |hot| reads(hot)[0]);
    assert_eq!(reads(&hot), [true, false], "{hot}");
}

#[test]
fn the_first_page_does_not_wait_for_a_locked_tree() {
    let server = Server::start(|_| {});
    let browser = Browser::open(&server);
    let _hung = server.running.server.admin().shared.state.write();
    assert_eq!(browser.get("ensemble")["floods"], json!([]));
}
