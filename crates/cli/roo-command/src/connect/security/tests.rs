use std::fs;

use roo_tls::{StoreKind, StoreSettings};

use super::*;

fn read(arguments: &SecurityArguments, variables: &[(&str, String)]) -> Result<Settings, Failure> {
    arguments.settings(&|name| {
        let found = variables.iter().find(|(variable, _)| *variable == name);
        found.map(|(_, value)| value.clone())
    })
}

#[test]
fn later_sources_override_earlier_ones() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("client.properties");
    fs::write(&file, "ca=file.pem\nuser=file\npassword=secret\n").unwrap();
    let variables = [
        (
            JAVA_FLAGS,
            "-Xmx1g -Dzookeeper.ssl.trustStore.location=java.jks -Djava.io.tmpdir=/t".to_owned(),
        ),
        (CONFIGURATION_VARIABLE, file.display().to_string()),
        ("ROO_USER", "variable".to_owned()),
    ];
    let java = read(&SecurityArguments::default(), &variables[..1]).unwrap();
    assert_eq!(java.ssl.trust_store.path, Some("java.jks".into()));
    assert_eq!(java.is_secure, None);
    let all = read(&SecurityArguments::default(), &variables).unwrap();
    assert_eq!(all.ssl.trust_store.path, Some("file.pem".into()));
    assert_eq!(all.is_secure, Some(true));
    assert_eq!(all.user.as_deref(), Some("variable"));
    let arguments = SecurityArguments {
        ca: Some("argument.pem".into()),
        user: Some("argument".into()),
        ..SecurityArguments::default()
    };
    let all = read(&arguments, &variables).unwrap();
    assert_eq!(all.ssl.trust_store.path, Some("argument.pem".into()));
    let login = all.login().unwrap().unwrap();
    assert_eq!(login, Login::digest_md5("argument", "secret"));
}

#[test]
fn files_for_zkcli_have_javas_names_and_stores() {
    let dir = tempfile::tempdir().unwrap();
    let jaas = dir.path().join("jaas.conf");
    let section = "org.apache.zookeeper.server.auth.DigestLoginModule required\n\
                   username=\"bob\" password=\"bobsecret\";";
    fs::write(&jaas, format!("Client {{ {section} }};")).unwrap();
    let file = dir.path().join("client.properties");
    let text = format!(
        "zookeeper.client.secure=true\n\
         zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n\
         zookeeper.ssl.keyStore.password=ignored\n\
         zookeeper.ssl.keyStore.passwordPath=/p\n\
         zookeeper.ssl.keyStore.location=/k.jks\n\
         zookeeper.ssl.keyStore.type=jks\n\
         zookeeper.ssl.trustStore.location=\n\
         zookeeper.ssl.hostnameVerification=false\n\
         java.security.auth.login.config={}\n",
        jaas.display()
    );
    fs::write(&file, text).unwrap();
    let arguments = SecurityArguments {
        client_configuration: Some(file),
        ..SecurityArguments::default()
    };
    let mut settings = read(&arguments, &[]).unwrap();
    assert_eq!(settings.is_secure, Some(true));
    assert!(!settings.ssl.other.checks_server_names);
    let tls = settings.ssl.clone().into_settings();
    let expected = StoreSettings {
        path: "/k.jks".into(),
        kind: Some(StoreKind::Jks),
        password: PasswordSource::File("/p".into()),
        content: None,
    };
    assert_eq!(tls.key_store, Some(expected));
    assert_eq!(tls.trust_store, None, "an empty value means the default");
    let bob = Login::digest_md5("bob", "bobsecret");
    assert_eq!(settings.login().unwrap(), Some(bob));
    settings.section = Some("Other".to_owned());
    let error = settings.login().unwrap_err();
    assert!(error.text.contains("there is no section Other"), "{error}");
    settings.is_sasl_off = true;
    assert_eq!(settings.login().unwrap(), None);
}

#[test]
fn kerberos_uses_the_ticket_of_kinit_or_a_keytab() {
    let dir = tempfile::tempdir().unwrap();
    let jaas = dir.path().join("jaas.conf");
    let module = "com.sun.security.auth.module.Krb5LoginModule required";
    let text = format!(
        "Client {{ {module} useKeyTab=true keyTab=\"/a.keytab\" principal=\"a@EXAMPLE.COM\"; }};\n\
         Cache {{ {module} useTicketCache=true ticketCache=\"/cc\"; }};\n\
         Wrong {{ {module} useKeyTab=true; }};"
    );
    fs::write(&jaas, text).unwrap();
    let mut settings = Settings {
        jaas: Some(jaas.display().to_string()),
        service: Some("zk".to_owned()),
        ..Settings::default()
    };
    let keytab = Login::kerberos_keytab("/a.keytab", "a@EXAMPLE.COM");
    let expected = keytab.with_server_principal("zk/_HOST");
    assert_eq!(settings.login().unwrap(), Some(expected));
    settings.section = Some("Cache".to_owned());
    settings.server_realm = Some("OTHER".to_owned());
    let cache = Login::kerberos(Some("/cc".into())).with_server_principal("zk/_HOST@OTHER");
    assert_eq!(settings.login().unwrap(), Some(cache));
    settings.section = Some("Wrong".to_owned());
    let error = settings.login().unwrap_err();
    assert!(error.text.contains("needs keyTab and principal"), "{error}");

    let arguments = SecurityArguments {
        kerberos: true,
        ..SecurityArguments::default()
    };
    let settings = read(&arguments, &[("ROO_USER", "ann".to_owned())]).unwrap();
    assert_eq!(settings.login().unwrap(), Some(Login::kerberos(None)));
}

