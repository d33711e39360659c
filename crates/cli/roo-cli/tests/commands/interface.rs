//! The lists in `interface/` of what scripts may rely on. They come from what the program prints in
//! other tests. `cargo xtask gen interface` rewrites them, and `cargo xtask tidy` looks for removals.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use roo_testkit::http::exchange;
use roo_testkit::servers::free_port;
use serde_json::Value;

use crate::support::process::{Server, configured, server_command};

/// How the lines end whose fields' contents aren't listed. `ids.txt` has those of `fields`, and
/// `roo status` those of `status`. The others depend on the moment or on the input.
const NOT_ENTERED: &[&str] = &[
    ".fields",
    ": status",
    ".vote",
    ".waiting",
    "trial: settings",
    "coverage.identities",
    "coverage.node_kinds",
    "coverage.operations",
];

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("interface")
        .join(name)
}

/// Compares a list with its file.
pub(crate) fn assert_listed(name: &str, text: &str) {
    expect_test::expect_file![file(name)].assert_eq(text);
}

/// A line with a command, and the options and possible values in its help.
pub(crate) fn options_line(command: &str, help: &str) -> String {
    let mut words = BTreeSet::new();
    // A description that continues in the next line is indented further.
    let rows = help
        .lines()
        .filter_map(|it| it.strip_prefix("      ").or_else(|| it.strip_prefix("  ")));
    for row in rows.filter(|it| it.starts_with('-')) {
        let names = row.split("  ").next().unwrap().split([',', ' ', '[']);
        words.extend(
            names
                .filter(|it| it.starts_with('-'))
                .map(|it| it.trim_end_matches('.')),
        );
    }
    let flat = Vec::from_iter(help.split_whitespace()).join(" ");
    for values in flat.split("[possible values: ").skip(1) {
        words.extend(values.split(']').next().unwrap().split(", "));
    }
    format!("{command}: {}\n", Vec::from_iter(words).join(" "))
}

/// The fields that commands have printed, as lines such as `roo stat: stat.czxid`.
#[derive(Default)]
pub(crate) struct JsonFields(BTreeSet<String>);

impl JsonFields {
    pub(crate) fn add(&mut self, command: &str, values: &[Value]) {
        for value in values {
            self.add_below(&format!("roo {command}: "), value);
        }
    }

    fn add_below(&mut self, prefix: &str, value: &Value) {
        for item in value.as_array().into_iter().flatten() {
            self.add_below(prefix, item);
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            let line = format!("{prefix}{name}");
            if !NOT_ENTERED.iter().any(|it| line.ends_with(it)) {
                self.add_below(&format!("{line}."), field);
            }
            self.0.insert(line + "\n");
        }
    }

    /// Fails if a field in the file wasn't printed. Others may have been: a full disk adds findings,
    /// for example.
    pub(crate) fn assert_printed(self, name: &str) {
        let listed = std::fs::read_to_string(file(name)).unwrap_or_default();
        let are_printed = listed.split_inclusive('\n').all(|it| self.0.contains(it));
        if !are_printed || std::env::var_os("UPDATE_EXPECT").is_some() {
            assert_listed(name, &String::from_iter(self.0));
        }
    }
}

/// Like [`JsonFields::assert_printed`], for a command that needs a test of its own to print anything.
/// `cargo xtask gen interface` must name that test.
pub(crate) fn assert_fields(command: &str, output: &str) {
    let values = serde_json::Deserializer::from_str(output).into_iter();
    let mut fields = JsonFields::default();
    fields.add(command, &Vec::from_iter(values.map(Result::unwrap)));
    fields.assert_printed(&format!("json-{}.txt", command.replace(' ', "-")));
}

#[test]
fn the_openapi_document_is_up_to_date() {
    let port = free_port().unwrap();
    let dir = configured(&format!(
        "admin.serverPort={port}\nadmin.api.enabled=true\n"
    ));
    let mut command = server_command(dir.path());
    command.env_remove("ROO_ADMIN_ENABLE_SERVER");
    let _server = Server::start(command);
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let response = exchange(stream, "GET", "/v1/openapi.json", "", b"");
    let document: Value = serde_json::from_str(response.text()).unwrap();
    assert_listed("openapi.json", &format!("{document:#}\n"));
}
