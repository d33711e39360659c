use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use roo_kerberos::issuer::Issuer;
use roo_kerberos::key::EncryptionType;
use roo_kerberos::principal::Principal;
use roo_kerberos::random::Random;
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;

use super::*;
use crate::ensemble::EnsembleConfig;
use crate::parse::testing::parse;
use crate::peer_login::service_on;

const ENSEMBLE: &str = "dataDir=/nowhere\ninitLimit=10\nsyncLimit=5\n\
                        server.1=zk-1:2888\nserver.2=zk-2:2888\nserver.3=zk-3:2888\n";
const JAAS: &str = "java.security.auth.login.config=/jaas.conf\n";

fn read(path: &Path) -> io::Result<Vec<u8>> {
    if path == Path::new("/zk.keytab") {
        let name = Principal::parse("zk/zk-1@X").unwrap();
        let mut random = Random::new([1; 32]);
        return Ok(Issuer::new(name, EncryptionType::Aes256Sha1, &mut random).keytab());
    }
    if path != Path::new("/jaas.conf") {
        return Err(io::ErrorKind::NotFound.into());
    }
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let text = format!(
        "Server {{ {module} user_bob=\"x\"; }};\n\
         QuorumServer {{ {module} user_zk=\"secret\"; }};\n\
         QuorumLearner {{ {module} username=\"zk\" password=\"secret\"; }};\n\
         Tickets {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
         keyTab=\"/zk.keytab\" principal=\"zk/_HOST\"; {module} user_zk=\"secret\"; }};\n\
         Empty {{ }};"
    );
    Ok(text.into())
}

/// The configuration of server 1 with these lines.
fn parsed(lines: &str) -> ConfigResult<ServerConfig> {
    parsed_with(&[], lines)
}

fn parsed_with(java_flags: &[String], lines: &str) -> ConfigResult<ServerConfig> {
    let mut settings = Settings::default();
    settings.env.read = read;
    settings.env.my_id = |_| Ok(Some(1));
    settings.java_arguments(java_flags);
    parse(settings, &format!("{ENSEMBLE}{lines}")).0
}

fn member(lines: &str) -> EnsembleConfig {
    parsed(lines).unwrap().ensemble.unwrap()
}

/// The lines of a server whose certificate has this name.
fn certificate(directory: &Path, name: &str) -> String {
    let validity = Validity {
        from: UNIX_EPOCH,
        to: UNIX_EPOCH + 36_500 * Duration::from_secs(86_400),
    };
    let authority = Authority::create("CN=Test", validity).unwrap();
    let own = authority.server(&[name], validity).unwrap();
    let (key_store, trust_store) = (directory.join("own.pem"), directory.join("ca.pem"));
    fs::write(&key_store, own.key_store()).unwrap();
    fs::write(&trust_store, authority.certificate()).unwrap();
    format!(
        "ssl.quorum.keyStore.location={}\nssl.quorum.trustStore.location={}\nsslQuorum=true\n",
        key_store.display(),
        trust_store.display()
    )
}

#[test]
fn the_servers_own_certificate_must_name_its_line() {
    let directory = tempfile::tempdir().unwrap();
    let lines = certificate(directory.path(), "zk-1");
    let strict = member(&lines);
    assert!(strict.certificates.is_some() && strict.tls.requires_peer_certificate());
    let unified = member(&format!("{lines}portUnification=true\n"));
    assert!(!unified.tls.requires_peer_certificate());

    let lines = certificate(directory.path(), "old.example.com");
    let error = parsed(&lines).unwrap_err();
    assert_eq!(error.key, "ssl.quorum.keyStore.location");
    for part in [
        "other servers would refuse this one",
        "for old.example.com, not for zk-1 as in the server.1 line",
        "ssl.quorum.hostnameVerification=false",
    ] {
        assert!(error.problem.contains(part), "{error}");
    }
    let accepts_all = format!("{lines}ssl.quorum.hostnameVerification=false\n");
    assert!(parsed(&accepts_all).is_ok());
}

