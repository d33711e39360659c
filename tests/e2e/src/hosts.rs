//! Follows the book's two pages on `roo init`, on hosts that are network namespaces with their own names.
//!
//! The scripts in `tests/e2e/hosts` run the pages' blocks, and add load, faults and attacks between them.
//! Scripts and blocks have the same format. A command runs on the host in its prompt, and must print the lines
//! below it, among others. It must fail if the first of these begins with `roo: `, and otherwise succeed. A
//! command that begins with `eventually` is repeated until its output fits. The prompt `test` has these commands:
//!
//! | command | means |
//! |---|---|
//! | `follow HEADING` | run the next block below this heading |
//! | `await HOST PROGRAM` | wait for the output of a program that runs in the background |
//! | `kill HOST PROGRAM` | send it SIGKILL |
//! | `finish HOST PROGRAM` | close its input, after which it must succeed |
//! | `launch SYSTEM SERVERS FILE` | start a class in `tests/e2e/systems` with the Java properties in this file |
//! | `systems COMMAND ...` | send commands to all of those |

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::apache;
use roo_testkit::process::{Process, run_logged};
use roo_testkit::servers::{log_end, output_of, roo_binary, root};
use roo_testkit::wait::{WAIT_TIMEOUT, Wait};

use crate::clients::programs::python_with_kazoo;
use crate::network::profile::NetworkArgs;
use crate::network::{Network, isolate_process};
use crate::pattern;
use crate::scenario::{in_work_dir, step};
use crate::systems::{self, Trial};

const FIRST_DAY: &str = "docs/book/src/start/secure-ensemble.md";
const FIRST_YEAR: &str = "docs/book/src/operations/secure-ensemble.md";
/// The longest that [`FIRST_DAY`] may be.
const MAX_WORDS: usize = 600;
const SCRIPTS: [&str; 2] = ["year", "adoption"];
const SYSTEMS: [&str; 2] = ["Curator", "Kafka"];
const WAIT: Wait = Wait::DEFAULT.every_ms(200);

/// The commands that keep running, except with `--adopt`. To wait for the end of one, put `exec` before it.
const BACKGROUND: [&str; 6] = [
    "roo init",
    "roo join",
    "roo server",
    "apache",
    "kazoo write",
    "proxy",
];
/// The commands that only report a state, which may take a moment to settle.
const REPEATED: [&str; 4] = ["eventually ", "roo status", "roo doctor", "roo cert list"];

/// Arguments of `e2e hosts`.
#[derive(clap::Args, Debug)]
pub(crate) struct HostsArgs {
    /// Run only this script
    #[arg(long, value_parser = SCRIPTS)]
    only: Option<String>,
    /// Leave out these systems
    #[arg(long, value_delimiter = ',', value_parser = SYSTEMS)]
    without: Vec<String>,
    #[command(flatten)]
    network: NetworkArgs,
}

/// A block of commands in the book.
struct Block {
    heading: String,
    text: String,
}

struct Hosts<'a> {
    trials: Vec<Trial>,
    /// The programs in the background, by their logs.
    processes: BTreeMap<PathBuf, Process>,
    network: Network,
    names: Vec<&'a str>,
    /// The working directory of all hosts.
    dir: &'a Path,
    systems: &'a [&'a str],
    /// The blocks that haven't run yet.
    blocks: &'a mut Vec<Block>,
    /// The latest token that a command has printed.
    token: String,
}

/// Runs the test.
pub(crate) fn run(arguments: &HostsArgs) -> Result<()> {
    let mut systems = SYSTEMS.to_vec();
    systems.retain(|name| arguments.without.iter().all(|it| it != name));
    // These may download something, which needs the machine's network.
    let programs = programs()?;
    for name in &systems {
        systems::program(systems::named(name)?)?;
    }
    isolate_process()?;
    let mut blocks = read_blocks()?;
    for name in arguments
        .only
        .as_deref()
        .map_or(SCRIPTS.to_vec(), |it| vec![it])
    {
        let script = fs::read_to_string(root().join(format!("tests/e2e/hosts/{name}.txt")))?;
        let (names, script) = script
            .strip_prefix("hosts: ")
            .and_then(|it| it.split_once('\n'))
            .context("the first line must name the hosts")?;
        let names = Vec::from_iter(names.split(' '));
        in_work_dir(&format!("hosts-{name}"), |dir| {
            fs::create_dir(dir.join("bin"))?;
            for (name, command) in &programs {
                let file = dir.join("bin").join(name);
                fs::write(&file, format!("#!/bin/sh\nexec {command} \"$@\"\n"))?;
                fs::set_permissions(file, Permissions::from_mode(0o755))?;
            }
            let mut hosts = Hosts {
                trials: Vec::new(),
                processes: BTreeMap::new(),
                network: create_network(&names, dir)?,
                names,
                dir,
                systems: &systems,
                blocks: &mut blocks,
                token: String::new(),
            };
            let profile = arguments.network.profile();
            let _delay = profile.map(|it| it.apply(&hosts.network)).transpose()?;
            step(name, || hosts.follow(script))?;
            output_of(Command::new("umount").arg("/etc/hosts")).map(drop)
        })?;
    }
    if let (Some(block), None) = (blocks.first(), &arguments.only) {
        bail!("no script runs the block below {:?}", block.heading);
    }
    Ok(())
}

