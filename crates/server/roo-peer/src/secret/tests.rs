use super::*;

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";

fn secret(text: &str) -> Secret {
    Secret::parse(text).unwrap()
}

fn exchange() -> Exchange {
    Exchange {
        dialler: ServerId(1),
        acceptor: ServerId(2),
        purpose: Purpose::Election,
        dialler_nonce: [3; 32],
        acceptor_nonce: [4; 32],
        binding: None,
    }
}

/// The state of a server to which nobody has proved the secret yet.
fn new_policy(persist: impl Fn(&ProvenServers) + Send + Sync + 'static) -> SecretPolicy {
    SecretPolicy::new(&SecretConfig {
        secret: secret(OLD),
        proven: ProvenServers::default(),
        persist: Arc::new(persist),
    })
}

fn accepts(by: &Secret, from: &Secret) -> bool {
    let proof = exchange().prove(Side::Dialler, from);
    exchange()
        .matching_keys(Side::Dialler, by, &proof)
        .is_some()
}

#[test]
fn a_proof_is_for_one_stream_and_one_side() {
    let (secret, exchange) = (secret(OLD), exchange());
    let proof = exchange.prove(Side::Dialler, &secret);
    let refuses =
        |side, exchange: &Exchange| exchange.matching_keys(side, &secret, &proof).is_none();
    assert!(!refuses(Side::Dialler, &exchange));
    assert!(refuses(Side::Acceptor, &exchange), "reflected");
    let changes: [(_, fn(&mut Exchange)); 6] = [
        ("replayed", |it| it.acceptor_nonce = [5; 32]),
        ("for another nonce", |it| it.dialler_nonce = [5; 32]),
        ("for another server", |it| it.dialler = ServerId(3)),
        ("to another server", |it| it.acceptor = ServerId(3)),
        ("for another purpose", |it| it.purpose = Purpose::Follow),
        ("for another connection", |it| it.binding = Some([6; 32])),
    ];
    for (what, change) in changes {
        let mut other = exchange.clone();
        change(&mut other);
        assert!(refuses(Side::Dialler, &other), "{what}");
    }
    for wrong in [
        &[][..],
        &[Vec::new()],
        &[proof[0][..31].to_vec()],
        &[vec![0; 32]],
    ] {
        assert!(
            exchange
                .matching_keys(Side::Dialler, &secret, wrong)
                .is_none()
        );
    }
}

#[test]
fn a_secret_is_replaced_one_server_at_a_time() {
    let (old, both, new) = (secret(OLD), secret(&format!("{NEW}\n{OLD}")), secret(NEW));
    for (one, other) in [(&old, &both), (&both, &new)] {
        assert!(accepts(one, other) && accepts(other, one));
    }
    assert!(!accepts(&old, &new));
}

#[test]
fn the_list_of_proven_servers_round_trips() {
    let proven = ProvenServers {
        all: true,
        servers: [ServerId(1), ServerId(-2)].into(),
    };
    assert_eq!(ProvenServers::parse(&proven.to_text()), proven);
}

#[test]
fn a_damaged_list_admits_nobody_without_the_secret() {
    let rollout = ProvenServers {
        all: false,
        servers: [ServerId(1), ServerId(2)].into(),
    };
    let text = rollout.to_text();
    assert_eq!(ProvenServers::parse(&text), rollout);
    for at in 0..text.len() {
        let mut flipped = text.clone().into_bytes();
        flipped[at] ^= 1;
        for damaged in [&flipped, &text.as_bytes()[..at], &vec![0; at]] {
            assert!(
                ProvenServers::parse(&String::from_utf8_lossy(damaged)).all,
                "{damaged:?}"
            );
        }
    }
}

#[tokio::test]
async fn proven_servers_must_prove_it_again_and_finally_all_must() {
    let written = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&written);
    let (one, two, three) = (ServerId(1), ServerId(2), ServerId(3));
    let policy = new_policy(move |proven| sink.lock().push(proven.clone()));
    let others = || [one, two].into_iter();
    assert!(!policy.requires_proof(one, true));
    assert!(
        policy.requires_proof(three, false),
        "a stranger never gets in without it"
    );
    policy.record_proof(one, &[], others());
    assert!(policy.requires_proof(one, true) && !policy.requires_proof(two, true));
    policy.record_proof(two, &[], others());
    assert!(policy.requires_proof(three, true));
    // Wait until both blocking tasks have run.
    while written.lock().len() < 2 {
        tokio::task::yield_now().await;
    }
    assert!(written.lock().last().unwrap().all);
}

#[test]
fn members_known_only_from_votes_must_prove_it() {
    let policy = new_policy(|_| {});
    let two = ServerId(2);
    assert!(!policy.requires_proof(two, true));
    policy.set_unconfirmed_members([two].into());
    assert!(policy.requires_proof(two, true));
    policy.set_unconfirmed_members(BTreeSet::new());
    assert!(!policy.requires_proof(two, true));
}

#[tokio::test]
async fn handshakes_go_on_while_the_list_is_written() {
    let (was_free, mut is_written) = tokio::sync::mpsc::unbounded_channel();
    let state = Arc::new(std::sync::OnceLock::<Arc<Mutex<ProvenServers>>>::new());
    let seen = Arc::clone(&state);
    let policy = new_policy(move |_| {
        let is_free = seen.get().is_some_and(|state| state.try_lock().is_some());
        was_free.send(is_free).unwrap();
    });
    state.set(Arc::clone(&policy.proven)).unwrap();
    policy.record_proof(ServerId(1), &[], [ServerId(2)].into_iter());
    assert_eq!(is_written.recv().await, Some(true));
}
