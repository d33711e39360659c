//! Where `roo bench` creates and deletes its nodes.

use crate::support::process::{roo, standalone};
use crate::support::{Fixture, Output, args};

#[test]
fn a_root_that_ends_with_a_slash_is_refused() {
    let fixture = Fixture::new("");
    for root in ["/", "/app/"] {
        let output = fixture.roo(&["bench", "read", "-n", "1", "--root", root]);
        output.assert_code(2).assert_err("such as /bench");
    }
}

#[test]
fn nodes_below_a_given_root_stay() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "/app", ""]);
    fixture.ok(&["create", "/app/config", "kept"]);
    fixture.ok(&args("bench create-ephemeral -c 1 -n 2 --root /app"));
    assert_eq!(fixture.ok(&["get", "/app/config"]).out, "kept\n");
}

#[test]
fn every_client_enters_and_leaves_every_barrier() {
    let fixture = Fixture::new("");
    // The second run finds the barriers of the first.
    for _ in 0..2 {
        let output = fixture.ok(&args("bench barriers -c 5 -n 3 --root /app --json"));
        assert!(output.out.contains("\"requests\":30,"), "{}", output.out);
        assert_eq!(fixture.ok(&["ls", "/app/b00000002"]).out, "[ready]\n");
    }
}

#[test]
fn create_delete_keeps_only_its_last_node() {
    let fixture = Fixture::new("");
    fixture.ok(&args("bench create-delete -c 1 -n 10 --root /app"));
    assert_eq!(fixture.ok(&["ls", "/app/c00000000"]).out, "[n00000009]\n");
}

#[test]
fn ycsb_d_inserts_keys_and_reads_only_existing_ones() {
    let fixture = Fixture::new("");
    let output = fixture.ok(&args("bench ycsb-d -c 4 -d 4 -n 500 --keys 2 --root /app"));
    assert!(output.out.contains("stale_reads: 0\n"), "{}", output.out);
    fixture.ok(&["stat", "/app/k/00000002"]);
}

#[test]
fn only_an_unoptimised_server_and_benchmark_warn_of_their_speed() {
    let (_dir, server) = standalone("");
    let mut bench = roo();
    bench.args(args("bench read -n 1 -c 1 --keys 1 -s"));
    let bench = Output::of(bench.arg(server.address.to_string()));
    for text in [&bench.assert_code(0).err, &server.stop().out] {
        let warnings = text.matches("unoptimised").count();
        assert_eq!(warnings, usize::from(cfg!(debug_assertions)), "{text}");
    }
}
