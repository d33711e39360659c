use super::*;
use crate::initiator::{Credential, InitiateError, Initiator};
use crate::issuer::Issuer;

const NOW: Timestamp = Duration::from_secs(1_700_000_000);
const HOUR: Duration = Duration::from_secs(3600);

struct Service {
    issuer: Issuer,
    acceptor: Acceptor,
    random: Random,
}

fn name(text: &str) -> Principal {
    Principal::parse(text).unwrap()
}

impl Service {
    fn new(kind: EncryptionType) -> Self {
        let mut random = Random::new([1; 32]);
        let issuer = Issuer::new(name("zookeeper/localhost@X"), kind, &mut random);
        let keys = Keytab::parse(&issuer.keytab()).unwrap();
        let acceptor = Acceptor::new(keys, DEFAULT_SKEW);
        Self {
            issuer,
            acceptor,
            random,
        }
    }

    fn ticket(&mut self, from: Timestamp, to: Timestamp) -> Credential {
        let alice = name("alice@X");
        self.issuer
            .issue(&alice, (from, to), &mut self.random)
            .unwrap()
    }

    fn accept(&mut self, token: &[u8]) -> Result<AcceptedLogin, AcceptError> {
        self.acceptor.accept(token, NOW, &mut self.random)
    }

    /// The result of a login with this ticket, by a client whose clock shows `now`.
    fn log_in(
        &mut self,
        ticket: &Credential,
        now: Timestamp,
    ) -> Result<AcceptedLogin, AcceptError> {
        let (_, token) = Initiator::start(ticket, now, &mut self.random).unwrap();
        self.accept(&token)
    }
}

#[test]
fn both_sides_prove_who_they_are() {
    for kind in EncryptionType::ALL {
        let mut service = Service::new(kind);
        let ticket = service.ticket(NOW, NOW + HOUR);
        let (initiator, token) = Initiator::start(&ticket, NOW, &mut service.random).unwrap();
        let mut accepted = service.accept(&token).unwrap();
        assert_eq!(accepted.client, name("alice@X"));
        let mut initiator = initiator.finish(&accepted.reply.unwrap()).unwrap();
        let message = initiator.wrap(b"hello");
        assert_eq!(accepted.context.unwrap(&message), Ok(b"hello".to_vec()));
        let message = accepted.context.wrap(b"hi");
        assert_eq!(initiator.unwrap(&message), Ok(b"hi".to_vec()));
    }
}

#[test]
fn another_service_cannot_answer() {
    let mut service = Service::new(EncryptionType::Aes256Sha1);
    let ticket = service.ticket(NOW, NOW + HOUR);
    let (initiator, _) = Initiator::start(&ticket, NOW, &mut service.random).unwrap();
    let other = service.ticket(NOW, NOW + HOUR);
    let reply = service.log_in(&other, NOW).unwrap().reply.unwrap();
    assert_eq!(
        initiator.finish(&reply).unwrap_err(),
        InitiateError::UnprovenServer
    );
    // Nor does the answer to an earlier login with the same ticket count.
    let (_, token) = Initiator::start(&ticket, NOW - HOUR / 60, &mut service.random).unwrap();
    let (initiator, _) = Initiator::start(&ticket, NOW, &mut service.random).unwrap();
    let reply = service.accept(&token).unwrap().reply.unwrap();
    assert_eq!(
        initiator.finish(&reply).unwrap_err(),
        InitiateError::UnprovenServer
    );
}

#[test]
fn a_login_cannot_be_repeated() {
    let mut service = Service::new(EncryptionType::Aes256Sha1);
    let ticket = service.ticket(NOW, NOW + HOUR);
    let (_, token) = Initiator::start(&ticket, NOW, &mut service.random).unwrap();
    assert!(service.accept(&token).is_ok());
    let alice = name("alice@X");
    assert_eq!(
        service.accept(&token).unwrap_err(),
        AcceptError::Replay(alice)
    );
    // The same client can log in again, even at the same time.
    assert!(service.log_in(&ticket, NOW).is_ok());
}

