//! What RooKeeper must tell an operator. With Apache ZooKeeper, these checks do nothing.

use anyhow::Result;
use roo_proto::ensemble::Ensemble;
use roo_testkit::wait::Wait;

use crate::outages::trial::{MAX_PAUSE, Trial};

/// Requires that a condition holds soon.
pub(super) fn require_soon(
    trial: &mut Trial,
    problem: &str,
    holds: impl Fn(&Trial) -> Result<bool>,
) {
    if trial.is_ours() {
        let wait = Wait::at_most(trial.timeout(MAX_PAUSE)).every_ms(200);
        let waited = wait.until(problem, || Ok(holds(trial).unwrap_or(false)));
        trial.require(waited.is_ok(), problem);
    }
}

/// Requires that the last process of a server logs a line with all of `texts`.
pub(super) fn check_log(trial: &mut Trial, id: u8, texts: &[&str]) {
    let fits = |line: &str| texts.iter().all(|text| line.contains(text));
    require_soon(
        trial,
        &format!("server {id} doesn't log {texts:?}"),
        |trial| {
            let log = trial.cluster.member(id).output_since_restart();
            Ok(log.lines().any(fits))
        },
    );
}

/// Requires that `roo status` for these servers comes to say `text`.
pub(super) fn check_status(trial: &mut Trial, ids: &[u8], text: &str) {
    require_soon(
        trial,
        &format!("`roo status` doesn't say {text:?}"),
        |trial| Ok(trial.status(ids, &[])?.1.contains(text)),
    );
}

/// Requires that the output of a command contains all of `texts`.
pub(super) fn check_output(trial: &mut Trial, output: &str, texts: &[&str]) {
    for text in texts {
        let holds = !trial.is_ours() || output.contains(text);
        trial.require(holds, format!("{text:?} isn't in {output:?}"));
    }
}

/// Requires that a counter of `mntr`, which the scenario must allow, is zero.
pub(super) fn check_is_zero(trial: &mut Trial, id: u8, metric: &str) {
    require_soon(trial, &format!("server {id} reports {metric}"), |trial| {
        let value = trial.cluster.member(id).metric(&format!("zk_{metric}\t"));
        Ok(value.is_some_and(|it| it == "0"))
    });
}

/// Requires that `/zookeeper/config` on each of `servers` has exactly the lines of the hosts
/// `members`.
pub(super) fn check_members(trial: &mut Trial, servers: &[u8], members: &[u8]) {
    for id in servers {
        let problem = format!("server {id} doesn't have the members {members:?}");
        require_soon(trial, &problem, |trial| {
            let mut session = trial.session(*id)?;
            let config = session.synced(|it| it.get("/zookeeper/config"))?;
            session.close()?;
            let line = |host: &u8| {
                let member = trial.cluster.member(*host);
                member.line(member.role)
            };
            let expected = Vec::from_iter(members.iter().map(line)).join("\n");
            let actual = Ensemble::parse(&String::from_utf8(config)?)?;
            Ok(actual.members == Ensemble::parse(&expected)?.members)
        });
    }
}

/// Requires that `roo status`, given only this server, soon reports writes that aren't served.
pub(super) fn check_alert(trial: &mut Trial, id: u8) {
    let alerts = [
        "the ensemble has lost",
        "its history is unrelated",
        "is the leader, but so is",
    ];
    require_soon(trial, &format!("server {id} raises no alert"), |trial| {
        let (is_healthy, text) = trial.status(&[id], &[])?;
        Ok(!is_healthy && alerts.iter().any(|it| text.contains(it)))
    });
}
