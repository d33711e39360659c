//! Runs a seed: first a storm of faults, then calm. No invariant may ever break during the storm;
//! in the calm, every server must serve within a bounded time, and all of them the same data. In
//! some seeds, the others must do that first while a minority stays broken.

use std::panic::{AssertUnwindSafe, catch_unwind};

use roo_proto::recovery::Cause;
use roo_zab::Zab;

use crate::invariants::{Violation, is_quorum};
use crate::lost_majority::recover_from_late_witness;
use crate::options::{Groups, Options};
use crate::process::Process;
use crate::world::{Counts, World};

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub seed: u64,
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// How often things happened.
    pub counts: Counts,
    /// A hash of all events, equal for equal runs.
    pub trace: u64,
    /// The limits that were small, and that the run has used.
    pub small_knobs: Vec<&'static str>,
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let mut world = World::new(options);
        world.is_verbose = is_verbose;
        storm_and_calm(&mut world);
        if world.options.is_standalone {
            world.restart_damaged_standalone();
        }
        world
    })
}

/// The verdict on a world in which a seed has been run. A panic is a violation, too.
pub(crate) fn judge(seed: u64, play: impl FnOnce() -> World) -> Verdict {
    let verdict = catch_unwind(AssertUnwindSafe(|| {
        let world = play();
        Verdict {
            seed,
            violation: world.violation,
            counts: world.counts,
            trace: world.trace,
            small_knobs: Vec::new(),
        }
    }));
    let verdict = verdict.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
        Verdict {
            seed,
            violation: Some(Violation {
                invariant: "no panic",
                what: text.unwrap_or_else(|| "a panic".to_owned()),
            }),
            counts: Counts::default(),
            trace: 0,
            small_knobs: Vec::new(),
        }
    });
    Verdict {
        #[cfg(debug_assertions)]
        small_knobs: roo_proto::knob::small_knobs(),
        ..verdict
    }
}

pub(crate) fn storm_and_calm(world: &mut World) {
    world.run_until(world.options.duration_ms * 1000);
    if world.options.has_lasting_faults && !world.has_ended() {
        world.calm();
        serve_without_minority(world);
    }
    if world.options.has_lasting_faults && !world.has_ended() {
        world.calm();
        serve_through_hub(world);
    }
    if world.has_ended() {
        return;
    }
    world.calm();
    world.await_right_trees();
    let bound_ms = liveness_timeout_ms(&world.options);
    let mut end = world.now + bound_ms * 1000;
    let (mut asked, mut has_recovered) = (None, false);
    let before: Vec<u64> = world.clients.iter().map(|client| client.done).collect();
    while !world.has_ended() {
        let next = world.now + 20_000;
        world.run_until(next);
        world.settle_lists();
        // A reconfiguration from the storm may still replace the leader, whose proposal is then dropped.
        let leader = world.leader().map(|at| &world.servers[at]);
        asked.take_if(|entry| leader.is_some_and(|it| it.has_dropped(*entry)));
        if serves(world) && asked.is_none() {
            if world.clients.is_empty() {
                asked = world.leader().and_then(|leader| world.propose(leader));
            } else if answers(world, &before) {
                world.is_quiet = true;
                asked = world
                    .leader()
                    .and_then(|at| world.servers[at].applied.last().copied());
            }
        }
        let has = |server: &&Process| asked.is_some_and(|entry| server.applied.contains(&entry));
        if asked.is_some()
            && members(world).iter().all(has)
            && serves(world)
            && world.is_as_listed()
        {
            return settle_sessions(world);
        }
        if world.now > end
            && !has_recovered
            && (recover_from_late_witness(world) || roll_damaged_log(world))
        {
            (end, has_recovered) = (world.now + bound_ms * 1000, true);
        } else if world.now > end {
            time_out(world, &[], bound_ms);
        }
    }
}

