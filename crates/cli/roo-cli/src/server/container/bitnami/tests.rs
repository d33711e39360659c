use std::os::unix::fs::PermissionsExt;

use roo_config::ServerConfig;
use tempfile::TempDir;

use super::*;

/// The file system of a container with a volume for Bitnami's image.
fn root() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for dir in [CONF_DIR, VOLUME] {
        fs::create_dir_all(root.path().join(dir)).unwrap();
    }
    root
}

fn settings(root: &Path, variables: &[(&str, &str)]) -> Result<Settings, ConfigError> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let container = Container {
        variables: variables.iter().map(owned).collect(),
        host_name: "zk".into(),
        root: root.to_owned(),
        is_probe: false,
    };
    let mut settings = Settings::default();
    container.configure(&mut settings)?;
    Ok(settings)
}

fn config(root: &Path, variables: &[(&str, &str)]) -> ServerConfig {
    let mut settings = settings(root, variables).unwrap();
    let config = settings.config().unwrap();
    assert_eq!(settings.warnings, [""; 0]);
    config
}

fn value<'c>(config: &'c ServerConfig, key: &str) -> Option<&'c str> {
    let mut properties = config.properties.iter();
    let found = properties.find(|(name, _)| name.strip_prefix("zookeeper.") == Some(key));
    found.map(|(_, value)| value.as_str())
}

#[test]
fn an_ensemble_uses_bitnamis_variables_and_volume() {
    let root = root();
    let servers = "127.0.0.1:2888:3888::4, 127.0.0.2:2888:3888::5;127.0.0.3:2888:3888::6 \
                   127.0.0.4:2888:3888:observer::7";
    let config = config(
        root.path(),
        &[
            ("ZOO_SERVER_ID", "5"),
            ("ZOO_SERVERS", servers),
            ("ZOO_PORT_NUMBER", "2182"),
            ("ZOO_SNAPCOUNT", "500"),
            ("ZOO_LOG_LEVEL", "ERROR"),
            ("ZOO_ENABLE_ADMIN_SERVER", "no"),
            ("ZOO_HEAP_SIZE", "1024"),
            ("ZOO_TICK_TIME", "1000"),
            ("ZOO_CFG_tickTime", "3000"),
            ("ALLOW_ANONYMOUS_LOGIN", "yes"),
            ("ZOO_ENABLE_QUORUM_AUTH", "yes"),
            ("ZOO_QUORUM_LEARNER_USER", "zk"),
            ("ZOO_QUORUM_LEARNER_PASSWORD", "secret"),
            ("ZOO_QUORUM_SERVER_USERS", "zk"),
            ("ZOO_QUORUM_SERVER_PASSWORDS", "secret"),
        ],
    );
    assert_eq!(config.data_dir, root.path().join("bitnami/zookeeper/data"));
    assert_eq!(config.client_address.unwrap().port(), 2182);
    assert_eq!((config.snap_count, config.admin.is_enabled), (500, false));
    for (key, expected) in [
        ("dataLogDir", None),
        ("tickTime", Some("3000")),
        ("initLimit", Some("10")),
        ("logLevel", Some("error")),
        ("server.7", Some("127.0.0.4:2888:3888:observer;2182")),
    ] {
        assert_eq!(value(&config, key), expected, "{key}");
    }
    let member = config.ensemble.as_ref().unwrap();
    assert_eq!((member.me.0, member.login.is_required), (5, true));
}

#[test]
fn logins_apply_although_an_earlier_start_has_written_the_file() {
    let root = root();
    let open = config(root.path(), &[("ALLOW_ANONYMOUS_LOGIN", "yes")]);
    assert!(!open.auth.is_enforced);
    let secret = root.path().join("secret");
    fs::write(&secret, "1a,b/c\n").unwrap();
    let mut variables = vec![
        ("ZOO_ENABLE_AUTH", "Yes"),
        ("ZOO_SERVER_USERS", "ann,bob"),
        ("ZOO_SERVER_PASSWORDS_FILE", secret.to_str().unwrap()),
    ];
    let auth = config(root.path(), &variables).auth.clone();
    assert!(auth.is_enforced);
    assert_eq!(auth.login.unwrap().users.password("bob"), Some("b/c"));
    let jaas = fs::metadata(auth.jaas_file.unwrap()).unwrap();
    assert_eq!(jaas.permissions().mode() & 0o777, 0o600);
    variables.push(("ZOO_CFG_sessionRequireClientSASLAuth", "false"));
    assert!(!config(root.path(), &variables).auth.is_enforced);
}