#[test]
fn a_login_cannot_be_repeated_at_another_port() {
    let [mut one, mut other] = [EncryptionType::Aes256Sha1; 2].map(Service::new);
    other.acceptor.share_replay_cache(&one.acceptor);
    let ticket = one.ticket(NOW, NOW + HOUR);
    let (_, token) = Initiator::start(&ticket, NOW, &mut one.random).unwrap();
    assert!(one.accept(&token).is_ok());
    let error = other.accept(&token).unwrap_err();
    assert_eq!(error, AcceptError::Replay(name("alice@X")));
}

#[test]
fn tickets_and_clocks_must_fit_the_time() {
    let mut service = Service::new(EncryptionType::Aes256Sha2);
    let alice = name("alice@X");
    let expired = service.ticket(NOW - HOUR * 2, NOW - HOUR);
    let error = service.log_in(&expired, NOW).unwrap_err();
    assert_eq!(error, AcceptError::Expired(alice.clone()));
    let early = service.ticket(NOW + HOUR, NOW + HOUR * 2);
    let error = service.log_in(&early, NOW).unwrap_err();
    assert_eq!(error, AcceptError::NotYetValid(alice.clone()));

    let ticket = service.ticket(NOW - HOUR, NOW + HOUR);
    assert!(service.log_in(&ticket, NOW + DEFAULT_SKEW).is_ok());
    assert!(service.log_in(&ticket, NOW - DEFAULT_SKEW).is_ok());
    let error = service.log_in(&ticket, NOW + HOUR / 2).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the clock of alice@X is 1800 seconds ahead"
    );
    let error = service.log_in(&ticket, NOW - HOUR / 2).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the clock of alice@X is 1800 seconds behind"
    );
}

#[test]
fn keys_can_be_replaced() {
    let mut service = Service::new(EncryptionType::Aes256Sha1);
    let ticket = service.ticket(NOW, NOW + HOUR);
    let mut newer = Service::new(EncryptionType::Aes256Sha1);
    newer.issuer.key = newer.issuer.key.random_of_same_type(&mut newer.random);
    newer.issuer.version = 2;
    let new_ticket = newer.ticket(NOW, NOW + HOUR);
    let error = service.log_in(&new_ticket, NOW).unwrap_err();
    assert_eq!(
        error,
        AcceptError::WrongKey {
            service: name("zookeeper/localhost@X"),
            version: Some(2)
        }
    );
    let keys = Keytab::parse(&newer.issuer.keytab()).unwrap();
    service.acceptor.set_keys(keys);
    assert!(service.log_in(&new_ticket, NOW).is_ok());
    assert!(service.log_in(&ticket, NOW).is_err());
}

#[test]
fn a_ticket_is_useless_without_its_key() {
    let mut service = Service::new(EncryptionType::Aes128Sha1);
    let mut ticket = service.ticket(NOW, NOW + HOUR);
    ticket.key = ticket.key.random_of_same_type(&mut service.random);
    let error = service.log_in(&ticket, NOW).unwrap_err();
    assert_eq!(error, AcceptError::Malformed("authenticator"));
    // Nor can a client use its own ticket under another name.
    let mut ticket = service.ticket(NOW, NOW + HOUR);
    ticket.client = name("bob@X");
    let error = service.log_in(&ticket, NOW).unwrap_err();
    assert_eq!(
        error,
        AcceptError::Malformed("the ticket belongs to another client")
    );
}

#[test]
fn damaged_tokens_are_refused() {
    let mut service = Service::new(EncryptionType::Aes256Sha1);
    let ticket = service.ticket(NOW, NOW + HOUR);
    let (_, token) = Initiator::start(&ticket, NOW, &mut service.random).unwrap();
    for at in 0..token.len() {
        assert!(service.accept(&token[..at]).is_err());
        for bit in [1, 0x80] {
            let mut changed = token.clone();
            changed[at] ^= bit;
            // Only some fields in clear text can be changed without effect.
            if let Ok(accepted) = service.accept(&changed) {
                assert_eq!(accepted.client, name("alice@X"));
            }
        }
    }
    assert!(service.accept(&vec![0x60; MAX_TOKEN + 1]).is_err());
    let spnego = b"\x60\x0a\x06\x06\x2b\x06\x01\x05\x05\x02\x00\x00";
    assert_eq!(
        service.accept(spnego).unwrap_err(),
        AcceptError::Unsupported("SPNEGO")
    );
}