/// Makes a leader with damaged files take a snapshot, which begins a new log. Returns whether it did.
///
/// A learner that needs records from a lost log waits for that. A real leader gets there after
/// `snapCount` writes, but a simulated one may never.
fn roll_damaged_log(world: &mut World) -> bool {
    let is_damaged = |at: &usize| world.servers[*at].health.is_damaged;
    let Some(leader) = world.leader().filter(is_damaged) else {
        return false;
    };
    world.counts.reach("damaged log rolled");
    world.snapshot(leader);
    true
}

/// Breaks a minority. All other servers must serve, including those with damaged files.
fn serve_without_minority(world: &mut World) {
    let broken = world.break_minority();
    if broken.is_empty() {
        return;
    }
    world.counts.reach("lasting faults");
    await_service(world, &broken, false);
}

/// Cuts all links but those of one voter. A quorum must serve again.
fn serve_through_hub(world: &mut World) {
    let options = &world.options;
    // Apache's servers can't give way to another candidate, and a voter without weight can't lead.
    if options.apache_links > 0 || options.groups != Groups::Off || options.commit_log_count < 500 {
        return;
    }
    await_service(world, &[], false);
    if !world.has_ended() && (0..world.servers.len()).all(|server| world.is_intact(server)) {
        world.counts.reach("one hub");
        world.leave_one_hub();
        await_service(world, &[], true);
    }
}

/// Runs until the servers that aren't broken, or a quorum of them, serve under one leader.
fn await_service(world: &mut World, broken: &[usize], is_quorum_enough: bool) {
    let others: Vec<usize> = (0..world.servers.len())
        .filter(|server| !broken.contains(server))
        .collect();
    let bound_ms = liveness_timeout_ms(&world.options);
    let end = world.now + bound_ms * 1000;
    // By then, servers that follow a broken leader have noticed.
    let silence_us = (world.options.sync_limit + 2) * world.options.tick_ms * 1000;
    world.run_until(world.now + silence_us);
    world.time_out_snapshots(broken);
    let mut asked = None;
    while !world.has_ended() {
        world.run_until(world.now + 20_000);
        // A leader doesn't need its own disk while its followers are a quorum.
        let may_lead = |at: &usize| others.contains(at) || world.servers[*at].stalled_until > end;
        let leader = world.leader().filter(may_lead);
        let epoch = leader.and_then(|leader| world.servers[leader].epoch());
        let all = others.iter().map(|server| &world.servers[*server]);
        let serving: Vec<&Process> = all.filter(|it| it.epoch() == epoch).collect();
        let serves = |id| serving.iter().any(|it| it.id == id);
        let is_enough = serving.len() == others.len()
            || (is_quorum_enough && is_quorum(world.invariants.durability.active(), serves));
        if let Some(leader) = leader.filter(|_| is_enough) {
            // Clients may all be waiting at the broken servers.
            let has = |it: &Process| asked.is_some_and(|entry| it.applied.contains(&entry));
            if !world.clients.is_empty() || serving.into_iter().all(has) {
                return;
            }
            asked = asked.or_else(|| world.propose(leader));
        } else {
            asked = None;
        }
        if world.now > end {
            time_out(world, broken, bound_ms);
        }
    }
}

/// Ends a run whose servers don't serve.
fn time_out(world: &mut World, broken: &[usize], bound_ms: u64) {
    end_if_waiting_for_operator(world, broken);
    let what = format!("{}; broken: {broken:?}", describe(world, bound_ms));
    world.break_rule("liveness", what);
}

/// Ends a run without a violation if faults have left no quorum of servers that trust their files.
pub(crate) fn end_if_waiting_for_operator(world: &mut World, broken: &[usize]) {
    if waits_for_operator(world, broken) || needs_firewall_removed(world) {
        world.counts.reach("waits for an operator");
        world.is_beyond_model = true;
    }
}

