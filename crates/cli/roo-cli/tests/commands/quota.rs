//! `roo quota` and `roo client limits`.

use roo_testkit::text::assert_contains;
use serde_json::{Value, json};

use crate::interface::assert_fields;
use crate::support::{Fixture, args};

const LINES: &str = "clientLimit.local=requestsPerSecond=1000000 for ip:127.0.0.0/8";

fn json(fixture: &Fixture, words: &[&str]) -> Value {
    serde_json::from_str(&fixture.ok(words).out).unwrap()
}

#[test]
fn an_operator_limits_an_application_and_sees_what_it_uses() {
    let fixture = Fixture::new(LINES);
    fixture.ok(&["create", "/app"]);
    fixture.ok(&["quota", "set", "/app", "--nodes", "2", "--size", "1K"]);
    fixture.ok(&args("quota set /app --ephemerals 1 --watches 0"));
    fixture.ok(&["create", "/app/a", "12345"]);
    fixture.fails(&["create", "/app/b"], 1, "this would exceed a hard quota");
    let quotas = json(&fixture, &["quota", "list", "--json"]);
    let limits = json!({
        "nodes": 2,
        "size": 1024,
        "soft_nodes": null,
        "soft_size": null,
        "ephemerals": 1,
        "requests_per_second": null,
        "bytes_per_second": null,
        "watches": 0,
    });
    assert_eq!(
        quotas,
        json!([{ "path": "/app", "nodes": 2, "size": 5, "limits": limits }])
    );
    // zkCli's commands keep the other limits.
    fixture.ok(&["setquota", "-n", "7", "/app"]);
    let list = fixture.ok(&["quota", "list", "/app"]).out;
    assert_contains(&list, "2 of 2");
    assert_contains(&list, "5 of 1024");

    let tenants = json(&fixture, &["client", "limits", "--json"]);
    assert_fields("client limits", &tenants.to_string());
    let found = |name: &str| {
        let mut tenants = tenants.as_array().unwrap().iter();
        let found = tenants.find(|tenant| tenant["name"] == name);
        found.unwrap_or_else(|| panic!("{name} is not in {tenants:?}"))
    };
    assert_eq!(found("local")["client"], "ip:127.0.0.0/8");
    assert!(found("local")["requests"].as_u64() > found("/app")["requests"].as_u64());
    assert_eq!(found("/app")["max_watches"], 0);
    let table = fixture.ok(&["client", "limits"]).out;
    assert_contains(&table, "/app");
    assert_contains(&table, "(1000000)");

    fixture.ok(&["quota", "set", "/app", "--nodes", "none"]);
    fixture.ok(&["create", "/app/b"]);
    fixture.ok(&["quota", "delete", "/app"]);
    assert_eq!(json(&fixture, &["quota", "list", "--json"]), json!([]));
    fixture.fails(&["quota", "delete", "/app"], 1, "/app has no quota");
}

#[test]
fn inherited_limits_stay_as_they_were_also_in_copies_and_after_a_restart() {
    let mut fixture = Fixture::new("");
    for line in ["create /app", "setquota -N 2 /app", "setquota -B 1 /app"] {
        fixture.ok(&args(line));
    }
    fixture.ok(&args("create /app/a 12345"));
    fixture.ok(&args("create /app/b 12345"));
    let list = fixture.ok(&args("quota list"));
    list.assert_err("/app: limits from setquota or an older version have no effect");
    fixture.ok(&args("quota set /app --nodes 4"));
    fixture.ok(&args("cp -r /app /copy"));
    fixture.kill();
    fixture.start();
    for top in ["/app", "/copy"] {
        fixture.ok(&["create", &format!("{top}/c"), "12345"]);
        fixture.fails(&["create", &format!("{top}/d")], 1, "exceed a hard quota");
    }
    assert_eq!(fixture.ok(&args("quota set /app --size 1K")).err, "");
}

#[test]
fn only_those_who_administer_a_subtree_can_limit_it() {
    let fixture = Fixture::new("");
    fixture.ok(&args(
        "--auth digest:ann:x create /app v world:anyone:r,auth::cdrwa",
    ));
    fixture.fails(
        &args("quota set /app --nodes 0"),
        1,
        "to administer (a) /app",
    );
    fixture.ok(&args("--auth digest:ann:x quota set /app --nodes 1"));
    let as_operator = |line: &str| fixture.ok(&args(&format!("--auth digest:op:x {line}")));
    as_operator("setAcl -R /zookeeper/quota world:anyone:r,auth::cdrwa");
    as_operator("quota set /app --nodes 2");
    as_operator("quota delete /app");
    as_operator("quota set /app --nodes 3");
}

