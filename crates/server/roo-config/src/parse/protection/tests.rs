use super::*;
use crate::parse::testing::{Outcome, from_variables, parse};

fn parsed(lines: &str) -> Outcome {
    parse(Settings::default(), &format!("dataDir=/nowhere\n{lines}"))
}

const TOKEN_PROVIDER: &str = "authProvider.1=com.example.Tokens";

#[test]
fn a_key_that_demands_protection_stops_the_start() {
    let demanding = [
        TOKEN_PROVIDER,
        "ssl.context.supplier.class=com.example.Tls",
        "ssl.quorum.context.supplier.class=com.example.Tls",
    ];
    for line in demanding {
        let (config, _) = parsed(line);
        let error = config.unwrap_err();
        let key = line.split('=').next().unwrap();
        assert_eq!((error.key.as_str(), error.exit_code), (key, 2));
        let text = error.to_string();
        assert!(text.starts_with(&format!("zoo.cfg:2: {line}: ")), "{text}");
        let way_out = format!("insecure.ignoreSecurityKeys={key}");
        assert!(text.ends_with(&way_out), "{text}");
        assert!(parsed(&format!("{line}\n{way_out}")).0.is_ok(), "{line}");
    }
}

#[test]
fn values_that_demand_no_protection_are_accepted() {
    let lines = "sslQuorum=false\nportUnification=False\nssl.clientAuth=none\n\
                 secureClientPort=\nsessionRequireClientSASLAuth=false\nssl.keyStore.location=\n\
                 quorum.auth.enableSasl=false\naudit.enable=false\n\
                 authProvider.1=org.apache.zookeeper.server.auth.DigestAuthenticationProvider\n";
    let (config, warnings) = parsed(lines);
    assert!(config.is_ok(), "{config:?}");
    assert_eq!(warnings, Vec::<String>::new());
}

#[test]
fn keys_that_only_tune_a_missing_protection_cause_a_warning() {
    let lines = "ssl.allowReverseDnsLookup=true\nfips-mode=false\n";
    let (config, warnings) = parsed(lines);
    assert!(config.is_ok(), "{config:?}");
    assert_eq!(warnings.len(), 2, "{warnings:?}");
}

#[test]
fn a_misspelled_security_key_stops_the_start_too() {
    for (line, meant) in [
        ("enforce.auth.enable=true", "enforce.auth.enabled"),
        ("sslquorum=true", "sslQuorum"),
        ("peer.secretfile=/etc/secret", "peer.secretFile"),
        ("ssl.keystore.location=/k", "ssl.keyStore.location"),
        ("secureClientport=2182", "secureClientPort"),
    ] {
        let text = parsed(line).0.unwrap_err().to_string();
        assert!(text.contains(&format!("did you mean {meant}?")), "{text}");
    }
    assert!(parsed("enforce.auth.enable=false").0.is_ok());
    let text = parsed("audit.enabled=true").0.unwrap_err().to_string();
    let expected = "zoo.cfg:2: audit.enabled=true: this key is unknown; did you mean \
                    audit.enable? Ignoring it could leave the server unprotected. Correct the \
                    key, or accept the risk with insecure.ignoreSecurityKeys=audit.enabled";
    assert_eq!(text, expected);
}

#[test]
fn an_unknown_key_of_a_security_family_stops_the_start_wherever_it_is_set() {
    let families = keys::security::FAMILIES.iter();
    let more = ["ssl.quorum.", "ssl.server.", "SSL.", "metricsProvider.ssl."];
    for key in families.chain(&more).map(|it| format!("{it}nextRelease")) {
        for value in ["hidden", "false"] {
            let flag = format!("-Dzookeeper.{key}={value}");
            let sources: [&dyn Fn(&mut Settings); 4] = [
                &|it| {
                    let text = format!("dataDir=/nowhere\n{key}={value}");
                    it.read_text("zoo.cfg", text.as_bytes()).unwrap();
                },
                &|it| it.argument(&flag[2..]).unwrap(),
                &|it| it.java_arguments(std::slice::from_ref(&flag)),
                &|it| it.java_variables([("JVMFLAGS".into(), flag.clone().into())].into_iter()),
            ];
            for source in sources {
                let mut settings = Settings::default();
                source(&mut settings);
                let error = settings.config().unwrap_err();
                assert_eq!((&error.key, error.exit_code), (&key, 2));
                assert!(error.problem.contains("concerns security"), "{error}");
                assert!(!error.to_string().contains("hidden"), "{error}");
            }
        }
        assert!(parsed(&format!("{key}=")).0.is_ok());
        assert!(parsed(&format!("{key}=1\n{IGNORE}={key}")).0.is_ok());
    }
}