/// Whether a crash during a snapshot has left no quorum of intact voters outside the firewalls. The
/// only candidate may then have to fetch records that are no longer in memory, which is a known limit.
fn needs_firewall_removed(world: &World) -> bool {
    let options = &world.options;
    let can_lead = |id| {
        let at = world
            .position(id)
            .filter(|at| !options.is_behind_firewall(*at));
        at.is_some_and(|at| world.servers[at].health.recovering.is_none())
    };
    options.firewalls > 0
        && options.commit_log_count < 500
        && !is_quorum(world.invariants.durability.active(), can_lead)
}

fn waits_for_operator(world: &World, broken: &[usize]) -> bool {
    let active = world.invariants.durability.active();
    // In Apache's packets, a server that has never served looks like one that has lost its disk. With
    // any packets, it only knows the voters in its configuration, and ignores the others.
    let can_vote_as_new = |it: &Process| {
        let list = &it.storage.host.configured;
        world.options.apache_links == 0 && active.voters().all(|id| list.is_voter(id))
    };
    // A server with lost logs stays down, and so doesn't answer those that are configured to ask it.
    let has_lost_logs = world.servers.iter().any(|it| it.storage.has_lost_logs);
    // Nor does it confirm a change to a server that has missed it, and whose list is another one.
    let awaits_confirmation = |it: &Process| {
        let has_missed = |zab: &Zab| zab.last_seen_ensemble().version < active.version;
        has_lost_logs
            && it.zab().is_some_and(has_missed)
            && !it.storage.host.configured.has_same_quorums(active)
    };
    let trusts = |id| {
        let at = world.position(id).filter(|at| !broken.contains(at));
        at.map(|at| &world.servers[at]).is_some_and(|it| {
            it.health.recovering.is_none()
                && (it.health.has_served || can_vote_as_new(it))
                && !awaits_confirmation(it)
        })
    };
    // A leader with a wrong tree puts wrong digests into the logs of servers whose trees are right.
    let had_wrong_tree = world.servers.iter().any(|it| it.health.had_wrong_tree);
    let is_damaged = |it: &Process| {
        let has_wrong_digest =
            it.health.recovering == Some(Cause::Mismatch) && !it.health.had_wrong_tree;
        it.health.is_damaged || (had_wrong_tree && has_wrong_digest)
    };
    let has_faults = !broken.is_empty() || world.servers.iter().any(is_damaged);
    let known = || world.servers.iter().filter_map(Process::zab);
    let proposed = known()
        .map(Zab::last_seen_ensemble)
        .filter(|it| it.version > active.version);
    // The only server that knew of the last activation may have lost its files.
    let newest = known().map(Zab::ensemble).max_by_key(|it| it.version);
    let listed = world.plan.as_ref().filter(|_| has_lost_logs);
    let mut needed = proposed.chain(newest).chain(listed).chain([&**active]);
    has_faults && needed.any(|it| !is_quorum(it, trusts))
}

/// Checks that sessions really end if clients were told so. At worst they still have to time out.
fn settle_sessions(world: &mut World) {
    world.check_local_sessions();
    world.counts.upgrades = world.oracle.sessions.upgrades;
    let wrong = |world: &World| {
        let has_ended = |session| world.oracle.end_of(session).is_some();
        world.oracle.sessions.wrongly_denied(has_ended).next()
    };
    // Every election restarts the timeouts, and short epochs can end before all sessions have.
    let mut ended = None;
    while wrong(world).is_some()
        && !world.has_ended()
        && ended < Some(world.oracle.ended_sessions())
    {
        ended = Some(world.oracle.ended_sessions());
        let end = world.now + 2 * world.timeout_ms() * 1000;
        world.run_until(end);
    }
    if let Some(session) = wrong(world) {
        let what = format!("a client was told that session {session} has ended, which lives");
        world.break_rule("sessions", what);
    }
}

