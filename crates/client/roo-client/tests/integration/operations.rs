use std::collections::HashSet;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use roo_client::feed::Position;
use roo_client::recipes::{ContenderOptions, Lock};
use roo_client::{
    Acl, Client, CreateOptions, Error, ErrorCode, ErrorKind, Multi, MultiRead, NodeKind, OpResult,
    Options, Permissions, Quota, ReadResult, Revision, Version, acls,
};
use roo_proto::op_code;
use roo_testkit::proxy::{Fault, Proxy};
use roo_testkit::session::Session;

use crate::read_only::FakeServer;
use crate::support::{Server, connect, create, put, setup};

/// The error of an attempt to create a persistent node.
async fn create_error(client: &Client, path: &str, data: impl AsRef<[u8]>) -> Error {
    let created = client.create(path, data, NodeKind::Persistent).await;
    created.unwrap_err()
}

#[tokio::test]
async fn nodes_of_every_kind_are_created() {
    let (server, client) = setup().await;
    let created = client
        .create("/a", "data", NodeKind::Persistent)
        .await
        .unwrap();
    assert_eq!(created.path, "/a");
    assert_eq!(created.stat.czxid, created.zxid.0);
    assert_eq!(created.stat.data_length, 4);
    for (kind, path, owned) in [
        (NodeKind::PersistentSequential, "/a/s0000000000", false),
        (NodeKind::EphemeralSequential, "/a/s0000000001", true),
        (NodeKind::Ephemeral, "/a/s", true),
    ] {
        let created = client.create("/a/s", b"", kind).await.unwrap();
        assert_eq!(created.path, path);
        assert_eq!(created.stat.ephemeral_owner != 0, owned);
    }
    let ttl = Duration::from_secs(3600);
    client.create("/c", b"", NodeKind::Container).await.unwrap();
    create(&client, "/t", NodeKind::PersistentTtl(ttl)).await;
    let created = create(&client, "/t", NodeKind::PersistentSequentialTtl(ttl)).await;
    assert_eq!(created.path, "/t0000000003");
    let only_digits = create(&client, "/c/", NodeKind::PersistentSequential).await;
    assert_eq!(only_digits.path, "/c/0000000000");
    let mut ephemerals = client.ephemerals("/").await.unwrap();
    ephemerals.sort();
    assert_eq!(ephemerals, ["/a/s", "/a/s0000000001"]);
    assert_eq!(client.ephemerals("/b").await.unwrap(), [""; 0]);
    assert!(client.ephemerals("a").await.is_err());
    client.close().await.unwrap();
    let client = server.client().await;
    assert_eq!(client.children("/a").await.unwrap().names, ["s0000000000"]);
    assert_eq!(client.descendants_count("/a").await.unwrap(), 1);
}

#[tokio::test]
async fn a_node_is_read_changed_and_deleted() {
    let (_server, client) = setup().await;
    let nothing: &[u8] = &[];
    put(&client, "/a", nothing).await;
    assert_eq!(client.get("/a").await.unwrap().data, nothing);
    let stat = client.set("/a", "x", 0).await.unwrap();
    assert_eq!(stat.version, 1);
    let node = client.get("/a").await.unwrap();
    assert_eq!((node.data.as_ref(), node.stat), (b"x".as_ref(), stat));
    assert_eq!(client.exists("/a").await.unwrap(), Some(stat));
    let error = client.set("/a", "y", 0).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::BadVersion);
    assert_eq!(error.code(), ErrorCode::BAD_VERSION);
    assert_eq!((error.operation(), error.path()), ("set", Some("/a")));
    assert!(!error.is_retryable() && !error.outcome_unknown() && !error.session_lost());
    assert!(
        error
            .to_string()
            .starts_with("set /a: the node has changed since this version")
    );
    client.set("/a", "y", Version::Any).await.unwrap();
    assert_eq!(
        client.delete("/a", 7).await.unwrap_err().code(),
        ErrorCode::BAD_VERSION
    );
    client.sync("/a").await.unwrap();
    client.delete("/a", 2).await.unwrap();
    assert_eq!(client.exists("/a").await.unwrap(), None);
    assert_eq!(
        *client.get("/a").await.unwrap_err().kind(),
        ErrorKind::NoNode
    );
    assert!(client.last_zxid().0 > stat.mzxid);
}

