//! `roo observe`: runs an observer of an ensemble that doesn't list it.
//!
//! The first start asks one of the ensemble's servers for the list of all of them, and writes a
//! `zoo.cfg` with it to the data directory. After that, this is an ordinary server with this
//! configuration, and `roo server` starts it as well.

use std::collections::hash_map::RandomState;
use std::fs::{self, DirBuilder};
use std::hash::BuildHasher as _;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf, absolute};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use roo_config::DEFAULT_PORT;
use roo_ops::servers;
use roo_proto::ensemble::{
    ClientAddress, Ensemble, Member, host_and_port, is_wildcard, parse_member,
};
use roo_proto::ids::ServerId;
use roo_shell::connect::{self, ConnectArguments};
use roo_shell::failure::{Exit, Failure};
use roo_shell::output::Output;
use roo_status::probe::parse_list;
use roo_store::disk::{Disk, OsDisk};
use roo_store::ensemble_file;
use serde_json::json;

use crate::server::{self, ServerArguments};

/// The beginning of each configuration that this command has written.
const MARK: &str = "# Written by `roo observe`.";

/// The first number to choose. The numbers of an ensemble's servers are usually small, so that an
/// operator who adds one later won't take the observer's.
const FIRST_ID: i64 = 128;
/// How many numbers to choose from: several observers should have different ones.
const IDS: u64 = 100;

/// How long to wait for the list of servers at the first start. Later ones work without it.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Exit code for a problem with the data directory, as of `roo server`.
const DATA_DIRECTORY: Exit = Exit::NoConnection;

/// Arguments of `roo observe`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  roo observe zk1:2181 --data-dir /var/lib/observer
  roo observe zk1:2181 --data-dir /var/lib/observer --client-port 2191 \\
      -Dbackup.url=s3://bucket/prefix      also save all changes continuously

The first start writes zoo.cfg to the data directory. To change settings, edit this file.")]
pub(crate) struct ObserveArguments {
    /// A server of the ensemble, with its client port [default: that of --server].
    #[arg(value_name = "HOST:PORT")]
    ensemble: Option<String>,
    /// Directory for the observer's configuration and data.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Client port [default: 2181].
    #[arg(long, value_name = "PORT")]
    client_port: Option<u16>,
    /// ID of the observer, unique in the ensemble [default: a random one].
    #[arg(long, value_name = "N")]
    id: Option<i64>,
    /// Set a configuration key: -Dzookeeper.KEY=VALUE.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    define: Vec<String>,
    #[command(flatten)]
    connect: ConnectArguments,
}

/// Runs the observer until a signal stops it. `before` contains the options before the command's
/// name.
pub(crate) fn run(
    mut arguments: ObserveArguments,
    before: &ConnectArguments,
    json: bool,
) -> Result<(), Failure> {
    // If this fails, the server tries again and logs the warning.
    let _ = server::configure_allocator();
    let connect = std::mem::take(&mut arguments.connect).or(before);
    let file = prepare(&arguments, connect, json)?;
    let port = arguments
        .client_port
        .map(|port| format!("clientPort={port}"));
    let define = port.into_iter().chain(arguments.define);
    server::run(&ServerArguments::for_file(&file, define.collect(), json))
}

/// Returns the observer's configuration file, and writes it at the first start.
fn prepare(
    arguments: &ObserveArguments,
    connect: ConnectArguments,
    json: bool,
) -> Result<PathBuf, Failure> {
    let mut connect = for_clients(arguments.ensemble.as_deref(), connect)?;
    let dir =
        absolute(&arguments.data_dir).map_err(|error| unusable(&arguments.data_dir, error))?;
    let file = dir.join("zoo.cfg");
    let observer = Observer::load(&dir, &file)?;
    if observer.is_none() {
        connect.connect_timeout.get_or_insert(FIRST_CONNECT_TIMEOUT);
    }
    let asked = connect::block_on(members(&connect));
    match observer {
        None => {
            let ensemble = asked?;
            let id = arguments.id.unwrap_or_else(|| free_id(&ensemble));
            check_id(id, &ensemble)?;
            let port = arguments.client_port.unwrap_or(DEFAULT_PORT);
            create(&dir, &file, &configuration(&dir, port, id, &ensemble))?;
            let numbers: Vec<_> = ensemble.members.keys().map(|id| id.0.to_string()).collect();
            let text = format!(
                "Server {id} observes the ensemble of servers {}. Its configuration is in {}.",
                numbers.join(", "),
                file.display()
            );
            let object = json!({ "id": id, "configuration": file.display().to_string() });
            Output::new(json).result(text, &object)?;
        }
        Some(observer) => {
            if let Some(id) = arguments.id.filter(|id| *id != observer.id.0) {
                return Err(Failure::usage(format!(
                    "--id {id}: {} belongs to observer {}",
                    dir.display(),
                    observer.id.0
                )));
            }
            // If nobody answers, the observer waits until the ensemble is back.
            if let Ok(ensemble) = asked {
                observer.check(&dir, &ensemble)?;
            }
        }
    }
    Ok(file)
}

