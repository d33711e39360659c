use super::fixture;

#[test]
fn many_processes_count_exactly() {
    let fixture = fixture();
    let words = ["counter", "/counters/a", "+1"];
    let all: Vec<_> = (0..10).map(|_| fixture.run(&words)).collect();
    let mut printed: Vec<i64> = all
        .into_iter()
        .map(|one| {
            let output = one.ended();
            output.assert_code(0);
            output.out.parse().unwrap()
        })
        .collect();
    printed.sort_unstable();
    assert_eq!(printed, (1..=10).collect::<Vec<i64>>());
    assert_eq!(fixture.ok(&["counter", "/counters/a"]).out, "10\n");
}

#[test]
fn counters_can_be_increased_set_and_read() {
    let fixture = fixture();
    assert_eq!(fixture.ok(&["counter", "/c"]).out, "0\n");
    assert_eq!(fixture.ok(&["counter", "/c", "=100"]).out, "100\n");
    assert_eq!(fixture.ok(&["counter", "/c", "-130"]).out, "-30\n");
    let json = fixture.ok(&["counter", "/c", "+1", "--json"]).out;
    assert_eq!(json, "{\"path\":\"/c\",\"value\":-29}\n");
    for _ in 0..2 {
        let once = [
            "counter", "/c", "+9", "--writer", "me", "--change", "order-1",
        ];
        assert_eq!(fixture.ok(&once).out, "-20\n");
    }
    fixture.ok(&["counter", "/c", "=9223372036854775807"]);
    fixture.fails(&["counter", "/c", "+1"], 1, "does not fit");
    fixture.ok(&["create", "/text", "abc"]);
    fixture.fails(&["counter", "/text", "+1"], 1, "not a counter");
    let words = ["counter", "/d", "+5", "--encoding", "decimal"];
    fixture.ok(&words);
    assert_eq!(fixture.ok(&["get", "/d"]).out, "5\n");
}

#[test]
fn a_value_that_may_have_another_encoding_is_neither_read_nor_changed() {
    let fixture = fixture();
    for (number, text) in ["12345678", "-1234567", "password", "1234567\n", "5"]
        .iter()
        .enumerate()
    {
        let path = format!("/{number}");
        fixture.ok(&["create", &path]);
        fixture.ok(&["set", &path, "--", text]);
        for change in [&["+1"][..], &["=1"], &[]] {
            fixture.fails(&[&["counter", &path], change].concat(), 1, "use --encoding");
        }
        assert_eq!(fixture.ok(&["get", &path]).out.trim(), text.trim());
    }
    assert_eq!(
        fixture
            .ok(&["counter", "/0", "+1", "--encoding=decimal"])
            .out,
        "12345679\n"
    );
}

#[test]
fn waiting_for_creation_value_and_deletion_of_a_node_works() {
    let fixture = fixture();
    let comes = fixture.run(&["wait-for", "/w"]);
    let green = fixture.run(&["wait-for", "/w", "--value", "green", "--json"]);
    fixture.ok(&["create", "/w", "red"]);
    assert_eq!(comes.ended().code, Some(0));
    let goes = fixture.run(&["wait-for", "/w", "--gone"]);
    fixture.ok(&["set", "/w", "green"]);
    let output = green.ended();
    output.assert_code(0);
    assert_eq!(output.out, "{\"path\":\"/w\",\"version\":1}");
    // If the condition already holds, the command doesn't wait.
    fixture.ok(&["wait-for", "/w", "--value", "green", "--timeout", "0"]);
    fixture.ok(&["delete", "/w"]);
    assert_eq!(goes.ended().code, Some(0));
    fixture.ok(&["wait-for", "/w", "--gone"]);
    for time in ["0", "50ms"] {
        for more in [&[] as &[&str], &["--value", "x"]] {
            let output = fixture.roo(&[&["wait-for", "/w", "--timeout", time], more].concat());
            output.refused(124, "wait-for /w: ");
        }
    }
    let output = fixture.roo(&["wait-for", "/", "--gone", "--timeout", "0", "--json"]);
    output.refused(124, "\"exit\":124");
}
