use roo_kerberos::acceptor::{Acceptor, DEFAULT_SKEW};
use roo_kerberos::issuer::Issuer;
use roo_kerberos::key::EncryptionType;
use roo_kerberos::keytab::Keytab;
use roo_kerberos::principal::Principal;
use roo_kerberos::random::Random as Generator;

use super::*;
use crate::principal::{NameRules, parse_rules};

fn server(service: Service) -> Arc<SaslServer> {
    let mut users = Users::default();
    users.insert("bob", "bobsecret");
    users.insert("a=b, \"c\\", "\u{e9}\u{20ac}");
    Arc::new(SaslServer::new(service, users, [7; 32]))
}

fn credentials(user: &str, password: &str) -> Credentials {
    Credentials {
        user: user.into(),
        password: password.into(),
    }
}

/// Runs an exchange, and returns the identity that both sides have agreed on.
fn run(mut server: ServerExchange, mut client: ClientExchange) -> Result<String, SaslError> {
    let mut challenge = Vec::new();
    loop {
        let Step::Continue(token) = client.step(&challenge)? else {
            panic!("the client is done before the server");
        };
        challenge = match server.step(&token)? {
            Step::Continue(token) => token,
            Step::Done { token, identity } => {
                let done = client.step(&token.unwrap_or_default())?;
                let token = None;
                assert_eq!(
                    done,
                    Step::Done {
                        token,
                        identity: identity.clone()
                    }
                );
                assert!(server.is_over());
                assert_eq!(server.step(b""), Err(SaslError::Over));
                assert_eq!(client.step(b""), Err(SaslError::Over));
                return Ok(identity);
            }
        };
    }
}

fn log_in(client: Service, user: &str, password: &str) -> [Result<String, SaslError>; 2] {
    let login = || credentials(user, password);
    let server = server(Service::CLIENTS);
    let exchange = || ServerExchange::new(Arc::clone(&server), [1; 32]);
    [
        run(
            exchange(),
            ClientExchange::digest_md5(client, login(), [2; 32]),
        ),
        run(exchange(), ClientExchange::scram_sha_256(login(), [2; 32])),
    ]
}

#[test]
fn both_sides_prove_that_they_know_the_password() {
    for (user, password) in [("bob", "bobsecret"), ("a=b, \"c\\", "\u{e9}\u{20ac}")] {
        for identity in log_in(Service::CLIENTS, user, password) {
            assert_eq!(identity.as_deref(), Ok(user));
        }
    }
}

#[test]
fn wrong_passwords_and_unknown_users_fail() {
    for outcome in log_in(Service::CLIENTS, "bob", "bobsecres") {
        assert_eq!(outcome, Err(SaslError::WrongPassword("bob".into())));
    }
    // The replacement for a missing password opens no door either.
    for password in ["bobsecret", "no password", ""] {
        for outcome in log_in(Service::CLIENTS, "eve", password) {
            assert_eq!(outcome, Err(SaslError::UnknownUser("eve".into())));
        }
    }
}

#[test]
fn a_login_for_servers_is_no_login_for_clients() {
    let [digest, _] = log_in(Service::SERVERS, "bob", "bobsecret");
    assert!(matches!(digest, Err(SaslError::Malformed(_))), "{digest:?}");
}

#[test]
fn an_impostor_without_the_password_is_found() {
    let login = credentials("bob", "bobsecret");
    let clients = [
        ClientExchange::digest_md5(Service::CLIENTS, login.clone(), [2; 32]),
        ClientExchange::scram_sha_256(login, [2; 32]),
    ];
    for mut client in clients {
        let mut exchange = ServerExchange::new(server(Service::CLIENTS), [1; 32]);
        let Step::Continue(first) = client.step(b"").unwrap() else {
            panic!("done too early");
        };
        let Step::Continue(challenge) = exchange.step(&first).unwrap() else {
            panic!("done too early");
        };
        client.step(&challenge).unwrap();
        let rspauth = b"rspauth=00000000000000000000000000000000";
        assert_eq!(client.step(rspauth), Err(SaslError::UnprovenServer));
    }
}