#[test]
fn only_those_who_administer_a_subtree_can_lift_its_limits() {
    let fixture = Fixture::new("");
    let as_ann = |line: &str| fixture.ok(&args(&format!("--auth digest:ann:x {line}")));
    as_ann("create /app v world:anyone:cdrw,auth::cdrwa");
    as_ann("quota set /app --nodes 2");
    fixture.fails(&args("quota delete /app"), 1, "to administer (a) /app");
    fixture.ok(&args("create /app/a"));
    fixture.ok(&args("create /zookeeper/quota/app/a"));
    for line in [
        "quota set /app --nodes none",
        "delete /zookeeper/quota/app/zookeeper_stats",
        "create /zookeeper/quota/app/a/zookeeper_limits count=9",
    ] {
        fixture.fails(&args(line), 1, "permission denied");
    }
    fixture.fails(&args("create /app/a/b"), 1, "exceed a hard quota");
    as_ann("quota delete /app");
    fixture.ok(&args("create /app/a/b"));
}

#[test]
fn a_limit_that_no_server_would_keep_track_of_is_refused() {
    let fixture = Fixture::new("maxTenantSubtrees=1\n");
    for line in ["create /a", "create /b", "quota set /b --watches 1"] {
        fixture.ok(&args(line));
    }
    fixture.fails(&args("quota set /a --watches 1"), 1, "maxTenantSubtrees");
    for line in [
        "quota set /b --watches 2",
        "quota set /a --nodes 1",
        "quota delete /b",
        "quota set /a --watches 1",
    ] {
        fixture.ok(&args(line));
    }
}

#[test]
fn mistakes_in_limits_are_refused_before_anything_changes() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "/app"]);
    for words in [
        &["quota", "set", "/app"][..],
        &["quota", "set", "/app", "--nodes", "many"],
        &["quota", "set", "/app", "--requests-per-second", "0"],
    ] {
        assert_eq!(fixture.roo(words).code, Some(2), "{words:?}");
    }
    let missing = fixture.roo(&["quota", "set", "/missing", "--nodes", "1"]);
    missing.assert_code(1);
    assert_eq!(fixture.ok(&["quota", "list"]).out.lines().count(), 1);
}

#[test]
fn a_missing_quota_is_reported_as_json() {
    let fixture = Fixture::new(LINES);
    for command in ["listquota", "delquota"] {
        let output = fixture.ok(&[command, "--json", "/a"]);
        let object: Value = serde_json::from_str(&output.out).unwrap();
        assert!(object["path"] == "/a" && object["limits"].is_null());
    }
}

#[test]
fn a_quota_is_protected_like_the_others_and_cannot_be_nested() {
    let fixture = Fixture::new(LINES);
    for path in ["/a", "/a/b", "/a/b/c"] {
        fixture.ok(&["create", path]);
    }
    let acl = "world:anyone:r,ip:127.0.0.0/8:crwda";
    fixture.ok(&["setAcl", "-R", "/zookeeper/quota", acl]);
    fixture.ok(&["quota", "set", "/a/b", "--nodes", "9"]);
    fixture.ok(&["create", "/z"]);
    fixture.ok(&["setquota", "-n", "9", "/z"]);
    let acl_of = |path: &str| fixture.ok(&["getAcl", path]).out;
    for below in [
        "a",
        "a/b",
        "a/b/zookeeper_limits",
        "a/b/zookeeper_stats",
        "z/zookeeper_limits",
    ] {
        let path = format!("/zookeeper/quota/{below}");
        assert_eq!(acl_of(&path), acl_of("/zookeeper/quota"), "{path}");
    }
    for path in ["/a", "/a/b/c"] {
        let nested = fixture.roo(&["quota", "set", path, "--nodes", "9"]);
        assert!(
            nested.code != Some(0) && nested.err.contains("/a/b"),
            "{nested:?}"
        );
    }
}

#[test]
fn an_operator_learns_that_memory_is_full_and_makes_room() {
    let fixture = Fixture::new("memoryLimitBytes=20M");
    fixture.ok(&["create", "/leak"]);
    // Together, the names are too long for one reply.
    let path = format!("/leak/{}", "n".repeat(120_000));
    let mut creates = (0..100).map(|_| fixture.roo(&["create", "-s", &path]));
    creates
        .find(|it| it.code != Some(0))
        .unwrap()
        .assert_err("memory");
    fixture
        .roo(&["doctor"])
        .assert_out("of the 9.7 MiB allowed; for more room, set memoryLimitBytes=205M");
    fixture.ok(&["du", "/"]).assert_out("/leak");
    fixture.ok(&["deleteall", "/leak"]);
    assert!(!fixture.roo(&["doctor"]).out.contains("their limit"));
}

#[test]
fn soft_limits_are_listed_with_or_without_hard_ones() {
    let fixture = Fixture::new("");
    for line in [
        "create /app 12345",
        "setquota -n 7 /app",
        "setquota -b 3 /app",
        "quota set /app --nodes 9",
    ] {
        fixture.ok(&args(line));
    }
    let list = fixture.ok(&args("quota list"));
    list.assert_out("1 of 9 (soft 7)").assert_out(" 5 (soft 3)");
    let limits = &json(&fixture, &args("quota list --json"))[0]["limits"];
    let shown = ["nodes", "size", "soft_nodes", "soft_size"].map(|it| limits[it].as_i64());
    assert_eq!(shown, [Some(9), None, Some(7), Some(3)]);
}
