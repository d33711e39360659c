//! New parents get the ACL of the node that they are created for.

use crate::support::{Fixture, args};

const LOGIN: &str = "--auth=digest:u:p";
const USER: &str = "digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";

fn acl(fixture: &Fixture, path: &str) -> String {
    fixture.ok(&[LOGIN, "getAcl", path]).out
}

#[test]
fn new_parents_get_the_acl_even_if_it_forbids_creating_children() {
    let fixture = Fixture::new("");
    let open = acl(&fixture, "/");
    let lists = [
        format!("{USER}:cdrwa"),
        format!("{USER}:r"),
        "world:anyone:r".to_owned(),
    ];
    for (number, list) in lists.iter().enumerate() {
        for (who, login) in [("user", &[LOGIN][..]), ("anonymous", &[])] {
            let top = format!("/{who}-{number}");
            fixture.ok(&["create", &top]);
            let node = format!("{top}/ads/db/password");
            fixture.ok(&[login, &["create", "-p", &node, "x", list]].concat());
            for parent in ["ads", "ads/db"] {
                let parent = format!("{top}/{parent}");
                assert_eq!(acl(&fixture, &parent), acl(&fixture, &node), "{parent}");
            }
            assert_eq!(acl(&fixture, &top), open);
        }
    }
}

#[test]
fn a_sequential_node_without_a_name_gets_its_parents() {
    let fixture = Fixture::new("");
    let created = fixture.ok(&args("create -p -s /a/b/ x world:anyone:r"));
    created.assert_err("Created /a/b/0000000000");
}

#[test]
fn a_failed_create_leaves_no_open_parents() {
    let fixture = Fixture::new("");
    let invalid = args("create -p /invalid/a x auth::r");
    fixture.fails(&invalid, 1, "the server rejects the ACL");
    fixture.ok(&args("ls /")).assert_out("[zookeeper]");
    let unsupported = args("create -p -t 1000 /ttl/a x world:anyone:r");
    fixture.fails(&unsupported, 1, "does not support -t");
    assert_eq!(acl(&fixture, "/ttl"), "'world,'anyone\n: r\n");
}

#[test]
fn an_open_parent_below_a_protected_one_can_be_used() {
    let fixture = Fixture::new("");
    fixture.ok(&[LOGIN, "create", "/a", "", "auth::cdrwa"]);
    fixture.ok(&[LOGIN, "create", "/a/inbox"]);
    fixture.ok(&args("create -p /a/inbox/b"));
    fixture.fails(
        &args("create -p /a/other/b"),
        1,
        "the ACL of the nearest node above /a/other/b",
    );
}

#[test]
fn the_parents_of_an_import_get_the_acl_of_its_top_node() {
    let fixture = Fixture::new("");
    for (name, list) in [("own", "auth::cdrwa"), ("read", "world:anyone:r")] {
        let node = format!("/{name}");
        fixture.ok(&[LOGIN, "create", &node, "x", list]);
        fixture.ok(&[LOGIN, "export", &node, name]);
        fixture.ok(&[LOGIN, "import", name, &format!("/to-{name}/b/c")]);
        for below in ["", "/b", "/b/c"] {
            let copy = acl(&fixture, &format!("/to-{name}{below}"));
            assert_eq!(copy, acl(&fixture, &node), "{name}{below}");
        }
    }
}
