use super::*;
use crate::parse::testing::variables;

#[test]
fn java_flags_of_apaches_scripts_take_effect_below_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write(
        "java.env",
        "#export JVMFLAGS=-Dzookeeper.snapCount=1\n\
         export SERVER_JVMFLAGS='-Djute.maxbuffer=0x9fffff -Xmx4g -Dfile.encoding=utf-8'\n\
         export CLIENT_JVMFLAGS=\"-Djava.security.auth.login.config=/client_jaas.conf\"\n",
    );
    write(
        "zookeeper-env.sh",
        "JVMFLAGS=\"$JVMFLAGS -Dzookeeper.snapCount=$N\"\n",
    );
    write("zoo.cfg", "dataDir=/d\ncommitLogCount=700\n");
    let mut settings = Settings::default();
    let set = variables(&[
        (
            "JVMFLAGS",
            "-Dzookeeper.snapCount=9 -Dzookeeper.commitLogCount=800",
        ),
        ("SERVER_JVMFLAGS", "-Dzookeeper.snapCount=8"),
        (
            "JAVA_TOOL_OPTIONS",
            "-Dzookeeper.snapCount=6 -Dzookeeper.maxCnxns=5",
        ),
        ("CLIENT_JVMFLAGS", "-Dzookeeper.snapCount=7"),
        ("N", "10"),
    ]);
    settings.java_variables(set);
    settings.read_file(&dir.path().join("zoo.cfg")).unwrap();
    assert_eq!(settings.text("commitLogCount"), Some("700"));
    assert_eq!(settings.text("maxCnxns"), Some("5"));
    let config = settings.config().unwrap();
    assert_eq!((config.jute_max_buffer, config.snap_count), (0x9f_ffff, 10));
    assert_eq!(settings.warnings, [""; 0]);
}

/// The settings of a `zoo.cfg` with another file beside it.
fn beside(name: &str, text: &str) -> Settings {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zoo.cfg");
    std::fs::write(&path, "dataDir=/d\n").unwrap();
    std::fs::write(dir.path().join(name), text).unwrap();
    let mut settings = Settings::default();
    settings.read_file(&path).unwrap();
    settings
}

#[test]
fn java_flags_take_effect_in_every_notation() {
    // Debian's package has its own file.
    let debian = "ZOO_LOG_DIR=/var/log/zookeeper\nJAVA_OPTS=\"-Xmx1g -Dzookeeper.snapCount=9\"\n";
    let unquoted = "export SERVER_JVMFLAGS=-Dzookeeper.snapCount=9\n";
    let exported_first = "export JAVA_TOOL_OPTIONS\nJAVA_TOOL_OPTIONS=-Dzookeeper.snapCount=9\n";
    for (file, text) in [
        ("environment", debian),
        ("java.env", unquoted),
        ("java.env", exported_first),
    ] {
        assert_eq!(beside(file, text).config().unwrap().snap_count, 9, "{text}");
    }
}

#[test]
fn java_flags_that_only_the_running_server_has_are_known() {
    let files = beside("java.env", "JVMFLAGS=-Dzookeeper.snapCount=9\n");
    let mut settings = Settings::default();
    let arguments = [
        "-Xmx1g",
        "-Dzookeeper.snapCount=9",
        "-Dzookeeper.log.dir=/var/log/zookeeper",
        "-Dcom.sun.management.jmxremote.local.only=false",
        "-Djute.maxbuffer=9",
        "-Dzookeeper.skipACL=yes",
    ];
    settings.java_arguments(&arguments.map(str::to_owned));
    assert_eq!(settings.warnings, [""; 0]);
    assert_eq!(settings.text("jute.maxbuffer"), Some("9"));
    let missing = settings.java_flags_missing_in(&files);
    assert_eq!(missing, ["jute.maxbuffer", "zookeeper.skipACL"]);
}