#[test]
fn a_server_without_users_offers_no_passwords() {
    let server = SaslServer::new(Service::CLIENTS, Users::default(), [7; 32]);
    let mut exchange = ServerExchange::new(Arc::new(server), [1; 32]);
    let missing = SaslError::Unavailable(Mechanism::DigestMd5);
    assert_eq!(exchange.step(b""), Err(missing));
    let mut exchange = ServerExchange::new(self::server(Service::CLIENTS), [1; 32]);
    let missing = SaslError::Unavailable(Mechanism::Gssapi);
    assert_eq!(exchange.step(&[0x60, 0x82]), Err(missing));
}

#[test]
fn long_tokens_are_refused() {
    let mut exchange = ServerExchange::new(server(Service::CLIENTS), [1; 32]);
    exchange.step(b"").unwrap();
    let token = vec![b','; MAX_TOKEN + 1];
    assert!(matches!(
        exchange.step(&token),
        Err(SaslError::Malformed(_))
    ));
    assert!(exchange.is_over());
}

const NOW: Duration = Duration::from_secs(1_700_000_000);

/// A server for Kerberos, and a ticket to it.
fn kerberos(rules: &str) -> (Arc<SaslServer>, Credential) {
    let mut random = Generator::new([3; 32]);
    let name = |text| Principal::parse(text).unwrap();
    let service = name("zookeeper/localhost@EXAMPLE.COM");
    let issuer = Issuer::new(service, EncryptionType::Aes256Sha1, &mut random);
    let times = (NOW, NOW + DEFAULT_SKEW);
    let bob = name("bob/host1@EXAMPLE.COM");
    let ticket = issuer.issue(&bob, times, &mut random).unwrap();
    let kerberos = Kerberos {
        acceptor: Acceptor::new(Keytab::parse(&issuer.keytab()).unwrap(), DEFAULT_SKEW),
        names: NameRules {
            rules: parse_rules(rules).unwrap(),
            realm: "EXAMPLE.COM".into(),
            ..NameRules::default()
        },
    };
    let server = SaslServer::new(Service::CLIENTS, Users::default(), [7; 32]);
    (Arc::new(server.with_kerberos(kerberos)), ticket)
}

/// Passes on this number of tokens of each side, and returns the server's last one.
fn go_on(client: &mut ClientExchange, server: &mut ServerExchange, tokens: usize) -> Vec<u8> {
    let mut challenge = Vec::new();
    for _ in 0..tokens {
        let Ok(Step::Continue(token)) = client.step(&challenge) else {
            panic!("the client ends too early");
        };
        let Ok(Step::Continue(reply)) = server.step(&token) else {
            panic!("the server ends too early");
        };
        challenge = reply;
    }
    challenge
}

#[test]
fn a_ticket_is_enough_to_log_in() {
    let (server, ticket) = kerberos("RULE:[2:$1]s/bob/robert/");
    let mut client = ClientExchange::gssapi(ticket, NOW, [2; 32]);
    let mut server = ServerExchange::new(server, [1; 32]).with_time(NOW);
    // The ticket, an empty token, and the choice of protection.
    let challenge = go_on(&mut client, &mut server, 2);
    let Ok(Step::Done { token, identity }) = client.step(&challenge) else {
        panic!("the client isn't done");
    };
    assert_eq!(identity, "bob/host1@EXAMPLE.COM");
    let done = Step::Done {
        token: None,
        identity: "robert/host1@EXAMPLE.COM".into(),
    };
    assert_eq!(server.step(&token.unwrap()), Ok(done));
    assert!(server.is_over());
    assert_eq!(client.step(b""), Err(SaslError::Over));
}

#[test]
fn a_ticket_without_the_choice_of_protection_is_not_enough() {
    let (server, ticket) = kerberos("DEFAULT");
    let wrong = [(1, &b"x"[..]), (2, b""), (2, b"\x05\x04x")];
    for (seed, (at, wrong)) in (2..).zip(wrong) {
        let mut client = ClientExchange::gssapi(ticket.clone(), NOW, [seed; 32]);
        let mut server = ServerExchange::new(Arc::clone(&server), [1; 32]).with_time(NOW);
        go_on(&mut client, &mut server, at);
        assert!(server.step(wrong).is_err());
        assert_eq!(server.step(b""), Err(SaslError::Over));
    }
}