/// How long a calm ensemble may take: a few elections in which every timeout expires.
pub(crate) fn liveness_timeout_ms(options: &Options) -> u64 {
    let election = options.max_notification_ms + options.finalize_wait_ms;
    let round = (options.init_limit + options.sync_limit) * options.tick_ms + election;
    let disk_and_net = options.delay_max_us + options.sync_max_us;
    // A server may have to wait until its forgotten promises have expired.
    let is_lossy = options.wipes > 0 || options.rot > 0;
    let round = if is_lossy { 2 * round } else { round };
    6 * (1 + options.firewalls as u64) * round + disk_and_net / 5 + 2_000
}

/// The servers of the ensemble in force; the others needn't serve.
fn members(world: &World) -> Vec<&Process> {
    let Some(ensemble) = world.active() else {
        return world.servers.iter().collect();
    };
    let is_member = |server: &&Process| ensemble.members.contains_key(&server.id);
    world.servers.iter().filter(is_member).collect()
}

/// Whether every member of the ensemble in force serves in the leader's epoch.
pub(crate) fn serves(world: &World) -> bool {
    let Some(leader) = world.leader() else {
        return false;
    };
    let epoch = world.servers[leader].epoch();
    members(world).iter().all(|server| server.epoch() == epoch)
}

/// Whether every client has had another write answered since then.
pub(crate) fn answers(world: &World, before: &[u64]) -> bool {
    let pairs = world.clients.iter().zip(before);
    pairs
        .into_iter()
        .all(|(client, before)| client.done > *before)
}

