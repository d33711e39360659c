//! Parses command lines for the shell. This must recognise zkCli's commands before clap does,
//! because clap cannot parse zkCli's options. Clap only provides their `--help` and completion.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, Command};
use roo_command::connect::{ConnectArguments, SecurityArguments, block_on};
use roo_command::failure::{Exit, Failure, Result, exit_with};
use roo_command::output::Output;
use roo_units::parse_duration;

use super::current_node::cd_command;
use super::extra::{self, Extra};
use super::options::{self, ParsedArguments};
use super::table::Spec;
use super::{Flow, Parsing, Shell, interactive, table};

/// zkCli's default for `-timeout`, which also limits `-waitforconnection`.
const ZKCLI_TIMEOUT: Duration = Duration::from_secs(30);

/// A parsed command line.
#[derive(Debug)]
pub struct Request {
    connect: ConnectArguments,
    json: bool,
    mode: Mode,
}

#[derive(Debug)]
enum Mode {
    /// A single command of zkCli.
    OneShot(Vec<String>),
    /// `roo shell`: with the words of a single command to run as zkCli would, or `None` to read
    /// commands from stdin.
    Shell(Option<Vec<String>>, Parsing),
    /// The command line is invalid.
    Invalid(Failure),
}

/// Adds the shell's commands to `roo`, for the help and completion.
pub fn augment(command: Command) -> Command {
    let mut command = command.subcommand(shell_command());
    for spec in table::SPECS.iter().filter(|spec| spec.one_shot) {
        // The help only lists `roo quota`, which has more kinds of limits.
        let subcommand = table::clap_command(spec).hide(spec.name.ends_with("quota"));
        command = command.subcommand(with_connection(subcommand));
    }
    for ours in extra::commands() {
        let name = ours.get_name().to_owned();
        command = command.mut_subcommand(name, with_connection);
    }
    command
}

/// Adds the connection options to a command. If the command already has a `-s`, only `--server`
/// selects the servers.
fn with_connection(command: Command) -> Command {
    let has_short_s = command
        .get_arguments()
        .any(|arg| arg.get_short() == Some('s'));
    let command = ConnectArguments::augment_args(command);
    if has_short_s {
        command.mut_arg("server", |arg| arg.short(None))
    } else {
        command
    }
}

fn shell_command() -> Command {
    let command = Command::new("shell")
        .about("Open an interactive shell, or run a script written for zkCli.sh")
        .long_about(
            "Open an interactive shell, or run a script written for zkCli.sh.\n\nCommands, options, \
             output and exit codes are those of zkCli. Without a terminal, it reads commands from \
             standard input, one per line, and also prints zkCli's exact error messages. zkCli's own \
             options work too: -server, -timeout, -r, -waitforconnection and -client-configuration.",
        )
        .after_help(
            "Examples:
  roo shell                                   on 127.0.0.1:2181
  roo shell -s zk1:2181,zk2:2181/app          with a chroot
  echo 'ls /' | roo shell                     a script
  roo shell -server zk1:2181 -timeout 5000 ls /   in place of zkCli.sh

Keys: Tab completes commands, options and paths, Ctrl-R searches the history, Ctrl-C stops a command, \
Ctrl-D leaves the shell. The history is kept in $XDG_STATE_HOME/roo/history, without addauth commands \
and lines that begin with a space.",
        )
        .arg(
            clap::Arg::new("zkcli")
                .long("zkcli")
                .action(clap::ArgAction::SetTrue)
                .help("Ignore surplus arguments and unclosed quotes, as zkCli.sh does"),
        )
        .arg(
            clap::Arg::new("words")
                .value_name("COMMAND")
                .num_args(0..)
                .trailing_var_arg(true)
                .help("Run this command instead of opening a shell"),
        );
    with_connection(command)
}

/// A command's help in the shell, without connection options.
pub(super) fn describe(name: &str) -> Option<Command> {
    match table::find(name) {
        Some(spec) => Some(table::clap_command(spec)),
        None if name == "cd" => Some(cd_command()),
        None => extra::command(name),
    }
}

