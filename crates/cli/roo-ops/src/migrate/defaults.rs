//! Warnings of `roo migrate check` about changes in behaviour that clients will notice: the Apache
//! ZooKeeper release being replaced may have other defaults than RooKeeper, or ignore keys that
//! RooKeeper enforces.

use std::collections::BTreeSet;
use std::ops::Range;

use roo_config::{ServerConfig, keys};
use roo_status::health::{EnsembleHealth, Finding, error, note, warning};
use roo_status::status::Product;
use roo_units::message;

use super::configuration::is_set;
use super::server_stats::ServerStats;

/// Major, minor and patch version.
pub(super) type Release = (u32, u32, u32);

const MIN_RELEASE: Release = (0, 0, 0);
const MAX_RELEASE: Release = (u32::MAX, 0, 0);
const V3_10: Release = (3, 10, 0);
const UNUSED_CONTAINER_KEY: &str = "znode.container.maxNeverUsedIntervalMs";

/// Defaults that depend on the Apache release. Each row is (key, affected releases, the value that
/// matches their behaviour, what clients notice if RooKeeper's default differs).
const DEFAULTS: [(&str, Range<Release>, &str, &str); 4] = [
    (
        UNUSED_CONTAINER_KEY,
        MIN_RELEASE..V3_10,
        "0",
        "containers that never had a child will be deleted",
    ),
    (
        UNUSED_CONTAINER_KEY,
        V3_10..MAX_RELEASE,
        "300000",
        "containers that never had a child will stay longer",
    ),
    (
        "multiRead.maxOps",
        (3, 6, 0)..V3_10,
        "0",
        "a multi with more reads than the limit will fail",
    ),
    (
        "admin.enableServer",
        MIN_RELEASE..V3_10,
        "true",
        "programs that use the admin server will fail",
    ),
];

/// Keys that restrict clients, each with the first Apache release that supports it.
const INTRODUCED: [(&str, Release); 11] = [
    ("maxCnxns", (3, 6, 0)),
    ("ensembleAuthName", (3, 6, 0)),
    ("connection_throttle_tokens", (3, 6, 0)),
    ("request_throttle_max_requests", (3, 6, 0)),
    ("enforce.auth.enabled", (3, 7, 0)),
    ("enforceQuota", (3, 7, 0)),
    ("throttled_op_wait_time", (3, 7, 0)),
    ("DigestAuthenticationProvider.enabled", (3, 7, 0)),
    ("DigestAuthenticationProvider.digestAlg", (3, 7, 0)),
    ("ssl.server.trustStore.location", V3_10),
    ("multiRead.maxOps", V3_10),
];

/// Parses a version such as `3.8.4` or `3.5.4-beta`.
pub(super) fn parse_release(version: &str) -> Option<Release> {
    let mut parts = version.split(['.', '-']).map(str::parse);
    let (major, minor) = (parts.next()?.ok()?, parts.next()?.ok()?);
    Some((major, minor, parts.next().and_then(Result::ok).unwrap_or(0)))
}

/// The findings for each release that a server still runs.
pub(super) fn findings(
    status: &EnsembleHealth,
    stats: &[ServerStats],
    config: Option<&ServerConfig>,
) -> Vec<Finding> {
    let servers = status.servers.iter().filter_map(|report| report.probed());
    let apache_servers = servers.filter(|probed| probed.status.product == Product::Apache);
    let releases = apache_servers.filter_map(|probed| parse_release(&probed.status.version));
    let uses_tls = stats.iter().any(|stats| stats.has_secure_port)
        || config.is_some_and(|config| config.client_tls.is_used());
    let mut findings = Vec::new();
    for release in releases.collect::<BTreeSet<_>>() {
        let old = OldServer {
            release,
            name: format!("Apache ZooKeeper {}.{}.{}", release.0, release.1, release.2),
            config,
            our_default: |key| Some(keys::find(key)?.default),
        };
        findings.extend(old.findings());
        if uses_tls {
            findings.extend(old.tls_findings());
        }
    }
    findings
}

struct OldServer<'c> {
    release: Release,
    name: String,
    /// The server's configuration; `None` if no zoo.cfg was given.
    config: Option<&'c ServerConfig>,
    /// Looks up RooKeeper's default for a key, as text from the configuration reference.
    our_default: fn(&str) -> Option<&'static str>,
}

