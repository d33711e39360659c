//! The directory of an ensemble of `roo ensemble up`, and its file `ensemble.json`, which contains the servers, their
//! ports, and the processes as they were last started.
//!
//! The system may reuse a process id, so a process is identified by its start time and arguments as
//! well.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde::{Deserialize, Serialize};

/// A process, identified by its id and start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: i32,
    /// The start time of the process. The unit depends on the operating system.
    pub began: u64,
}

/// A server of the ensemble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    pub id: u16,
    pub client_port: u16,
    pub peer_port: u16,
    /// The process as it was last started.
    pub process: Option<Process>,
}

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ensemble {
    /// The `roo ensemble up` process that runs the servers.
    pub runner: Option<Process>,
    pub servers: Vec<Server>,
}

impl Server {
    /// The address for clients.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }
}

impl Ensemble {
    pub fn server(&self, id: u16) -> Result<&Server> {
        let found = self.servers.iter().find(|server| server.id == id);
        found.with_context(|| {
            let ids: Vec<String> = self.servers.iter().map(|s| s.id.to_string()).collect();
            format!(
                "there is no server {id}; this ensemble has {}",
                ids.join(", ")
            )
        })
    }
}

/// The directory of a local ensemble, with `ensemble.json` and each server's data directory.
#[derive(Clone, Debug)]
pub struct EnsembleDir {
    path: PathBuf,
}

/// The directory of the ensemble, unless the user names another one.
pub const DEFAULT_DIR: &str = "ensemble";

const STATE_FILE: &str = "ensemble.json";

impl EnsembleDir {
    /// A directory that may not exist yet.
    pub fn new(path: &Path) -> Result<Self> {
        let path = std::path::absolute(path).with_context(|| path.display().to_string())?;
        Ok(Self { path })
    }

    pub fn display(&self) -> std::path::Display<'_> {
        self.path.display()
    }

    /// A server's data directory.
    pub fn data_dir(&self, id: u16) -> PathBuf {
        self.path.join(id.to_string())
    }

    /// The directory of the certificates.
    pub fn certificate_dir(&self) -> PathBuf {
        self.path.join("pki")
    }

    /// Reads `ensemble.json`; fails if there is none.
    pub fn load(&self) -> Result<Ensemble> {
        let found = self.load_if_present()?;
        found.with_context(|| {
            let path = self.display();
            format!("there is no ensemble in {path}; create one with roo ensemble up, or choose another directory with --dir")
        })
    }

    /// Reads `ensemble.json`; `None` if the directory is missing or empty.
    pub fn load_if_present(&self) -> Result<Option<Ensemble>> {
        let file = self.path.join(STATE_FILE);
        match fs::read_to_string(&file) {
            Ok(text) => {
                let state = serde_json::from_str(&text);
                state.map(Some).with_context(|| {
                    let file = file.display();
                    format!("{file} was not written by roo ensemble up; choose another directory with --dir")
                })
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let Ok(mut entries) = fs::read_dir(&self.path) else {
                    return Ok(None);
                };
                if entries.next().is_some() {
                    bail!(
                        "{} contains other files; choose another directory with --dir",
                        self.display()
                    );
                }
                Ok(None)
            }
            Err(error) => Err(error).with_context(|| file.display().to_string()),
        }
    }

    /// Reads `ensemble.json` if this user runs the ensemble now. Files that a stopped ensemble has
    /// left say nothing about the servers that the user means, and another user's could lead
    /// credentials to that user's program.
    pub fn load_if_running(&self) -> Option<Ensemble> {
        let owner = fs::metadata(self.path.join(STATE_FILE)).ok()?.uid();
        let state = self.load().ok().filter(|_| owner == geteuid().as_raw())?;
        let is_running = state.runner.is_some_and(is_runner)
            || state.servers.iter().any(|server| self.is_running(server));
        is_running.then_some(state)
    }

    /// Replaces `ensemble.json` atomically.
    pub fn save(&self, state: &Ensemble) -> Result<()> {
        fs::create_dir_all(&self.path).with_context(|| self.display().to_string())?;
        let (file, new) = (
            self.path.join(STATE_FILE),
            self.path.join("ensemble.json.new"),
        );
        let text = serde_json::to_string_pretty(state)?;
        fs::write(&new, text + "\n").with_context(|| new.display().to_string())?;
        fs::rename(&new, &file).with_context(|| file.display().to_string())
    }

    /// Leaves a request for `roo ensemble up` to start a server.
    pub fn ask_to_start(&self, id: u16) -> Result<()> {
        let file = self.start_request_path(id);
        fs::write(&file, "").with_context(|| file.display().to_string())
    }

    /// Whether there was a request to start this server; deletes the request.
    pub fn take_request(&self, id: u16) -> bool {
        fs::remove_file(self.start_request_path(id)).is_ok()
    }

    fn start_request_path(&self, id: u16) -> PathBuf {
        self.path.join(format!("start.{id}"))
    }

    /// Whether a server is running, as the recorded process and with its own data directory.
    pub fn is_running(&self, server: &Server) -> bool {
        let dir = self.data_dir(server.id).display().to_string();
        server.process.is_some_and(|process| {
            let arguments = arguments_of(process);
            arguments.iter().any(|argument| argument == "server") && arguments.contains(&dir)
        })
    }
}