#[test]
fn a_file_at_bitnamis_place_is_read() {
    let root = root();
    let text = "dataDir=/nowhere\nenforce.auth.enabled=true\nenforce.auth.schemes=digest\n";
    fs::write(root.path().join(CONF_DIR).join("zoo.cfg"), text).unwrap();
    assert!(config(root.path(), &[]).auth.is_enforced);
}

#[test]
fn variables_for_tls_become_keys() {
    for (prefix, key) in [("ZOO_TLS_CLIENT", "ssl"), ("ZOO_TLS_QUORUM", "ssl.quorum")] {
        let names = ["ENABLE", "KEYSTORE_FILE", "TRUSTSTORE_FILE"];
        let [switch, keys, trust] = names.map(|end| format!("{prefix}_{end}"));
        let variables = [
            ("ZOO_SERVER_ID", "1"),
            ("ZOO_SERVERS", "127.0.0.1:2888:3888,127.0.0.2:2888:3888"),
            (switch.as_str(), "true"),
            (keys.as_str(), "/missing.jks"),
            (trust.as_str(), "/missing.jks"),
        ];
        let root = root();
        let error = settings(root.path(), &variables).unwrap().config();
        let error = error.unwrap_err();
        assert!(error.origin.starts_with(prefix), "{error}");
        assert!(error.key.starts_with(key) && error.key.ends_with("Store.location"));
    }
}

#[test]
fn incomplete_requests_for_protection_stop_the_start() {
    let logins = [("ZOO_ENABLE_AUTH", "yes"), ("ZOO_SERVER_USERS", "a")];
    let with_passwords = |value| [logins[0], logins[1], ("ZOO_SERVER_PASSWORDS", value)];
    let tls = [
        ("ZOO_TLS_CLIENT_ENABLE", "1"),
        ("ZOO_TLS_CLIENT_KEYSTORE_FILE", "/keys.jks"),
    ];
    let cases: [(&[(&str, &str)], &str); 9] = [
        (&[("ZOO_ENABLE_AUTH", "on")], "expected yes or no"),
        (&[("ZOO_ENABLE_AUTH_FILE", "/nonexistent")], "cannot read"),
        (&[("ALLOW_ANONYMOUS_LOGIN", "no")], "needs ZOO_ENABLE_AUTH"),
        (&logins, "needs ZOO_SERVER_PASSWORDS"),
        (&with_passwords("a,b"), "the same number"),
        (&with_passwords("a\"b"), "must not contain"),
        (&[("ZOO_ENABLE_QUORUM_AUTH", "yes")], "also needs"),
        (&tls, "needs ZOO_TLS_CLIENT_TRUSTSTORE_FILE"),
        (&[("ZOO_SERVERS", "zk1:2181,zk2:2181")], "ZOO_SERVERS"),
    ];
    for (variables, expected) in cases {
        let error = settings(root().path(), variables).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn java_flags_can_be_in_a_file_or_in_kafkas_variables() {
    let root = root();
    let file = root.path().join("flags");
    fs::write(&file, "-Dzookeeper.enforce.auth.enabled=true\n").unwrap();
    let variables = [
        ("JVMFLAGS_FILE", file.to_str().unwrap()),
        ("KAFKA_OPTS", "-Xmx1g -Dzookeeper.enforce.auth.schemes=ip"),
        ("EXTRA_ARGS", "-name zookeeper -Dzookeeper.snapCount=500"),
    ];
    let config = config(root.path(), &variables);
    assert!(config.auth.is_enforced && config.snap_count == 500);
}
