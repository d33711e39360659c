//! Simulations compared with the transcripts in `testdata/*.txt`.
//!
//! A line that starts with `> ` is a command, and the lines below it are what happened. To update
//! the files, set `UPDATE_EXPECT=1` in the environment.

use std::fmt::Write as _;
use std::format;
use std::fs;
use std::path::PathBuf;
use std::string::{String, ToString};
use std::sync::Arc;
use std::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::harness::{World, config, ensemble};
use crate::PeerKind;
use crate::message::NO_VOTE;

#[track_caller]
fn check(name: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("testdata")
        .join(format!("{name}.txt"));
    let written = fs::read_to_string(&path).unwrap();
    let happened = play(&written);
    expect_test::expect_file![path].assert_eq(&happened);
}

fn play(script: &str) -> String {
    let mut world = World::new(config(NO_VOTE));
    let mut text = String::new();
    for line in script.lines() {
        if line.starts_with('#') || line.is_empty() {
            writeln!(text, "{line}").unwrap();
        }
        let Some(command) = line.strip_prefix("> ") else {
            continue;
        };
        writeln!(text, "{line}").unwrap();
        let words: Vec<_> = command.split_whitespace().collect();
        execute(&mut world, &words);
        for line in world.log.drain(..) {
            if !line.contains(" PING ") && !line.ends_with(" PONG") {
                writeln!(text, "{line}").unwrap();
            }
        }
    }
    text
}

fn id(word: &str) -> ServerId {
    ServerId(word.parse().unwrap())
}

fn ids(word: &str) -> Vec<i64> {
    word.split(',')
        .filter(|id| !id.is_empty())
        .map(|id| id.parse().unwrap())
        .collect()
}

fn execute(world: &mut World, words: &[&str]) {
    if let ["quietly", rest @ ..] = words {
        // Only the servers' final state matters.
        execute(world, rest);
        world.log.clear();
    } else if !execute_on_many(world, words) && !execute_loss(world, words) {
        execute_one(world, words);
    }
}

/// Runs a command about configurations or groups of servers. Returns false for other commands.
fn execute_on_many(world: &mut World, words: &[&str]) -> bool {
    match words {
        // Change the ensemble in the servers' configurations, not by requests.
        ["with", "lists"] => world.lists = true,
        ["with", "Apache", "learners"] => world.learner_kind = PeerKind::Apache,
        ["list", server, "voters", voters] => {
            let listed = ensemble(0, &ids(voters), &[]);
            world.nodes.get_mut(&id(server)).unwrap().listed = Some(listed);
        }
        ["list", server, "moved", moved, host] => {
            let listed = &mut world.nodes.get_mut(&id(server)).unwrap().listed;
            let listed = Arc::make_mut(listed.as_mut().unwrap());
            let member = listed.members.get_mut(&id(moved)).unwrap();
            member.addresses[0].host = host.to_string();
        }
        ["hosts"] => hosts(world),
        // The server's own list only says where it listens.
        ["everywhere", server] => {
            let ensemble =
                Arc::make_mut(&mut world.nodes.get_mut(&id(server)).unwrap().disk.ensemble);
            let own = ensemble.members.get_mut(&id(server)).unwrap();
            own.addresses[0].host = "0.0.0.0".into();
        }
        ["list", server, "voters", voters, "observers", observers] => {
            let listed = ensemble(0, &ids(voters), &ids(observers));
            world.nodes.get_mut(&id(server)).unwrap().listed = Some(listed);
        }
        ["restart", server] => {
            world.crash(id(server), usize::MAX);
            world.settle();
            world.tell_unreachable(id(server));
            world.settle();
            world.start(id(server));
            world.settle();
        }
        ["apart", some, others] => {
            for (a, b) in ids(some)
                .into_iter()
                .flat_map(|a| ids(others).into_iter().map(move |b| (a, b)))
            {
                let (a, b) = (ServerId(a), ServerId(b));
                world.cut.extend([(a, b), (b, a)]);
                world.break_links(a, b);
            }
        }
        ["together"] => {
            world.cut.clear();
            world.settle();
        }
        _ => return false,
    }
    true
}

