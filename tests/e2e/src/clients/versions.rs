//! Tests our client and our commands with older releases of Apache ZooKeeper. They must fail with a
//! clear error if a release lacks a feature. The expected differences from the output with the next
//! release are in `tests/e2e/clients/shell/versions`; `UPDATE_EXPECT=1` rewrites these files.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::apache::{self, OLDER, Release};
use roo_testkit::process::Process;
use roo_testkit::servers::{Kind, empty_dir, roo_binary, root};

use super::shell::{self, SCRIPT, Shell};
use super::{Fixture, LINES, Outcome, Setting, main_matrix, print_table};

/// Commands that run one after the other in separate processes. Their directory initially contains
/// only `texts` with one file.
const COMMANDS: &str = include_str!("../../clients/shell/commands.txt");

/// Timeout for a command, even if the server doesn't support its requests.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments of `e2e versions`.
#[derive(Args, Debug)]
pub(crate) struct VersionsArgs {
    /// Test only this release, such as 3.5.10
    #[arg(long)]
    only: Option<String>,
}

/// Runs the client, the shell and the commands with each release, and prints a table.
pub(crate) fn run(arguments: &VersionsArgs) -> Result<()> {
    let releases: Vec<Release> = match &arguments.only {
        Some(version) => vec![apache::older(version)?],
        None => OLDER.to_vec(),
    };
    // Download all releases first, so that a failure ends the test immediately.
    for release in &releases {
        apache::class_path_of(*release)
            .with_context(|| format!("Apache ZooKeeper {} cannot be had", release.version))?;
    }
    let mut outcomes = Vec::new();
    let mut next = Setting::Alone(Kind::Apache);
    let mut answers_of_next = None;
    for release in OLDER.into_iter().rev() {
        let setting = Setting::Alone(Kind::Older(release));
        if releases.contains(&release) {
            let newer = answers_of_next.map_or_else(|| responses(next), Ok)?;
            main_matrix(setting, |name| name == "roo", &mut outcomes)?;
            let older = responses(setting)?;
            outcomes.push(compare(setting, &newer, &older)?);
            answers_of_next = Some(older);
        }
        next = setting;
    }
    print_table(&outcomes)
}

/// A command and its output.
type Response = (String, String);

/// The output of our shell and commands with a server.
fn responses(setting: Setting) -> Result<Vec<Response>> {
    let fixture = Fixture::set(setting, "versions", LINES)?;
    println!("\n== roo against {} at {}", setting.name(), fixture.all());
    let output = shell::run_program(Shell::Roo, &fixture, setting.name())?;
    let commands = SCRIPT.lines().filter(|line| !line.is_empty());
    let commands = commands.chain(["the events of all"]);
    let output = output.iter().map(|output| without_zxids(output));
    let mut responses: Vec<Response> = commands.map(str::to_owned).zip(output).collect();
    let work = root().join("target/e2e/clients/versions");
    empty_dir(&work)?;
    fs::create_dir_all(work.join("texts"))?;
    fs::write(work.join("texts/one"), "1\n")?;
    for line in COMMANDS.lines().filter(|line| !line.is_empty()) {
        let output = one(&fixture, &work, line)?;
        responses.push((format!("roo {line}"), output));
    }
    Ok(responses)
}

/// Runs one command and returns its output and exit code.
fn one(fixture: &Fixture, work: &Path, line: &str) -> Result<String> {
    let (out, err) = (work.join("out.log"), work.join("err.log"));
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("\"$ROO\" {line}")])
        .env("ROO", roo_binary())
        .env("ROO_SERVERS", fixture.all())
        .current_dir(work)
        .stdin(Stdio::null())
        .stdout(fs::File::create(&out)?)
        .stderr(fs::File::create(&err)?);
    let status = Process::spawn(&mut shell)?.await_end(RUN_TIMEOUT)?;
    let read = |path: &Path| -> Result<String> {
        let text = String::from_utf8_lossy(&fs::read(path)?).into_owned();
        let text = shell::normalise(&text.replace(&fixture.all(), "HOST"));
        Ok(without_zxids(&text))
    };
    let ended = match status.and_then(|status| status.code()) {
        Some(0) => String::new(),
        Some(code) => format!("\nexit code {code}"),
        None => "\ndid not end".to_owned(),
    };
    let parts = [read(&out)?, read(&err)?, ended];
    Ok(parts.join("\n").trim().to_owned())
}

/// Removes zxids: releases differ in what counts as a transaction and in when they delete
/// containers.
fn without_zxids(output: &str) -> String {
    let lines = output.lines().map(|line| match line.split_once(" = ") {
        Some((key, _)) if key.ends_with("Zxid") => format!("{key} = ZXID"),
        _ => line.to_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Compares the differences from the next release with the expected ones.
fn compare(setting: Setting, newer: &[Response], older: &[Response]) -> Result<Outcome> {
    ensure!(newer.len() == older.len(), "a shell ended early");
    let mut differences = String::new();
    for ((command, new), (_, old)) in newer.iter().zip(older) {
        if new != old {
            differences.push_str(&format!("> {command}\n{}\n", indent(old)));
        }
    }
    let file = root().join(format!(
        "tests/e2e/clients/shell/versions/{}.txt",
        setting.name()
    ));
    expect_test::expect_file![file].assert_eq(&differences);
    Ok(Outcome {
        client: "commands",
        setting,
        passed: older.len(),
        failed: Ok(0),
    })
}

fn indent(text: &str) -> String {
    let lines: Vec<String> = text.lines().map(|line| format!("    {line}")).collect();
    lines.join("\n")
}