#[test]
fn the_value_of_a_misspelled_key_stays_secret() {
    let error = parsed("ssl.keystore.password=hidden").0.unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("did you mean ssl.keyStore.password?"),
        "{text}"
    );
    assert!(!text.contains("hidden"), "{text}");
}

#[test]
fn all_keys_of_these_families_in_apache_3_10_are_known() {
    let stores = [
        "keyStore",
        "trustStore",
        "client.keyStore",
        "server.trustStore",
    ];
    let parts = ["location", "password", "passwordPath", "type"];
    let stores = stores.map(|store| parts.map(|part| format!("{store}.{part}")));
    let details = "protocol enabledProtocols ciphersuites context.supplier.class crl ocsp clientAuth \
        hostnameVerification clientHostnameVerification allowReverseDnsLookup \
        handshakeDetectionTimeoutMillis";
    let details = stores
        .as_flattened()
        .iter()
        .map(String::as_str)
        .chain(details.split(' '));
    let tls = details.flat_map(|it| [format!("ssl.{it}"), format!("ssl.quorum.{it}")]);
    let metrics = "keyStore.location keyStore.password keyStore.type trustStore.location \
        trustStore.password trustStore.type need.client.auth want.client.auth enabledProtocols \
        ciphersuites";
    let metrics = metrics
        .split(' ')
        .map(|it| format!("metricsProvider.ssl.{it}"));
    let others = "4lw.commands.whitelist DigestAuthenticationProvider.digestAlg \
        DigestAuthenticationProvider.enabled DigestAuthenticationProvider.superDigest \
        IPAuthenticationProvider.usexforwardedfor SASLAuthenticationProvider.superPassword \
        X509AuthenticationProvider.superUser admin.commandURL admin.enableServer admin.forceHttps \
        admin.httpVersion admin.idleTimeout admin.needClientAuth admin.portUnification \
        admin.rateLimiterIntervalInMS admin.restore.enabled admin.serverAddress admin.serverPort \
        admin.snapshot.enabled audit.enable audit.impl.class client.certReload \
        client.portUnification client.secure enforce.auth.enabled enforce.auth.schemes fips-mode \
        kerberos.canonicalizeHostNames kerberos.minReLoginTimeMs kerberos.removeHostFromPrincipal \
        kerberos.removeRealmFromPrincipal kerberos.shutdownTimeoutMs metricsProvider.httpsPort \
        quorum.auth.enableSasl quorum.auth.kerberos.servicePrincipal \
        quorum.auth.learner.saslLoginContext quorum.auth.learnerRequireSasl \
        quorum.auth.server.saslLoginContext quorum.auth.serverRequireSasl sasl.client \
        sasl.client.allowReverseDnsLookup sasl.client.canonicalize.hostname sasl.client.username \
        sasl.clientconfig sasl.serverconfig secureClientPort secureClientPortAddress \
        security.auth_to_local ssl.authProvider ssl.sslProvider sslQuorum sslQuorumReloadCertFiles";
    for key in tls
        .chain(metrics)
        .chain(others.split(' ').map(str::to_owned))
    {
        assert!(keys::find(&key).is_some(), "{key}");
    }
}

#[test]
fn one_message_names_all_keys_and_each_must_be_accepted() {
    let lines = format!(
        "{TOKEN_PROVIDER}\nssl.context.supplier.class=com.example.A\n\
         ssl.quorum.context.supplier.class=com.example.B\n"
    );
    let error = parsed(&format!(
        "{lines}insecure.ignoreSecurityKeys=ssl.quorum.context.supplier.class"
    ));
    let expected = "zoo.cfg:2: authProvider.1=com.example.Tokens: RooKeeper doesn't support \
        other authentication providers yet, and without that protection the \
        server would be open to everybody. Remove it and ssl.context.supplier.class (zoo.cfg:3), or \
        accept the risk with insecure.ignoreSecurityKeys=ssl.quorum.context.supplier.class,\
        authProvider.1,ssl.context.supplier.class";
    assert_eq!(error.0.unwrap_err().to_string(), expected);
    let all = "insecure.ignoreSecurityKeys=ssl.quorum.context.supplier.class, authProvider.1,\
               ssl.context.supplier.class,unknown";
    let (config, warnings) = parsed(&format!("{lines}{all}"));
    assert!(config.is_ok());
    let expected = [
        "zoo.cfg:2: INSECURE: authProvider.1 is ignored because insecure.ignoreSecurityKeys lists it: \
         RooKeeper doesn't support other authentication providers yet",
        "zoo.cfg:3: INSECURE: ssl.context.supplier.class is ignored because insecure.ignoreSecurityKeys \
         lists it: RooKeeper doesn't support TLS that a Java class sets up yet",
        "zoo.cfg:4: INSECURE: ssl.quorum.context.supplier.class is ignored because \
         insecure.ignoreSecurityKeys lists it: RooKeeper doesn't support TLS that a Java class sets up yet",
        "insecure.ignoreSecurityKeys lists unknown, which isn't needed: remove it from the list",
    ];
    assert_eq!(warnings, expected);
}