/// Whether the process is a running `roo ensemble up`.
pub fn is_runner(process: Process) -> bool {
    let arguments = arguments_of(process);
    let words = ["ensemble", "up"];
    words
        .iter()
        .all(|word| arguments.iter().any(|it| it == word))
}

/// A running process by its id.
pub fn process(pid: u32) -> Option<Process> {
    let pid = i32::try_from(pid).ok()?;
    let began = start_time(pid)?;
    Some(Process { pid, began })
}

/// The start time of a process; `None` if it doesn't exist or is a zombie.
fn start_time(pid: i32) -> Option<u64> {
    let status = roo_os::process::status(pid.cast_unsigned())?;
    (status.state != roo_os::process::State::Zombie).then_some(status.started)
}

/// The arguments of a process; empty if its id now belongs to another process.
fn arguments_of(process: Process) -> Vec<String> {
    if start_time(process.pid) != Some(process.began) {
        return Vec::new();
    }
    roo_os::process::arguments(process.pid.cast_unsigned())
        .iter()
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect()
}

/// Sends a signal to a process. The caller must just have checked that the process is ours.
pub fn signal(pid: i32, signal: Signal) -> Result<()> {
    let process = Pid::from_raw(pid).context("a process has a number above 0")?;
    kill_process(process, signal).with_context(|| format!("signal process {pid}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(process: Option<Process>) -> Server {
        Server {
            id: 1,
            client_port: 1,
            peer_port: 2,
            process,
        }
    }

    #[test]
    fn reused_process_ids_are_not_taken_for_servers() {
        let folder = EnsembleDir::new(Path::new("nowhere")).unwrap();
        let me = process(std::process::id()).unwrap();
        assert!(!folder.is_running(&server(Some(me))), "no server");
        assert!(!is_runner(me));
        let older = Process {
            began: me.began + 1,
            ..me
        };
        assert_eq!(arguments_of(older), Vec::<String>::new());
        assert!(!arguments_of(me).is_empty());
        assert!(!folder.is_running(&server(None)));
    }

    #[test]
    fn directories_of_other_users_are_not_used() {
        let dir = std::env::temp_dir().join(format!("roo-ensemble-{}", std::process::id()));
        let folder = EnsembleDir::new(&dir).unwrap();
        assert_eq!(folder.load_if_present().unwrap(), None, "not there yet");
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("thesis.txt"), "precious").unwrap();
        let error = folder.load_if_present().unwrap_err().to_string();
        assert!(error.contains("contains other files"), "{error}");
        fs::write(dir.join(STATE_FILE), "{\"servers\": 3}").unwrap();
        let error = folder.load_if_present().unwrap_err().to_string();
        assert!(error.contains("was not written by"), "{error}");
        let state = Ensemble {
            runner: None,
            servers: vec![server(None)],
        };
        folder.save(&state).unwrap();
        assert_eq!(folder.load_if_present().unwrap(), Some(state));
        fs::remove_dir_all(&dir).unwrap();
    }
}
