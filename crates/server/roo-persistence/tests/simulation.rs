//! Runs a few seeds of the simulator, so that `cargo test` checks whole ensembles with faults.
//! `cargo xtask sim` runs many more.

use roo_sim::options::Options;
use roo_sim::run::run;

#[test]
fn ensembles_with_faults_keep_every_invariant() {
    let (mut committed, mut crashes) = (0, 0);
    for seed in 1..=10 {
        let mut options = Options::draw(seed);
        options.duration_ms = 2_000;
        let verdict = run(options, false);
        assert_eq!(verdict.violation, None, "seed {seed}");
        committed += verdict.counts.committed;
        crashes += verdict.counts.crashes;
    }
    assert!(committed > 0 && crashes > 0, "{committed}, {crashes}");
}