/// The commands' names and one-line descriptions.
pub(super) fn overview() -> Vec<(String, String)> {
    let zk = table::SPECS
        .iter()
        .map(|spec| (spec.name.to_owned(), spec.about.to_owned()));
    let ours = extra::commands()
        .into_iter()
        .chain([cd_command()])
        .map(|command| {
            let about = command.get_about().map(ToString::to_string);
            (command.get_name().to_owned(), about.unwrap_or_default())
        });
    let mut all: Vec<(String, String)> = zk.chain(ours).collect();
    all.sort();
    all
}

/// Parses a command line if it's for the shell; `None` leaves it to clap.
pub fn recognise(words: &[String]) -> Option<Request> {
    let mut connect = ConnectArguments::default();
    let mut json = false;
    let mut rest = words.iter();
    let name = loop {
        let word = rest.next()?;
        if word == "--json" {
            json = true;
        } else if !word.starts_with('-') {
            break word;
        } else if !matches!(
            parse_connect_option(&mut connect, word, &mut rest, true),
            Ok(true)
        ) {
            return None;
        }
    };
    let rest = rest.as_slice();
    if name == "shell" {
        return shell(connect, json, rest);
    }
    let spec = table::find(name).filter(|spec| spec.one_shot)?;
    let has_own_s_flag = spec.by_name("s").is_some();
    let mut command_words = vec![name.clone()];
    let mut iter = rest.iter();
    while let Some(word) = iter.next() {
        if let Err(failure) = reject_ambiguous_server_flag(spec, word, iter.as_slice().first()) {
            return Some(invalid(failure));
        }
        if word == "--" {
            command_words.push(word.clone());
            command_words.extend(iter.cloned());
            break;
        }
        match (
            word.as_str(),
            parse_connect_option(&mut connect, word, &mut iter, !has_own_s_flag),
        ) {
            ("--help" | "-h", _) => return None,
            ("--json", _) => json = true,
            (_, Ok(true)) => {}
            (_, Ok(false)) => command_words.push(word.clone()),
            (_, Err(failure)) => return Some(invalid(failure)),
        }
    }
    // Check the arguments before connecting.
    let args = options::read(spec, command_words.get(1..).unwrap_or_default());
    if let Err(failure) = args.and_then(|args| check_words(&args)) {
        return Some(invalid(failure));
    }
    Some(Request {
        connect,
        json,
        mode: Mode::OneShot(command_words),
    })
}

/// Refuses `-s HOST:PORT` if the command has another `-s` option. Otherwise the command would use
/// the default server, and might even change data there.
fn reject_ambiguous_server_flag(spec: &Spec, word: &str, next: Option<&String>) -> Result<()> {
    let Some(s_option) = spec.by_name("s") else {
        return Ok(());
    };
    let letters = word.strip_prefix('-').unwrap_or_default();
    let is_flag = |letter: char| {
        let option = spec.by_name(&letter.to_string());
        option.is_some_and(|option| option.value.is_none())
    };
    let server = if letters.ends_with('s') && letters.chars().all(is_flag) {
        // A path begins with a slash, so only data and ACLs can be mistaken for a server.
        next.filter(|next| !next.starts_with(['/', '-']))
            .filter(|next| spec.positionals_max < 2 || is_address(next))
            .map(String::as_str)
    } else {
        let attached = letters.strip_prefix('s');
        attached
            .map(|attached| attached.trim_start_matches('='))
            .filter(|attached| is_address(attached))
    };
    let Some(server) = server else {
        return Ok(());
    };
    let (name, long) = (spec.name, s_option.long);
    let hint = if spec.positionals_max > 1 {
        format!("; if {server} is not a server, put -s in front of the path")
    } else {
        String::new()
    };
    Err(Failure::usage(format!(
        "{name}: -s means --{long} here; to name a server, use --server {server}{hint}"
    )))
}

