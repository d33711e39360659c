//! Does what the answers say: stops a server that is safe to stop, restores what can be restored,
//! and runs the commands that they print.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use roo_testkit::wait::Wait;
use serde_json::Value;

use super::answers::Answer;
use super::faults::Truth;
use super::site::{NODE, Output, Site};
use crate::scenario::roles::RECOVERY_WAIT;

/// How long writes may pause for a server that was safe to stop. It's enough for an election on a
/// busy machine, but not for a slow link to catch up.
const STOP_WAIT: Wait = Wait::at_most(Duration::from_secs(30));

/// The exit codes of `roo` for differences or problems that it has found, and for wrong arguments.
const FOUND_PROBLEMS: i32 = 6;
const USAGE: i32 = 2;

/// Stops one of the servers that an answer calls safe, and checks that writes go on. Returns a
/// remark for the report.
pub(super) fn stop_safe_server(
    site: &mut Site,
    truth: &Truth,
    answers: &[Answer],
) -> Result<String> {
    let safe = Vec::from_iter(answers.iter().flat_map(Answer::safe_servers));
    if safe.is_empty() || !truth.state(site).is_serving() {
        return Ok(String::new());
    }
    let server = site.ensemble.random.pick(&safe);
    let id = site.ensemble.cluster[server].id;
    if truth.impaired.contains(&server) {
        // It may hang.
        site.ensemble.cluster[server].kill()?;
    } else {
        site.ensemble.cluster[server].stop()?;
    }
    for other in truth.intact(site).into_iter().filter(|it| *it != server) {
        let what = format!("server {} accepts writes without server {id}", other + 1);
        STOP_WAIT.until_ok(&what, || site.write(other, 10))?;
    }
    Ok(format!("; stopped server {id}"))
}

/// Runs the commands in backticks, from the answers and from the text of `roo status` and `roo
/// doctor`. A command may report the fault, but its arguments must be right. Returns their number.
pub(super) fn run_quoted_commands(site: &Site, answers: &[Answer]) -> Result<usize> {
    let host = answers[0].host;
    let mut texts = Vec::from_iter(answers.iter().map(|it| it.json.to_string()));
    texts.push(site.run(host, "roo status & roo doctor; wait")?.text);
    let mut lines = BTreeSet::new();
    for text in &texts {
        let quoted = text
            .split("`roo ")
            .skip(1)
            .filter_map(|it| it.split_once('`'));
        lines.extend(quoted.map(|(words, _)| Vec::from_iter(words.split_whitespace()).join(" ")));
    }
    for line in &lines {
        if line.starts_with("recover") {
            preview_recovery(site, &answers[0], line)?;
            continue;
        }
        let Output { code, text, .. } = site.run(host, &format!("roo {line}"))?;
        ensure!(code != USAGE, "the advice `roo {line}` fails: {text}");
    }
    Ok(lines.len())
}

/// `roo recover` can lose writes, so it may only be advised if voters are missing. It must get as far
/// as asking for the operator's consent.
fn preview_recovery(site: &Site, status: &Answer, line: &str) -> Result<()> {
    let is_missing = |voter: usize| status.json["servers"][voter]["error"].is_string();
    let is_due = !status.state.is_serving() && site.voters().any(is_missing);
    ensure!(is_due, "the advice is `roo {line}`, although {status}");
    let config = format!("'{}'", site.config_file(status.host).display());
    let line = format!("roo {}", line.replace("zoo.cfg", &config));
    let Output { text, .. } = site.run(status.host, &line)?;
    ensure!(
        text.contains("--accept-data-loss"),
        "the advice `{line}` fails: {text}"
    );
    Ok(())
}

