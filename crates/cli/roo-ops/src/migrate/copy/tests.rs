use roo_client::subtree::Entry;
use roo_client::{Acl, Client, CreateOptions, NodeKind, Options, Stat, Version, acls};
use roo_server::server::RunningServer;

use super::tree::{CopyPlan, Fingerprint};
use super::*;
use crate::migrate::tests::serve;

struct Sides {
    _dirs: [tempfile::TempDir; 2],
    servers: [RunningServer; 2],
    addresses: [String; 2],
}

impl Sides {
    fn start() -> Self {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let servers = [&dirs[0], &dirs[1]].map(|dir| serve(dir.path()));
        let addresses = servers
            .each_ref()
            .map(|server| server.address().unwrap().to_string());
        Self {
            _dirs: dirs,
            servers,
            addresses,
        }
    }

    async fn clients(&self) -> [Client; 2] {
        let [source, target] = &self.addresses;
        [
            Client::connect(source, Options::default()).await.unwrap(),
            Client::connect(target, Options::default()).await.unwrap(),
        ]
    }

    fn arguments(&self) -> CopyArguments {
        let [source, target] = self.addresses.clone();
        CopyArguments {
            source,
            target,
            once: true,
            delete: false,
            source_configuration: None,
            target_configuration: None,
        }
    }

    async fn copy(&self, delete: bool) -> Result<(), Failure> {
        let arguments = CopyArguments {
            delete,
            ..self.arguments()
        };
        run(
            arguments,
            ConnectArguments::default(),
            &mut Output::new(false),
        )
        .await
    }

    fn stop(self) {
        self.servers.into_iter().for_each(RunningServer::stop);
    }
}

async fn create(client: &Client, path: &str, data: &[u8]) {
    let created = client.create(path, data, NodeKind::Persistent).await;
    created.unwrap();
}