#[test]
fn java_flags_are_found_in_start_scripts_and_systemd_units() {
    for line in [
        "export SERVER_JVMFLAGS=\"-Xmx1g -Dzookeeper.snapCount=9\"; zkServer.sh start",
        "exec java -Dzookeeper.snapCount=9 -cp \"$CLASSPATH\" $MAIN zoo.cfg",
        "cd /opt; JVMFLAGS=-Dzookeeper.snapCount=9 nohup zkServer.sh start-foreground >log &",
        "[Service]\n#Environment=JVMFLAGS=-Dzookeeper.snapCount=1\nDescription=Bob's\n\
         EnvironmentFile=-/nonexistent\nExecStart=java \\\n  -Dzookeeper.snapCount=9 Main",
        "Environment=SERVER_JVMFLAGS=-Dzookeeper.snapCount=9",
        "Environment=\"SERVER_JVMFLAGS=-Dzookeeper.snapCount=9 -Xmx1g\"",
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, line).unwrap();
        let mut settings = Settings::default();
        settings.java_file(file.path()).unwrap();
        settings.require_java_flags().unwrap();
        assert_eq!(settings.text("snapCount"), Some("9"), "{line}");
    }
}

#[test]
fn a_java_flag_can_demand_protection() {
    let script = "export SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS \n\
                  -Djava.security.auth.login.config=$CONF/jaas.conf\"\n";
    let error = beside("java.env", script).config().unwrap_err();
    assert!(error.origin.ends_with("java.env:1"), "{error}");
    assert_eq!(error.key, "java.security.auth.login.config");
    assert_eq!(error.value.as_deref(), Some("/jaas.conf"));
    let mut settings = Settings::default();
    let flags = "-Dzookeeper.sessionRequireClientSASLAuth=$REQUIRED";
    settings.java_variables(variables(&[("JVMFLAGS", flags)]));
    assert_eq!(settings.config().unwrap_err().origin, "JVMFLAGS");
    let mut settings = Settings::default();
    settings.java_variables(variables(&[(
        "JVMFLAGS",
        "-Dzookeeper.authProvider.1=com.example.Tokens",
    )]));
    assert_eq!(settings.config().unwrap_err().origin, "JVMFLAGS");
}

#[test]
fn flags_that_the_shell_would_not_pass_have_no_effect() {
    for script in [
        "export SERVER_JVMFLAGS=\"-Xmx1g\" # to repair: -Dzookeeper.skipACL=yes",
        "JVMFLAGS=-Dzookeeper.skipACL=yes\nJVMFLAGS=-Xmx1g",
        "JVMFLAGS=-Dzookeeper.skipACL=yes\nunset JVMFLAGS",
        "if [ \"$REPAIR\" = 1 ]; then\n  JVMFLAGS=-Dzookeeper.skipACL=yes\nfi",
        "echo 'try -Dzookeeper.skipACL=yes'",
        "CLIENT_JVMFLAGS=\"-Xmx1g\n  -Dfile.encoding=utf-8 -Dzookeeper.skipACL=yes\"",
        "JVMFLAGS=-Dnote=\\\"-Dzookeeper.skipACL=yes",
        "export JAVA_TOOL_OPTIONS=\"-Dnote='a -Dzookeeper.skipACL=yes'\"",
    ] {
        let mut settings = beside("zookeeper-env.sh", script);
        settings.config().unwrap();
        assert_eq!(settings.text("skipACL"), None, "{script}");
    }
    for variable in ["REPAIR_FLAGS", "JAVA_OPTS", "JAVA_TOOL_OPTIONS"] {
        let settings = beside("java.env", &format!("{variable}=-Dzookeeper.skipACL=yes"));
        assert_eq!(settings.text("skipACL"), None, "{variable}");
        let expected = format!("{variable}: -Dzookeeper.skipACL has no effect");
        assert!(settings.warnings[0].starts_with(&expected));
    }
}

#[test]
fn a_script_can_replace_the_flags_of_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zoo.cfg");
    std::fs::write(&path, "dataDir=/d\n").unwrap();
    let script = "JVMFLAGS=-Djava.security.auth.login.config=$ZOOCFGDIR/jaas.conf";
    std::fs::write(dir.path().join("java.env"), script).unwrap();
    std::fs::write(dir.path().join("jaas.conf"), "").unwrap();
    let mut settings = Settings::default();
    settings.java_variables(variables(&[
        ("JVMFLAGS", "-Dzookeeper.skipACL=yes"),
        ("SERVER_JVMFLAGS", "-Dzookeeper.snapCount=8"),
        ("_JAVA_OPTIONS", "'-Dzookeeper.snapCount=9'"),
        ("ZOO_DATADIR_AUTOCREATE_DISABLE", "1"),
    ]));
    settings.read_file(&path).unwrap();
    let config = settings.config().unwrap();
    assert_eq!(config.auth.jaas_file, Some(dir.path().join("jaas.conf")));
    assert_eq!((settings.text("skipACL"), config.snap_count), (None, 9));
    assert_eq!(settings.text("datadir.autocreate"), Some("false"));
}