#[tokio::test]
async fn refusals_have_their_kinds() {
    let (_server, client) = setup().await;
    client.create("/a", b"", NodeKind::Ephemeral).await.unwrap();
    put(&client, "/p", b"").await;
    put(&client, "/p/q", b"").await;
    let persistent = NodeKind::Persistent;
    let kind = |result: roo_client::Result<roo_client::Created>| result.unwrap_err().kind().clone();
    for (path, expected) in [
        ("/a", ErrorKind::NodeExists),
        ("/x/y", ErrorKind::NoNode),
        ("/a/b", ErrorKind::NoChildrenForEphemerals),
    ] {
        assert_eq!(kind(client.create(path, b"", persistent).await), expected);
    }
    let nobody = CreateOptions::new(persistent, Vec::new());
    assert_eq!(
        kind(client.create("/b", b"", nobody).await),
        ErrorKind::InvalidAcl
    );
    let for_ever = NodeKind::PersistentTtl(Duration::ZERO);
    let refused = kind(client.create("/b", b"", for_ever).await);
    assert!(matches!(refused, ErrorKind::BadArguments(_)));
    assert_eq!(
        *client.delete("/p", Version::Any).await.unwrap_err().kind(),
        ErrorKind::NotEmpty
    );
    for path in ["", "a", "/a/", "//", "/a/../b", "/a\u{1}"] {
        let refused = client.get(path).await.unwrap_err();
        assert!(
            matches!(refused.kind(), ErrorKind::BadArguments(_)),
            "{path:?}"
        );
        assert!(!refused.to_string().contains('\u{1}'));
    }
}

#[tokio::test]
async fn too_large_nodes_are_refused_locally_and_the_connection_stays_open() {
    let (_server, client) = setup().await;
    let server_before = client.server();
    let large = vec![0; 0xf_ffff];
    let refused = create_error(&client, "/a", &large).await;
    assert!(matches!(
        refused.kind(),
        ErrorKind::TooLarge { bytes, limit: 0xf_ffff } if *bytes > large.len()
    ));
    assert!(!refused.outcome_unknown());
    let most = 0xf_ffff - 100;
    put(&client, "/a", &large[..most]).await;
    assert_eq!(client.get("/a").await.unwrap().data.len(), most);
    assert_eq!(client.server(), server_before);
}

#[tokio::test]
async fn a_too_large_reply_fails_only_its_call() {
    let server = Server::start();
    let options = Options::default().with_max_reply_bytes(1000);
    let client = server.client_with(options).await;
    put(&client, "/a", vec![7; 5000]).await;
    let (large, small) = tokio::join!(client.get("/a"), client.exists("/a"));
    let refused = large.unwrap_err();
    assert!(
        matches!(refused.kind(), ErrorKind::TooLarge { limit: 1000, .. }),
        "{refused}"
    );
    assert!(!refused.outcome_unknown());
    assert_eq!(small.unwrap().unwrap().data_length, 5000);
}

#[tokio::test]
async fn a_multi_does_everything_or_nothing() {
    let (_server, client) = setup().await;
    let ops = Multi::new()
        .create("/m", "1", NodeKind::Persistent)
        .create("/m/s-", "", NodeKind::EphemeralSequential)
        .set("/m", "2", 0)
        .check("/m", 1)
        .create("/gone", "", NodeKind::Container)
        .delete("/gone", Version::Any);
    let results = client.multi(ops).await.unwrap();
    let [
        OpResult::Created(first),
        OpResult::Created(second),
        OpResult::Set(stat),
        OpResult::Checked,
        OpResult::Created(_),
        OpResult::Deleted,
    ] = results.as_slice()
    else {
        panic!("{results:?}");
    };
    assert_eq!(
        (first.path.as_str(), second.path.as_str()),
        ("/m", "/m/s-0000000000")
    );
    assert_eq!((first.zxid, stat.version), (second.zxid, 1));
    let ops = Multi::new()
        .set("/m", "3", 1)
        .create("/x/y", "", NodeKind::Persistent)
        .delete("/m", Version::Any);
    let error = client.multi(ops).await.unwrap_err();
    assert_eq!((error.failed_op(), error.path()), (Some(1), Some("/x/y")));
    assert_eq!(*error.kind(), ErrorKind::NoNode);
    let codes = [
        ErrorCode::OK,
        ErrorCode::NO_NODE,
        ErrorCode::RUNTIME_INCONSISTENCY,
    ];
    assert_eq!(error.op_codes(), codes);
    assert_eq!(client.get("/m").await.unwrap().data, "2");
    assert_eq!(client.multi(Multi::new()).await.unwrap(), []);
}

