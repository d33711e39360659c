//! `roo server --container`: configures the server from the environment variables and directories
//! of the official `zookeeper` image and of Bitnami's, so that RooKeeper can replace either image.
//!
//! As in those images, most variables are only used to create a missing `zoo.cfg` or `myid`. So a
//! mounted file takes precedence, and the server can update the file when the ensemble changes. A
//! variable for TLS or authentication is never ignored: if it can't take effect, the start fails.

mod bitnami;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use roo_config::parse::{Settings, is_kubernetes_variable};
use roo_config::{ConfigError, keys, properties};
use roo_store::data_dir::VERSION_DIR;
use roo_store::disk::OsDisk;
use roo_store::file_name::list_logs;
use rustix::fs::{Access, access};
use rustix::system::uname;

/// The official image's `(variable, zoo.cfg key, default)`. Without a default, the server's
/// applies.
const KEYS: [(&str, &str, Option<&str>); 11] = [
    ("ZOO_DATA_DIR", "dataDir", Some("/data")),
    ("ZOO_DATA_LOG_DIR", "dataLogDir", Some("/datalog")),
    ("ZOO_TICK_TIME", "tickTime", Some("2000")),
    ("ZOO_INIT_LIMIT", "initLimit", Some("5")),
    ("ZOO_SYNC_LIMIT", "syncLimit", Some("2")),
    ("ZOO_STANDALONE_ENABLED", "standaloneEnabled", None),
    ("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns", None),
    ("ZOO_ADMINSERVER_ENABLED", "admin.enableServer", None),
    (
        "ZOO_AUTOPURGE_SNAPRETAINCOUNT",
        "autopurge.snapRetainCount",
        None,
    ),
    (
        "ZOO_AUTOPURGE_PURGEINTERVAL",
        "autopurge.purgeInterval",
        None,
    ),
    ("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist", None),
];

/// Variables of the official image that aren't in [`KEYS`]. The last two only matter to Java.
const OTHER_VARIABLES: [&str; 6] = [
    "ZOO_MY_ID",
    "ZOO_SERVERS",
    "ZOO_CFG_EXTRA",
    "ZOO_CONF_DIR",
    "ZOO_LOG_DIR",
    "ZOO_LOG4J_PROP",
];

/// An unsupported variable with one of these words in its name makes the start fail, because
/// ignoring it could turn off TLS or authentication.
const SECURITY_KEYWORDS: [&str; 11] = [
    "AUTH",
    "TLS",
    "SSL",
    "SASL",
    "SECURE",
    "UNIFICATION",
    "JAAS",
    "KERBEROS",
    "KEYSTORE",
    "TRUSTSTORE",
    "PASSWORD",
];
/// An unsupported server variable with one of these words in its name makes the start fail, because
/// ignoring it could leave the server standalone, or listening on all addresses.
const NETWORK_KEYWORDS: [&str; 2] = ["SERVERS", "ADDRESS"];

/// The environment of a container.
pub(super) struct Container {
    pub(super) variables: BTreeMap<String, String>,
    pub(super) host_name: String,
    /// The root of the file system: `/`, except in tests.
    pub(super) root: PathBuf,
    /// Whether this process is a health check (`--status` or `--alive`). A health check writes no
    /// files, since the server may be reading them, or may have been started without them.
    pub(super) is_probe: bool,
}

impl Container {
    /// The environment of this process.
    pub(super) fn from_environment(is_probe: bool) -> Self {
        let text = |text: OsString| text.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        Self {
            variables: variables.collect(),
            host_name: uname().nodename().to_string_lossy().into_owned(),
            root: "/".into(),
            is_probe,
        }
    }

    /// Reads all settings of the container.
    pub(super) fn configure(mut self, settings: &mut Settings) -> Result<(), ConfigError> {
        if self.is_probe && !self.conf_file().exists() {
            return Ok(());
        }
        self.read_secret_files()?;
        let variables = self.variables.iter();
        settings.java_variables(variables.map(|(name, value)| (name.into(), value.into())));
        settings.use_kafka_variables();
        self.apply_bitnami(&self.conf_dir(), settings)?;
        let file = self.create_missing_files(&mut settings.warnings)?;
        settings.read_file(&file)
    }

