//! What probes, clients with watches, and operators see around an outage.

use std::net::TcpStream;

use anyhow::Result;
use roo_testkit::http::try_exchange;
use roo_testkit::random::Random;
use roo_testkit::servers::four_letter_word;
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;
use roo_testkit::wire::{self, Encoder, op};

use super::Scenario;
use super::operator::{ALL_WORDS, stop};
use crate::outages::trial::{MAX_PAUSE, Trial, pipeline};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "probes",
        description: "readiness probes use `mntr` and a service's name, with and without a quorum",
        script: probes,
        settings: &[
            ALL_WORDS,
            "admin.enableServer=true",
            "admin.serverAddress=0.0.0.0",
        ],
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "missed-events",
        description: "a recursive watch misses 2,000 sets of one node, and the replacement of another",
        script: missed_events,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "incidents",
        description: "`roo events` and the logs explain [eight incidents](runbook.md#what-happened)",
        script: super::incidents::run,
        is_in_apache: false,
        ..Scenario::DEFAULT
    },
];

fn probes(trial: &mut Trial) -> Result<()> {
    let address = trial.address(1);
    let succeeds = |command| -> Result<bool> {
        let stream = TcpStream::connect((address.ip(), 8080))?;
        let target = format!("/commands/{command}");
        Ok(try_exchange(stream, "GET", &target, "Host: zookeeper.kafka\r\n", b"")?.status == 200)
    };
    // The reference server runs without Jetty, so it has no admin port.
    let has_http = four_letter_word(address, "srvr")?.contains("rookeeper");
    let has_state =
        || four_letter_word(address, "mntr").is_ok_and(|it| it.contains("zk_server_state"));
    trial.require(
        has_state() && (!has_http || succeeds("ruok")? && succeeds("monitor")?),
        "a probe fails with a quorum",
    );
    stop(trial, &[2, 3])?;
    Wait::at_most(trial.timeout(MAX_PAUSE)).until("the probes fail", || {
        Ok(!(has_state() || has_http && succeeds("monitor")?))
    })?;
    if trial.is_ours() {
        check_words_without_leader(trial)?;
    }
    Ok(())
}

/// Scripts check these words to see whether a server serves.
fn check_words_without_leader(trial: &mut Trial) -> Result<()> {
    const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";
    for word in ["srvr", "mntr", "stat", "conf", "dirs"] {
        let response = four_letter_word(trial.address(1), word)?;
        let fits = response
            .strip_prefix(NOT_SERVING)
            .is_some_and(|rest| match word {
                "srvr" => rest.starts_with("Software: 3.10.0-rookeeper-"),
                "mntr" => rest.lines().all(|it| it.starts_with("roo_")),
                _ => rest.is_empty(),
            });
        trial.require(fits, format!("`{word}` says {response:?}"));
    }
    Ok(())
}

fn missed_events(trial: &mut Trial) -> Result<()> {
    const NODE_DELETED: i32 = 2;
    let mut writer = trial.session(1)?;
    ["/a", "/b"]
        .iter()
        .try_for_each(|it| writer.ensure_node(it))?;
    let mut watcher = Session::reconnecting(vec![trial.address(1)], 30_000, Random::new(1));
    watcher.call_ok(
        "addWatch",
        op::ADD_WATCH,
        &Encoder::new().text("/").int(1).0,
    )?;
    watcher.recursive_watches.insert("/".into());
    watcher.disconnect();
    writer.call_ok("delete", op::DELETE, &wire::delete("/a"))?;
    writer.ensure_node("/a")?;
    pipeline(&mut writer, op::SET_DATA, &vec![wire::set("/b", b""); 2000])?;
    watcher.sync()?;
    trial.require(
        watcher.events.iter().all(|it| it.kind != NODE_DELETED),
        "a living node is reported as deleted",
    );
    trial.require(watcher.events.len() <= 2, "events aren't merged");
    trial.note(format!("{} events", watcher.events.len()));
    Ok(())
}
