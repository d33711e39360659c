//! `e2e disk-faults`: damages one file of one of three servers, for every file and every fault,
//! and judges from outside what happens to the acknowledged writes.
//!
//! `cell` lists the cases, `damage` causes their faults, `trial` runs one, and `table` keeps the
//! results in the book.

mod cell;
mod damage;
mod table;
mod trial;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::disk::failing_library;
use roo_testkit::servers::Kind;

use crate::scenario::{in_work_dir_or_keep, run_jobs};
use cell::Cell;
use trial::{Outcome, Trial};

/// Arguments of `e2e disk-faults`.
#[derive(Args, Debug)]
pub(crate) struct DiskFaultsArgs {
    /// Test Apache ZooKeeper instead of RooKeeper; any outcome is accepted
    #[arg(long)]
    apache: bool,
    /// Run only a sample that has every file and every fault
    #[arg(long)]
    sample: bool,
    /// Run only the cells whose name contains one of these texts
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Number of cells to run at the same time
    #[arg(long, default_value_t = 4)]
    jobs: usize,
    /// Write the outcomes to the table in the book
    #[arg(long)]
    update: bool,
    /// Keep the logs and data directories of successful cells, too
    #[arg(long)]
    keep: bool,
}

impl DiskFaultsArgs {
    const fn kind(&self) -> Kind {
        if self.apache { Kind::Apache } else { Kind::Roo }
    }

    fn cells(&self) -> Vec<Cell> {
        let mut cells = if self.sample {
            Cell::sample()
        } else {
            Cell::all()
        };
        let is_chosen = |name: String| self.only.iter().any(|text| name.contains(text));
        cells.retain(|cell| self.only.is_empty() || is_chosen(cell.to_string()));
        cells.retain(|cell| !self.apache || cell.file.is_in_apache());
        cells
    }
}

/// Runs the test.
pub(crate) fn run(args: &DiskFaultsArgs) -> Result<()> {
    let cells = args.cells();
    ensure!(!cells.is_empty(), "no cell has such a name");
    in_work_dir_or_keep("disk-faults", args.keep, |dir| {
        let library = failing_library(dir)?;
        run_jobs(&cells, args.jobs, |cell| {
            run_cell(args, *cell, &dir.join(cell.to_string()), &library).context(cell.to_string())
        })?;
        println!("{} cells", cells.len());
        Ok(())
    })
}

fn run_cell(args: &DiskFaultsArgs, cell: Cell, dir: &Path, library: &Path) -> Result<()> {
    let began = Instant::now();
    let (outcome, events) = Trial::new(args.kind(), cell, dir)?.run(library)?;
    let seconds = began.elapsed().as_secs_f64();
    let name = cell.to_string();
    println!("{name:<50} {seconds:>5.1} s  {outcome}: {events}");
    if args.update {
        table::update(args.apache, cell, outcome)?;
    }
    // `myid` is configuration: no server can know what it should contain.
    let may_refuse = cell.file == cell::File::MyId && outcome == Outcome::NeedsOperator;
    ensure!(
        args.apache || may_refuse || outcome == Outcome::Correct,
        "{outcome}"
    );
    Ok(())
}