    /// The directory for files that the server writes.
    fn conf_dir(&self) -> PathBuf {
        let bitnami_dir = Some(self.root.join(bitnami::CONF_DIR));
        let bitnami_dir = bitnami_dir.filter(|dir| access(dir, Access::WRITE_OK).is_ok());
        let explicit = self.value("ZOO_CONF_DIR").map(PathBuf::from);
        explicit.or(bitnami_dir).unwrap_or("/conf".into())
    }

    fn conf_file(&self) -> PathBuf {
        let bitnami_dir = Some(self.root.join(bitnami::CONF_DIR));
        let bitnami_dir = bitnami_dir.filter(|dir| dir.join("zoo.cfg").exists());
        // Apache's scripts, which the official image runs, have variables of their own.
        let explicit = self.value("ZOOCFGDIR").or(self.value("ZOO_CONF_DIR"));
        let dir = explicit.map(PathBuf::from).or(bitnami_dir);
        let name = self.value("ZOOCFG").unwrap_or("zoo.cfg".into());
        dir.unwrap_or_else(|| self.conf_dir()).join(name)
    }

    /// The data directory in Bitnami's volume, if that is mounted and `ZOO_DATA_DIR` isn't set.
    fn bitnami_data_dir(&self) -> Option<PathBuf> {
        let volume = self.root.join(bitnami::VOLUME);
        let is_mounted = volume.parent().is_some_and(Path::is_dir);
        (is_mounted && self.value("ZOO_DATA_DIR").is_none()).then(|| volume.join("data"))
    }

    /// Whether an earlier container has kept its logs in `/datalog`, as the official image does. New
    /// data stays in one directory, because `/datalog` may be an anonymous volume, which the next
    /// container doesn't get.
    fn has_separate_logs(&self) -> bool {
        let logs_in = |dir: &str| list_logs(&OsDisk, &self.root.join(dir).join(VERSION_DIR));
        let data = self.value("ZOO_DATA_DIR").unwrap_or("data".into());
        match logs_in("datalog") {
            Ok(logs) => !logs.is_empty() || logs_in(&data).unwrap_or_default().is_empty(),
            // Keep using an unreadable directory, so that the server's start reports the error.
            Err(error) => !error.is_missing(),
        }
    }

    /// Writes `zoo.cfg` and `myid` unless they exist, and returns the path of `zoo.cfg`.
    fn create_missing_files(&self, warnings: &mut Vec<String>) -> Result<PathBuf, ConfigError> {
        self.check_variables(warnings)?;
        let file = self.conf_file();
        if self.is_probe {
            return Ok(file);
        }
        let configuration = match fs::read(&file) {
            Ok(text) => {
                self.check_cfg_extra(&file, &text)?;
                String::from_utf8_lossy(&text).into_owned()
            }
            // Don't generate a file that the operator has named: the caller reports the read error.
            Err(_) if self.value("ZOOCFG").or(self.value("ZOOCFGDIR")).is_some() => {
                return Ok(file);
            }
            Err(_) => {
                let text = self.configuration()?;
                write_new(&file, &text)?;
                text
            }
        };
        let data = match self.bitnami_data_dir() {
            Some(dir) => {
                let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
                created.map_err(|error| write_error(&dir, &error))?;
                dir
            }
            None => self.value("ZOO_DATA_DIR").unwrap_or("/data".into()).into(),
        };
        let my_id = data.join("myid");
        let mut names = ["ZOO_MY_ID", "ZOO_SERVER_ID"].into_iter();
        let (variable, given) = names
            .find_map(|name| Some((name, self.value(name)?)))
            .unzip();
        match fs::read_to_string(&my_id) {
            Ok(found) => {
                if let Some(given) = given.filter(|given| *given != found.trim()) {
                    let (path, found) = (my_id.display(), found.trim());
                    let variable = variable.unwrap_or_default();
                    warnings.push(format!(
                        "{variable}={given} has no effect: {path} says {found}"
                    ));
                }
            }
            Err(_) => {
                if let Some(id) = given.or_else(|| self.infer_server_id(&configuration)) {
                    write_new(&my_id, &format!("{id}\n"))?;
                }
            }
        }
        Ok(file)
    }