/// The programs that the hosts have, each with the command that runs it.
fn programs() -> Result<[(&'static str, String); 6]> {
    let (options, jars) = (apache::JVM_OPTIONS.join(" "), apache::class_path()?);
    let java = format!(
        "java {options} -cp '{}' org.apache.zookeeper",
        jars.display()
    );
    let script = root().join("tests/e2e/clients/kazoo/hosts.py");
    let kazoo = format!(
        "'{}' '{}'",
        python_with_kazoo()?.display(),
        script.display()
    );
    Ok([
        ("roo", format!("'{}'", roo_binary().display())),
        ("zkCli.sh", format!("{java}.ZooKeeperMain")),
        ("apache", format!("{java}.server.ZooKeeperServerMain")),
        ("proxy", format!("{kazoo} proxy")),
        ("kazoo", kazoo),
        (
            "refused",
            format!("sh '{}/tests/e2e/hosts/refused.sh'", root().display()),
        ),
    ])
}

fn read_blocks() -> Result<Vec<Block>> {
    let day = fs::read_to_string(root().join(FIRST_DAY))?;
    ensure!(
        day.split_whitespace().count() <= MAX_WORDS,
        "{FIRST_DAY} has more than {MAX_WORDS} words"
    );
    let pages = (day + &fs::read_to_string(root().join(FIRST_YEAR))?)
        // The servers must renew their certificates during the test, and record whom they refuse.
        .replace(
            "$ roo init\n",
            "$ roo init -Dpki.lifetimeMs=40000 -Daudit.enable=true -Daudit.denied=true\n",
        )
        .replace("/etc/rookeeper", "$ROO_DIR-etc")
        .replace("/mnt/safe", "safe");
    let mut blocks = Vec::new();
    for (heading, section) in pages.split("\n#").filter_map(|it| it.split_once('\n')) {
        let texts = section.split("```console\n").skip(1);
        blocks.extend(
            texts
                .filter_map(|it| it.split("```").next())
                .map(|text| Block {
                    heading: heading.trim_start_matches(['#', ' ']).into(),
                    text: text.into(),
                }),
        );
    }
    Ok(blocks)
}

fn create_network(names: &[&str], dir: &Path) -> Result<Network> {
    let (network, file) = (
        Network::create(names.len().try_into()?, dir)?,
        dir.join("hosts"),
    );
    // Java looks up the machine's own name.
    let mut text = format!(
        "127.0.0.1 localhost {}",
        output_of(&mut Command::new("hostname"))?
    );
    for (number, name) in (1..).zip(names) {
        text += &format!("{} {name}\n", network.address(number));
    }
    fs::write(&file, text)?;
    output_of(
        Command::new("mount")
            .arg("--bind")
            .arg(file)
            .arg("/etc/hosts"),
    )?;
    Ok(network)
}

impl Hosts<'_> {
    /// Runs a script or a block.
    fn follow(&mut self, text: &str) -> Result<()> {
        let lines = Vec::from_iter(
            text.lines()
                .filter(|it| !it.is_empty() && !it.starts_with('#')),
        );
        for exchange in lines.chunk_by(|_, next| !next.contains("$ ")) {
            let (host, line) = exchange[0].split_once("$ ").context("no prompt")?;
            let is_among = |commands: &[&str]| commands.iter().any(|it| line.starts_with(it));
            let expected = &exchange[1..];
            step(exchange[0], || {
                if host == "test" {
                    self.control(line, expected)
                } else if is_among(&BACKGROUND) && !line.contains("--adopt") {
                    self.start(host, line, expected)
                } else if is_among(&REPEATED) {
                    let line = line.trim_start_matches("eventually ");
                    WAIT.until_ok(line, || self.execute(host, line, expected).map(drop))
                } else {
                    let must_fail = expected.first().is_some_and(|it| it.starts_with("roo: "));
                    let (has_failed, printed) = self.execute(host, line, expected)?;
                    ensure!(has_failed == must_fail, "unexpected exit code: {printed}");
                    Ok(())
                }
            })?;
        }
        Ok(())
    }

    /// Runs a command with the prompt `test`.
    fn control(&mut self, line: &str, expected: &[&str]) -> Result<()> {
        match Vec::from_iter(line.split(' '))[..] {
            ["follow", ref words @ ..] => {
                let at = self
                    .blocks
                    .iter()
                    .position(|it| it.heading == words.join(" "));
                let block = self.blocks.remove(at.context("no block is left there")?);
                self.follow(&block.text)?;
            }
            ["await", host, program] => self.await_output(&self.log(host, program), expected)?,
            ["kill", host, program] => self.take(&self.log(host, program))?.kill()?,
            ["finish", host, program] => {
                let log = self.log(host, program);
                let mut process = self.take(&log)?;
                drop(process.stdin.take());
                let (status, report) = (process.await_end(WAIT_TIMEOUT)?, fs::read_to_string(log)?);
                ensure!(
                    status.is_some_and(|it| it.success()),
                    "{}",
                    log_end(&report)
                );
                println!("{}", report.lines().last().unwrap_or_default());
            }
            ["launch", name, ..] if !self.systems.contains(&name) => {}
            ["launch", name, servers, file] => {
                let (dir, properties) = (
                    self.dir.join(name),
                    fs::read_to_string(self.dir.join(file))?,
                );
                fs::create_dir_all(&dir)?;
                // Java divides the timeout among the servers, and decrypts its key store in each attempt.
                let own = ["trial.pauseMs=1000", "trial.sessionTimeoutMs=40000"];
                let properties = Vec::from_iter(properties.lines().chain(own));
                self.trials.push(Trial::with_properties(
                    systems::named(name)?,
                    &dir,
                    servers,
                    &properties,
                )?);
            }
            ["systems", ref commands @ ..] => {
                for trial in &mut self.trials {
                    commands.iter().try_for_each(|it| trial.send(it, it))?;
                }
                if commands.contains(&"finish") {
                    self.trials.clear();
                }
            }
            _ => bail!("unknown command"),
        }
        Ok(())
    }

    fn command(&self, host: &str, line: &str) -> Result<Command> {
        let (number, _) = (1..)
            .zip(&self.names)
            .find(|it| *it.1 == host)
            .context("unknown host")?;
        let script = format!(
            "hostname {host}; PATH=$PWD/bin:$PATH; {}",
            line.replace("TOKEN", &self.token)
        );
        let mut command = self.network.command_on(
            number,
            Command::new("unshare").args(["--uts", "sh", "-ec", &script]),
        );
        command
            .current_dir(self.dir)
            .env("ROO_DIR", self.dir.join(host));
        Ok(command)
    }

    fn log(&self, host: &str, line: &str) -> PathBuf {
        let program = line.split(' ').next().unwrap_or_default();
        self.dir.join(format!("{host}-{program}.log"))
    }

    fn take(&mut self, log: &Path) -> Result<Process> {
        self.processes.remove(log).context("it isn't running")
    }

    /// Starts a program in the background, and waits for its output.
    fn start(&mut self, host: &str, line: &str, expected: &[&str]) -> Result<()> {
        let (log, mut command) = (
            self.log(host, line),
            self.command(host, &format!("exec {line}"))?,
        );
        ensure!(!self.processes.contains_key(&log), "it's already running");
        let file = File::create(&log)?;
        command
            .stdin(Stdio::piped())
            .stdout(file.try_clone()?)
            .stderr(file);
        self.processes
            .insert(log.clone(), Process::spawn(&mut command)?);
        self.await_output(&log, expected)
    }

    fn await_output(&mut self, log: &Path, expected: &[&str]) -> Result<()> {
        WAIT.poll("the output fits", || {
            let status = self
                .processes
                .get_mut(log)
                .context("it isn't running")?
                .try_wait()?;
            let outcome = self.check(&fs::read_to_string(log)?, expected);
            match status {
                Some(status) => outcome.context(status).map(Ok),
                None => Ok(outcome),
            }
        })
    }

    /// Runs a command, and checks its output. Returns whether it has failed, and that output.
    fn execute(&mut self, host: &str, line: &str, expected: &[&str]) -> Result<(bool, String)> {
        let log = self.dir.join("command.log");
        let (status, printed) = run_logged(&mut self.command(host, line)?, &log, WAIT_TIMEOUT)?;
        self.check(&printed, expected)?;
        Ok((!status.context("it doesn't end")?.success(), printed))
    }

    fn check(&mut self, printed: &str, expected: &[&str]) -> Result<()> {
        // The widths of a table's columns vary.
        let squeeze = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        let wanted = expected.iter().flat_map(|it| {
            [
                "...".into(),
                squeeze(&it.replace("TOKEN", "...").replace("$ROO_DIR", "...")),
            ]
        });
        let lines = Vec::from_iter(printed.lines().map(squeeze));
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        ensure!(
            pattern::fits(&Vec::from_iter(wanted.chain(["...".into()])), &lines),
            "{}",
            log_end(printed)
        );
        if let Some(token) = lines
            .iter()
            .find_map(|it| it.strip_prefix("roo join ")?.split(' ').next())
        {
            self.token = token.into();
        }
        if let Some(call) = lines.iter().find(|it| it.starts_with("KazooClient(")) {
            fs::write(self.dir.join("kazoo.txt"), call)?;
        }
        Ok(())
    }
}