#[test]
fn mistakes_are_explained_without_secrets() {
    let wrong = |name: &'static str, value: &str| {
        let error = read(&SecurityArguments::default(), &[(name, value.to_owned())]);
        error.unwrap_err().text
    };
    assert_eq!(
        wrong("ROO_TLS", "maybe"),
        "ROO_TLS: tls: expected true or false"
    );
    let auth = wrong("ROO_AUTH", "secret");
    assert!(
        auth.contains("SCHEME:DATA") && !auth.contains("secret"),
        "{auth}"
    );
    let user = read(
        &SecurityArguments::default(),
        &[("ROO_USER", "ann".to_owned())],
    );
    let error = user.unwrap().login().unwrap_err();
    assert!(error.text.contains("ROO_PASSWORD"), "{error}");
}

#[test]
fn java_flags_are_split_as_the_shell_does_it() {
    let mut settings = Settings::default();
    let flags = "-Dzookeeper.ssl.keyStore.password=it's";
    settings.read_java_flags(JAVA_FLAGS, flags).unwrap();
    let expected = PasswordSource::Text("it's".into());
    assert_eq!(settings.ssl.key_store.password, expected);
    let quoted = settings.read_java_flags(JAVA_FLAGS, "'-Dzookeeper.client.secure=true'");
    assert!(quoted.unwrap_err().text.contains("begins with a quote"));
}

#[test]
fn a_jaas_file_can_be_a_url_and_use_properties() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = b"// caf\xe9\nClient { org.apache.kafka.common.security.plain.PlainLoginModule \
                 required username=bob password=\"${secret}\"; };";
    fs::write(&file, text).unwrap();
    let mut settings = Settings::default();
    let flags = format!("-Dsecret=x -D{JAAS}==file:{}", file.path().display());
    settings.read_java_flags(JAVA_FLAGS, &flags).unwrap();
    assert!(settings.login().unwrap().is_some());
}

#[test]
fn a_mistyped_flag_never_drops_tls_or_a_login() {
    let read = |flags: &str| read(&SecurityArguments::default(), &[(JAVA_FLAGS, flags.into())]);
    for flags in [
        "\u{2013}Dzookeeper.client.secure=true",
        "-D zookeeper.client.secure=true",
        "-Xmx1g-Dzookeeper.client.secure=true",
        "-Da=b\u{a0}-Dzookeeper.client.secure=true",
        "-Dzookeper.client.secure=true",
        "-Dclient.secure=true",
        "-Dzookeeper.client.secure= true",
        "-Dzookeeper.client.secure true",
        "-Dzookeeper.client.secure=yes",
        "-Dzookeeper.ssl.hostnameVerification=ture",
        "-Dzookeeper.ssl.truststore.location=/ca.pem",
        "--Djava.security.auth.login.config=/jaas.conf",
        "-Djava.security.auth.login.conf=/jaas.conf",
    ] {
        let error = read(flags).expect_err(flags);
        assert!(error.text.starts_with(JAVA_FLAGS), "{error}");
    }
    for flags in [
        "-Xmx1g -XX:+DisableExplicitGC -Dmy.client.secure=true -Djava.security.krb5.conf=/k",
        "-Dzookeeper.ssl.quorum.trustStore.location=/a -Dzookeeper.sasl.serverconfig=S",
        "-Dzookeeper.client.secure= -Dzookeeper.ssl.ocsp=FALSE -Duser=ann",
        "-Dclient.secure=false",
        "-Dclient.secure=true -Dzookeeper.client.secure=TRUE",
    ] {
        assert_eq!(read(flags).err().map(|it| it.text), None, "{flags}");
    }
}

#[test]
fn neither_does_a_misspelled_key_in_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let variables = [(CONFIGURATION_VARIABLE, file.path().display().to_string())];
    for (text, is_refused) in [
        ("tsl=true", true),
        ("--user=ann", true),
        ("zookeeper.client.secur=true", true),
        ("-Dzookeeper.client.secure=true", true),
        ("jute.maxbuffer=9\nzookeeper.client.secure=true ", false),
    ] {
        fs::write(&file, text).unwrap();
        let settings = read(&SecurityArguments::default(), &variables);
        assert_eq!(settings.is_err(), is_refused, "{text}");
    }
}