#[tokio::test]
async fn reads_in_a_multi_fail_individually() {
    let (_server, client) = setup().await;
    put(&client, "/m", "1").await;
    put(&client, "/m/c", "").await;
    let ops = MultiRead::new()
        .get("/m")
        .get("/x")
        .children("/m")
        .children("/m/c");
    let results = client.multi_read(ops).await.unwrap();
    assert!(matches!(&results[0], Ok(ReadResult::Node(node)) if node.data == "1"));
    let error = results[1].clone().unwrap_err();
    assert_eq!(
        (error.kind(), error.path()),
        (&ErrorKind::NoNode, Some("/x"))
    );
    assert_eq!(results[2], Ok(ReadResult::Children(vec!["c".into()])));
    assert_eq!(results[3], Ok(ReadResult::Children(Vec::new())));
}

#[tokio::test]
async fn identities_determine_permissions() {
    let server = Server::start();
    let options = Options::default().with_auth("digest", b"ann:secret".to_vec());
    let client = server.client_with(options).await;
    let mut ids: Vec<_> = client.who_am_i().await.unwrap();
    ids.sort();
    assert_eq!(
        (ids[0].scheme.as_str(), ids[0].id.as_str()),
        ("digest", "ann")
    );
    let own = CreateOptions::new(NodeKind::Persistent, acls::creator_all());
    client.create("/own", "x", own).await.unwrap();
    let (list, _) = client.acl("/own").await.unwrap();
    assert_eq!(list, [acls::digest("ann", "secret")]);
    let other = server.client().await;
    assert_eq!(
        *other.get("/own").await.unwrap_err().kind(),
        ErrorKind::NoAuth
    );
    other.add_auth("digest", "ann:secret").await.unwrap();
    assert_eq!(other.get("/own").await.unwrap().data, "x");
    let read_write = (Permissions::READ | Permissions::WRITE).bits();
    let list = [Acl::new(read_write, "world", "anyone")];
    assert_eq!(client.set_acl("/own", &list, 0).await.unwrap().aversion, 1);
    let refused = client
        .set_acl("/own", &list, Version::Any)
        .await
        .unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::NoAuth);
    let refused = other.add_auth("nonsense", "").await.unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::AuthFailed);
    assert!(refused.session_lost());
    assert!(other.get("/own").await.unwrap_err().session_lost());
}

#[tokio::test]
async fn only_missing_parents_get_the_given_acl() {
    let (_server, client) = setup().await;
    client.create_parents("/a/b").await.unwrap();
    let acl = [acls::ip("127.0.0.1")];
    let created = client.create_parents_with_acl("/a/b/c/d", &acl).await;
    created.unwrap();
    assert_eq!(client.acl("/a").await.unwrap().0, acls::open());
    for path in ["/a/b", "/a/b/c"] {
        assert_eq!(client.acl(path).await.unwrap().0, acl);
    }
}

#[tokio::test]
async fn parents_get_an_acl_that_forbids_children_despite_lost_connections() {
    let server = Server::start();
    let proxy = Proxy::start_for_clients(server.address).unwrap();
    let client = connect(&proxy.address.to_string(), Options::default()).await;
    for (top, fault) in [("/a", Fault::DropReply), ("/b", Fault::DropRequest)] {
        // The first create finds out that the session has no login.
        for op in [op_code::CREATE2, op_code::SET_ACL] {
            let mut count = 0;
            let lost = if op == op_code::CREATE2 { 2 } else { 1 };
            proxy.inject_by(move |sent| {
                count += usize::from(sent == op);
                (sent == op && count == lost).then_some(fault)
            });
            let (path, acl) = (format!("{top}{op}/child"), acls::read_only());
            client.create_parents_with_acl(&path, &acl).await.unwrap();
            assert_eq!(client.acl(&format!("{top}{op}")).await.unwrap().0, acl);
        }
    }
    assert_eq!(proxy.dropped(), 4);
}