    /// A variable's trimmed value; `None` if it's unset or empty.
    fn value(&self, variable: &str) -> Option<String> {
        let value = self.variables.get(variable)?.trim();
        (!value.is_empty()).then(|| value.to_owned())
    }

    /// Warns about unsupported variables, such as those of Confluent's image, and fails for those
    /// that would be dangerous to ignore.
    fn check_variables(&self, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        // Every container of Confluent's image has one of these.
        let ports = ["ZOOKEEPER_CLIENT_PORT", "ZOOKEEPER_SECURE_CLIENT_PORT"];
        let mut ports = ports.iter().filter_map(|name| self.value(name));
        let is_confluent = ports.any(|port| port.parse::<u16>().is_ok());
        for (name, value) in &self.variables {
            let is_supported = OTHER_VARIABLES.contains(&name.as_str())
                || KEYS.iter().any(|key| key.0 == name)
                || bitnami::is_variable(name);
            let has_zookeeper_prefix = name.starts_with("ZOO_") || name.starts_with("ZOOKEEPER_");
            if !has_zookeeper_prefix || is_supported || is_kubernetes_variable(name, value) {
                continue;
            }
            // Outside Confluent's image, `ZOOKEEPER_*` variables may be meant for client
            // applications.
            let is_for_server = is_confluent || name.starts_with("ZOO_");
            let text = format!(
                "{name} has no effect: the official image and Bitnami's have no such variable; use \
                 ZOO_SERVERS, ZOO_CFG_EXTRA or zoo.cfg instead"
            );
            let name_has_any = |words: &[&str]| words.iter().any(|word| name.contains(word));
            let is_off = ["", "0", "no", "false"].contains(&value.to_ascii_lowercase().as_str());
            if !is_off
                && (name_has_any(&SECURITY_KEYWORDS)
                    || (is_for_server && name_has_any(&NETWORK_KEYWORDS)))
            {
                return Err(ConfigError::at("environment", text));
            }
            if is_for_server {
                warnings.push(text);
            }
        }
        Ok(())
    }

    /// Fails if `ZOO_CFG_EXTRA` has a TLS or authentication setting that the existing `zoo.cfg`
    /// lacks.
    fn check_cfg_extra(&self, file: &Path, text: &[u8]) -> Result<(), ConfigError> {
        let extra = self.value("ZOO_CFG_EXTRA").unwrap_or_default();
        let extra = extra.split_whitespace().collect::<Vec<_>>().join("\n");
        let [extra, lines] = [extra.as_bytes(), text].map(|text| {
            let found = properties::parse(text).into_iter().flatten();
            let found = found.map(|line| (line.key, line.value));
            found.collect::<BTreeMap<_, _>>()
        });
        let is_security_key = |key: &str| {
            let key = key.strip_prefix("zookeeper.").unwrap_or(key);
            keys::find(key).is_some_and(|key| key.protects)
                || key.starts_with("ssl.")
                || key.starts_with("authProvider.")
        };
        let mut entries = extra.iter();
        match entries.find(|(key, value)| is_security_key(key) && lines.get(*key) != Some(*value)) {
            None => Ok(()),
            Some((key, _)) => Err(ConfigError::at(
                "environment",
                format!(
                    "{key} in ZOO_CFG_EXTRA has no effect, because {} exists already; set the key \
                     there, or delete the file",
                    file.display()
                ),
            )),
        }
    }

    /// The `zoo.cfg` entries from the variables. Defaults are those of the official image, or those
    /// of Bitnami's if its variables are in use.
    fn keys(&self) -> Result<Vec<(&'static str, String)>, ConfigError> {
        let (is_bitnami, data_dir) = (self.uses_bitnami_variables(), self.bitnami_data_dir());
        let mut keys = self.bitnami_keys()?;
        for (variable, key, default) in KEYS {
            let default = match (key, &data_dir) {
                ("dataDir", Some(dir)) => dir.to_str(),
                ("dataLogDir", Some(_)) => None,
                ("dataLogDir", None) if !self.has_separate_logs() => None,
                ("initLimit", _) if is_bitnami => Some("10"),
                ("syncLimit", _) if is_bitnami => Some("5"),
                ("4lw.commands.whitelist", _) if is_bitnami => Some("srvr, mntr, peer"),
                _ => default,
            };
            let value = self.value(variable).or(default.map(str::to_owned));
            keys.extend(value.map(|value| (key, value)));
        }
        Ok(keys)
    }