/// An observer that has been started before.
struct Observer {
    id: ServerId,
    /// The ensemble in its configuration, and the one in which it last served.
    known: Vec<Ensemble>,
}

impl Observer {
    /// Loads what is in the directory; `None` if it's new.
    fn load(dir: &Path, file: &Path) -> Result<Option<Self>, Failure> {
        let text = match fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                require_empty(dir)?;
                return Ok(None);
            }
            Err(error) => return Err(unusable(file, error)),
        };
        let id = text.lines().find_map(|line| line.strip_prefix("id="));
        let id = id.and_then(|id| id.trim().parse().ok());
        let (Some(id), true) = (id, text.starts_with(MARK)) else {
            return Err(foreign(dir));
        };
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        let served = ensemble_file::load(disk.as_ref(), dir);
        let served = served.map_err(|error| Failure::new(DATA_DIRECTORY, error.to_string()))?;
        let known = [parse_list(&text), served.in_force];
        Ok(Some(Self {
            id: ServerId(id),
            known: known.into_iter().flatten().collect(),
        }))
    }

    /// Checks that the observer's data can be that of this ensemble.
    fn check(&self, dir: &Path, ensemble: &Ensemble) -> Result<(), Failure> {
        if !self.known.iter().any(|known| share_server(known, ensemble)) {
            let text = format!(
                "{} has the data of another ensemble ({}): use another directory",
                dir.display(),
                self.known.first().map(addresses).unwrap_or_default()
            );
            return Err(Failure::new(DATA_DIRECTORY, text));
        }
        if ensemble.is_voter(self.id) {
            let text = format!(
                "the ensemble has a new server {0}, and the observer in {1} has the same number: \
                 use another directory",
                self.id.0,
                dir.display()
            );
            return Err(Failure::new(DATA_DIRECTORY, text));
        }
        Ok(())
    }
}

/// Whether a server with the same number and address is in both ensembles.
fn share_server(one: &Ensemble, other: &Ensemble) -> bool {
    let places = |member: &Member| -> Vec<(String, u16)> {
        let addresses = member.addresses.iter();
        addresses
            .map(|at| (at.host.to_ascii_lowercase(), at.peer_port))
            .collect()
    };
    one.members.iter().any(|(id, member)| {
        let same = other.members.get(id).map(places).unwrap_or_default();
        places(member).iter().any(|place| same.contains(place))
    })
}

/// The servers' addresses, for messages.
fn addresses(ensemble: &Ensemble) -> String {
    let members = ensemble.members.values();
    let addresses = members.filter_map(|member| member.addresses.first());
    let addresses = addresses.map(|at| format!("{}:{}", at.host, at.peer_port));
    addresses.collect::<Vec<_>>().join(", ")
}

/// Completes the options with the servers to ask. Users may copy addresses from `server.N` lines,
/// which are those for other servers.
fn for_clients(
    ensemble: Option<&str>,
    connect: ConnectArguments,
) -> Result<ConnectArguments, Failure> {
    let Some(text) = ensemble else {
        return Ok(connect);
    };
    if connect.server.is_some() {
        let text = "name the ensemble's server either with --server or without it";
        return Err(Failure::usage(text));
    }
    if Path::new(text).is_file() {
        let text = format!("{text} is a file: name a server of the ensemble, as HOST:PORT");
        return Err(Failure::usage(text));
    }
    let addresses: Vec<String> = text.split(',').map(client_address).collect();
    Ok(ConnectArguments {
        server: Some(addresses.join(",")),
        ..connect
    })
}