fn block_on(work: impl Future<Output = ()>) {
    roo_shell::connect::block_on(async {
        work.await;
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_copy_keeps_data_acls_versions_and_the_next_number() {
    let sides = Sides::start();
    block_on(async {
        let [source, target] = sides.clients().await;
        create(&source, "/a", b"0").await;
        for data in ["1", "2", "3"] {
            source.set("/a", data, Version::Any).await.unwrap();
        }
        let read_only: Vec<Acl> = acls::read_only();
        let options = CreateOptions::new(NodeKind::Persistent, read_only.clone());
        source.create("/a/b", b"", options).await.unwrap();
        let mut last: Option<String> = None;
        for _ in 0..3 {
            if let Some(last) = &last {
                source.delete(last, Version::Any).await.unwrap();
            }
            let kind = NodeKind::PersistentSequential;
            let created = source.create("/a/n-", b"", kind).await.unwrap();
            last = Some(created.path);
        }
        source
            .create("/live", b"", NodeKind::Ephemeral)
            .await
            .unwrap();

        sides.copy(false).await.unwrap();
        let copy = target.get("/a").await.unwrap();
        assert_eq!((&copy.data[..], copy.stat.version), (&b"3"[..], 3));
        assert_eq!(target.acl("/a/b").await.unwrap().0, read_only);
        assert_eq!(target.exists("/live").await.unwrap(), None);
        let kind = NodeKind::PersistentSequential;
        let [next, same] = [&source, &target].map(|side| side.create("/a/n-", b"", kind));
        assert_eq!(next.await.unwrap().path, same.await.unwrap().path);
    });
    sides.stop();
}

#[test]
fn other_nodes_of_the_target_are_only_deleted_if_asked() {
    let sides = Sides::start();
    block_on(async {
        let [source, target] = sides.clients().await;
        create(&source, "/a", b"new").await;
        // This copy has been changed more often than its original.
        create(&target, "/a", b"old").await;
        target.set("/a", b"older", Version::Any).await.unwrap();
        create(&target, "/other", b"").await;
        create(&target, "/other/child", b"").await;
        let refused = sides.copy(false).await.unwrap_err();
        assert!(
            refused.text.contains("/other") && refused.text.contains("--delete"),
            "{refused}"
        );
        assert_eq!(&target.get("/a").await.unwrap().data[..], b"older");

        sides.copy(true).await.unwrap();
        assert_eq!(target.exists("/other").await.unwrap(), None);
        let copy = target.get("/a").await.unwrap();
        assert_eq!((&copy.data[..], copy.stat.version), (&b"new"[..], 0));
    });
    sides.stop();
}

#[test]
fn a_copy_follows_changes() {
    let sides = Sides::start();
    block_on(async {
        let [source, target] = sides.clients().await;
        create(&source, "/a", b"").await;
        let arguments = CopyArguments {
            once: false,
            ..sides.arguments()
        };
        let changes = async {
            let (found, first) = target.exists_and_watch("/a").await.unwrap();
            if found.is_none() {
                first.await.unwrap();
            }
            let (_, created) = target.exists_and_watch("/a/b").await.unwrap();
            create(&source, "/a/b", b"x").await;
            created.await.unwrap();
            let (copied, deleted) = target.get_and_watch("/a/b").await.unwrap();
            assert_eq!(&copied.data[..], b"x");
            source.delete("/a/b", Version::Any).await.unwrap();
            deleted.await.unwrap();
        };
        let out = &mut Output::new(false);
        tokio::select! {
            ended = run(arguments, ConnectArguments::default(), out) => panic!("{ended:?}"),
            () = changes => {}
        }
    });
    sides.stop();
}

#[test]
fn a_tree_is_not_copied_into_itself() {
    let sides = Sides::start();
    block_on(async {
        let [source, _] = sides.clients().await;
        create(&source, "/x", b"").await;
        let [one, other] = &sides.addresses;
        // The same server has several names.
        let port = one.rsplit(':').next().unwrap();
        let same = format!("localhost:{port}");
        for (source, target, is_refused) in [
            (one.clone(), same.clone(), true),
            (one.clone(), format!("{same}/x/copy"), true),
            (format!("{one}/x"), same.clone(), true),
            (format!("{one}/x"), format!("{same}/xy"), false),
            (one.clone(), other.clone(), false),
        ] {
            let what = format!("{source} {target}");
            let arguments = CopyArguments {
                source,
                target,
                ..sides.arguments()
            };
            let copied = run(
                arguments,
                ConnectArguments::default(),
                &mut Output::new(false),
            )
            .await;
            let is_usage = copied.is_err_and(|failure| failure.exit == Exit::Usage);
            assert_eq!(is_usage, is_refused, "{what}");
        }
    });
    sides.stop();
}

#[test]
fn a_source_that_comes_back_without_data_deletes_nothing() {
    let sides = Sides::start();
    block_on(async {
        let [source, target] = sides.clients().await;
        create(&source, "/a", b"").await;
        let task = Task::new(sides.arguments(), &ConnectArguments::default()).unwrap();
        let task = Task {
            delete: true,
            ..task
        };
        let mut has_begun = false;
        task.attempt(&mut has_begun, &mut Output::new(false))
            .await
            .unwrap();
        source.delete("/a", Version::Any).await.unwrap();
        let refused = task
            .attempt(&mut has_begun, &mut Output::new(false))
            .await
            .unwrap_err();
        assert!(refused.text.contains("--delete"), "{refused}");
        assert!(target.exists("/a").await.unwrap().is_some());
    });
    sides.stop();
}

#[test]
fn versions_that_cannot_be_copied_are_reported() {
    let fingerprint = |version, children| {
        let stat = Stat {
            version,
            num_children: children,
            ..Stat::default()
        };
        let node = Entry {
            stat,
            ..Entry::default()
        };
        Fingerprint::of("/a", &node)
    };
    let change = |original, copy| CopyPlan::between(&original, Some(&copy));
    assert!(change(fingerprint(1, 0), fingerprint(2, 0)).create);
    let with_children = change(fingerprint(1, 1), fingerprint(2, 1));
    assert!(with_children.is_inexact && !with_children.is_needed());
    let far = change(fingerprint(i32::MAX, 0), fingerprint(0, 0));
    assert!(far.is_inexact && !far.is_needed());
    assert_eq!(change(fingerprint(9, 0), fingerprint(2, 0)).data_writes, 7);
}
