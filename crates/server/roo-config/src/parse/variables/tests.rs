use super::*;
use crate::ServerConfig;
use crate::parse::testing::{from_variables, variables};

#[cfg(unix)]
#[test]
fn variables_for_clients_are_not_typos() {
    let settings = from_variables(&[
        ("ROO_SERVERS", "zk1:2181"),
        ("ROO_DEFAULT_COMMAND", "server"),
        ("ROO_TLS", "true"),
        ("ROO_AUTH", "digest:ann:secret"),
        ("ROO_SNAP_CUONT", "7"),
    ]);
    let expected = "ROO_SNAP_CUONT: unknown variable; did you mean ROO_SNAP_COUNT?";
    assert_eq!(settings.warnings, [expected]);
}

#[test]
fn variables_of_other_programs_are_ignored() {
    let mut settings = from_variables(&[
        ("SSL_KEYSTORE_LOCATION", "/etc/kafka/keystore.jks"),
        ("AUDIT_ENABLED", "true"),
        ("SSL_QUORUM", "true"),
    ]);
    settings.config().unwrap();
    assert_eq!(settings.warnings, Vec::<String>::new());
    let misspelled = variables(&[("ROO_SSL_QUORM", "true")]);
    settings.environment(misspelled).unwrap();
    assert_eq!(settings.config().unwrap_err().origin, "ROO_SSL_QUORM");
}

#[test]
fn variables_that_are_not_text_are_refused() {
    use std::os::unix::ffi::OsStringExt;
    let mut settings = Settings::default();
    let strange = OsString::from_vec(vec![0xFF]);
    let elsewhere = [("OTHER".into(), strange.clone())];
    settings.environment(elsewhere.into_iter()).unwrap();
    let error = settings.environment([("ROO_DATA_DIR".into(), strange)].into_iter());
    let expected = "ROO_DATA_DIR: dataDir=\u{FFFD}: expected text in UTF-8";
    assert_eq!(error.unwrap_err().to_string(), expected);
}

#[test]
fn service_variables_of_kubernetes_are_ignored() {
    let mut settings = from_variables(&[
        ("ROO_CLIENT_PORT", "tcp://10.0.0.1:2181"),
        ("ROO_CLIENT_SERVICE_HOST", "10.0.0.1"),
        ("ROO_CLIENT_SERVICE_PORT", "2181"),
        ("ROO_CLIENT_SERVICE_PORT_CLIENT", "2181"),
        ("ROO_CLIENT_PORT_2181_TCP", "tcp://10.0.0.1:2181"),
        ("ROO_CLIENT_PORT_2181_TCP_PROTO", "tcp"),
        ("ROO_CLIENT_PORT_2181_TCP_PORT", "2181"),
        ("ROO_CLIENT_PORT_2181_TCP_ADDR", "10.0.0.1"),
        ("ROO_PORT", "udp://10.0.0.1:53"),
        ("ROO_SECURE_CLIENT_PORT", "tcp://10.0.0.1:2182"),
    ]);
    assert_eq!(settings.warnings, Vec::<String>::new());
    let config = settings.config().unwrap();
    assert_eq!(
        config.client_address,
        ServerConfig::default().client_address
    );
    let meant = variables(&[("ROO_CLIENT_PORT", "2185")]);
    settings.environment(meant).unwrap();
    assert_eq!(
        settings.config().unwrap().client_address.unwrap().port(),
        2185
    );
}