#[test]
fn the_certificate_for_outgoing_connections_must_name_the_line_too() {
    let directory = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let outgoing = elsewhere.path().join("own.pem");
    let lines = format!(
        "{}ssl.quorum.client.keyStore.location={}\n",
        certificate(directory.path(), "zk-1"),
        outgoing.display()
    );
    certificate(elsewhere.path(), "other");
    assert_eq!(
        parsed(&lines).unwrap_err().key,
        "ssl.quorum.client.keyStore.location"
    );
    let unchecked = format!("{lines}ssl.quorum.clientHostnameVerification=false");
    assert!(parsed(&unchecked).is_ok());
    certificate(elsewhere.path(), "zk-1");
    let certificates = member(&lines).certificates.unwrap();
    // A renewal of one file isn't lost because the other one is broken for a while.
    let good = fs::read(&outgoing).unwrap();
    certificate(directory.path(), "zk-1");
    fs::write(&outgoing, "").unwrap();
    assert_eq!(
        certificates.reload().unwrap_err().key,
        "client.keyStore.location"
    );
    fs::write(&outgoing, good).unwrap();
    assert_eq!(certificates.reload(), Ok(true));
    assert_eq!(certificates.reload(), Ok(false));
}

#[test]
fn the_defaults_of_java_for_trust_and_revocation_apply() {
    let directory = tempfile::tempdir().unwrap();
    certificate(directory.path(), "zk-1");
    let own = directory.path().join("own.pem");
    for (switch, prefix) in [
        ("sslQuorum=true", "ssl.quorum."),
        ("secureClientPort=2281", "ssl."),
    ] {
        let refused_key = |property: &str, more: &str| {
            let lines = format!(
                "{switch}\n{prefix}keyStore.location={}\n{more}",
                own.display()
            );
            let config = parsed_with(&[property.to_owned()], &lines);
            config.err().map(|error| error.key)
        };
        let trusted = format!("{prefix}trustStore.location={}\n", own.display());
        let store = "-Djavax.net.ssl.trustStore=/nowhere";
        assert_eq!(
            refused_key(store, ""),
            Some(format!("{prefix}trustStore.location"))
        );
        assert_eq!(refused_key(store, &trusted), None);
        let revocation = "-Dcom.sun.net.ssl.checkRevocation=true";
        assert_eq!(
            refused_key(revocation, &trusted),
            Some(format!("{prefix}crl"))
        );
        assert_eq!(
            refused_key(revocation, &format!("{trusted}{prefix}crl=false")),
            None
        );
    }
}

#[test]
fn a_password_file_takes_precedence_for_every_store() {
    let stores = [
        "keyStore",
        "client.keyStore",
        "trustStore",
        "server.trustStore",
    ];
    let lines = stores.map(|store| {
        let key = format!("ssl.quorum.{store}");
        format!("{key}.location=/{store}\n{key}.passwordPath=/{store}.txt\n{key}.password=x\n")
    });
    let tls = member(&lines.concat()).tls.tls_settings();
    let found = [
        tls.key_store,
        tls.client_key_store,
        tls.trust_store,
        tls.server_trust_store,
    ];
    for (store, found) in stores.into_iter().zip(found.map(Option::unwrap)) {
        assert_eq!(found.path, Path::new(&format!("/{store}")));
        let file = roo_tls::PasswordSource::File(format!("/{store}.txt").into());
        assert_eq!(found.password, file);
    }
}

#[test]
fn every_prefix_has_the_same_defaults_and_values() {
    for prefix in ["ssl.", "ssl.quorum."] {
        let ssl = |lines: &str| {
            let config = parsed(&lines.replace('*', prefix)).map_err(|error| error.problem)?;
            let peers = config.ensemble.unwrap().tls.ssl;
            Ok::<_, String>(if prefix == "ssl." {
                config.client_tls.ssl
            } else {
                peers
            })
        };
        let defaults = "*crl=false\n*ocsp=False\n*clientAuth=\n*keyStore.location=\n*protocol=";
        assert_eq!(ssl(defaults), ssl(""));
        assert!(ssl("*crl=true").unwrap().crl);
        assert_eq!(ssl("*ocsp=yes").unwrap_err(), "expected true or false");
        assert_eq!(
            ssl("*clientAuth=x").unwrap_err(),
            "expected need, want or none"
        );
    }
}

#[test]
fn tls_without_its_files_stops_the_start() {
    for lines in ["sslQuorum=true", "portUnification=true"] {
        let error = parsed(lines).unwrap_err();
        assert_eq!(error.key, "ssl.quorum.keyStore.location", "{error}");
    }
    for key in ["hostnameVerification", "clientHostnameVerification"] {
        let error = parsed(&format!("sslQuorum=true\nssl.quorum.{key}=false")).unwrap_err();
        assert_eq!(error.key, "ssl.quorum.trustStore.location", "{error}");
    }
}

