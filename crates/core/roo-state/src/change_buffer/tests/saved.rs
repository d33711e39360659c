//! A small buffer with files must answer like one that has everything in memory.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

/// The encoded summary, events and contents of each segment. Its index is the number of its file.
#[derive(Default)]
struct Files(Vec<File>);

type File = (Vec<u8>, Vec<u8>, Option<Bytes>);

impl Files {
    fn save(&mut self, state: &mut State) {
        while let Some(Segment {
            summary,
            events: Some(events),
            contents,
            ..
        }) = state.change_buffer.next_to_save().cloned()
        {
            let location = Location {
                file: self.0.len() as u64,
                offset: 0,
            };
            self.0
                .push((summary.encode(&events), events.encode(&summary), contents));
            state.change_buffer.on_saved(&summary, Some(location));
        }
    }

    /// A loader that isn't ready at every other call.
    fn loader(&self) -> impl FnMut(&Segment, Parts) -> Option<Segment> {
        let mut is_ready = true;
        move |segment, _| {
            is_ready = !is_ready;
            let (_, events, contents) = &self.0[usize::try_from(segment.location?.file).unwrap()];
            let events = Some(Arc::new(Events::decode(events, &segment.summary).unwrap()));
            is_ready.then(|| Segment {
                events,
                contents: contents.clone(),
                ..segment.clone()
            })
        }
    }

    /// Starts from a snapshot after the first steps, and replays the others.
    fn restart(&self, (in_snapshot, in_log): (&[Step], &[Step])) -> State {
        let (mut state, mut saved) = (small(), SavedSegments::default());
        (0..)
            .zip(&self.0)
            .for_each(|(file, it)| saved.push(Location { file, offset: 0 }, &it.0));
        in_snapshot.iter().for_each(|it| run(&mut state, *it));
        state.start_change_buffer(Zxid::ZERO, 8);
        saved.compare(state.last_zxid(), state.change_buffer_mut());
        for step in in_log {
            run(&mut state, *step);
            saved.compare(state.last_zxid(), state.change_buffer_mut());
        }
        saved.restore(state.change_buffer_mut());
        state
    }

    /// All changes in the feed, or `None` if some are gone.
    fn feed(&self, state: &State, ids: &[Id], path: &str, mut after: Zxid) -> Option<Vec<String>> {
        let (mut load, mut changes, mut fingerprint) = (self.loader(), Vec::new(), None);
        loop {
            let (mut frame, mut out) = (Vec::new(), Vec::new());
            FeedRequest {
                path: path.into(),
                after,
                resume: &[],
                max_bytes: 1000,
                fingerprint,
            }
            .encode_frame(&mut frame, 1);
            if read::serve_feed(state, ids, 1, &frame[12..], &mut load, &mut out).is_waiting {
                continue;
            }
            let reply = FeedReply::decode(&out[20..]).unwrap();
            changes.extend(reply.changes.iter().map(|it| format!("{it:?}")));
            (after, fingerprint) = (reply.position, Some(reply.fingerprint));
            if reply.status != Status::More {
                return (reply.status == Status::Current).then_some(changes);
            }
        }
    }

    fn replay(&self, state: &State, ids: &[Id]) -> Vec<String> {
        let (mut load, mut registration, mut out) =
            (self.loader(), Registration::new(100), Vec::new());
        let (watches, reader) = (&mut WatchTable::new(), Reader { ids, ..READER });
        while registration
            .advance(
                state,
                watches,
                reader,
                &recursive("/a"),
                &mut load,
                &mut out,
            )
            .unwrap()
        {}
        assert!(!registration.has_gap);
        frames(&out)
    }
}

fn small() -> State {
    let mut state = state(24_000);
    state.rules.change_backlog_bytes = 1000;
    state.start_change_buffer(Zxid::ZERO, 7);
    state
}

const PATHS: [&str; 4] = ["/a/b", "/a/b/c", "/a/d", "/busy"];

/// An index into [`PATHS`], and a number that chooses the operation.
type Step = (usize, u8);

/// Applies one transaction.
fn run(state: &mut State, (path, choice): Step) {
    let path = PATHS[path];
    match (state.tree.find(path), choice) {
        (None, _)
            if state
                .tree
                .find(crate::pending::parent_of(path).unwrap())
                .is_none() =>
        {
            drop(apply(state, 9, Txn::CreateSession { timeout_ms: 1 }))
        }
        (None, _) => create(state, node(path), 0),
        (Some(id), 0..20) if state.tree.num_children(id) == 0 => delete(state, path),
        (_, 20) => drop(apply(
            state,
            0,
            Txn::SetAcl {
                path: path.into(),
                acl: private(),
                version: 1,
            },
        )),
        _ => set(state, path, &vec![choice; choice.into()]),
    }
}

