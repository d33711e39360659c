//! Java's client and kazoo log in to an ensemble with SASL, and read each other's nodes.
//! Before a required login, each packet must get the same reply as from Apache ZooKeeper.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use roo_proto::op_code;
use roo_testkit::cluster::Cluster;
use roo_testkit::servers::Kind;
use roo_testkit::wire::{self, Client};

use crate::clients::{Fixture, Setting, programs};
use crate::scenario::in_work_dir;
use roo_testkit::servers::root;

const JAAS: &str = "Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_bob=\"bobsecret\"
    user_eve=\"evesecret\";
};
";

/// A user, a password and a node, and what happens.
type Attempt = ([&'static str; 3], &'static str);

/// The visits of each client, one after the other.
const ATTEMPTS: &[(&str, &[Attempt])] = &[
    (
        "java",
        &[
            (["bob", "bobsecret", "/bob"], "reads"),
            (["eve", "evesecret", "/bob"], "may not read"),
            (["bob", "evesecret", "/bob"], "cannot log in"),
        ],
    ),
    (
        "kazoo",
        &[
            (["bob", "bobsecret", "/bob"], "reads"),
            (["eve", "evesecret", "/bob"], "may not read"),
            (["eve", "evesecret", "/eve"], "reads"),
            (["bob", "evesecret", "/bob"], "cannot log in"),
        ],
    ),
];

/// Runs all visits.
pub(crate) fn run() -> Result<()> {
    let jaas = root().join("target/e2e/logins.conf");
    fs::create_dir_all(root().join("target/e2e"))?;
    fs::write(&jaas, JAAS)?;
    let file = format!("java.security.auth.login.config={}", jaas.display());
    let provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let fixture = Fixture::set(Setting::Ensemble, "logins", &[provider, &file])?;
    for (client, attempts) in ATTEMPTS {
        let arguments = attempts.iter().flat_map(|(arguments, _)| arguments);
        let mut program = programs::logins(client)?;
        let expected = attempts.iter().map(|(_, outcome)| *outcome);
        programs::expect(program.arg(fixture.all()).args(arguments), expected)?;
        println!("{client}: {} visits as expected", attempts.len());
    }
    in_work_dir("before-login", |dir| {
        let [apache, ours] = [Kind::Apache, Kind::Roo]
            .map(|kind| replies_before_login(&dir.join(format!("{kind:?}")), kind));
        for (apache, ours) in apache?.iter().zip(&ours?) {
            ensure!(
                apache == ours,
                "before a login, Apache: {apache:?}, RooKeeper: {ours:?}"
            );
        }
        Ok(())
    })
}

/// For each type of packet that precedes a required login: the error code, and that of a read after it.
/// `None` stands for a closed connection.
fn replies_before_login(dir: &Path, kind: Kind) -> Result<Vec<(i32, [Option<i32>; 2])>> {
    let lines = ["enforce.auth.enabled=true", "enforce.auth.schemes=digest"];
    let cluster = Cluster::builder(dir)
        .servers(kind, 1)
        .settings(&lines)
        .start()?;
    let try_op = |op| {
        let mut client = Client::open(cluster[0].address())?;
        let body = if op == op_code::AUTH {
            wire::auth("ip", "")
        } else {
            wire::read("/")
        };
        let calls = [(op, body), (op_code::EXISTS, wire::read("/"))];
        Ok((
            op,
            calls.map(|(op, body)| client.call(1, op, &body).ok().map(|it| it.error)),
        ))
    };
    (-11..=30)
        .chain(100..=110)
        .chain(500..=510)
        .chain([op_code::ADMIN])
        .map(try_op)
        .collect()
}