#[test]
fn old_releases_of_apache_zookeeper_can_use_their_version_of_tls() {
    let versions = |lines: &str| member(lines).tls.tls_settings().enabled_protocols.join(" ");
    assert_eq!(versions(""), "TLSv1.3 TLSv1.2");
    assert_eq!(versions("peer.apache=false\n"), "");
    assert_eq!(versions("ssl.quorum.protocol=TLSv1.3\n"), "");
}

#[test]
fn servers_log_in_with_the_jaas_file() {
    let enabled = format!("{JAAS}quorum.auth.enableSasl=true\n");
    let login = member(&enabled).login;
    assert_eq!(login.users.password("zk"), Some("secret"));
    assert_eq!(login.own, None);
    let both = format!("{enabled}quorum.auth.learnerRequireSasl=true\n");
    let login = member(&both).login;
    assert_eq!(login.own.unwrap().user, "zk");
    assert!(parsed(&format!("{both}quorum.auth.serverRequireSasl=true\n")).is_ok());
}

/// The lines of a server that logs in with Kerberos, and has this `krb5.conf`.
fn with_kerberos(directory: &Path, krb5_conf: &str) -> String {
    let path = directory.join("krb5.conf");
    fs::write(&path, krb5_conf).unwrap();
    format!(
        "{JAAS}{ENABLE_SASL}=true\n{LEARNER_REQUIRE_SASL}=true\nquorum.auth.server.saslLoginContext=Tickets\n\
         quorum.auth.learner.saslLoginContext=Tickets\njava.security.krb5.conf={}\n",
        path.display()
    )
}

const KRB5_CONF: &str = "[realms]\nX = {\nkdc = localhost\n}\n";

#[test]
fn with_kerberos_no_password_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let lines = with_kerberos(directory.path(), KRB5_CONF);
    let login = member(&lines).login;
    assert_eq!(login.kerberos.unwrap().principal.to_string(), "zk/zk-1@X");
    assert!(login.own_kerberos.is_some());
    assert!(login.users.is_empty());
}

#[test]
fn kerberos_that_needs_dns_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let lines = with_kerberos(directory.path(), "[libdefaults]\ndns_lookup_kdc = true\n");
    let error = parsed(&lines).unwrap_err();
    assert!(error.problem.contains("no KDC for the realm X"), "{error}");
    let lines = with_kerberos(directory.path(), KRB5_CONF);
    let error = parsed(&format!("{lines}kerberos.canonicalizeHostNames=true")).unwrap_err();
    assert_eq!(error.key, "kerberos.canonicalizeHostNames", "{error}");
}

#[test]
fn the_service_principal_names_a_host() {
    let on_zk2 = |pattern| service_on(pattern, "zk-2").map(|name| name.to_string());
    assert_eq!(on_zk2("zk/_HOST").unwrap(), "zk/zk-2");
    assert_eq!(on_zk2("zk/_HOST@X").unwrap(), "zk/zk-2@X");
    assert_eq!(on_zk2("zk/all").unwrap(), "zk/all");
    let error = parsed("quorum.auth.kerberos.servicePrincipal=zk").unwrap_err();
    assert!(error.to_string().contains("zookeeper/_HOST"), "{error}");
}

#[test]
fn half_a_login_stops_the_start() {
    const FILE: &str = "java.security.auth.login.config";
    for (lines, key, problem) in [
        (
            "quorum.auth.enableSasl=true".to_owned(),
            "quorum.auth.enableSasl",
            "set java.security.auth.login.config",
        ),
        (
            "quorum.auth.learnerRequireSasl=true".to_owned(),
            "quorum.auth.learnerRequireSasl",
            "quorum.auth.enableSasl=true",
        ),
        (
            format!("{JAAS}quorum.auth.enableSasl=true\nquorum.auth.serverRequireSasl=true"),
            "quorum.auth.serverRequireSasl",
            "quorum.auth.learnerRequireSasl=true",
        ),
        (
            format!("{JAAS}quorum.auth.enableSasl=true\nquorum.auth.server.saslLoginContext=None"),
            FILE,
            "no section None",
        ),
        (
            format!("{JAAS}quorum.auth.enableSasl=true\nquorum.auth.server.saslLoginContext=Empty"),
            FILE,
            "has no user",
        ),
    ] {
        let error = parsed(&lines).unwrap_err();
        assert_eq!(error.key, key, "{error}");
        assert!(error.problem.contains(problem), "{error}");
    }
}