#[tokio::test]
async fn the_parents_of_a_recipe_get_its_acl() {
    let (_server, client) = setup().await;
    let acl = vec![acls::ip("127.0.0.1")];
    let options = ContenderOptions::default().with_acl(acl.clone());
    let lock = Lock::with_options(&client, "/a/b/lock", options);
    let _guard = lock.acquire().await.unwrap();
    for path in ["/a", "/a/b", "/a/b/lock"] {
        assert_eq!(client.acl(path).await.unwrap().0, acl, "{path}");
    }
}

#[tokio::test]
async fn paths_are_below_the_chroot() {
    let server = Server::start();
    let hosts = format!("{}/app/one", server.address);
    let client = connect(&hosts, Options::default()).await;
    let root = server.client().await;
    let error = create_error(&client, "/a", b"").await;
    assert_eq!(*error.kind(), ErrorKind::NoNode);
    assert!(error.to_string().contains("/app/one"), "{error}");
    client.create_parents("/a/b/c").await.unwrap();
    assert_eq!(
        root.exists("/app/one/a/b")
            .await
            .unwrap()
            .unwrap()
            .num_children,
        0
    );
    client.create_parents("/a/b/c").await.unwrap();
    let created = create(&client, "/a/b/c", NodeKind::Ephemeral).await;
    assert_eq!(created.path, "/a/b/c");
    assert_eq!(client.ephemerals("/").await.unwrap(), ["/a/b/c"]);
    assert_eq!(client.children("/").await.unwrap().names, ["a"]);
    let results = client.multi(Multi::new().create("/m", "", NodeKind::PersistentSequential));
    assert!(matches!(
        &results.await.unwrap()[0],
        OpResult::Created(created) if created.path == "/m0000000001"
    ));
    assert!(client.config().await.is_ok());
    assert_eq!(client.chroot(), "/app/one");
}

#[tokio::test]
async fn the_root_of_a_chroot_is_never_deleted() {
    let (_server, root) = setup().await;
    let client = root.with_chroot("/app").unwrap();
    client.create_parents("/zookeeper/a").await.unwrap();
    let refused = client.delete_at_once("/", 10).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::BAD_ARGUMENTS);
    assert_eq!(client.delete_all("/").await.unwrap(), 1);
    assert_eq!(client.delete_all("/").await.unwrap(), 0);
    let revision = Revision::of_data(&client.exists("/").await.unwrap().unwrap());
    for refused in [
        client.delete("/", Version::Any).await,
        client.delete_if("/", revision).await,
    ] {
        assert_eq!(refused.unwrap_err().code(), ErrorCode::BAD_ARGUMENTS);
    }
    assert_eq!(root.exists("/app").await.unwrap().unwrap().num_children, 0);
}

#[tokio::test]
async fn views_of_a_session_see_paths_below_their_own_chroots() {
    let server = Server::start();
    let root = server.client().await;
    let outer = root.with_chroot("/").unwrap().with_chroot("/a").unwrap();
    let inner = outer.with_chroot("/b").unwrap();
    assert!(outer.with_chroot("/..").is_err());
    inner.create_parents("/c").await.unwrap();
    let mut watches = Vec::new();
    for (view, path) in [(&root, "/a/b/c"), (&outer, "/b/c"), (&inner, "/c")] {
        watches.push((view.exists_and_watch(path).await.unwrap().1, path));
    }
    assert_eq!(create(&inner, "/c", NodeKind::Ephemeral).await.path, "/c");
    drop(inner);
    for (watch, path) in watches {
        assert_eq!(watch.await.unwrap().path, path);
    }
    assert_eq!(root.ephemerals("/").await.unwrap(), ["/a/b/c"]);
}

#[tokio::test]
async fn a_whole_subtree_is_deleted() {
    let (_server, client) = setup().await;
    put(&client, "/t", "").await;
    for at in 0..30 {
        let parent = format!("/t/{at}");
        put(&client, &parent, "").await;
        let children = (0..50).fold(Multi::new(), |multi, child| {
            multi.create(&format!("{parent}/{child}"), "", NodeKind::Persistent)
        });
        client.multi(children).await.unwrap();
    }
    assert_eq!(client.delete_all("/t").await.unwrap(), 1531);
    let error = client.delete_all("/t").await.unwrap_err();
    assert_eq!(
        (error.kind(), error.path()),
        (&ErrorKind::NoNode, Some("/t"))
    );
    put(&client, "/u", "").await;
    assert_eq!(client.delete_all("/").await.unwrap(), 1);
    assert_eq!(client.children("/").await.unwrap().names, ["zookeeper"]);
}