/// The address for clients of `zk1:2888:3888`, `1=zk1:2888:3888;2181` and the like.
fn client_address(text: &str) -> String {
    let (_, line) = text.split_once('=').unwrap_or_default();
    let line = if line.is_empty() { text } else { line };
    let member = parse_member(line).ok();
    let Some((address, client)) = member.as_ref().and_then(|member| {
        let address = member.addresses.first()?;
        address.election_port?;
        Some((address, member.client_addresses().next()))
    }) else {
        return text.to_owned();
    };
    let port = client.map_or(DEFAULT_PORT, |client| client.port);
    host_and_port(&address.host, port)
}

/// Asks for the members of an ensemble.
async fn members(connect: &ConnectArguments) -> Result<Ensemble, Failure> {
    let (ensemble, server) = servers::configuration(connect).await?;
    let name = server.map_or_else(|| connect.servers(), |server| server.address);
    let Some(mut ensemble) = ensemble else {
        let text = format!(
            "{name} has no server list: it is standalone, or runs a version of Apache ZooKeeper \
             before 3.5"
        );
        return Err(Failure::failed(text));
    };
    complete(&mut ensemble, &name);
    Ok(ensemble)
}

/// Completes the list of a server with its own address for clients.
fn complete(ensemble: &mut Ensemble, address: &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let host = host.trim_matches(['[', ']']);
    for member in ensemble.members.values_mut() {
        for address in &mut member.addresses {
            // Servers in containers often list themselves like this.
            if is_wildcard(&address.host) {
                host.clone_into(&mut address.host);
            }
        }
        // Without a port in the list, servers usually have the same one. The observer's may differ.
        if member.client_addresses().next().is_none()
            && let Ok(port) = port.parse()
        {
            let host = "0.0.0.0".to_owned();
            member.client = Some(ClientAddress { host, port });
        }
    }
}

/// A random number that no server has. It's larger than all others: an Apache server would connect
/// back to a server with a smaller one, and the observer doesn't listen for others.
fn free_id(ensemble: &Ensemble) -> i64 {
    let random = RandomState::new().hash_one(MARK) % IDS;
    let random = i64::try_from(random).unwrap_or_default();
    greatest(ensemble).saturating_add(1).max(FIRST_ID) + random
}

fn greatest(ensemble: &Ensemble) -> i64 {
    let last = ensemble.members.last_key_value();
    last.map_or(0, |(id, _)| id.0)
}

fn check_id(id: i64, ensemble: &Ensemble) -> Result<(), Failure> {
    let greatest = greatest(ensemble);
    if id > greatest {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "--id {id}: the observer's number must be larger than those of the ensemble's servers, the \
         last of which is {greatest}"
    )))
}

/// The text of zoo.cfg.
fn configuration(dir: &Path, port: u16, id: i64, ensemble: &Ensemble) -> String {
    let dir = dir.display().to_string().replace('\\', "\\\\");
    format!(
        "{MARK} `roo server` with this file starts the same observer.\n\
         dataDir={dir}\n\
         clientPort={port}\n\
         tickTime=2000\n\
         initLimit=10\n\
         syncLimit=5\n\
         # The ensemble doesn't list this server, so no other one may get its number.\n\
         id={id}\n\
         peerType=observer\n\
         standaloneEnabled=false\n\
         {}\n",
        ensemble.dynamic_file_text()
    )
}

/// Other files would be those of another server.
fn require_empty(dir: &Path) -> Result<(), Failure> {
    let mut entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(unusable(dir, error)),
    };
    let is_own = |name: &str| matches!(name, "lost+found" | "zoo.cfg.new");
    let found = entries.find(|entry| {
        let name = entry.as_ref().map(|entry| entry.file_name());
        !name.is_ok_and(|name| name.to_str().is_some_and(is_own))
    });
    match found {
        None => Ok(()),
        Some(Ok(_)) => Err(foreign(dir)),
        Some(Err(error)) => Err(unusable(dir, error)),
    }
}