fn saved(steps: &[Step], snapshot_at: usize) -> (State, Files) {
    let (mut state, mut files) = (small(), Files::default());
    for (done, step) in (1..).zip(steps) {
        run(&mut state, *step);
        if done == snapshot_at {
            state.seal_changes();
        }
        files.save(&mut state);
    }
    (state, files)
}

fn check_against_memory(steps: &[Step], snapshot_at: usize, applied: usize) {
    let (running, mut files) = saved(steps, snapshot_at);
    assert!(running.change_buffer.sealed[0].events.is_none());
    // The files may be ahead of what the start applies.
    let (in_files, later) = steps.split_at(applied.max(snapshot_at));
    let mut restarted = files.restart(in_files.split_at(snapshot_at));
    for step in later {
        run(&mut restarted, *step);
        files.save(&mut restarted);
    }
    let mut model = state(16 << 20);
    steps.iter().for_each(|it| run(&mut model, *it));
    for state in [
        running,
        restarted,
        files.restart(steps.split_at(snapshot_at)),
    ] {
        for ids in [&[][..], &[owner()]] {
            assert_eq!(files.replay(&state, ids), files.replay(&model, ids));
            for (path, after) in [("/", Zxid(1)), ("/a/b", Zxid(77)), ("/quiet", Zxid(5))] {
                assert_eq!(
                    files.feed(&state, ids, path, after).unwrap(),
                    files.feed(&model, ids, path, after).unwrap()
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn saved_changes_are_the_same_and_as_protected_even_after_restarts(
        steps in prop::collection::vec((0..PATHS.len(), any::<u8>()), 900),
        snapshot_at in 1..=900_usize,
        applied in 1..=900_usize,
    ) {
        check_against_memory(&steps, snapshot_at, applied);
    }
}

#[test]
fn lost_files_and_those_of_another_history_only_shorten_it() {
    let steps = [(0, 100); 900];
    let (mut running, mut files) = saved(&steps, 800);
    let other = files.restart([(2, 0); 900].split_at(800));
    assert_eq!(files.feed(&other, &[], "/", Zxid(700)), None);
    running.change_buffer.forget_files(9);
    files.0[9].0.clear();
    for state in [running, files.restart(steps.split_at(800))] {
        assert_eq!(files.feed(&state, &[], "/", Zxid(1)), None);
        assert_eq!(files.feed(&state, &[], "/", Zxid(201)).unwrap().len(), 700);
    }
}

#[test]
fn a_restart_keeps_as_many_acl_changes_as_fit_before_it() {
    let steps = [&[(2, 20)][..], &[(0, 255); 6]].concat().repeat(50);
    let (running, files) = saved(&steps, steps.len());
    let all = |state: &State| files.feed(state, &[owner()], "/", Zxid(1)).unwrap();
    assert_eq!(all(&files.restart((&steps, &[]))), all(&running));
}

#[test]
fn a_replay_that_may_not_wait_has_only_the_changes_in_memory() {
    let (state, files) = saved(&[&[(2, 0)][..], &[(0, 100); 900]].concat(), 0);
    assert_eq!(
        files.replay(&state, &[]),
        ["2 NodeCreated /a/d", "3 NodeCreated /a/b"]
    );
    assert_eq!(
        reconnect(&state, &[], &recursive("/a")),
        ["902 NodeDataChanged /a/b", "1 reply"]
    );
}

proptest! {
    #[test]
    fn omitted_values_come_back_from_the_log(
        multis in prop::collection::vec(prop::collection::vec((254..258_usize, any::<u8>()), 1..4), 1..9),
    ) {
        check_logged_values(&multis);
    }
}

/// Each multi sets one node to values of these lengths and bytes.
fn check_logged_values(multis: &[Vec<(usize, u8)>]) {
    let (mut state, mut log) = (state(16 << 20), Vec::new());
    for values in multis {
        let set = |&(len, byte)| Txn::SetData {
            path: "/a".into(),
            data: Some(vec![byte; len].into()),
            version: 1,
        };
        let set_acl = Txn::SetAcl {
            path: "/a".into(),
            acl: private(),
            version: 1,
        };
        for txn in [Txn::Multi(values.iter().map(set).collect()), set_acl] {
            apply(&mut state, 0, txn.clone());
            log.push((state.last_zxid(), txn));
        }
    }
    state.seal_changes();
    let Segment {
        summary,
        events,
        contents,
        ..
    } = state.change_buffer.sealed[0].clone();
    let (events, contents) = (events.unwrap(), contents.unwrap());
    let saved = events.omit_logged_values(&contents).unwrap();
    assert_eq!(
        events
            .restore_logged_values(&saved, log.into_iter())
            .unwrap(),
        contents
    );
    assert_eq!(
        events
            .restore_logged_values(&saved, core::iter::empty())
            .is_none(),
        summary.logged_bytes > 0
    );
}
