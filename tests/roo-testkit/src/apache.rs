//! Releases of the original Apache ZooKeeper, downloaded from Maven Central to `target/e2e`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{lock, prepare_once};
use crate::servers::{empty_dir, output_of, root};

/// A release of Apache ZooKeeper. Users still run the older ones, so tests prove compatibility with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// The version number.
    pub version: &'static str,
    /// The logback that this release ships, or else the newest that works with its SLF4J.
    logback: &'static str,
    /// Features of the newest release that this one lacks, as named in `tests/e2e/clients/roo`.
    pub lacks: &'static [&'static str],
}

/// The release that RooKeeper is compared with.
pub const NEWEST: Release = Release {
    version: "3.10.0",
    logback: "1.5.37",
    lacks: &[],
};

/// The release before it, whose client most systems contain.
pub const PREVIOUS: Release = Release {
    version: "3.9.5",
    logback: "1.3.15",
    lacks: &[],
};

/// Older releases that our client must also work with, oldest first.
pub const OLDER: [Release; 5] = [
    Release {
        version: "3.5.10",
        logback: "1.2.13",
        lacks: &[
            "counts",
            "multi_read",
            "streams",
            "who_am_i",
            "event_zxid",
            "multi_stat",
        ],
    },
    Release {
        version: "3.6.4",
        logback: "1.2.13",
        lacks: &["who_am_i", "watch_modes", "event_zxid", "multi_stat"],
    },
    Release {
        version: "3.7.2",
        logback: "1.2.13",
        lacks: &["watch_modes", "event_zxid"],
    },
    Release {
        version: "3.8.6",
        logback: "1.3.15",
        lacks: &["watch_modes", "event_zxid"],
    },
    PREVIOUS,
];

/// Finds an older release by its version number.
pub fn older(version: &str) -> Result<Release> {
    let found = OLDER.iter().find(|release| release.version == version);
    found.copied().with_context(|| {
        let known = OLDER.map(|release| release.version).join(", ");
        format!("no release {version} is known, but {known}")
    })
}

/// A Maven project with these groups, artifacts and versions.
pub fn pom(libraries: &[(&str, &str, &str)]) -> String {
    let dependency = |(group, artifact, version): &(&str, &str, &str)| {
        format!(
            "    <dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version></dependency>\n"
        )
    };
    let dependencies: String = libraries.iter().map(dependency).collect();
    format!(
        r#"<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>e2e</groupId><artifactId>libraries</artifactId><version>1</version>
  <dependencies>
{dependencies}  </dependencies>
</project>
"#
    )
}

/// Logs only WARN and above: the tests look for complaints about our files. To see more, set the
/// environment variable `ZOOKEEPER_LOG` to INFO or DEBUG.
const LOGBACK: &str = r#"<configuration>
  <appender name="OUT" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d{HH:mm:ss.SSS} %-5level %logger{0} - %msg%n</pattern></encoder></appender>
  <root level="${ZOOKEEPER_LOG:-WARN}"><appender-ref ref="OUT"/></root>
</configuration>
"#;

fn home(release: Release) -> PathBuf {
    root().join(format!("target/e2e/apache-{}", release.version))
}

/// Downloads a Maven project's runtime libraries once and returns their directory.
pub fn libraries(dir: &Path, pom: &str) -> Result<PathBuf> {
    prepare_once(&dir.join("complete"), pom, || {
        // Maven doesn't lock its local repository.
        let _lock = lock(&root().join("target/e2e/maven.lock"))?;
        fs::write(dir.join("pom.xml"), pom)?;
        // Maven would leave the jars of other versions on the class path.
        empty_dir(&dir.join("lib"))?;
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "dependency:3.11.0:copy-dependencies"]);
        maven.args(["-DoutputDirectory=lib", "-DincludeScope=runtime"]);
        output_of(maven.current_dir(dir)).map(drop)
    })?;
    Ok(dir.join("lib"))
}

/// Options of a JVM for a test.
pub const JVM_OPTIONS: [&str; 4] = [
    // A test is too short to gain from the optimising compiler.
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    ALLOW_UNSAFE,
    ALLOW_NATIVE,
];

/// Options of Apache's server when its speed is measured. No other collector was faster on two cores.
pub const FAST_JVM_OPTIONS: &[&str] = &[
    "-XX:+UseG1GC",
    "-XX:+UseCompactObjectHeaders",
    ALLOW_UNSAFE,
    ALLOW_NATIVE,
];

// JLine, Netty and Snappy need these. Without them, the JVM adds warnings to a program's output.
const ALLOW_UNSAFE: &str = "--sun-misc-unsafe-memory-access=allow";
const ALLOW_NATIVE: &str = "--enable-native-access=ALL-UNNAMED";

/// The command `java` with [`JVM_OPTIONS`]. Don't use it to measure speed.
pub fn java() -> Command {
    let mut java = Command::new("java");
    java.args(JVM_OPTIONS);
    java
}

/// The class path of the Java client, the shell and the tools that tests use.
pub fn class_path() -> Result<OsString> {
    class_path_of(PREVIOUS)
}

/// The class path of a release.
pub fn class_path_of(release: Release) -> Result<OsString> {
    let home = home(release);
    // The server, and the libraries that its own POM marks as provided. They have the versions that
    // Apache ships instead of the latest, since we compare with what its users run.
    let mut wanted = vec![
        ("org.apache.zookeeper", "zookeeper", release.version),
        ("io.dropwizard.metrics", "metrics-core", "4.1.12.1"),
        ("org.xerial.snappy", "snappy-java", "1.1.10.5"),
        ("commons-cli", "commons-cli", "1.5.0"),
        ("org.jline", "jline", "3.25.1"),
        ("ch.qos.logback", "logback-classic", release.logback),
    ];
    if release == NEWEST {
        // TLS needs Netty, which earlier releases bring with them.
        let netty = ["netty-handler", "netty-transport-classes-epoll"];
        wanted.extend(netty.map(|artifact| ("io.netty", artifact, "4.1.138.Final")));
    }
    let lib = libraries(&home, &pom(&wanted))?;
    let conf = home.join("conf");
    prepare_once(&conf.join("complete"), LOGBACK, || {
        Ok(fs::write(conf.join("logback.xml"), LOGBACK)?)
    })?;
    let mut path = OsString::from(lib.join("*"));
    path.push(":");
    path.push(conf);
    Ok(path)
}
