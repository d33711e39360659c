//! Gives the servers' metrics to `promtool`, to see which alerts would fire if they stayed as they are.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use roo_testkit::servers::{output_of, root};
use serde_json::{Value, json};

use super::answers::State;
use super::faults::Truth;
use super::site::Site;
use crate::scenario::roles::RECOVERY_WAIT;

/// Longer than the `for` of every alert about these faults.
const MINUTES: u32 = 20;

/// Servers that don't upload take up to this long to see a new backup. The alert's `for` covers
/// that, but here their metrics stay as they are.
const FIRST_LISTING: Duration = Duration::from_secs(90);

/// The rules must not depend on the job's name.
const JOBS: [&str; 3] = ["rookeeper", "zookeeper", "kubernetes-pods"];

/// Its value would have to follow the time of `promtool`.
const CLOCK: &str = "roo_clock_seconds";

/// Checks that the alerts tell the truth, and returns those that fire, without their prefix.
pub(super) fn check(site: &mut Site, truth: &Truth) -> Result<BTreeSet<String>> {
    let (state, spare_voters) = (truth.state(site), truth.spare_voters(site));
    let wait = RECOVERY_WAIT.every_ms(1_000);
    wait.poll("the right alerts fire", || {
        let firing = firing(site)?;
        let any = |names: &[&str]| names.iter().any(|it| firing.contains(*it));
        let is_outage = any(&["NoQuorum", "EnsembleGone"]);
        let is_noticed = match state {
            State::Healthy => true,
            State::Degraded => is_outage || any(&["Degraded", "ServerDown"]),
            State::NotServing | State::Unknown => is_outage,
        };
        ensure!(is_noticed, "only these alerts fire: {firing:?}");
        let is_new = site.started.elapsed() < FIRST_LISTING;
        let is_right = match state {
            State::Healthy => firing.iter().all(|it| is_new && it == "BackupFails"),
            State::Degraded => {
                !is_outage
                    && (!truth.is_backup_broken || any(&["BackupFails"]))
                    && (spare_voters == Some(0)) == any(&["NextFailureStopsEnsemble"])
            }
            State::NotServing | State::Unknown => true,
        };
        Ok(match is_right {
            true => Ok(firing),
            false => Err(format!("these fire: {firing:?}")),
        })
    })
}

fn firing(site: &mut Site) -> Result<BTreeSet<String>> {
    let rules = root().join("conf/monitoring/alerts.yml");
    let series = scrape(site, &fs::read_to_string(&rules)?)?;
    // The test expects no alert, so its failure lists those that fire.
    let query = json!({
        "expr": "count by (alertname) (ALERTS{alertstate=\"firing\"})",
        "eval_time": format!("{MINUTES}m"),
    });
    let test = json!({ "interval": "1m", "input_series": series, "promql_expr_test": [query] });
    let file = site.dir.join("alerts.test.json");
    fs::write(
        &file,
        json!({ "rule_files": [rules], "tests": [test] }).to_string(),
    )?;
    let Err(error) = output_of(Command::new("promtool").args(["test", "rules"]).arg(file)) else {
        return Ok(BTreeSet::new());
    };
    let text = error.to_string();
    let names = text.split("alertname=\"RooKeeper").skip(1);
    let names = BTreeSet::from_iter(names.filter_map(|it| Some(it.split_once('"')?.0.to_owned())));
    ensure!(!names.is_empty(), error);
    Ok(names)
}

/// The series that `rules` use. Each server was scraped once before the fault.
fn scrape(site: &mut Site, rules: &str) -> Result<Vec<Value>> {
    let job = site.ensemble.random.pick(&JOBS);
    let (awake, mut all) = (site.awake(), Vec::new());
    // Kubernetes has no targets for pods that are pending.
    let lose_targets = site.ensemble.random.one_in(2) && !awake.contains(&0);
    for server in 0..site.ensemble.cluster.size() {
        let mut add = |series: &str, values: &str| {
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let series = format!("{name}{{job={job:?},instance=\"{}\",{labels}", server + 1);
            all.push(json!({ "series": series, "values": values }));
        };
        if !awake.contains(&server) {
            let later = if lose_targets {
                "stale".into()
            } else {
                format!("0x{MINUTES}")
            };
            add("up", &format!("1 {later}"));
            add("roo_has_quorum", "1 stale");
            continue;
        }
        add("up", &format!("1x{MINUTES}"));
        let metrics = site.metrics(server)?;
        let lines = metrics.lines().filter(|it| !it.starts_with('#'));
        for (series, value) in lines.filter_map(|it| it.rsplit_once(' ')) {
            let name = series.split('{').next().unwrap_or(series);
            if name != CLOCK && rules.contains(name) && value != "NaN" {
                add(series, &format!("{value}x{MINUTES}"));
            }
        }
    }
    Ok(all)
}