/// Runs a command that stops a server or loses data. Returns false for other commands.
fn execute_loss(world: &mut World, words: &[&str]) -> bool {
    match words {
        ["crash", server] => {
            world.crash(id(server), usize::MAX);
            world.settle();
            world.tell_unreachable(id(server));
            world.settle();
        }
        // Lose the packets that the server has sent.
        ["crash", server, "losing"] => {
            world.lose_sent(id(server));
            world.crash(id(server), usize::MAX);
            world.cut.retain(|(from, _)| *from != id(server));
            world.tell_unreachable(id(server));
            world.settle();
        }
        // Lose the writes that are still in progress.
        ["crash", server, "forgetting"] => {
            world.crash(id(server), 0);
            world.settle();
            world.tell_unreachable(id(server));
            world.settle();
        }
        // Replace the server's disk with an empty one, without declaring the server as new.
        ["wipe", server] => {
            let current = Arc::clone(&world.node(id(server)).disk.ensemble);
            world.add(id(server), &current);
            world.nodes.get_mut(&id(server)).unwrap().is_new = false;
        }
        _ => return false,
    }
    true
}

fn execute_one(world: &mut World, words: &[&str]) {
    match words {
        ["voters", voters] | ["voters", voters, "observers", _] => {
            let observers = words.get(3).map_or(Vec::new(), |word| ids(word));
            let ensemble = ensemble(0, &ids(voters), &observers);
            for id in ids(voters).into_iter().chain(observers) {
                world.add(ServerId(id), &ensemble);
            }
        }
        // Add a server that starts with a different ensemble than the others.
        ["joiner", joiner, "voters", voters] => {
            world.add(id(joiner), &ensemble(0, &ids(voters), &[]));
        }
        // Add a server that observes without being a member. Those that start later do, too.
        ["guest", guest, "voters", voters] => {
            world.config.is_unlisted_observer = true;
            world.add(id(guest), &ensemble(0, &ids(voters), &[]));
        }
        ["with", "reconfig"] => world.config.reconfig_enabled = true,
        ["with", "memory", count] => world.config.commit_log_count = count.parse().unwrap(),
        ["start", server] => {
            world.start(id(server));
            world.settle();
        }
        ["wait", ms] => world.advance(ms.parse().unwrap()),
        ["propose", text] => {
            let leader = world.leader().unwrap();
            world.propose(leader, text).unwrap();
            world.settle();
        }
        ["reconfig", "voters", voters, "observers", observers] => {
            reconfigure(world, &ids(voters), &ids(observers));
        }
        ["reconfig", "voters", voters] => reconfigure(world, &ids(voters), &[]),
        ["transfer", to] => {
            let leader = world.leader().unwrap();
            world.transfer(leader, id(to));
            world.settle();
        }
        ["hold", from, to] => {
            world.cut.insert((id(from), id(to)));
        }
        ["release", from, to] => {
            world.cut.remove(&(id(from), id(to)));
            world.settle();
        }
        // Delay the server's packets to its leader from ACKEPOCH on. The leader's packets still
        // arrive.
        ["hold-ack", server] => {
            world.held_acks.insert(id(server));
        }
        ["release-ack", server] => {
            world.held_acks.remove(&id(server));
            world.settle();
        }
        ["hold-disk", server] => {
            world.held_disks.insert(id(server));
        }
        ["release-disk", server] => {
            world.held_disks.remove(&id(server));
            world.settle();
        }
        ["show"] => show(world),
        other => panic!("no such command: {other:?}"),
    }
}

fn reconfigure(world: &mut World, voters: &[i64], observers: &[i64]) {
    let leader = world.leader().unwrap();
    let zxid = world.zab(leader).next_zxid().unwrap();
    let next = ensemble(zxid.0, voters, observers);
    world.propose_at(leader, zxid, "reconfig", Some(next));
    world.settle();
}