#[tokio::test]
async fn a_subtree_that_grows_while_it_is_deleted_goes_too() {
    let server = Server::start();
    let (client, other) = (server.client().await, server.client().await);
    put(&client, "/t", "").await;
    let grow = async {
        let mut made = 0;
        while other
            .create("/t/n", "", NodeKind::PersistentSequential)
            .await
            .is_ok()
        {
            made += 1;
            if made == 20 {
                return;
            }
        }
    };
    let (_, deleted) = tokio::join!(grow, client.delete_all("/t"));
    assert!(deleted.unwrap() >= 1);
    let is_gone = client.exists("/t").await.unwrap().is_none();
    assert!(is_gone);
}

#[tokio::test]
async fn quotas_are_set_measured_enforced_and_removed() {
    let (_server, client) = setup().await;
    put(&client, "/q", "").await;
    put(&client, "/q/c", "123").await;
    assert_eq!(client.quota("/q").await.unwrap(), None);
    let mut quota = Quota::default();
    quota.bytes = Some(100);
    quota.hard_nodes = Some(2);
    client.set_quota("/q", quota).await.unwrap();
    let status = client.quota("/q").await.unwrap().unwrap();
    assert_eq!((status.limits, status.nodes, status.bytes), (quota, 2, 3));
    let refused = create_error(&client, "/q/d", "").await;
    assert_eq!(*refused.kind(), ErrorKind::QuotaExceeded);
    let refused = client.set_quota("/q/c", quota).await.unwrap_err();
    assert!(
        refused.to_string().contains("/q already has a quota"),
        "{refused}"
    );
    let mut wider = Quota::default();
    wider.hard_nodes = Some(3);
    client.set_quota("/q", wider).await.unwrap();
    put(&client, "/q/d", "").await;
    client.delete_quota("/q").await.unwrap();
    assert_eq!(client.quota("/q").await.unwrap(), None);
    let gone = client.delete_quota("/q").await.unwrap_err();
    assert_eq!(*gone.kind(), ErrorKind::NoNode);
    assert_eq!(
        client.children("/zookeeper/quota").await.unwrap().names,
        [""; 0]
    );
}

#[tokio::test]
async fn disabled_features_are_reported() {
    let (_server, client) = setup().await;
    let change = roo_client::Reconfig::Incremental {
        joining: String::new(),
        leaving: "3".into(),
    };
    let error = client.reconfig(change, None).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::ReconfigDisabled);
}

#[tokio::test]
async fn the_first_steps_of_the_example_work() {
    let server = Server::start();
    crate::first_steps::run(&server.address.to_string())
        .await
        .unwrap();
}

#[tokio::test]
async fn children_come_with_their_data_from_every_server() {
    for extensions in [true, false] {
        let server = Server::with(|config| config.keeper_extensions = extensions);
        let client = connect(&format!("{}/base", server.address), Options::default()).await;
        client.create_parents("/a/b").await.unwrap();
        for name in ["x", "y"] {
            let path = format!("/a/{name}");
            client
                .create_if_missing(&path, name, NodeKind::Persistent)
                .await
                .unwrap();
            client
                .create_if_missing(&path, "other", NodeKind::Persistent)
                .await
                .unwrap();
        }
        let mut nodes = client.children_with_data("/a").await.unwrap();
        nodes.sort_by(|a, b| a.0.cmp(&b.0));
        let shown: Vec<_> = nodes
            .iter()
            .map(|(name, node)| (name.as_str(), &*node.data))
            .collect();
        assert_eq!(shown, [("x", b"x".as_ref()), ("y", b"y".as_ref())]);
        assert_eq!(nodes[0].1, client.get("/a/x").await.unwrap());
        let error = client.children_with_data("/none").await.unwrap_err();
        assert_eq!(
            (error.kind(), error.operation()),
            (&ErrorKind::NoNode, "children_with_data")
        );
        // On a connection with extensions, a multi-read has another form.
        let reads = client
            .multi_read(MultiRead::new().get("/none").get("/a/x"))
            .await
            .unwrap();
        assert_eq!(*reads[0].as_ref().unwrap_err().kind(), ErrorKind::NoNode);
        assert!(matches!(&reads[1], Ok(ReadResult::Node(node)) if *node.data == *b"x"));
        let deleted = client.delete_at_once("/a", 3).await;
        if extensions {
            deleted.unwrap();
            assert_eq!(client.exists("/a").await.unwrap(), None);
            client.delete_at_once("/a", 3).await.unwrap();
        } else {
            assert_eq!(*deleted.unwrap_err().kind(), ErrorKind::Unimplemented);
        }
    }
}