/// Whether a word is almost certainly a server's address, because it has a port or is an IP
/// address.
fn is_address(word: &str) -> bool {
    if word.starts_with("dns-srv://") {
        return true;
    }
    let hosts = word.split('/').next().unwrap_or_default();
    let is_host = |host: &str| {
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.parse::<u16>().is_ok() => name,
            _ => return host.parse::<IpAddr>().is_ok(),
        };
        let is_name = name.contains(|c: char| c.is_ascii_alphabetic())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        is_name || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    };
    hosts.split(',').any(|host| is_host(host.trim()))
}

/// Refuses a missing path, and extra arguments that the command would ignore, such as a server
/// without `--server`.
fn check_words(args: &ParsedArguments) -> Result<()> {
    let spec = args.spec;
    if spec.positionals_max > 0
        && args.positionals.is_empty()
        && !args.has("?")
        && spec.name != "ls"
    {
        return Err(args.usage("no path given"));
    }
    match args.positional(spec.positionals_max) {
        Some(word) if is_address(word) => Err(Failure::usage(format!(
            "{}: unexpected argument {word}; to name a server, use --server {word}",
            spec.name
        ))),
        _ => check_surplus(args),
    }
}

/// Refuses arguments that the command would ignore.
pub(super) fn check_surplus(args: &ParsedArguments) -> Result<()> {
    let spec = args.spec;
    if let Some(option) = args.repeated() {
        return Err(args.usage(&format!("-{option} can have only one value")));
    }
    let Some(word) = args.positional(spec.positionals_max) else {
        return Ok(());
    };
    // Don't print a part of a password.
    let word = if spec.name == "addauth" {
        "after the credentials"
    } else {
        word
    };
    let advice = if spec.positionals_max > 1 {
        "put quotes around a value that contains spaces: '...'".to_owned()
    } else if spec.name == "delete" {
        format!("to delete the node only if it has this version, use -v {word}")
    } else {
        format!("usage: {} {}", spec.name, spec.syntax)
    };
    let name = spec.name;
    Err(Failure::usage(format!(
        "{name}: unexpected argument {word}; {advice}"
    )))
}

fn invalid(failure: Failure) -> Request {
    Request {
        connect: ConnectArguments::default(),
        json: false,
        mode: Mode::Invalid(failure),
    }
}

/// Parses the arguments of `shell`: our options and zkCli's, optionally followed by a command.
fn shell(mut connect: ConnectArguments, mut json: bool, words: &[String]) -> Option<Request> {
    let (mut parsing, mut should_wait, mut command) = (Parsing::Checked, false, None);
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        let option = match word.as_str() {
            "--help" | "-h" => return None,
            "--json" => {
                json = true;
                continue;
            }
            "--zkcli" => {
                parsing = Parsing::Lenient;
                connect.security.is_zkcli = true;
                continue;
            }
            "-waitforconnection" => {
                should_wait = true;
                continue;
            }
            "-r" => "--read-only",
            "-server" => "--server",
            // As in zkCli, a number is in milliseconds.
            "-timeout" => match rest.clone().next().map(|it| it.parse()) {
                Some(Ok(ms)) => {
                    connect.session_timeout = Some(Duration::from_millis(ms));
                    rest.next();
                    continue;
                }
                _ => "--session-timeout",
            },
            "-client-configuration" => "--client-configuration",
            option if option.starts_with('-') => option,
            _ => {
                command = Some(std::iter::once(word).chain(rest).cloned().collect());
                break;
            }
        };
        match parse_connect_option(&mut connect, option, &mut rest, true) {
            Ok(true) => {}
            Ok(false) => return None,
            Err(failure) => return Some(invalid(failure)),
        }
    }
    if should_wait {
        connect
            .connect_timeout
            .get_or_insert(connect.session_timeout.unwrap_or(ZKCLI_TIMEOUT));
    }
    Some(Request {
        connect,
        json,
        mode: Mode::Shell(command, parsing),
    })
}