#[test]
fn an_audit_logger_of_ones_own_stops_the_start() {
    let apaches = "audit.enable=true\naudit.impl.class=org.apache.zookeeper.audit.Slf4jAuditLogger";
    assert!(parsed(apaches).0.unwrap().audit.is_enabled);
    let own = "audit.impl.class=com.example.Auditor";
    assert!(parsed(own).0.is_ok(), "it isn't used");
    let error = parsed(&format!("audit.enable=true\n{own}")).0.unwrap_err();
    assert_eq!(
        (error.key.as_str(), error.exit_code),
        ("audit.impl.class", 2)
    );
}

#[test]
fn variables_demand_protection_as_well() {
    for (variable, key) in [
        ("ROO_SSL_QUORUM", "sslQuorum"),
        ("ROO_AUTH_PROVIDER_1", "authProvider.1"),
        ("ROO_SSLQUORUM", "ROO_SSLQUORUM"),
        ("ROO_SSL_NEXT_RELEASE", "ROO_SSL_NEXT_RELEASE"),
    ] {
        let error = from_variables(&[(variable, "1234")]).config().unwrap_err();
        assert_eq!((error.origin.as_str(), error.key.as_str()), (variable, key));
    }
}

#[test]
fn a_java_flag_in_the_file_does_not_drop_a_protection() {
    for prefix in ["-Dzookeeper.", "\u{2013}Dzookeeper.", "-D", "Zookeeper."] {
        let (config, _) = parsed(&format!("{prefix}sessionRequireClientSASLAuth=true"));
        let text = config.unwrap_err().to_string();
        assert!(
            text.contains("mean sessionRequireClientSASLAuth?"),
            "{text}"
        );
    }
}

#[test]
fn a_line_that_apache_ignores_does_not_turn_a_protection_off() {
    let protections = |lines: &str| {
        let (config, warnings) = parsed(lines);
        let config = config.unwrap();
        let (auth, tls) = (&config.auth, &config.client_tls);
        let off = [
            config.skip_acl,
            !config.force_sync,
            config.snapshot_trust_empty,
            config.admin.trusts_forwarded_for,
            auth.keeps_failed_logins,
            auth.removes_host,
            auth.removes_realm,
            tls.ssl.client_auth != roo_tls::ClientAuth::Need,
        ];
        (off.contains(&true), warnings.len())
    };
    let mut dropped = Vec::new();
    for (key, value, is_case_sensitive) in [
        ("skipACL", "yes", true),
        ("forceSync", "no", true),
        ("kerberos.removeHostFromPrincipal", "true", true),
        ("kerberos.removeRealmFromPrincipal", "true", true),
        ("snapshot.trust.empty", "true", false),
        ("IPAuthenticationProvider.usexforwardedfor", "true", false),
        ("allowSaslFailedClients", "true", false),
        ("ssl.clientAuth", "none", false),
    ] {
        assert_eq!(
            protections(&format!("{key} = {value} ")),
            (true, 0),
            "{key}"
        );
        let upper = format!("{key}={}", value.to_uppercase());
        assert!(is_case_sensitive || protections(&upper).0, "{key}");
        let ignored = [
            format!("zookeeper.{key}={value}"),
            format!("{key}={value}\u{a0}"),
            format!("\u{200b}{key}={value}"),
        ];
        let ignored = ignored
            .into_iter()
            .chain(is_case_sensitive.then_some(upper));
        dropped.extend(ignored.filter(|line| protections(line) != (false, 1)));
    }
    assert_eq!(dropped, [""; 0]);
    let config = parsed("zookeeper.audit.enable=true\nzookeeper.skipACL=no").0;
    assert!(config.unwrap().audit.is_enabled);
}
