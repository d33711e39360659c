//! Tests two shells, Apache's zkCli and ours: each runs a script and single commands against each
//! server. The output must be the same as that of zkCli with Apache ZooKeeper.
//! docs/book/src/reference/shell.md lists the deliberate differences; [`normalise`] removes them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use roo_testkit::apache;
use roo_testkit::servers::{roo_binary, root};

use super::{Fixture, LINES, Outcome, Setting};

pub(super) const SCRIPT: &str = include_str!("../../clients/shell/script.txt");

/// Commands that run in separate processes. Their stdout, stderr and exit code are compared.
const ONE_BY_ONE: &[&[&str]] = &[
    &["create", "/one", "some data"],
    &["create", "/one"],
    &["get", "-s", "/one"],
    &["get", "/absent"],
    &["set", "/one", "-q"],
    &["setAcl", "/one", "nonsense"],
    &["frobnicate"],
    &["delete", "/one"],
];

/// Whose shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shell {
    ZkCli,
    Roo,
}

impl Shell {
    const fn client(self) -> &'static str {
        match self {
            Self::ZkCli => "zkCli",
            Self::Roo => "shell",
        }
    }

    fn command(self, fixture: &Fixture) -> Result<Command> {
        let mut command = match self {
            Self::ZkCli => {
                let mut java = apache::java();
                java.arg("-cp").arg(apache::class_path()?);
                // zkCli checks this property itself before it creates TTL nodes.
                java.arg("-Dzookeeper.extendedTypesEnabled=true");
                java.arg("org.apache.zookeeper.ZooKeeperMain");
                java
            }
            Self::Roo => {
                let mut roo = Command::new(roo_binary());
                roo.arg("zkCli.sh");
                roo
            }
        };
        command.args(["-server", &fixture.all(), "-timeout", "10000"]);
        Ok(command)
    }
}

/// Runs the script in each shell against each server and compares the output with that of the first
/// run.
pub(super) fn run(settings: &[Setting], outcomes: &mut Vec<Outcome>) -> Result<()> {
    let mut expected: Option<Vec<String>> = None;
    for setting in settings {
        for shell in [Shell::ZkCli, Shell::Roo] {
            let client = shell.client();
            let fixture = Fixture::set(*setting, client, LINES)?;
            let name = setting.name();
            println!("\n== {client} against {name} at {}", fixture.all());
            let mut text = run_program(shell, &fixture, name)?;
            text.extend(one_by_one(shell, &fixture)?);
            let wanted = expected.get_or_insert_with(|| text.clone());
            let failed = differences(wanted, &text, &format!("{client} against {name}"));
            let commands = SCRIPT.lines().filter(|line| !line.is_empty()).count();
            let enough = text.len() >= commands + ONE_BY_ONE.len();
            outcomes.push(Outcome {
                client,
                setting: *setting,
                passed: text.len().saturating_sub(failed),
                failed: if enough {
                    Ok(failed)
                } else {
                    Err(format!(
                        "only {} of {commands} commands were answered",
                        text.len()
                    ))
                },
            });
        }
    }
    Ok(())
}

fn differences(expected: &[String], text: &[String], who: &str) -> usize {
    let mut failed = 0;
    for at in 0..expected.len().max(text.len()) {
        let (wanted, got) = (expected.get(at), text.get(at));
        if wanted != got {
            failed += 1;
            let command = SCRIPT.lines().nth(at).unwrap_or("(not in the script)");
            println!("FAIL {command}\n--- expected\n{wanted:#?}\n--- {who}\n{got:#?}");
        }
    }
    failed
}

/// Runs the script. Returns the normalised output of each command, and then all events.
pub(super) fn run_program(shell: Shell, fixture: &Fixture, name: &str) -> Result<Vec<String>> {
    let work = root().join("target/e2e/clients/shell");
    fs::create_dir_all(&work)?;
    let script = work.join("script.txt");
    fs::write(&script, SCRIPT)?;
    let transcript = work.join(format!("{}-{name}.txt", shell.client()));
    let (mut command, output) = (shell.command(fixture)?, File::create(&transcript)?);
    command
        .stdin(File::open(script)?)
        .stdout(output.try_clone()?);
    let status = command.stderr(output).status().context("start the shell")?;
    ensure!(status.code().is_some(), "the shell was killed: {status}");
    let text = fs::read_to_string(&transcript)?;
    let mut parts: Vec<String> = split(&text).iter().map(|part| normalise(part)).collect();
    parts.push(events(&text));
    Ok(parts)
}