    /// The text of `zoo.cfg`.
    fn configuration(&self) -> Result<String, ConfigError> {
        let mut text = String::from("# Written by `roo server --container`.\n");
        let extra = self.value("ZOO_CFG_EXTRA").unwrap_or_default();
        let is_overridden = |key: &str| {
            let mut entries = extra
                .split_whitespace()
                .filter_map(|entry| entry.split_once('='));
            entries.any(|(extra, _)| extra == key) || self.overrides(key)
        };
        for (key, value) in self.keys()?.iter().filter(|row| !is_overridden(row.0)) {
            let _ = writeln!(text, "{key}={value}");
        }
        // The admin port defaults to loopback, which isn't reachable from outside the container.
        text.push_str("admin.serverAddress=0.0.0.0\n");
        let servers = self.servers()?;
        if !servers.contains(';') && !is_overridden("clientPort") {
            // Entries written for ZooKeeper 3.4 have no `;CLIENT_PORT`, so set the port separately.
            text.push_str("clientPort=2181\n");
        }
        for entry in servers.split_whitespace().chain(extra.split_whitespace()) {
            let _ = writeln!(text, "{entry}");
        }
        Ok(text)
    }

    /// Infers this server's id from the `server.N` lines. It tries, in order: the only entry, the
    /// entry with this host name, the entry with 0.0.0.0, and the StatefulSet ordinal plus one.
    fn infer_server_id(&self, configuration: &str) -> Option<String> {
        let servers = configuration.lines().filter_map(|line| {
            let (id, address) = line.trim().strip_prefix("server.")?.split_once('=')?;
            Some((id.trim(), address.trim()))
        });
        let servers: Vec<_> = servers.collect();
        if let [(id, _)] = servers.as_slice() {
            return Some((*id).to_owned());
        }
        let short_name = |host: &str| host.split(['.', ':']).next().map(str::to_ascii_lowercase);
        let own_name = short_name(&self.host_name);
        let matching = servers
            .iter()
            .find(|(_, address)| short_name(address) == own_name);
        // Only this server can list itself as 0.0.0.0.
        let is_wildcard = |address: &str| address.starts_with("0.0.0.0:");
        let matching =
            matching.or_else(|| servers.iter().find(|(_, address)| is_wildcard(address)));
        let by_name = matching.map(|(id, _)| (*id).to_owned());
        by_name.or_else(|| {
            let (_, ordinal) = self.host_name.rsplit_once('-')?;
            let id = (ordinal.parse::<u32>().ok()?.checked_add(1)?).to_string();
            let is_configured = servers.iter().any(|(member_id, _)| *member_id == id);
            is_configured.then_some(id)
        })
    }
}

/// Writes a file that doesn't exist yet.
fn write_new(path: &Path, text: &str) -> Result<(), ConfigError> {
    // A health check, or the next start after a crash, must not find half of the file.
    let temporary = path.with_extension("tmp");
    let done = fs::File::create(&temporary).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        match path.try_exists()? {
            true => Err(ErrorKind::AlreadyExists.into()),
            false => fs::rename(&temporary, path),
        }
    });
    done.map_err(|error| write_error(path, &error))
}

