//! Follows the page "A secure ensemble" on hosts that are network namespaces with their own names.
//!
//! Each command runs on the host in its prompt, and must print the lines below it. Meanwhile, kazoo
//! writes, the first certificates expire, the first host dies, and a stranger tries every port.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use roo_testkit::apache;
use roo_testkit::process::Process;
use roo_testkit::servers::{output_of, roo_binary, root};
use roo_testkit::wait::{WAIT_TIMEOUT, Wait};

use crate::clients::programs::python_with_kazoo;
use crate::network::{Network, isolate_process};
use crate::pattern;
use crate::scenario::{in_work_dir, step};

const PAGE: &str = "docs/book/src/start/secure-ensemble.md";
const MAX_WORDS: usize = 600;
const HOSTS: [&str; 5] = ["host-a", "host-b", "host-c", "host-d", "client"];
const WAIT: Wait = Wait::DEFAULT.every_ms(200);

struct Hosts {
    network: Network,
    dir: PathBuf,
    /// The programs in the page's commands, each with what runs it.
    programs: [(&'static str, String); 3],
    /// The latest token that a command has printed.
    token: String,
}

/// Runs the test.
pub(crate) fn run() -> Result<()> {
    // These may download something, which needs the machine's network.
    let (python, jars) = (python_with_kazoo()?, apache::class_path()?);
    isolate_process()?;
    let programs = [
        ("roo", format!("'{}'", roo_binary().display())),
        (
            "zkCli.sh",
            format!(
                "java -cp '{}' org.apache.zookeeper.ZooKeeperMain",
                jars.display()
            ),
        ),
        (
            "kazoo",
            format!(
                "'{}' '{}/tests/interop/clients/kazoo/hosts.py'",
                python.display(),
                root().display()
            ),
        ),
    ];
    let page = fs::read_to_string(root().join(PAGE))?;
    ensure!(
        page.split_whitespace().count() <= MAX_WORDS,
        "{PAGE} has more than {MAX_WORDS} words"
    );
    let blocks = Vec::from_iter(
        page.split("```console\n")
            .skip(1)
            .filter_map(|it| it.split("```").next()),
    );
    let [start, issue, connect, replace] =
        blocks.try_into().ok().context("expected four blocks")?;
    in_work_dir("hosts", |dir| {
        let mut hosts = Hosts::create(dir, programs)?;
        let mut servers = hosts.follow(start)?;
        hosts.follow(issue)?;
        hosts.follow(connect)?;
        let mut writer = hosts.start("client", "kazoo write", &["writing"])?;
        step("strangers", || {
            let _proxy = hosts.start("host-b", "kazoo proxy", &["forwarding"])?;
            output_of(&mut hosts.command("client", "kazoo intrude host-b")?).map(drop)
        })?;
        step("the first certificates expire", || {
            fs::copy(dir.join("host-c/server.pem"), dir.join("old.pem"))?;
            hosts.repeat("client", "roo cert show old.pem", &["...(expired)"])
        })?;
        servers[0].kill()?;
        let _successor = hosts.follow(replace)?;
        drop(writer.stdin.take());
        let status = writer.await_end(WAIT_TIMEOUT)?;
        let report = fs::read_to_string(hosts.log("client", "kazoo"))?;
        ensure!(status.is_some_and(|it| it.success()), "kazoo: {report}");
        println!("{}", report.lines().last().unwrap_or_default());
        Ok(())
    })
}

impl Hosts {
    fn create(dir: &Path, programs: [(&'static str, String); 3]) -> Result<Self> {
        let network = Network::create(HOSTS.len().try_into()?, dir)?;
        let lines = (1..)
            .zip(HOSTS)
            .map(|(number, name)| format!("{} {name}\n", network.address(number)));
        fs::write(
            dir.join("hosts"),
            String::from_iter(lines) + "127.0.0.1 localhost\n",
        )?;
        output_of(
            Command::new("mount")
                .arg("--bind")
                .arg(dir.join("hosts"))
                .arg("/etc/hosts"),
        )?;
        Ok(Self {
            network,
            dir: dir.into(),
            programs,
            token: String::new(),
        })
    }

    /// Runs a block of the page, and returns the servers that it has started.
    fn follow(&mut self, block: &str) -> Result<Vec<Process>> {
        let (lines, mut servers) = (Vec::from_iter(block.lines()), Vec::new());
        for exchange in lines.chunk_by(|_, next| !next.contains("$ ")) {
            let (host, line) = exchange[0].split_once("$ ").context("no prompt")?;
            step(exchange[0], || {
                if !line.starts_with("roo init") && !line.starts_with("roo join") {
                    return self.repeat(host, line, &exchange[1..]);
                }
                servers.push(self.start(
                    host,
                    &format!("{line} -Dpki.lifetimeMs=40000"),
                    &exchange[1..],
                )?);
                Ok(())
            })?;
        }
        Ok(servers)
    }

    fn command(&self, host: &str, line: &str) -> Result<Command> {
        let (number, _) = (1..)
            .zip(HOSTS)
            .find(|it| it.1 == host)
            .context("unknown host")?;
        let (name, rest) = line.split_once(' ').context("no arguments")?;
        let (_, program) = self
            .programs
            .iter()
            .find(|it| it.0 == name)
            .context("unknown program")?;
        let script = format!(
            "hostname {host} && exec {program} {}",
            rest.replace("TOKEN", &self.token)
        );
        let mut command = self.network.command_on(
            number,
            Command::new("unshare").args(["--uts", "sh", "-c", &script]),
        );
        command
            .current_dir(&self.dir)
            .env("ROO_DIR", self.dir.join(host));
        Ok(command)
    }

    fn log(&self, host: &str, line: &str) -> PathBuf {
        self.dir.join(format!(
            "{host}-{}.log",
            line.split(' ').next().unwrap_or_default()
        ))
    }

    /// Starts a program, and waits for its output.
    fn start(&mut self, host: &str, line: &str, expected: &[&str]) -> Result<Process> {
        let log = self.log(host, line);
        let file = fs::File::create(&log)?;
        let process = Process::spawn(
            self.command(host, line)?
                .stdin(Stdio::piped())
                .stdout(file.try_clone()?)
                .stderr(file),
        )?;
        WAIT.until_ok(line, || self.check(&fs::read_to_string(&log)?, expected))?;
        Ok(process)
    }

    /// Repeats a command until it has this output, because an election may be in progress.
    fn repeat(&mut self, host: &str, line: &str, expected: &[&str]) -> Result<()> {
        WAIT.until_ok(line, || {
            let output = self.command(host, line)?.output()?;
            self.check(
                &String::from_utf8_lossy(&[output.stdout, output.stderr].concat()),
                expected,
            )
        })
    }

    fn check(&mut self, printed: &str, expected: &[&str]) -> Result<()> {
        let lines = expected
            .iter()
            .flat_map(|it| ["...".into(), it.replace("TOKEN", "...")])
            .chain(["...".into()]);
        ensure!(
            pattern::fits(&Vec::from_iter(lines), &Vec::from_iter(printed.lines())),
            "{printed}"
        );
        if let Some(token) = printed
            .lines()
            .find_map(|it| it.strip_prefix("  roo join "))
        {
            self.token = token.into();
        }
        if let Some(call) = printed.lines().find(|it| it.starts_with("KazooClient(")) {
            fs::write(self.dir.join("kazoo.txt"), call)?;
        }
        Ok(())
    }
}
