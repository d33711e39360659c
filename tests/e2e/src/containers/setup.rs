//! How somebody runs an image of Apache ZooKeeper: an entry of a file in `tests/e2e/containers`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

type Texts = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Image {
    #[default]
    Official,
    Bitnami,
    Confluent,
}

/// A line for the shell, or the words of a command.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Check {
    Line(String),
    Words(Vec<String>),
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Setup {
    pub(super) name: String,
    /// The repository and the file that the facts are from.
    pub(super) source: String,
    pub(super) image: Image,
    pub(super) host: String,
    pub(super) user: Option<String>,
    /// Other options of `docker run`.
    pub(super) options: Vec<String>,
    /// The paths of named volumes, and of the host's directories.
    pub(super) volumes: Vec<String>,
    pub(super) binds: Vec<String>,
    pub(super) entrypoint: Vec<String>,
    pub(super) command: Vec<String>,
    pub(super) env: Texts,
    /// Mounted files, by their paths.
    pub(super) files: Texts,
    /// Mounted stores: `key` or `trust`, and the password.
    pub(super) stores: BTreeMap<String, (String, String)>,
    pub(super) health: Option<Check>,
    /// An extended regular expression for a line on stdout.
    pub(super) wait_for_log: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) tls_port: Option<u16>,
    /// `USER:PASSWORD`.
    pub(super) login: Option<String>,
    /// The members of an ensemble, each with what differs.
    pub(super) servers: Vec<Self>,
    /// Where the old snapshots and logs are, if neither the image nor the settings say so.
    pub(super) old_data: Option<[String; 2]>,
    /// A part of the error with which the server refuses to start on the old data.
    pub(super) refusal: Option<String>,
    /// The variables that the error advises. An empty value removes one.
    pub(super) remedy: Texts,
    /// Changed variables for the second container, and what must succeed in that container.
    pub(super) next_env: Texts,
    pub(super) next_check: Option<Check>,
}

impl Setup {
    pub(super) fn read_all(file: &Path) -> Result<Vec<Self>> {
        let parsed = toml::from_str::<BTreeMap<String, Vec<Self>>>(&fs::read_to_string(file)?);
        let mut tables = parsed.with_context(|| file.display().to_string())?;
        tables.remove("setup").context("the file has no set-up")
    }

    /// The set-up of each server.
    pub(super) fn members(&self) -> Vec<Self> {
        if self.servers.is_empty() {
            return vec![self.clone()];
        }
        let complete = |own: &Self| {
            let mut member = self.with_variables(&own.env);
            member.files.extend(own.files.clone());
            member.host.clone_from(&own.host);
            member.health = own.health.clone().or(member.health);
            member.port = own.port.or(member.port);
            member.tls_port = own.tls_port.or(member.tls_port);
            member
        };
        self.servers.iter().map(complete).collect()
    }

    pub(super) fn with_variables(&self, changes: &Texts) -> Self {
        let mut changed = self.clone();
        changed.env.extend(changes.clone());
        changed
            .env
            .retain(|name, value| !value.is_empty() || !changes.contains_key(name));
        changed
    }

    /// The former image's directories for snapshots and logs.
    pub(super) fn former_dirs(&self) -> [String; 2] {
        let lines = self.files.values().flat_map(|text| text.lines());
        let key = |key| lines.clone().find_map(|line| line.trim().strip_prefix(key));
        let variable = |name| self.env.get(name).map(String::as_str);
        let dirs = match (&self.old_data, key("dataDir="), self.image) {
            (Some([data, logs]), ..) => [data.as_str(), logs],
            (_, Some(data), _) => [data, key("dataLogDir=").unwrap_or(data)],
            (.., Image::Official) => [
                variable("ZOO_DATA_DIR").unwrap_or("/data"),
                variable("ZOO_DATA_LOG_DIR").unwrap_or("/datalog"),
            ],
            (.., Image::Bitnami) => {
                let data = "/bitnami/zookeeper/data";
                [data, variable("ZOO_DATA_LOG_DIR").unwrap_or(data)]
            }
            (.., Image::Confluent) => ["/var/lib/zookeeper/data", "/var/lib/zookeeper/log"],
        };
        dirs.map(str::to_owned)
    }

    /// The paths of the volumes that the former image declares, and the user hasn't mounted.
    pub(super) fn anonymous_volumes(&self) -> impl Iterator<Item = &'static str> {
        let declared: &[&str] = match self.image {
            Image::Official => &["/data", "/datalog"],
            Image::Bitnami => &[],
            Image::Confluent => &["/var/lib/zookeeper/data", "/var/lib/zookeeper/log"],
        };
        let is_mounted = |path: &str| {
            let in_memory = self
                .options
                .iter()
                .filter_map(|it| it.strip_prefix("--tmpfs="));
            self.mounts()
                .chain(in_memory)
                .any(|it| it.trim_end_matches('/') == path)
        };
        declared
            .iter()
            .copied()
            .filter(move |path| !is_mounted(path))
    }

    pub(super) fn mounts(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().chain(&self.binds).map(String::as_str)
    }

    /// The user that the set-up names, unless that is root.
    pub(super) fn user_id(&self) -> Option<u32> {
        let id = self.user.as_ref()?.split(':').next()?.parse().ok();
        id.filter(|id| *id != 0)
    }

    /// The owner of the former image's files.
    pub(super) fn former_owner(&self) -> u32 {
        self.user_id().unwrap_or(if self.image == Image::Bitnami {
            1001
        } else {
            1000
        })
    }
}