fn write_error(path: &Path, error: &io::Error) -> ConfigError {
    let advice = match error.kind() {
        ErrorKind::NotFound => "; mount a volume there",
        ErrorKind::PermissionDenied => "; the volume must belong to the container's user",
        ErrorKind::ReadOnlyFilesystem => "; mount a writable volume there",
        _ => "",
    };
    let problem = format!("cannot write this file: {error}{advice}");
    ConfigError::at(path.display().to_string(), problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(host_name: &str, variables: &[(&str, &str)]) -> Container {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Container {
            variables: variables.iter().map(owned).collect(),
            host_name: host_name.to_owned(),
            root: "/nonexistent".into(),
            is_probe: false,
        }
    }

    #[test]
    fn variables_become_lines_and_extra_entries_come_last() {
        let container = container(
            "zk",
            &[
                ("ZOO_TICK_TIME", "3000"),
                (
                    "ZOO_SERVERS",
                    "server.1=a:2888:3888;2181  server.2=b:2888:3888;2181",
                ),
                ("ZOO_CFG_EXTRA", "tickTime=1000 snapCount=500"),
                ("ZOO_MAX_CLIENT_CNXNS", ""),
            ],
        );
        assert_eq!(
            container.configuration().unwrap(),
            "# Written by `roo server --container`.\ndataDir=/data\n\
             initLimit=5\nsyncLimit=2\nadmin.serverAddress=0.0.0.0\nserver.1=a:2888:3888;2181\n\
             server.2=b:2888:3888;2181\ntickTime=1000\nsnapCount=500\n"
        );
    }

    #[test]
    fn logs_stay_where_they_are_and_new_ones_go_to_the_data_volume() {
        let cases: [(&[&str], bool); 6] = [
            (&[], false),
            (&["datalog/lost+found"], false),
            (&["data/version-2/log.1"], false),
            (&["data/version-2/log.1", "datalog/version-2/other"], false),
            (&["datalog/version-2/log.1"], true),
            (&["datalog/version-2/roo.pair"], true),
        ];
        for (files, is_separate) in cases {
            let root = tempfile::tempdir().unwrap();
            for file in files.iter().map(|file| root.path().join(file)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "").unwrap();
            }
            let mut container = container("zk", &[]);
            container.root = root.path().into();
            let text = container.configuration().unwrap();
            assert_eq!(
                text.contains("dataLogDir=/datalog"),
                is_separate,
                "{files:?}"
            );
        }
        let chosen = container("zk", &[("ZOO_DATA_LOG_DIR", "/fast")]);
        assert!(chosen.configuration().unwrap().contains("dataLogDir=/fast"));
    }

    #[test]
    fn a_server_finds_its_number_by_its_host_name() {
        let three = "server.3=zk-0.zk.default.svc:2888:3888;2181\nserver.4 = ZK-1:2888;2181\n\
                     server.5=other:2888;2181\n";
        let cases = [
            ("zk-0", three, Some("3")),
            ("zk-1.zk.default.svc", three, Some("4")),
            // By its place in the StatefulSet.
            ("pod-4", three, Some("5")),
            ("pod-7", three, None),
            ("3f1c9a2b7d10", three, None),
            ("3f1c9a2b7d10", "server.7=localhost:2888", Some("7")),
            ("3f1c9a2b7d10", "clientPort=2181", None),
            (
                "zoo1",
                "server.2=zoo2:2888\nserver.1=0.0.0.0:2888",
                Some("1"),
            ),
        ];
        for (host, servers, id) in cases {
            let found = container(host, &[]).infer_server_id(servers);
            assert_eq!(found.as_deref(), id, "{host}");
        }
    }

    #[test]
    fn servers_without_a_port_for_clients_get_one() {
        let container = container("zk", &[("ZOO_SERVERS", "server.1=a:2888:3888")]);
        let text = container.configuration().unwrap();
        assert!(text.contains("\nclientPort=2181\nserver.1="), "{text}");
    }

    #[test]
    fn variables_of_other_images_do_not_go_unnoticed() {
        let check = |name, value| {
            let port = ("ZOOKEEPER_CLIENT_PORT", "2181");
            let mut warnings = Vec::new();
            let checked = container("zk", &[port, (name, value)]).check_variables(&mut warnings);
            warnings.retain(|warning| !warning.starts_with(port.0));
            checked
                .map(|()| warnings.concat())
                .map_err(|error| error.to_string())
        };
        for (name, value) in [
            ("ZOO_ENABLE_KERBEROS", "yes"),
            ("ZOO_TLS_ENABLE", "true"),
            ("ZOOKEEPER_SECURE_CLIENT_PORT", "2182"),
            ("ZOOKEEPER_CLIENT_PORT_UNIFICATION", "true"),
            ("ZOOKEEPER_CLIENT_PORT_ADDRESS", "127.0.0.1"),
            ("ZOOKEEPER_SSL_KEYSTORE_LOCATION", "file:///keys.jks"),
            ("ZOOKEEPER_AUTH_PROVIDER_SASL", "a.Class"),
            ("ZOOKEEPER_SERVERS", "zk1:2888:3888;zk2:2888:3888"),
        ] {
            let error = check(name, value).unwrap_err();
            assert!(error.contains(name), "{error}");
        }
        for (name, value) in [("ZOO_COLOR", "red"), ("ZOOKEEPER_SASL_ENABLED", "false")] {
            let warning = check(name, value).unwrap();
            assert!(warning.contains(name), "{warning}");
        }
        for (name, value) in [
            ("ZOO_TICK_TIME", "2000"),
            ("ZOO_SERVICE_HOST", "10.0.0.1"),
            ("ZOO_PORT", "tcp://10.0.0.1:2181"),
            ("ZOO_PORT_2181_TCP_ADDR", "10.0.0.1"),
            ("ZOOKEEPER_TLS_PORT", "tcp://10.0.0.1:2281"),
            ("HOME", "/opt"),
        ] {
            assert_eq!(check(name, value), Ok(String::new()), "{name}");
        }
    }

    #[test]
    fn protection_is_not_dropped_because_the_file_exists() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let prepare = |name, value| {
            let variables = [
                ("ZOO_CONF_DIR", path),
                ("ZOO_DATA_DIR", path),
                (name, value),
            ];
            let prepared = container("zk", &variables).create_missing_files(&mut Vec::new());
            prepared.map_err(|error| error.to_string())
        };
        prepare("ZOO_CFG_EXTRA", "ssl.clientAuth=want").unwrap();
        prepare("ZOO_CFG_EXTRA", "ssl.clientAuth=want snapCount=9").unwrap();
        for (name, value) in [
            ("ZOO_CFG_EXTRA", "ssl.clientAuth=need"),
            ("ZOO_CFG_EXTRA", "sessionRequireClientSASLAuth=true"),
            ("ZOOKEEPER_SECURE_CLIENT_PORT", "2182"),
            ("ZOOKEEPER_SSL_QUORUM", "true"),
        ] {
            let error = prepare(name, value).unwrap_err();
            assert!(error.contains(name), "{error}");
        }
        let other = prepare("ZOOCFG", "secure.cfg").unwrap();
        assert_eq!(other, dir.path().join("secure.cfg"));
        assert!(!other.exists());
    }

    #[test]
    fn files_are_written_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display().to_string();
        let prepare = |id| {
            let directories = [("ZOO_CONF_DIR", path.as_str()), ("ZOO_DATA_DIR", &path)];
            let variables = [&directories[..], &[("ZOO_MY_ID", id)]].concat();
            let mut warnings = Vec::new();
            container("zk", &variables)
                .create_missing_files(&mut warnings)
                .unwrap();
            warnings
        };
        assert_eq!(prepare("2"), Vec::<String>::new());
        assert_eq!(fs::read_to_string(dir.path().join("myid")).unwrap(), "2\n");
        fs::write(dir.path().join("zoo.cfg"), "mine").unwrap();
        let warning = format!("ZOO_MY_ID=3 has no effect: {path}/myid says 2");
        assert_eq!(prepare("3"), [warning]);
        let kept = fs::read_to_string(dir.path().join("zoo.cfg")).unwrap();
        assert_eq!(kept, "mine");
    }

    #[test]
    fn a_directory_that_cannot_be_written_is_named_with_advice() {
        let missing = [("ZOO_CONF_DIR", "/nonexistent")];
        let error = container("zk", &missing)
            .create_missing_files(&mut Vec::new())
            .unwrap_err();
        let text = error.to_string();
        assert!(
            text.starts_with("/nonexistent/zoo.cfg: cannot write"),
            "{text}"
        );
        assert!(text.ends_with("mount a volume there"), "{text}");
    }
}
