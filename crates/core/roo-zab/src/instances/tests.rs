use alloc::vec;

use super::*;
use crate::tests::harness::ensemble;

const OURS: Option<ClusterId> = Some(cluster_id(1, true));

const fn cluster_id(id: u64, is_settled: bool) -> ClusterId {
    ClusterId {
        id,
        is_settled,
        is_original: true,
        original_backup: None,
    }
}

const fn process(instance: u64) -> ProcessId {
    ProcessId {
        instance,
        key_hash: Some(7),
    }
}

const fn intact(instance: u64, standing: Standing) -> Answer {
    Answer {
        process: process(instance),
        standing,
        is_intact: true,
        cluster_id: OURS,
        is_mismatched: false,
        knows_other: false,
    }
}

const fn empty(instance: u64, standing: Standing) -> Answer {
    Answer {
        is_intact: false,
        cluster_id: Some(cluster_id(100 + instance, false)),
        ..intact(instance, standing)
    }
}

const fn foreign(instance: u64) -> Answer {
    Answer {
        cluster_id: Some(cluster_id(2, true)),
        ..intact(instance, Standing::Serving)
    }
}

#[test]
fn an_address_vouches_for_the_process_that_answers_there_or_else_for_its_own_callers() {
    let answers = [intact(1, Standing::Serving)];
    let impostor = ProcessId {
        key_hash: None,
        ..process(1)
    };
    assert!(vouches(Some(process(1)), &answers, false));
    let waiting = [intact(1, Standing::Waiting)];
    assert!(!vouches(Some(process(1)), &waiting, true));
    for caller in [Some(process(2)), Some(impostor), None] {
        assert!(!vouches(caller, &answers, true), "{caller:?}");
        assert!(vouches(caller, &[], true) && !vouches(caller, &[], false));
    }
}

#[test]
fn the_member_is_the_process_that_serves_or_else_the_only_intact_one() {
    use Standing::{Looking, Serving, Starting, Waiting};
    for (mut answers, expected) in [
        ([intact(1, Looking), intact(2, Serving)], Some(2)),
        ([empty(1, Looking), intact(2, Looking)], Some(2)),
        ([empty(1, Looking), empty(2, Looking)], Some(1)),
        ([intact(1, Waiting), empty(2, Looking)], Some(2)),
        ([foreign(1), empty(2, Looking)], Some(2)),
        ([intact(2, Serving), intact(2, Serving)], Some(2)),
        ([foreign(1), intact(2, Starting)], None),
    ] {
        for _ in 0..2 {
            let chosen = Claimants::default().choose(&answers, None, OURS);
            assert_eq!(chosen, expected.map(process), "{answers:?}");
            answers.reverse();
        }
    }
}

#[test]
fn an_intact_incumbent_is_never_displaced() {
    let (mut claimants, twin) = (Claimants::default(), intact(1, Standing::Serving));
    claimants.on_dialled(process(2));
    let answers = [twin, intact(2, Standing::Looking)];
    assert_eq!(claimants.choose(&answers, None, OURS), Some(process(2)));
    assert_eq!(claimants.choose(&[twin], Some(process(2)), OURS), None);
}

#[test]
fn a_twin_stays_out_while_its_original_is_down_but_a_copy_may_get_the_address() {
    let (mut claimants, twin) = (Claimants::default(), empty(1, Standing::Looking));
    let answers = [twin, intact(2, Standing::Serving)];
    claimants.choose(&answers, None, OURS);
    for caller in [1, 2, 3] {
        claimants.on_probe(process(caller), &answers);
    }
    let claims = [1, 2, 3].map(|it| claimants.check(process(it), None));
    assert_eq!(claims, [Claim::Twin, Claim::Uncontested, Claim::Copy]);
    assert!(!claimants.may_use(&twin, None));
    assert!(claimants.may_use(&empty(3, Standing::Looking), None));
}

#[test]
fn another_ensemble_with_the_same_names_says_nothing_about_this_servers_data() {
    let twin = Answer {
        knows_other: true,
        ..foreign(1)
    };
    assert!(foreign(1).reports_cluster_id(OURS) && !twin.reports_cluster_id(OURS));
}

#[test]
fn of_two_processes_that_start_together_only_one_takes_part() {
    use Standing::{Looking, Serving, Starting, Waiting};
    for (is_intact, other, expected) in [
        (false, empty(1, Starting), Waiting),
        (false, empty(9, Starting), Starting),
        (false, empty(9, Looking), Waiting),
        (false, intact(9, Waiting), Looking),
        (true, empty(1, Starting), Starting),
        (true, empty(1, Looking), Looking),
        (true, intact(9, Serving), Waiting),
        (true, foreign(1), Looking),
    ] {
        let mut own = OwnClaim::new(ServerId(1), is_intact);
        own.on_own_name(Time(0), 5, &[empty(5, Starting), other], OURS);
        assert_eq!(own.standing(), expected, "{is_intact} {other:?}");
    }
}

#[test]
fn a_process_steps_back_unless_it_serves() {
    let mut own = OwnClaim::new(ServerId(1), true);
    // An only voter leads before it has asked its own name.
    own.set_state(true, true);
    own.on_own_name(Time(0), 5, &[], OURS);
    own.on_refused_as_twin(Time(0));
    assert_eq!(own.standing(), Standing::Serving);
    own.set_state(false, true);
    own.on_refused_as_twin(Time(0));
    assert_eq!(own.standing(), Standing::Waiting);
}

#[test]
fn a_twin_only_replaces_a_silent_member_of_a_serving_ensemble() {
    let serving = |instance| intact(instance, Standing::Serving);
    let connected = Answer {
        knows_other: true,
        ..serving(3)
    };
    let second = empty(4, Standing::Waiting);
    for (now, at_names, is_replacing) in [
        (1_000, [vec![], vec![serving(2)], vec![serving(3)]], true),
        (999, [vec![], vec![serving(2)], vec![serving(3)]], false),
        (
            1_000,
            [vec![serving(1)], vec![serving(2)], vec![serving(3)]],
            false,
        ),
        (1_000, [vec![], vec![serving(2)], vec![connected]], false),
        (1_000, [vec![], vec![serving(2)], vec![]], false),
        (
            1_000,
            [vec![], vec![serving(2)], vec![serving(3), second]],
            false,
        ),
    ] {
        let mut own = OwnClaim::new(ServerId(1), false);
        own.on_refused_as_twin(Time(0));
        let answers = (1..).map(ServerId).zip(at_names).collect();
        own.on_all_names(
            Time(now),
            5,
            &answers,
            OURS,
            (&ensemble(0, &[1, 2, 3], &[]), 1_000),
        );
        assert_eq!(
            own.standing() == Standing::Starting,
            is_replacing,
            "{answers:?}"
        );
    }
}
