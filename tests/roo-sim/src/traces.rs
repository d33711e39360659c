//! Records runs for `cargo xtask spec --traces`, which validates them against the TLA+
//! specification. See docs/internals/specification.md.

use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use crate::options::Options;
use crate::run::storm_and_calm;
use crate::world::World;

/// Replaces the traces in `dir` with those of these seeds, and of runs with known bugs.
///
/// # Errors
/// If a file can't be written.
pub fn write(dir: &Path, seeds: impl Iterator<Item = u64>) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "trace") {
            fs::remove_file(path)?;
        }
    }
    for seed in seeds {
        let drawn = Options::draw(seed);
        // The specification has all faults of disks, but none of the other extras.
        let options = Options {
            rot: drawn.rot,
            wipes: drawn.wipes,
            transfers: drawn.transfers,
            are_marked_new: drawn.are_marked_new,
            ..drawn.plain()
        };
        fs::write(dir.join(format!("seed-{seed}.trace")), record(options))?;
    }
    #[cfg(feature = "injected-bugs")]
    write_bugs(dir)?;
    Ok(())
}

/// Writes runs that the simulator's own checks reject.
#[cfg(feature = "injected-bugs")]
fn write_bugs(dir: &Path) -> io::Result<()> {
    use crate::injected_bugs::{BugLocation, hunt, options};
    use roo_zab::injected_bugs::Bug;

    for bug in [Bug::Zk4646, Bug::VotesAfterDataLoss] {
        let place = BugLocation::Zab(bug);
        let found = hunt(place, None, 10_000);
        let (seed, _) = found.ok_or_else(|| io::Error::other(format!("no seed shows {bug:?}")))?;
        let options = Options {
            bug: Some(place),
            ..options(place, seed)
        };
        fs::write(dir.join(format!("bug-{bug:?}.trace")), record(options))?;
    }
    Ok(())
}

/// The steps of a run, one per line.
fn record(mut options: Options) -> String {
    options.is_traced = true;
    let mut world = World::new(options);
    storm_and_calm(&mut world);
    world.steps.iter().fold(String::new(), |mut text, step| {
        let _ = writeln!(text, "{step}");
        text
    })
}