impl OldServer<'_> {
    fn is_set(&self, key: &str) -> bool {
        self.config.is_some_and(|config| is_set(config, key))
    }

    fn findings(&self) -> Vec<Finding> {
        let (release, name) = (self.release, &self.name);
        let mut findings = Vec::new();
        for (key, releases, old, effect) in DEFAULTS {
            let ours = (self.our_default)(key).and_then(|it| it.split([':', ';']).next());
            let ours = ours.filter(|ours| *ours != old && releases.contains(&release));
            if let Some(ours) = ours.filter(|_| !self.is_set(key)) {
                findings.push(warning(
                    message!(
                        "migrate.other_default",
                        "{key} defaults to {ours}, but {release} behaves as with {old}",
                        key,
                        ours,
                        release = name,
                        old
                    ),
                    effect,
                    format!("to change nothing for clients, set {key}={old}"),
                ));
            }
        }
        for (key, introduced_in) in INTRODUCED {
            if release < introduced_in && self.is_set(key) {
                findings.push(warning(
                    message!(
                        "migrate.new_key",
                        "{release} ignores {key}, but RooKeeper doesn't",
                        release = name,
                        key
                    ),
                    "clients that work today may be refused",
                    "check that clients are ready for it, or remove the key",
                ));
            }
        }
        if release < (3, 8, 4) || ((3, 9, 0)..(3, 9, 2)).contains(&release) {
            findings.push(warning(
                message!(
                    "migrate.acl_checks",
                    "{release} doesn't check ACLs for exists and for watch events",
                    release = name
                ),
                "RooKeeper requires READ for them, as Apache's servers do since 3.8.4 and 3.9.2",
                "give READ to clients that check or watch protected nodes",
            ));
        }
        findings
    }

    fn tls_findings(&self) -> Vec<Finding> {
        let name = &self.name;
        // Since 3.9.6, only `ssl.enabledProtocols` restricts the versions on the port for clients.
        let accepts_tls12 = self.release >= (3, 9, 6) && !self.is_set("ssl.enabledProtocols");
        let protocol = self
            .config
            .and_then(|it| it.client_tls.ssl.protocol.as_deref());
        let mut findings = Vec::new();
        if accepts_tls12 && protocol == Some("TLSv1.3") {
            let problem = message!(
                "migrate.tls_version",
                "{release} accepts TLS 1.2 despite ssl.protocol, but RooKeeper doesn't",
                release = name
            );
            let why = "clients that only offer TLS 1.2 will be locked out, such as Java clients \
                       before 3.9.2 with their defaults";
            let advice = "set ssl.enabledProtocols=TLSv1.2,TLSv1.3 on every server";
            findings.push(error(problem, why, advice));
        }
        if !self.is_set("ssl.ciphersuites") {
            findings.push(note(
                message!(
                    "migrate.cipher_suites",
                    "{release} has cipher suites with CBC for TLS 1.2, but RooKeeper doesn't",
                    release = name
                ),
                "clients that offer neither AES-GCM nor ChaCha20 will be locked out",
                "check clients that have their own list of cipher suites",
            ));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use roo_config::parse::Settings;
    use roo_status::health::Severity;

    use super::super::tests::{apache, problems, status};
    use super::*;

    fn config(lines: &str) -> ServerConfig {
        let mut settings = Settings::default();
        let text = format!("dataDir=/nowhere\n{lines}");
        settings.read_text("zoo.cfg", text.as_bytes()).unwrap();
        settings.config().unwrap()
    }

    fn old<'c>(version: &str, config: &'c ServerConfig) -> OldServer<'c> {
        OldServer {
            release: parse_release(version).unwrap(),
            name: version.into(),
            config: Some(config),
            our_default: |key| match key {
                UNUSED_CONTAINER_KEY => Some("300000: five minutes"),
                _ => None,
            },
        }
    }

    #[test]
    fn clients_that_would_lose_tls_1_2_are_an_error() {
        for (version, lines, is_error) in [
            ("3.8.6", "", false),
            ("3.9.5", "ssl.protocol=TLSv1.3", false),
            ("3.9.6", "", false),
            ("3.9.6", "ssl.protocol=TLSv1.3", true),
            ("3.10.0", "ssl.protocol=TLSv1.3", true),
            ("3.10.0", "ssl.protocol=TLSv1.2", false),
            ("3.8.6", "ssl.protocol=TLSv1.3", false),
            ("3.8.6", "ssl.enabledProtocols=TLSv1.2,TLSv1.3", false),
        ] {
            let found = old(version, &config(lines)).tls_findings();
            let has_error = found.iter().any(|it| it.severity == Severity::Error);
            assert_eq!(has_error, is_error, "{version} {lines}");
        }
    }

    #[test]
    fn other_defaults_and_ignored_keys_are_warnings() {
        let found = old("3.6.4", &config("enforceQuota=true\nmaxCnxns=9")).findings();
        assert_eq!(
            problems(&found),
            [
                &format!("{UNUSED_CONTAINER_KEY} defaults to 300000, but 3.6.4 behaves as with 0"),
                "3.6.4 ignores enforceQuota, but RooKeeper doesn't",
                "3.6.4 doesn't check ACLs for exists and for watch events"
            ]
        );
        for (version, lines) in [
            ("3.10.0", String::new()),
            ("3.8.4", format!("{UNUSED_CONTAINER_KEY}=0")),
        ] {
            let found = old(version, &config(&lines)).findings();
            assert_eq!(problems(&found), [""; 0], "{version}");
        }
    }

    #[test]
    fn the_release_and_the_use_of_tls_come_from_the_running_servers() {
        let status = status(vec![apache(1, "leader", "3.8.3")]);
        for (conf, uses_tls) in [
            ("secureClientPort=2281", true),
            ("secureClientPort=-1", false),
        ] {
            let found = findings(&status, &[ServerStats::parse("1", "", conf, "")], None);
            let has_note = found.iter().any(|it| it.problem.text.contains("CBC"));
            assert_eq!(has_note, uses_tls);
            let found = problems(&found).join("\n");
            assert!(found.contains("3.8.3 doesn't check ACLs"), "{found}");
        }
    }
}