#[tokio::test]
async fn children_are_listed_in_pages() {
    let (_server, client) = setup().await;
    put(&client, "/a", "").await;
    assert_eq!(
        client.children_page("/a", b"", 10).await.unwrap().names,
        [""; 0]
    );
    for name in ["/a/z", "/a/y", "/a/x"] {
        put(&client, name, "").await;
    }
    let first = client.children_page("/a", b"", 2).await.unwrap();
    assert_eq!(
        (first.names, first.has_more),
        (vec!["z".into(), "y".into()], true)
    );
    assert_eq!(first.stat.num_children, 3);
    client.delete("/a/y", Version::Any).await.unwrap();
    let second = client.children_page("/a", &first.position, 2).await;
    let second = second.unwrap();
    assert_eq!((second.names, second.has_more), (vec!["x".into()], false));
    let error = client.children_page("/none", b"", 2).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NoNode);
    // More than fit into the requests of a stream.
    for batch in 0..6 {
        let multi = (0..1_000).fold(Multi::new(), |multi, number| {
            multi.create(&format!("/a/{batch}-{number}"), "", NodeKind::Persistent)
        });
        client.multi(multi).await.unwrap();
    }
    let names: Vec<String> = client.children_stream("/a").try_collect().await.unwrap();
    let names: HashSet<_> = names.into_iter().collect();
    let all = client.children("/a").await.unwrap().names;
    assert_eq!(names, all.into_iter().collect());
    assert_eq!(names.len(), 6_002);
}

#[tokio::test]
async fn a_server_without_pages_lists_all_children_at_once() {
    // It has no nodes.
    let server = FakeServer::start().await;
    let options = Options::default().with_read_only(true);
    let client = connect(&server.address.to_string(), options).await;
    let error = client.children_page("/a", b"", 10).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::Unimplemented);
    let names: Result<Vec<String>, _> = client.children_stream("/a").try_collect().await;
    let error = names.unwrap_err();
    assert_eq!(
        (error.kind(), error.operation()),
        (&ErrorKind::NoNode, "children")
    );
}

#[test]
fn revisions_and_positions_are_parsed_from_their_text() {
    let (revision, position) = ("1a-2b-3", "0x100000002-5c1e07a49be2d310");
    assert_eq!(revision.parse::<Revision>().unwrap().to_string(), revision);
    assert_eq!(position.parse::<Position>().unwrap().to_string(), position);
    assert!(position.parse::<Revision>().is_err());
    assert!(revision.parse::<Position>().is_err());
}

#[tokio::test]
async fn a_conditional_change_of_an_acl_misses_a_node_that_is_recreated_after_the_check() {
    let server = Server::start();
    let proxy = Proxy::start_for_clients(server.address).unwrap();
    let client = connect(&proxy.address.to_string(), Options::default()).await;
    let created = create(&client, "/a", NodeKind::Persistent).await;
    let mut other = Some(Session::open_soon(server.address).unwrap());
    proxy.inject_by(move |op| {
        let mut other = other.take_if(|_| op == op_code::SET_ACL)?;
        let delete = roo_testkit::wire::delete("/a");
        other.call_ok("delete", op_code::DELETE, &delete).unwrap();
        other.create("/a", b"").unwrap();
        None
    });
    let change = async |stat| {
        let revision = Revision::of_acl(&stat);
        client.set_acl_if("/a", &acls::read_only(), revision).await
    };
    let refused = change(created.stat).await.unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::BadVersion);
    let (acl, stat) = client.acl("/a").await.unwrap();
    assert_eq!(acl, acls::open());
    assert_eq!(change(stat).await.unwrap().aversion, 1);
}