/// Restores the change that `roo status` calls the last one saved.
pub(super) fn restore_saved_change(site: &Site, answers: &[Answer]) -> Result<()> {
    let backup = &answers[0].json["backup"];
    let (Some(at_ms), Some(zxid)) = (backup["saved_at"].as_u64(), backup["saved_zxid"].as_str())
    else {
        ensure!(backup["verdict"] != "good", "nothing is saved: {backup}");
        return Ok(());
    };
    let storage = Some(site.unmounted_storage()).filter(|it| it.exists());
    restore(
        site,
        &storage.unwrap_or_else(|| site.storage()),
        zxid,
        at_ms,
    )
    .with_context(|| format!("roo status says {backup}"))
}

/// Runs the commands on any server's page *Backups*, and restores moments of its ranges.
pub(super) fn follow_backups_page(site: &mut Site) -> Result<()> {
    let server = site.ensemble.random.below(site.ensemble.cluster.size());
    let wait = RECOVERY_WAIT.every_ms(500);
    let page = wait.until_ok("the page Backups lists a range", || {
        let page = site.operator_page(server, "backups")?;
        ensure!(page["restorable"]["backup"][0].is_object(), "it's {page}");
        Ok(page)
    })?;
    let address = site.client_address(server)?;
    for name in ["check", "diff", "restore"] {
        let words = page["commands"][name].as_array();
        let words = words.with_context(|| format!("no command {name}: {page}"))?;
        let words = words
            .iter()
            .filter_map(Value::as_str)
            .map(|it| format!(" '{it}'"));
        let target = if name == "check" {
            String::new()
        } else {
            format!(" --server {address}")
        };
        let line = format!("roo{}{target}", String::from_iter(words));
        let Output { code, text, .. } = site.run(server, &line)?;
        let works = code == 0 || (name == "diff" && code == FOUND_PROBLEMS);
        ensure!(
            works,
            "{line} from the page Backups exits with {code}: {text}"
        );
    }
    let restorable = &page["restorable"];
    let last_ms = site.writes.last().context("nothing was written")?.at_ms;
    let data_dir = site.ensemble.cluster[server].data_dir().to_owned();
    let mut ranges = vec![(
        data_dir,
        restorable["local_from_at"].as_u64(),
        Some(last_ms),
    )];
    for range in restorable["backup"].as_array().into_iter().flatten() {
        ranges.push((
            site.storage(),
            range["from_at"].as_u64(),
            range["to_at"].as_u64(),
        ));
    }
    for (source, from_ms, to_ms) in ranges {
        let Some((from_ms, to_ms)) = from_ms.zip(to_ms).filter(|(from, to)| from <= to) else {
            continue;
        };
        let between = site.ensemble.random.between(from_ms, to_ms);
        let at_ms = site.ensemble.random.pick(&[from_ms, between, to_ms]);
        let time = format!(
            "$(date -u -d @{}.{:03} +%FT%T.%3NZ)",
            at_ms / 1000,
            at_ms % 1000
        );
        restore(site, &source, &time, at_ms)
            .with_context(|| format!("Backups says {restorable}"))?;
    }
    Ok(())
}

/// Restores the `moment` of `source`, whose time is `at_ms`, and compares it with the client's writes.
fn restore(site: &Site, source: &Path, moment: &str, at_ms: u64) -> Result<()> {
    let line = format!(
        "roo restore '{}' --at {moment} --new-ensemble restored --ids 1",
        source.display()
    );
    site.run_ok(0, &line)?;
    if let Some(before) = site.writes.iter().rfind(|it| it.at_ms < at_ms) {
        let node = site.run_ok(0, &format!("roo backup show restored/1 {NODE} --json"))?;
        let version = serde_json::from_str::<Value>(&node)?["stat"]["version"].as_i64();
        // The next write may have been in progress.
        let after = site.writes.iter().find(|it| it.at_ms > at_ms);
        let expected = i64::from(before.version)..=after.map_or(i64::MAX, |it| it.version.into());
        let is_right = version.is_some_and(|it| expected.contains(&it));
        ensure!(
            is_right,
            "{line} restores version {version:?} instead of {expected:?}"
        );
    }
    Ok(fs::remove_dir_all(site.dir.join("restored"))?)
}