/// Runs the single commands. Returns each one's stdout, stderr and exit code.
fn one_by_one(shell: Shell, fixture: &Fixture) -> Result<Vec<String>> {
    ONE_BY_ONE
        .iter()
        .map(|words| {
            let mut command = shell.command(fixture)?;
            let output = command.args(*words).stdin(Stdio::null()).output()?;
            let out = normalise(&String::from_utf8_lossy(&output.stdout));
            let err = normalise(&String::from_utf8_lossy(&output.stderr));
            let code = output.status.code();
            Ok(format!(
                "{words:?}\n{out}\n--- error\n{err}\n--- code {code:?}"
            ))
        })
        .collect()
}

/// All watch events, sorted and without duplicates, since their order and timing vary.
fn events(text: &str) -> String {
    let lines = text.lines().filter(|line| line.starts_with("WatchedEvent"));
    let lines = lines.filter(|line| !line.contains("type:None"));
    let events: BTreeSet<&str> = lines
        .map(|line| line.split(" zxid:").next().unwrap_or(line))
        .collect();
    events.into_iter().collect::<Vec<_>>().join("\n")
}

/// Splits the output at the prompts, `[zk: HOST(STATE) N] `, into one part per command.
fn split(text: &str) -> Vec<String> {
    let parts = text.split("[zk: ").skip(1);
    parts
        .filter_map(|part| part.split_once("] ").map(|(_, output)| output.to_owned()))
        .collect()
}

/// The zxid's counter without the epoch, since a single server stays in one epoch.
fn without_epoch(value: &str) -> String {
    let digits = value.trim_prefix("0x");
    let zxid = u64::from_str_radix(digits, 16).unwrap_or(u64::MAX);
    format!("{:#x}", zxid & 0xFFFF_FFFF)
}

/// Whether Java's logger has written this line: the time, the level, the class and the message.
fn is_logged(line: &str) -> bool {
    matches!(line.split(' ').nth(1), Some("WARN" | "ERROR"))
}

/// Removes the two messages of each event, with the line breaks around them. zkCli prints them from
/// another thread, so they can appear in the middle of a line, and other output between them.
fn without_events(part: &str) -> String {
    let text = part.replace("\nWATCHER::\n", "");
    let mut pieces = text.split("\nWatchedEvent ");
    let mut rest = pieces.next().unwrap_or_default().to_owned();
    rest.extend(pieces.filter_map(|piece| Some(piece.split_once('\n')?.1)));
    rest
}

/// Removes everything that varies between runs: times, session ids, epochs, the order of children,
/// and events.
pub(super) fn normalise(part: &str) -> String {
    let mut lines: Vec<String> = without_events(part)
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.contains("reconfig enabled"))
        .filter(|line| !line.starts_with("Connecting to ") && !is_logged(line))
        // Our shell also prints the number of nodes.
        .map(|line| match line.split_once("in the subtree! ") {
            Some((before, _)) => line
                .get(..before.len() + "in the subtree!".len())
                .unwrap_or(line),
            None => line,
        })
        // /zookeeper/config lists the servers of an ensemble but is empty on a single server.
        .filter(|line| !line.starts_with("server.") && !line.starts_with("version="))
        .map(|line| match line.split_once(" = ") {
            Some((key @ ("ctime" | "mtime"), _)) => format!("{key} = TIME"),
            Some((key, value)) if key.ends_with("Zxid") => {
                format!("{key} = {}", without_epoch(value))
            }
            Some((key @ "ephemeralOwner", value)) if value != "0x0" => format!("{key} = SESSION"),
            _ => match line.strip_circumfix('[', ']') {
                Some(names) => {
                    let mut names: Vec<&str> = names.split(", ").collect();
                    names.sort_unstable();
                    format!("{names:?}")
                }
                None => line.to_owned(),
            },
        })
        .collect();
    if lines.iter().all(|line| line.starts_with('/')) {
        lines.sort();
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_anywhere_in_the_output_makes_no_difference() {
        let output = "[zookeeper, locked]\nNode does not exist: /a\n";
        let event = "\nWatchedEvent state:SyncConnected type:None path:null zxid: -1\n";
        for first in 0..=output.len() {
            for second in first..=output.len() {
                let mut text = output.to_owned();
                text.insert_str(second, event);
                text.insert_str(first, "\nWATCHER::\n");
                assert_eq!(
                    normalise(&text),
                    "[\"locked\", \"zookeeper\"]\nNode does not exist: /a",
                    "{text:?}"
                );
            }
        }
    }
}