fn foreign(dir: &Path) -> Failure {
    let text = format!(
        "{} has files of another server or program: give the observer a directory of its own",
        dir.display()
    );
    Failure::new(DATA_DIRECTORY, text)
}

fn unusable(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::new(DATA_DIRECTORY, format!("{}: {error}", path.display()))
}

/// Writes the configuration. An interrupted start must not leave half of it.
fn create(dir: &Path, file: &Path, text: &str) -> Result<(), Failure> {
    let new = file.with_extension("cfg.new");
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    let written = builder.create(dir);
    let written = written.and_then(|()| fs::write(&new, text));
    let written = written.and_then(|()| fs::rename(&new, file));
    written.map_err(|error| unusable(file, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "server.1=zk1:2888:3888\nserver.2=zk2:2888:3888\nserver.3=zk3:2888:3888";

    fn ensemble(lines: &str) -> Ensemble {
        Ensemble::parse(lines).unwrap()
    }

    #[test]
    fn addresses_of_servers_become_those_of_clients() {
        let cases = [
            ("zk1:2181", "zk1:2181"),
            ("zk1", "zk1"),
            ("[::1]:2181", "[::1]:2181"),
            ("zk1:2888:3888", "zk1:2181"),
            ("1=zk1:2888:3888:participant;2182", "zk1:2182"),
            ("1=zk1:2888:3888;;2281", "zk1:2281"),
            ("server.1=[::1]:2888:3888", "[0:0:0:0:0:0:0:1]:2181"),
        ];
        for (given, expected) in cases {
            assert_eq!(client_address(given), expected);
        }
    }

    #[test]
    fn a_list_without_ports_for_clients_gets_that_of_the_server() {
        let mut found = ensemble("server.1=0.0.0.0:2888:3888\nserver.2=b:2888:3888;2182");
        complete(&mut found, "a:31001");
        let text = found.dynamic_file_text();
        assert!(
            text.contains("server.1=a:2888:3888:participant;0.0.0.0:31001"),
            "{text}"
        );
        assert!(
            text.contains("server.2=b:2888:3888:participant;0.0.0.0:2182"),
            "{text}"
        );
    }

    #[test]
    fn the_number_is_larger_than_those_of_all_servers() {
        let many = ensemble(&format!("{LINES}\nserver.400=zk4:2888:3888:observer"));
        for ensemble in [ensemble(LINES), many] {
            let id = free_id(&ensemble);
            assert!(id >= FIRST_ID);
            check_id(id, &ensemble).unwrap();
            check_id(greatest(&ensemble), &ensemble).unwrap_err();
        }
    }

    #[test]
    fn only_an_observer_of_the_same_ensemble_starts_again() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("observer");
        let file = data.join("zoo.cfg");
        assert!(Observer::load(&data, &file).unwrap().is_none());
        let text = configuration(&data, 2191, 200, &ensemble(LINES));
        create(&data, &file, &text).unwrap();
        let observer = Observer::load(&data, &file).unwrap().unwrap();
        assert_eq!(observer.id, ServerId(200));
        // Its other servers may have changed.
        let moved = LINES.replace("zk1", "zk4").replace("zk2", "zk5");
        observer.check(&data, &ensemble(&moved)).unwrap();
        let error = |lines: &str| observer.check(&data, &ensemble(lines)).unwrap_err();
        let other = error(&LINES.replace("zk", "other"));
        assert!(other.to_string().contains("(zk1:2888, zk2:2888, zk3:2888)"));
        let taken = error(&format!("{LINES}\nserver.200=zk4:2888:3888"));
        assert!(taken.to_string().contains("a new server 200"));
    }

    #[test]
    fn the_directory_of_another_server_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let load = || Observer::load(dir.path(), &dir.path().join("zoo.cfg"));
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        assert!(load().unwrap().is_none());
        fs::write(dir.path().join("myid"), "1").unwrap();
        assert!(load().is_err());
        fs::write(dir.path().join("zoo.cfg"), "dataDir=/data\nid=1\n").unwrap();
        assert!(load().is_err());
    }
}