fn describe(world: &World, bound_ms: u64) -> String {
    let mut text = format!("not all servers serve {bound_ms} ms after the storm:");
    for server in &world.servers {
        let phase = server.zab().map(|zab| zab.status().phase);
        text.push_str(&format!(
            " {}: {:?} {:?} {:?} applied {};",
            server.id.0,
            server.role,
            phase,
            server.health.recovering,
            server.applied.len()
        ));
    }
    text
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Runs the first seeds with adjusted options, and adds up their counts. None may fail.
    pub(crate) fn run_seeds(seeds: u64, adjust: impl Fn(&mut Options)) -> Counts {
        let mut counts = Counts::default();
        for seed in 1..=seeds {
            let mut options = Options::draw(seed);
            options.duration_ms = 2_000;
            adjust(&mut options);
            let verdict = run(options, false);
            assert_eq!(verdict.violation, None, "seed {seed}");
            counts.add(&verdict.counts);
        }
        counts
    }

    #[test]
    fn fifty_seeds_hold() {
        let counts = run_seeds(50, |_| {});
        assert!(counts.committed > 1_000, "{counts:?}");
        assert!(counts.crashes > 50, "{counts:?}");
        assert!(counts.epochs > 50, "{counts:?}");
        assert!(counts.reconfigurations > 20, "{counts:?}");
        assert!(counts.upgrades > 10, "{counts:?}");
        assert!(counts.answers_of_leaders > 100, "{counts:?}");
    }

    #[test]
    fn clients_find_the_only_member_among_six_read_only_servers() {
        let mut world = World::new(Options::draw(1_799_540_000_008_307));
        storm_and_calm(&mut world);
        assert_eq!(world.violation, None);
        assert!(world.options.read_only_after_ms.is_some());
        assert_eq!((members(&world).len(), world.servers.len()), (1, 7));
    }

    #[test]
    fn servers_that_speak_apaches_protocol_hold() {
        let counts = run_seeds(20, |options| options.apache_links = 700);
        assert!(counts.apache_links > 100, "{counts:?}");
        assert!(counts.snapshots_installed > 10, "{counts:?}");
    }

    #[test]
    fn learners_that_fall_behind_hold() {
        let counts = run_seeds(40, |options| {
            *options = Options::backlogs(options.seed);
        });
        for branch in [
            "voter fed from the log",
            "observer fed from the log",
            "resumed while behind",
            "recovered while behind",
            "NEWLEADER while behind",
            "reconfiguration while behind",
            "sync while behind",
            "quorum read while behind",
            "session moved while behind",
            "delivery during synchronisation",
            "DURABLE",
        ] {
            assert!(counts.reached.contains_key(branch), "{branch}: {counts:?}");
        }
    }

    #[test]
    fn fires_when_a_leader_queues_too_much() {
        let mut options = Options::draw(1).plain();
        (options.clients, options.proposals) = (0, 40_000);
        (options.commit_log_bytes, options.sync_limit) = (usize::MAX, 100);
        let mut world = World::new(options);
        world.calm();
        while !serves(&world) {
            run_ticks(&mut world, 1);
        }
        // Only the check sees the new limit.
        world.options.commit_log_bytes = 8;
        let follower = usize::from(world.leader() == Some(0));
        world.servers[follower].bandwidth = Some(100);
        world.run_until(world.now + 5_000_000);
        assert_eq!(world.violation.unwrap().invariant, "flow control");
    }

    #[test]
    fn servers_with_short_epochs_hold() {
        let counts = run_seeds(20, |options| options.last_counter = 60);
        assert!(counts.reached["requests kept"] > 20, "{counts:?}");
    }

    #[test]
    fn servers_with_encrypted_files_hold() {
        let counts = run_seeds(10, |options| options.are_files_encrypted = true);
        assert!(counts.crashes > 5, "{counts:?}");
    }

    #[test]
    fn damaged_servers_repair_themselves_while_a_minority_stays_broken() {
        let counts = run_seeds(30, |options| {
            *options = options.clone().plain();
            (options.duration_ms, options.clients) = (3_000, 0);
            (options.rot, options.has_lasting_faults) = (3_000, true);
        });
        for branch in [
            "damage",
            "copy",
            "disk rolled back",
            "repaired",
            "lasting faults",
        ] {
            assert!(counts.reached.contains_key(branch), "{branch}: {counts:?}");
        }
    }

    /// An ensemble without faults whose clients have all written.
    fn busy_world(seed: u64, clients: usize) -> World {
        let mut options = Options::draw(seed).plain();
        (options.clients, options.apache_links, options.delay_spike) = (clients, 0, 0);
        (options.delay_min_us, options.delay_max_us) = (100, 500);
        (options.sync_limit, options.heartbeat_limit) = (20, 4);
        let mut world = World::new(options);
        world.calm();
        while !serves(&world) || world.clients.iter().any(|client| client.done == 0) {
            run_ticks(&mut world, 1);
        }
        run_ticks(&mut world, 5);
        world
    }

    fn run_ticks(world: &mut World, ticks: u64) {
        world.run_until(world.now + ticks * world.options.tick_ms * 1000);
        assert_eq!(world.violation, None, "seed {}", world.options.seed);
    }

    #[test]
    fn writes_that_take_longer_than_the_heartbeat_timeout_cause_no_election() {
        for seed in 1..=3 {
            let mut world = busy_world(seed, 1);
            let epochs = world.counts.epochs;
            // A record of 100 bytes takes six ticks.
            let ms = usize::try_from(6 * world.options.tick_ms).unwrap();
            for server in &mut world.servers {
                server.bandwidth = Some(100 * crate::network::SCALE / ms);
            }
            run_ticks(&mut world, 60);
            assert_eq!(world.counts.epochs, epochs, "seed {seed}");
        }
    }

    /// `syncLimit` is longer than the sessions' timeout, so it can't close connections in time.
    #[test]
    fn a_server_that_is_cut_off_closes_idle_clients_before_their_sessions_expire() {
        for seed in 1..=3 {
            let mut world = busy_world(seed, 12);
            world.is_quiet = true;
            run_ticks(&mut world, 5);
            // The leader, unless it has no client.
            let servers = (0..world.clients.len()).filter_map(|it| world.server_of(it));
            let cut_off = servers
                .max_by_key(|it| Some(*it) == world.leader())
                .unwrap();
            for other in (0..world.servers.len()).filter(|it| *it != cut_off) {
                world.network.block(cut_off, other);
                world.network.block(other, cut_off);
            }
            run_ticks(&mut world, 60);
            assert!(
                world.counts.reached.contains_key("lease lapsed"),
                "seed {seed}"
            );
        }
    }

    /// The pause is longer than a third of the sessions' timeout.
    #[test]
    fn a_pause_of_all_servers_closes_no_connection_and_causes_no_election() {
        for seed in 1..=3 {
            let mut world = busy_world(seed, 5);
            let before = (world.counts.epochs, world.next_conn);
            for server in &mut world.servers {
                server.paused = true;
            }
            run_ticks(&mut world, 6);
            for server in 0..world.servers.len() {
                world.resume(server);
            }
            run_ticks(&mut world, 20);
            assert_eq!(
                (world.counts.epochs, world.next_conn),
                before,
                "seed {seed}"
            );
        }
    }

    /// The network pauses for longer than a session timeout, but not for `syncLimit`.
    #[test]
    fn sessions_do_not_expire_while_their_leader_hears_from_no_quorum() {
        for seed in 1..=3 {
            let mut world = busy_world(seed, 5);
            let count = world.servers.len();
            let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
            let ways = Vec::from_iter(pairs.filter(|(from, to)| from != to));
            let before = (world.counts.epochs, world.oracle.ended_sessions());
            world.block(&ways);
            let ticks = world.timeout_ms() / world.options.tick_ms + 3;
            run_ticks(&mut world, ticks);
            world.heal(&ways);
            run_ticks(&mut world, 3);
            let after = (world.counts.epochs, world.oracle.ended_sessions());
            assert_eq!(after, before, "seed {seed}");
        }
    }

    /// The leader is paused for longer than a session timeout, and no follower leaves it.
    #[test]
    fn sessions_do_not_expire_because_their_leader_was_suspended() {
        for seed in 1..=20 {
            let mut options = Options::draw(seed).plain();
            options.clients = 5;
            (options.sync_limit, options.heartbeat_limit) = (100, 100);
            options.delay_spike = 0;
            let tick_us = options.tick_ms * 1000;
            let mut world = World::new(options);
            world.calm();
            while !serves(&world) || world.clients.iter().any(|client| client.done == 0) {
                let next = world.now + tick_us;
                world.run_until(next);
            }
            let leader = world.leader().unwrap();
            let ended: Vec<u64> = world.clients.iter().map(|client| client.expired).collect();
            world.servers[leader].paused = true;
            let next = world.now + 30 * tick_us;
            world.run_until(next);
            world.resume(leader);
            let next = world.now + 60 * tick_us;
            world.run_until(next);
            assert_eq!(world.violation, None, "seed {seed}");
            assert_eq!(world.leader(), Some(leader), "seed {seed}");
            let after: Vec<u64> = world.clients.iter().map(|client| client.expired).collect();
            assert_eq!(after, ended, "seed {seed}");
        }
    }

    #[test]
    fn with_apaches_packets_a_voter_that_has_never_served_cannot_make_up_for_a_damaged_one() {
        let mut options = Options::draw(1).plain();
        (options.voters, options.groups) = (3, Groups::Off);
        let mut world = World::new(options);
        world.calm();
        while !serves(&world) {
            world.run_until(world.now + 20_000);
        }
        let damaged = &mut world.servers[0].health;
        damaged.is_damaged = true;
        damaged.recovering = Some(Cause::Damage);
        let cases = [
            (1_000, true, false),
            (0, false, false),
            (1_000, false, true),
        ];
        for (apache_links, has_served, waits) in cases {
            world.options.apache_links = apache_links;
            world.servers[1].health.has_served = has_served;
            assert_eq!(waits_for_operator(&world, &[]), waits);
        }
    }

    #[test]
    fn a_seed_is_one_run() {
        for seed in [3, 4] {
            let first = run(Options::draw(seed), false);
            let second = run(Options::draw(seed), false);
            assert_eq!(first.trace, second.trace);
            assert_eq!(first.counts, second.counts);
            assert_ne!(first.trace, 0);
        }
    }
}