/// Parses `word` as a connection option, taking its value from `rest` if necessary. Returns `false`
/// if it isn't one. `accepts_short_s` says whether `-s` means `--server`.
fn parse_connect_option<'w>(
    connect: &mut ConnectArguments,
    word: &str,
    rest: &mut impl Iterator<Item = &'w String>,
    accepts_short_s: bool,
) -> Result<bool> {
    if word == "--read-only" {
        connect.read_only = true;
        return Ok(true);
    }
    if word == "--tls" {
        connect.security.tls = true;
        return Ok(true);
    }
    if word == "--kerberos" {
        connect.security.kerberos = true;
        return Ok(true);
    }
    let names = [
        "--server",
        "--session-timeout",
        "--timeout",
        "--connect-timeout",
        "--auth",
    ];
    let names = [&names[..], &SecurityArguments::WITH_VALUE].concat();
    let (name, inline_value) = match word.split_once('=') {
        Some((name, value)) if names.contains(&name) => (name, Some(value.to_owned())),
        _ if names.contains(&word) => (word, None),
        _ => match word.strip_prefix("-s") {
            Some("") if accepts_short_s => ("--server", None),
            // `-sHOSTS`, but not zkCli's options such as -server.
            Some(hosts) if accepts_short_s && hosts.contains(['.', ':']) => {
                ("--server", Some(hosts.trim_start_matches('=').to_owned()))
            }
            _ => return Ok(false),
        },
    };
    let value = inline_value.or_else(|| rest.next().cloned());
    let value = value.ok_or_else(|| Failure::usage(format!("{name} needs a value")))?;
    let time = |text: &str| parse_duration(text).map_err(Failure::usage);
    match name {
        "--server" => connect.server = Some(value),
        "--connect-timeout" => connect.connect_timeout = Some(time(&value)?),
        "--auth" => {
            let auth = roo_command::connect::parse_auth(&value).map_err(Failure::usage)?;
            connect.auth.push(auth);
        }
        _ if connect.security.set(name, &value) => {}
        _ => connect.session_timeout = Some(time(&value)?),
    }
    Ok(true)
}

impl Request {
    /// Runs the command or the shell.
    pub fn run(self) -> Result<()> {
        let (connect, out) = (self.connect, Output::for_shell(self.json));
        let once = |mut shell: Shell, words: Vec<String>| {
            block_on(shell.run_in_session(async |shell| shell.command(&words).await))
        };
        match self.mode {
            Mode::Invalid(failure) => Err(failure),
            Mode::OneShot(words) => once(Shell::new(connect, out), words),
            Mode::Shell(Some(words), parsing) => {
                let shell = Shell {
                    parsing,
                    ..Shell::for_zkcli(connect, out)
                };
                once(shell, words).or_else(|failure| {
                    let code = zkcli_code(failure.exit);
                    // zkCli.sh has exit codes of its own.
                    let _ = failure.into_zkcli_wording().report("");
                    exit_with(code)
                })
            }
            Mode::Shell(None, parsing) => block_on(interactive::run(connect, out, parsing)),
        }
    }
}

/// Maps an exit code to that of zkCli, which distinguishes fewer kinds of errors.
pub(super) const fn zkcli_code(exit: Exit) -> u8 {
    match exit {
        Exit::BrokenPipe | Exit::Code(_) => exit.code(),
        Exit::NoCommand | Exit::Interrupted | Exit::NoConnection | Exit::Signal(_) => exit.code(),
        Exit::Failed | Exit::Usage | Exit::Lost | Exit::PartiallyDone => 1,
        Exit::Problems | Exit::TimedOut | Exit::CannotRun => 1,
    }
}

/// Runs one of our additional commands.
pub fn run_extra(extra: Extra, connect: ConnectArguments, out: Output) -> Result<()> {
    block_on(Shell::new(connect, out).run_in_session(async |shell| {
        extra::run(shell, extra).await?;
        Ok(Flow::Continue)
    }))
}