#[test]
fn options_for_a_jvm_do_not_stop_the_start() {
    let script = r#"#!/usr/bin/env bash
export JAVA_HOME=$(dirname "$(readlink -f `which java`)")
ulimit -n 65536
mkdir -p /var/log/zookeeper 2>/dev/null
for jar in $ZOOBINDIR/../extra/*.jar; do CLASSPATH=$CLASSPATH:$jar; done
JVMFLAGS="-Xmx$(($(nproc) * 512))m -Xloggc:gc-$(date +%F).log -Dzookeeper.snapCount=9"
if java -version 2>&1 | grep -q 1.8; then
  JVMFLAGS="$JVMFLAGS -XX:+UseConcMarkSweepGC"
else
  JVMFLAGS="$JVMFLAGS -XX:+UseG1GC --add-opens java.base/java.lang=ALL-UNNAMED"
fi
JVMFLAGS+=" -Dcom.sun.management.jmxremote -Djava.rmi.server.hostname=$(hostname -i)"
JVMFLAGS+=" -Dzookeeper.log.file=$HOSTNAME.log -javaagent:$ZOOBINDIR/jmx.jar=7070:jmx.yml"
"#;
    let config = beside("zookeeper-env.sh", script).config().unwrap();
    assert_eq!(config.snap_count, 9);
}

#[test]
fn a_file_within_an_option_must_not_contain_flags() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let script = format!("JVMFLAGS=-Xmx$(cat {} 2> /dev/null)", file.path().display());
    for (text, starts) in [("1g", true), ("1g -Dzookeeper.enforceQuota=true", false)] {
        std::fs::write(&file, text).unwrap();
        let mut settings = beside("java.env", &script);
        assert_eq!(settings.config().is_ok(), starts);
        assert_eq!(
            settings.warnings.concat().contains("ignored a Java option"),
            starts
        );
    }
}

#[test]
fn unknown_flags_stop_the_start() {
    for (script, expected) in [
        ("JVMFLAGS=$(cat flags)", "JVMFLAGS depends on a command"),
        (
            "JVMFLAGS=-Dzookeeper.snapCount=$(nproc)",
            "-Dzookeeper.snapCount depends on a command",
        ),
        (
            "JVMFLAGS=-Djava.security.auth.login.config=$ZOOBINDIR/../jaas.conf",
            "-Djava.security.auth.login.config depends on",
        ),
        (
            "grep -q x y && JVMFLAGS=-Dzookeeper.skipACL=yes",
            "JVMFLAGS depends on a command",
        ),
        (
            "grep -q x y && A=' -Dzookeeper.skipACL=yes'; JVMFLAGS=-Xmx1g$A",
            "JVMFLAGS depends on a command",
        ),
        (
            "export JVMFLAGS=-Xmx1g -Dzookeeper.skipACL=yes",
            "-Dzookeeper.skipACL isn't part of a variable's value",
        ),
        (
            "JVMFLAGS='-Xmx1g # -Dzookeeper.skipACL=yes'",
            "Java wouldn't get -Dzookeeper.skipACL",
        ),
        (
            "JVMFLAGS='\"-Dzookeeper.skipACL=yes\"'",
            "Java wouldn't get -Dzookeeper.skipACL",
        ),
        (
            "JVMFLAGS = '-Xmx1g -Dzookeeper.skipACL=yes'",
            "-Dzookeeper.skipACL isn't part of a variable's value",
        ),
        (
            "JVMFLAGS=\"--enable-preview $(cat flags)\"",
            "JVMFLAGS depends on a command",
        ),
        (
            "[ -f \"$ZOOCFG\" ] && JVMFLAGS=-Dzookeeper.skipACL=yes",
            "JVMFLAGS depends on a command",
        ),
        ("JVMFLAGS=@jvm.options", "jvm.options may contain"),
        ("eval JVMFLAGS=-Xmx1g", "cannot evaluate `eval`"),
    ] {
        let error = beside("java.env", script).config().unwrap_err().to_string();
        let expected = format!("java.env:1: {expected}");
        assert!(error.contains(&expected), "{script}: {error}");
    }
}

#[test]
fn javas_trust_store_is_not_replaced_by_the_systems() {
    let mut settings = beside("java.env", "JVMFLAGS=-Djavax.net.ssl.trustStore=/ca.jks");
    let store = settings.config().unwrap().client_tls.ssl.trust_store;
    assert_eq!(store, Some(roo_tls::StoreSettings::at("/ca.jks")));
}

#[test]
fn the_last_heap_size_bounds_the_memory_unless_there_is_a_limit() {
    let limit = |flags: &str| {
        let mut settings = beside("java.env", &format!("SERVER_JVMFLAGS=\"{flags}\""));
        settings.config().unwrap().memory.limit >> 20
    };
    assert_eq!(limit("-Xmx2g -Xmx600m"), 640);
    let mut settings = beside(
        "java.env",
        "export JAVA_TOOL_OPTIONS=-Xmx1m ZK_SERVER_HEAP=600",
    );
    assert_eq!(settings.config().unwrap().memory.limit >> 20, 640);
    assert_eq!(limit("-Xmx32m"), 204);
    assert_eq!(limit("-Xmx600m -Dzookeeper.memoryLimitBytes=1G"), 1024);
    assert_eq!(limit("-Xmx9000g"), limit(""));
    assert_eq!(limit("-Xmx600m -Xmx$(nproc)g"), limit(""));
}

#[test]
fn a_mistyped_flag_does_not_drop_a_protection() {
    const KEY: &str = "sessionRequireClientSASLAuth";
    let prefixes = [
        "\u{2013}Dzookeeper.",
        "\u{2014}Dzookeeper.",
        "\u{2212}Dzookeeper.",
        "\u{201c}-Dzookeeper.",
        "\u{200b}-Dzookeeper.",
        "--Dzookeeper.",
        "-dzookeeper.",
        "-zookeeper.",
        "Dzookeeper.",
        "-D zookeeper.",
        "-D",
        "-DZookeeper.",
        "-Dzookeper.",
        "-Xmx1g\u{a0}-Dzookeeper.",
        "-Dfile.encoding=utf-8-Dzookeeper.",
        "-Dzookeeper.log.dir=/log\u{a0}\u{2013}Dzookeeper.",
    ];
    let flags = prefixes.map(|it| (format!("{it}{KEY}=true"), KEY));
    let others = [
        ("-Dzookeeper.sslQuorum:true", "sslQuorum"),
        ("-DclientPortAddress=127.0.0.1", "clientPortAddress"),
        ("\u{2013}Djavax.net.ssl.trustStore=/ca", "trustStore"),
        (
            "\u{2013}Djava.security.auth.login.config=/a",
            "login.config",
        ),
        ("\u{2013}Dzookeeper.4lw.commands.whitelist=srvr", "4lw"),
        ("-Dzookeeper.ssl.trustStore.location= /ca", "trustStore"),
    ];
    let mut accepted = Vec::new();
    for (flag, key) in flags
        .into_iter()
        .chain(others.map(|it| (it.0.into(), it.1)))
    {
        for variable in ["SERVER_JVMFLAGS", "JAVA_TOOL_OPTIONS"] {
            let result = beside("java.env", &format!("export {variable}='{flag}'")).config();
            if !result.is_err_and(|it| it.to_string().contains(key)) {
                accepted.push(flag.clone());
            }
        }
    }
    assert_eq!(accepted, [""; 0]);
    let arguments = ["2181".into(), format!("\u{2013}Dzookeeper.{KEY}=true")];
    Settings::default().bare_arguments(&arguments).unwrap_err();
}

#[test]
fn the_error_for_a_flag_without_its_prefix_shows_the_prefix() {
    let result = beside("java.env", "export JVMFLAGS=-DsslQuorum=true").config();
    let text = result.unwrap_err().to_string();
    assert!(text.contains("flag is -Dzookeeper.sslQuorum."), "{text}");
}

#[test]
fn mistyped_flags_that_ask_for_no_missing_protection_are_ignored() {
    for flags in [
        "-DsslQuorum=false",
        "-Daudit.enable=true -DZookeeper.audit.enable=true",
        "-DrequireClientAuthScheme=sasl -DsnapCount=5 -Dclient.encoding.override=UTF-8",
        "-DauthProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "-XX:+Use-Debug -Dlog.dir=/var/ZK-Data -server \u{2013}Xmx1g",
    ] {
        let script = format!("JVMFLAGS='{flags}'");
        beside("java.env", &script).config().unwrap();
    }
}
