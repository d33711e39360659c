use super::*;
use crate::parse::testing::{Outcome, parse, variables};

const FILE: &str = "java.security.auth.login.config=/jaas.conf\n";
const PROVIDER: &str =
    "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n";

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let text = match path.to_str().unwrap_or_default() {
        "/jaas.conf" => format!(
            "Server {{ {module} user_super=\"a\" user_bob=\"${{bobs}}\"; }};\n\
             Other {{ {module} user_eve=\"b\"; }};\n\
             Empty {{ }};\n\
             Kerberos {{ com.sun.security.auth.module.Krb5LoginModule required; }};\n\
             Ldap {{ com.sun.security.auth.module.LdapLoginModule required; }};"
        ),
        "/home/.java.login.config" => "Server {
            org.apache.kafka.common.security.plain.PlainLoginModule required
            username=admin password=secret user_kafka=\"${zookeeper.ensembleAuthName}\"; };"
            .into(),
        "/bad.conf" => "Server { \n}".into(),
        _ => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(text.into())
}

fn parsed(lines: &str) -> Outcome {
    parsed_with(("JVMFLAGS", "-Xmx1g -Dbobs=bobsecret"), lines)
}

fn parsed_with(variable: (&str, &str), lines: &str) -> Outcome {
    let mut settings = Settings::default();
    settings.env.read = read;
    settings.java_variables(variables(&[variable]));
    parse(settings, &format!("dataDir=/nowhere\n{lines}"))
}

#[test]
fn the_jaas_file_lists_the_users() {
    let (config, warnings) = parsed(&format!("{FILE}{PROVIDER}"));
    let login = config.unwrap().auth.login.unwrap();
    assert_eq!(login.users.password("bob"), Some("bobsecret"));
    assert_eq!(warnings, Vec::<String>::new());
    let (config, _) = parsed(&format!("{FILE}{PROVIDER}sasl.serverconfig=Other"));
    let login = config.unwrap().auth.login.unwrap();
    assert_eq!(login.users.password("eve"), Some("b"));
    assert_eq!(login.users.password("bob"), None);
}

#[test]
fn the_jaas_file_is_found_where_java_finds_it() {
    for location in ["=file:///jaas.conf", "${file.separator}jaas.conf"] {
        let (config, _) = parsed(&format!("{PROVIDER}{JAAS_FILE}={location}"));
        let login = config.unwrap().auth.login.unwrap();
        assert_eq!(login.users.password("bob"), Some("bobsecret"));
    }
    let (config, _) = parsed_with(
        ("HOME", "/home"),
        &format!("ensembleAuthName=ours\n{PROVIDER}"),
    );
    let login = config.unwrap().auth.login.unwrap();
    assert_eq!(login.users.password("kafka"), Some("ours"));
    assert_eq!(login.users.password("admin"), None);
}

#[test]
fn a_login_that_the_server_cannot_offer_stops_the_start() {
    for (lines, expected) in [
        (
            "java.security.auth.login.config=/none.conf",
            "zoo.cfg:2: java.security.auth.login.config=/none.conf: cannot read this file: entity \
             not found; a relative path is relative to the working directory",
        ),
        (
            "java.security.auth.login.config=/bad.conf",
            "zoo.cfg:2: java.security.auth.login.config=/bad.conf: line 2: expected ';' after the \
             '}' of a section, found the end of the file",
        ),
        (
            "java.security.auth.login.config=/jaas.conf\nsasl.serverconfig=Kerberos",
            "zoo.cfg:2: java.security.auth.login.config=/jaas.conf: Kerberos in the section \
             Kerberos: a server needs a keytab: set useKeyTab=true and keyTab",
        ),
        (
            "java.security.auth.login.config=/jaas.conf\nsasl.serverconfig=Ldap",
            "zoo.cfg:2: java.security.auth.login.config=/jaas.conf: the section Ldap has the login \
             module \"com.sun.security.auth.module.LdapLoginModule\", but only \
             org.apache.zookeeper.server.auth.DigestLoginModule and \
             com.sun.security.auth.module.Krb5LoginModule are supported",
        ),
        (
            "sasl.serverconfig=Server",
            "zoo.cfg:2: sasl.serverconfig=Server: it names a section of a JAAS file: set \
             java.security.auth.login.config as well",
        ),
    ] {
        let error = parsed(lines).0.unwrap_err();
        assert_eq!((error.to_string().as_str(), error.exit_code), (expected, 1));
    }
}

#[test]
fn enforced_schemes_must_be_there() {
    for (lines, expected) in [
        (
            "sessionRequireClientSASLAuth=true",
            "zoo.cfg:2: sessionRequireClientSASLAuth=true: it also needs \
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        ),
        (
            "enforce.auth.schemes=sasl\nenforce.auth.enabled=true",
            "zoo.cfg:2: enforce.auth.schemes=sasl: expected schemes that are enabled: digest, ip \
             (for sasl, set \
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider)",
        ),
        (
            "enforce.auth.enabled=true",
            "zoo.cfg: enforce.auth.schemes: expected schemes that are enabled: digest, ip (for \
             sasl, set \
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider)",
        ),
    ] {
        let error = parsed(lines).0.unwrap_err();
        assert_eq!((error.to_string().as_str(), error.exit_code), (expected, 2));
    }
    let enforced = "enforce.auth.enabled=true\nenforce.auth.schemes=";
    let starts = |schemes| parsed(&format!("{PROVIDER}{enforced}{schemes}")).0.is_ok();
    let found = ["sasl, digest", "sasl,nosuch", "x509"].map(starts);
    assert_eq!(found, [true, false, false]);
}

#[test]
fn a_jaas_file_may_be_for_other_servers_only() {
    let servers = format!("{FILE}sasl.serverconfig=Missing\nquorum.auth.enableSasl=true");
    let (config, warnings) = parsed(&servers);
    assert!(config.is_ok());
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn half_a_configuration_is_a_warning() {
    for (lines, expected) in [
        (
            PROVIDER.to_owned(),
            "no client can log in with SASL: set java.security.auth.login.config to a JAAS file",
        ),
        (
            FILE.to_owned(),
            "clients that log in with SASL won't match sasl ACL entries: set \
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        ),
        (
            format!("{FILE}{PROVIDER}sasl.serverconfig=Missing"),
            "/jaas.conf has no section Missing, so no client can log in with it",
        ),
        (
            format!(
                "{FILE}{PROVIDER}sasl.serverconfig=Other\nSASLAuthenticationProvider.superPassword=x"
            ),
            "SASLAuthenticationProvider.superPassword has no effect: the section Other has no \
             option user_super",
        ),
    ] {
        let (config, warnings) = parsed(&lines);
        assert!(config.is_ok(), "{lines}: {config:?}");
        assert_eq!(warnings, [expected], "{lines}");
    }
}

#[test]
fn passwords_stay_out_of_messages() {
    let (config, warnings) = parsed(&format!(
        "{FILE}{PROVIDER}SASLAuthenticationProvider.superPassword=\"hidden\""
    ));
    let texts = format!("{warnings:?} {:?}", config.unwrap());
    assert!(
        texts.contains("the quotes are part of the value"),
        "{texts}"
    );
    assert!(
        !texts.contains("hidden") && !texts.contains("bobsecret"),
        "{texts}"
    );
}