impl Shell {
    /// Opens a session, runs `work`, and closes the session even if that failed.
    pub(super) async fn run_in_session(
        &mut self,
        work: impl AsyncFnOnce(&mut Self) -> Result<Flow>,
    ) -> Result<()> {
        if self.has_zkcli_banner() {
            self.out
                .line(format!("Connecting to {}", self.arguments.servers()))?;
        }
        let result = match self.connect().await {
            Ok(()) => self.unless_interrupted(work).await,
            Err(failure) => Err(self.out.format_failure(failure)),
        };
        let flushed = self.out.flush();
        self.close().await;
        result?;
        flushed
    }

    /// Runs something until it's done or ctrl-C is pressed.
    pub(super) async fn unless_interrupted(
        &mut self,
        work: impl AsyncFnOnce(&mut Self) -> Result<Flow>,
    ) -> Result<Flow> {
        let running = self.running.clone();
        running.clear();
        tokio::select! {
            result = work(self) => result,
            () = interrupt() => {
                let text = running.interruption_message().unwrap_or_else(|| "interrupted".to_owned());
                Err(Failure::new(Exit::Interrupted, text))
            }
        }
    }
}

/// Waits for ctrl-C, or forever if signals are unavailable.
async fn interrupt() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Option<Request> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        recognise(&words)
    }

    #[test]
    fn the_server_option_works_anywhere_unless_its_letter_has_another_meaning() {
        for (line, server, words) in [
            ("-s h:1 ls /", Some("h:1"), &["ls", "/"] as &[&str]),
            ("ls / --server h:1", Some("h:1"), &["ls", "/"]),
            ("ls --server=h:1 -s /", Some("h:1"), &["ls", "-s", "/"]),
            ("delete -s h:1 /a", Some("h:1"), &["delete", "/a"]),
            ("ls --tls --ca a.pem /", None, &["ls", "/"]),
            ("get -s /a", None, &["get", "-s", "/a"]),
            ("set /a -- --server", None, &["set", "/a", "--", "--server"]),
        ] {
            let request = read(line).unwrap();
            assert_eq!(request.connect.server.as_deref(), server, "{line}");
            assert!(
                matches!(&request.mode, Mode::OneShot(kept) if kept == words),
                "{line}: {request:?}"
            );
        }
    }

    #[test]
    fn the_shell_accepts_the_arguments_of_zkcli() {
        let request = read("shell -server h:1/app -timeout 5000 -r ls -s /").unwrap();
        assert_eq!(request.connect.server.as_deref(), Some("h:1/app"));
        let five = Duration::from_secs(5);
        assert_eq!(request.connect.session_timeout, Some(five));
        assert!(request.connect.read_only);
        assert!(matches!(request.mode, Mode::Shell(Some(words), _) if words == ["ls", "-s", "/"]));
        assert!(matches!(read("shell").unwrap().mode, Mode::Shell(None, _)));
        let request = read("shell -client-configuration c.properties").unwrap();
        let file = request.connect.security.client_configuration;
        assert_eq!(file, Some("c.properties".into()));
        let request = read("shell -server").unwrap();
        assert!(matches!(request.mode, Mode::Invalid(_)), "{request:?}");
    }

    #[test]
    fn other_commands_are_left_to_clap() {
        for line in [
            "server zoo.cfg",
            "ls --help",
            "shell -h",
            "tree /",
            "--nope ls /",
            "-s",
        ] {
            assert!(read(line).is_none(), "{line}");
        }
    }

    #[test]
    fn zkcli_waits_for_the_connection_as_long_as_its_timeout_says() {
        for (line, seconds) in [
            ("shell -waitforconnection -timeout 90000 ls /", Some(90)),
            ("shell -waitforconnection", Some(30)),
            ("shell -timeout 90000 ls /", None),
        ] {
            let request = recognise(&Vec::from_iter(line.split(' ').map(str::to_owned))).unwrap();
            assert_eq!(
                request.connect.connect_timeout,
                seconds.map(Duration::from_secs)
            );
        }
    }
}
