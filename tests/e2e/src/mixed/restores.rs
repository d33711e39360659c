//! `roo cp` through each server and under each leader. The copy must have its original's counters on all
//! servers, and the end of every scenario checks that their digests agree.

use std::process::Command;

use anyhow::{Result, ensure};
use roo_testkit::servers::{output_of, roo_binary};
use roo_testkit::wire::{self, op};

use crate::scenario::Ensemble;

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    let mut session = ensemble.open(0)?;
    session.create("/queue", b"")?;
    for number in 0..7 {
        let job = format!("/queue/{number}");
        session.create(&job, b"")?;
        session.set("/queue", job.as_bytes())?;
        if number > 0 {
            session.call_ok("finish a job", op::DELETE, &wire::delete(&job))?;
        }
    }
    let acl = wire::set_acl("/queue", &[(31, "world", "anyone")]);
    session.call_ok("set the ACL", op::SET_ACL, &acl)?;
    session.close()?;
    ensemble.under_each_leader("a copy through", |ensemble, leader, server| {
        let copy = format!("/copy-{leader}-{server}");
        roo(ensemble, server, &["cp", "-r", "/queue", &copy])?;
        for other in ensemble.servers() {
            let nodes = |top| -> Result<String> {
                Ok(roo(ensemble, other, &["export", top, "-"])?
                    .lines()
                    .filter(|line| line.starts_with(r#"{"path""#))
                    .collect())
            };
            let found = nodes(&copy)?;
            ensure!(
                found.contains(r#""version":7,"acl_version":1,"next_sequence":7"#)
                    && found == nodes("/queue")?,
                "{} has {found}",
                ensemble.name(other)
            );
        }
        Ok(())
    })
}

fn roo(ensemble: &Ensemble, server: usize, arguments: &[&str]) -> Result<String> {
    let address = ensemble.cluster[server].address().to_string();
    output_of(
        Command::new(roo_binary())
            .env("ROO_SERVERS", address)
            .args(arguments),
    )
}
