//! Rows that are compared with etcd, which has a load generator of its own.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use roo_testkit::servers::{output_of, root};

use super::figures::Figures;
use super::servers::{Kind, Server};
use super::{BenchArgs, Run, load};

/// A row, the number of servers, and the workload.
type Row = (&'static str, usize, &'static str);

const ROWS: [Row; 4] = [
    ("etcd-put", 1, "write"),
    ("etcd-get", 1, "read"),
    ("ensemble-etcd-put", 3, "write"),
    ("ensemble-etcd-get", 3, "read"),
];
pub(super) const NAMES: &[&str] = &[ROWS[0].0, ROWS[1].0, ROWS[2].0, ROWS[3].0];

/// The program of `tests/performance/etcd`.
pub(super) fn program(args: &BenchArgs) -> PathBuf {
    args.out.join("etcd-bench")
}

/// Builds it with Go.
pub(super) fn build(args: &BenchArgs) -> Result<PathBuf> {
    let program = std::path::absolute(program(args))?;
    let mut go = Command::new("go");
    go.args(["build", "-o"]).arg(&program).arg(".");
    output_of(go.current_dir(root().join("tests/performance/etcd")))?;
    Ok(program)
}

/// Writes and linearizable reads.
pub(super) fn measure(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    for count in [1, 3] {
        let rows: Vec<&Row> = ROWS
            .iter()
            .filter(|(row, servers, ..)| *servers == count && run.wants(row))
            .collect();
        if rows.is_empty() {
            continue;
        }
        let server = Server::start(run.args, kind, count, &["readMode=quorum"])?;
        for (row, _, what) in rows {
            let options = format!("{what} -c 50 -d 10 -t {}", run.args.seconds());
            load::run(run.args, &server, &options)?.record(row, kind, figures)?;
        }
    }
    Ok(())
}