/// Logs each member's address according to each server's files.
fn hosts(world: &mut World) {
    let lines = world.running().into_iter().map(|id| {
        let ensemble = &world.node(id).disk.ensemble;
        let members = ensemble.members.values();
        let hosts: Vec<&str> = members.map(|m| m.addresses[0].host.as_str()).collect();
        format!(
            "{}: {} version {:x}",
            id.0,
            hosts.join(" "),
            ensemble.version
        )
    });
    let lines: Vec<String> = lines.collect();
    world.log.extend(lines);
}

fn show(world: &mut World) {
    let mut lines = Vec::new();
    for id in world.running() {
        let status = world.zab(id).status();
        let at = |zxid: Zxid| super::harness::short(zxid);
        let version = world.node(id).disk.ensemble.version;
        lines.push(format!(
            "{}: {:?} {:?} epoch {} last {} durable {} committed {} delivered {} version {version:x}",
            id.0,
            status.state,
            status.phase,
            status.epoch,
            at(status.last_proposed),
            at(status.durable),
            at(status.committed),
            at(status.delivered),
        ));
    }
    world.log.extend(lines.iter().map(ToString::to_string));
}

/// Each name says what the transcript in this file shows.
macro_rules! transcripts {
    ($($name:ident: $file:literal,)*) => { $(#[test] fn $name() { check($file); })* };
}

transcripts! {
    three_servers_elect_one_and_a_late_one_joins: "elect",
    a_leader_that_lists_itself_as_0_0_0_0_announces_the_address_that_others_use: "everywhere",
    a_server_that_others_cannot_reach_does_not_win_every_election: "one-way",
    two_servers_that_others_cannot_reach_do_not_win_in_turns: "one-way-twice",
    a_follower_that_missed_writes_gets_them: "diff",
    outstanding_proposals_precede_newleader: "diff-live",
    writes_go_on_while_a_learner_joins: "join-live",
    records_that_only_a_dead_leader_had_are_truncated: "trunc",
    a_tail_of_an_older_epoch_is_replaced_by_a_snapshot: "trunc-new-epoch",
    an_emptied_server_gets_a_snapshot: "snap",
    a_guest_observes_one_leader_after_the_other: "guest",
    a_follower_far_behind_catches_up_from_the_log: "log",
    a_dead_leader_is_replaced_at_once: "reelect",
    an_observer_is_informed: "observer",
    the_ensemble_changes_while_it_works: "reconfig",
    a_proposed_ensemble_that_a_snapshot_replaced_is_forgotten: "reconfig-replaced",
    a_proposed_ensemble_that_was_truncated_is_forgotten_on_disk: "reconfig-truncated",
    a_missed_reconfiguration_is_learnt_from_notifications: "reconfig-missed",
    a_server_that_missed_an_ensemble_counts_it_with_the_next_one: "reconfig-twice",
        a_synchronising_server_does_not_skip_an_ensemble: "reconfig-skipped",
    a_leader_activates_an_ensemble_known_from_votes: "reconfig-heard",
    three_servers_grow_to_five_by_their_configurations: "lists-grow",
    five_servers_shrink_to_three_by_their_configurations: "lists-shrink",
    an_address_changes_once_most_of_the_other_servers_list_it: "lists-move",
    a_new_server_finds_a_leader_that_its_configuration_lists_as_an_observer: "lists-demote",
    new_servers_find_a_leader_that_their_list_replaces: "lists-replace",
    a_server_that_returns_finds_a_leader_that_it_never_knew: "lists-return",
    an_emptied_voter_waits_for_a_server_with_its_history: "blank",
    an_operator_chooses_another_leader: "transfer",
    three_new_servers_wait_for_each_other: "first-start",
    a_sole_voter_elects_itself: "sole",
    silence_closes_a_link_from_either_side: "silent",
    a_rejected_learner_learns_the_actual_leader: "late-vote",
}
