//! Attacks on the commands that sign: forged, swapped and planted files, and misleading names.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::PathBuf;

use roo_testkit::text::assert_contains;
use tempfile::TempDir;

use crate::support::process::roo;
use crate::support::{Output, args};

/// A directory with a CA, and the files of the server zk1 and the clients app, other and operator.
struct Pki(TempDir);

impl Pki {
    fn new() -> Self {
        let pki = Self(tempfile::tempdir().unwrap());
        for line in [
            "ca",
            "server zk1 10.0.0.1",
            "client app",
            "client other",
            "client operator",
        ] {
            pki.run(line).assert_code(0);
        }
        pki
    }

    fn cert(&self, words: &[&str]) -> Output {
        Output::of(roo().arg("cert").args(words).current_dir(&self.0))
    }

    fn run(&self, line: &str) -> Output {
        self.cert(&args(line))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Asserts that the command fails, and neither changes nor creates a file.
    #[track_caller]
    fn refuses(&self, words: &[&str], why: &str) {
        let files = || {
            let paths = fs::read_dir(&self.0).unwrap().map(|it| it.unwrap().path());
            let mut files = Vec::from_iter(paths.map(|it| (fs::read(&it).ok(), it)));
            files.sort();
            files
        };
        let before = files();
        self.cert(words).refused(2, why);
        assert!(files() == before, "{words:?} has changed a file");
    }
}

#[test]
fn a_genuine_certificate_is_not_renewed_in_another_file() {
    let pki = Pki::new();
    let (app, operator) = (pki.read("client-app.pem"), pki.read("client-operator.pem"));
    let public = &operator[operator.find("-----BEGIN CERT").unwrap()..];
    let app_key = &app[..app.find("-----BEGIN CERT").unwrap()];
    for (content, why) in [
        (public.to_owned(), "no private key"),
        (format!("{app_key}{public}"), "key doesn't match"),
        (format!("{public}{app}"), "more than one certificate"),
        (operator.clone(), "belongs to the client x509:CN=operator"),
        (pki.read("client-other.pem"), "the client x509:CN=other"),
        (pki.read("server-zk1.pem"), "the server x509:CN=zk1"),
        (pki.read("ca-key.pem") + &pki.read("ca.pem"), "to a CA"),
    ] {
        fs::write(pki.path("client-app.pem"), content).unwrap();
        pki.refuses(&args("renew client-other.pem client-app.pem"), why);
        pki.refuses(&args("renew client-app.pem --as-client app"), why);
    }
}

#[test]
fn renamed_files_are_only_renewed_by_name() {
    let pki = Pki::new();
    fs::rename(pki.path("server-zk1.pem"), pki.path("server.pem")).unwrap();
    for (line, why) in [
        ("server.pem", "add --as-server"),
        ("server.pem --as-server zk2", "not to the server zk2"),
        ("server.pem --as-client zk1", "not to the client zk1"),
    ] {
        pki.refuses(&args(&format!("renew {line}")), why);
    }
    for (line, identity) in [
        ("client-app.pem", "client x509:CN=app;"),
        ("server.pem --as-server zk1", "CN=zk1 (zk1, 10.0.0.1);"),
    ] {
        assert_contains(&pki.run(&format!("renew {line}")).out, identity);
    }
}

#[test]
fn links_do_not_get_a_new_key() {
    let pki = Pki::new();
    let (pem, p12) = ("client-app.pem", "client-app.p12");
    for name in [pem, p12, "client-app.properties"] {
        fs::rename(pki.path(name), pki.path("target")).unwrap();
        symlink("target", pki.path(name)).unwrap();
        pki.refuses(&["renew", pem], "symbolic link");
        fs::rename(pki.path("target"), pki.path(name)).unwrap();
    }
    for name in [pem, p12] {
        let (old, link) = (fs::read(pki.path(name)).unwrap(), format!("{name}.link"));
        fs::hard_link(pki.path(name), pki.path(&link)).unwrap();
        pki.cert(&["renew", pem]).assert_code(0);
        assert_ne!(fs::read(pki.path(name)).unwrap(), old);
        assert_eq!(fs::read(pki.path(&link)).unwrap(), old);
    }
}

#[test]
fn root_gives_a_key_only_to_the_owner_of_the_old_one() {
    const STRANGER: u32 = 12345;
    let pki = Pki::new();
    let give = |name: &str| chown(pki.path(name), Some(STRANGER), None);
    let owner = |name: &str| fs::metadata(pki.path(name)).unwrap().uid();
    if give("client-app.p12").is_err() {
        // Only root can give files away, so there is nothing to attack.
        return;
    }
    pki.refuses(&["renew", "client-app.pem"], "has a different owner");
    give("client-app.pem").unwrap();
    give("client-app.properties").unwrap();
    pki.run("renew client-app.pem").assert_code(0);
    let renewed = ["client-app.pem", "client-app.p12"];
    assert_eq!(renewed.map(owner), [STRANGER; 2]);

    let planted = ["client-new.p12", "client-new.properties"];
    for name in planted {
        fs::write(pki.path(name), "").unwrap();
        give(name).unwrap();
    }
    pki.run("client new").assert_code(0);
    assert_eq!(planted.map(owner), [owner("ca.pem"); 2]);
}

#[test]
fn a_name_cannot_smuggle_in_another_client_or_a_server() {
    let pki = Pki::new();
    for (words, why) in [
        (["client", "operator\u{a0}"], "surrounding spaces"),
        (["client", "a\nb"], "control characters"),
        (["client", ""], "is empty"),
        (["server", "operator"], "share the name operator"),
        (["server", "CN=operator"], "isn't a host name"),
        (["client", "ZK1."], "share the name zk1"),
        (["client", "CN=10.0.0.1,OU=ops"], "share the name 10.0.0.1"),
        (["server", "app"], "share the name app"),
    ] {
        pki.refuses(&words, why);
    }
    pki.run("server zk2.example.com").assert_code(0);
    pki.refuses(&["client", "*.example.com"], "share the name zk2");
    pki.run("client late --days 4000000000").assert_code(2);
}
