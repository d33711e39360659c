//! Tests of TLS between servers.

use parking_lot::RwLock;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints,
};
use roo_credentials::peer_tls::{CheckedNames, Credentials, Encryption};
use roo_tls::pki::{Authority, Request, Usage};
use roo_tls::{ClientTls, ServerTls, StoreSettings, TlsSettings};

use super::certificates::{Configurations, Trusted, always, until_day};
use super::outsiders::{SECRET, with_secret};
use super::*;

pub(super) const HERE: &[&str] = &["127.0.0.1"];

fn credentials((server, client): &Configurations) -> Credentials {
    Credentials {
        server: server.config(),
        client: client.config(),
    }
}

fn tls(own: &Configurations, encryption: Encryption, checked: CheckedNames) -> Option<PeerTls> {
    let credentials = Arc::new(RwLock::new(credentials(own)));
    Some(PeerTls::new(encryption, checked, credentials))
}

pub(super) fn strict(own: &Configurations) -> Option<PeerTls> {
    tls(own, Encryption::Required, CheckedNames::All)
}

/// Starts two servers that know each other.
fn tls_pair(one: Option<PeerTls>, two: Option<PeerTls>) -> [Server; 2] {
    introduced([
        start_with(parameters(1), one),
        start_with(parameters(2), two),
    ])
}

/// Whether both servers can reach each other, and open links.
fn check_both_ways(one: Option<PeerTls>, two: Option<PeerTls>) {
    let [one, two] = tls_pair(one, two);
    reachable(&one, 2);
    reachable(&two, 1);
    for (server, other) in [(&one, &two), (&two, &one)] {
        server.links.open(LinkId(2), other.id);
        server.send_sync(2);
        next!(other, PeerEvent::Received { .. });
    }
}

#[test]
fn an_ensemble_changes_to_tls_and_back_one_server_at_a_time() {
    let own = Trusted::new().server(HERE);
    let tls = |encryption| tls(&own, encryption, CheckedNames::All);
    let steps = [
        None,
        tls(Encryption::Accepted),
        tls(Encryption::Preferred),
        tls(Encryption::Required),
    ];
    for neighbours in steps.windows(2) {
        check_both_ways(neighbours[0].clone(), neighbours[1].clone());
    }
    check_both_ways(steps[3].clone(), steps[3].clone());
}

#[test]
fn servers_with_and_without_tls_say_which_key_is_missing() {
    let own = Trusted::new().server(HERE);
    let [one, two] = tls_pair(strict(&own), None);
    let dialled = refusal(&one, RefusalReason::NoTls, "server 2 at");
    check(
        &dialled,
        &["does not accept TLS", "portUnification=true there"],
    );
    let accepted = refusal(&one, RefusalReason::NoTls, "connected without TLS");
    check(&accepted, &["sslQuorum=true there"]);
    let text = refusal(&two, RefusalReason::NoTls, "");
    check(
        &text,
        &["server 1 at", "only accepts TLS", "sslQuorum=true"],
    );
}

#[test]
fn a_certificate_that_is_foreign_or_expired_is_refused_on_both_sides() {
    let trusted = Trusted::new();
    let other = Authority::create("CN=Other authority", always()).unwrap();
    let stranger = other.server(HERE, always()).unwrap();
    for (bad, problem, advice) in [
        (
            trusted.load(&stranger),
            "not in ssl.quorum.trustStore.location",
            "add the CA to ssl.quorum.trustStore.location there",
        ),
        (
            trusted.server_until(HERE, until_day(1)),
            "has expired",
            "renew the file in ssl.quorum.keyStore.location, or correct the clock",
        ),
    ] {
        let good = trusted.server(HERE);
        let [one, two] = tls_pair(strict(&good), strict(&bad));
        let texts = [&one, &one].map(|server| refusal(server, RefusalReason::WrongCertificate, ""));
        assert!(texts.iter().all(|text| text.contains(problem)), "{texts:?}");
        let text = refusal(&two, RefusalReason::WrongCertificate, "");
        check(&text, &[advice]);
    }
}

#[test]
fn a_valid_certificate_of_another_service_is_not_enough() {
    let trusted = Trusted::new();
    let (member, service) = (trusted.server(HERE), trusted.server(&["shop.example.com"]));
    let [one, two] = tls_pair(strict(&member), strict(&service));
    for part in ["is not trusted as server 2", "is refused"] {
        let text = refusal(&one, RefusalReason::WrongCertificate, part);
        check(
            &text,
            &[
                "for shop.example.com, not for 127.0.0.1 as in the server.2 line",
                "roo member replace",
            ],
        );
    }
    let text = refusal(&two, RefusalReason::WrongCertificate, "");
    check(
        &text,
        &["server 1 at", "server.2 line", "roo member replace"],
    );
}

#[test]
fn an_authority_can_not_vouch_for_a_member_outside_its_name_constraints() {
    let trusted = Trusted::new();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap())],
        excluded_subtrees: Vec::new(),
    });
    let key = KeyPair::generate().unwrap();
    let shop = params.signed_by(&key, &issuer(&trusted.0)).unwrap().pem();
    let authority = Authority::from_pem(&shop, &key.serialize_pem()).unwrap();
    let request = Request {
        subject: "CN=127.0.0.1",
        names: &[],
        usage: Usage::Server,
        validity: always(),
    };
    let mut forged = authority.issue(&request).unwrap();
    forged.certificates.push_str(&shop);
    let [one, _two] = tls_pair(
        strict(&trusted.server(HERE)),
        strict(&trusted.load(&forged)),
    );
    let text = refusal(&one, RefusalReason::WrongCertificate, "is refused");
    check(&text, &["the name constraints of its CA"]);
}

#[test]
fn servers_can_have_a_certificate_and_an_authority_for_each_direction() {
    let directory = tempfile::tempdir().unwrap();
    let store = |name: String, content: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        Some(StoreSettings::at(path))
    };
    let issue = |usage: ExtendedKeyUsagePurpose| {
        let name = format!("{usage:?}");
        let authority = Authority::create(&name, always()).unwrap();
        let mut params = CertificateParams::new([HERE[0].to_owned()]).unwrap();
        params.extended_key_usages = vec![usage];
        let key = KeyPair::generate().unwrap();
        let own = params.signed_by(&key, &issuer(&authority)).unwrap().pem();
        let trusted = store(format!("{name}-ca"), authority.certificate().to_owned());
        (store(name, own + &key.serialize_pem()), trusted)
    };
    let (key_store, trust_store) = issue(ExtendedKeyUsagePurpose::ServerAuth);
    let (client_key_store, server_trust_store) = issue(ExtendedKeyUsagePurpose::ClientAuth);
    let settings = TlsSettings {
        key_store,
        client_key_store,
        trust_store,
        server_trust_store,
        checks_server_names: false,
        ..TlsSettings::default()
    };
    let (server, _) = ServerTls::load(settings.clone()).unwrap();
    let own = (server, ClientTls::load(settings.clone()).unwrap().0);
    check_both_ways(strict(&own), strict(&own));
    let (_, warnings) = ClientTls::load(TlsSettings {
        client_key_store: None,
        ..settings
    })
    .unwrap();
    check(&warnings[0].problem, &["client.keyStore.location"]);
}

fn issuer(authority: &Authority) -> Issuer<'static, KeyPair> {
    let key = KeyPair::from_pem(&authority.key()).unwrap();
    Issuer::from_ca_cert_pem(authority.certificate(), key).unwrap()
}

#[test]
fn names_are_not_compared_if_the_operator_says_so() {
    let own = Trusted::new().server(&["shop.example.com"]);
    let tls = tls(&own, Encryption::Required, CheckedNames::None);
    check_both_ways(tls.clone(), tls);
}

#[test]
fn a_joiner_needs_the_name_of_a_member_or_the_secret() {
    let trusted = Trusted::new();
    let own = trusted.server(HERE);
    let one = start_with(with_joiners(with_secret(1, SECRET, &[])), strict(&own));
    let join = |parameters, names: &[&str]| join(&one, parameters, strict(&trusted.server(names)));
    let stranger = join(parameters(9), &["shop.example.com"]);
    let text = refusal(&one, RefusalReason::WrongCertificate, "");
    check(&text, &["server 9", "no server.9 line", "shared secret"]);
    refusal(&stranger, RefusalReason::WrongCertificate, "");
    for names in [&["zk-8.example.com"], HERE] {
        reachable(&join(with_secret(8, SECRET, &[]), names), 1);
    }
}

#[test]
fn new_certificates_are_for_new_connections() {
    let (old, new) = (Trusted::new(), Trusted::new());
    let [mine, theirs] = [(); 2].map(|()| Arc::new(RwLock::new(credentials(&old.server(HERE)))));
    let tls = |own| PeerTls::new(Encryption::Required, CheckedNames::All, Arc::clone(own));
    let [one, two] = tls_pair(Some(tls(&mine)), Some(tls(&theirs)));
    reachable(&one, 2);
    reachable(&two, 1);
    two.links.open(LinkId(2), ServerId(1));
    let received = |server: &Server| next!(server, PeerEvent::Received { .. });
    two.send_sync(2);
    received(&one);
    *mine.write() = credentials(&new.server(HERE));
    two.send_sync(2);
    received(&one);
    two.links.open(LinkId(4), ServerId(1));
    refusal(&two, RefusalReason::WrongCertificate, "");
    *theirs.write() = credentials(&new.server(HERE));
    two.links.open(LinkId(6), ServerId(1));
    two.send_sync(6);
    received(&one);
}

#[test]
fn unfinished_handshakes_do_not_keep_a_server_out() {
    // No handshake times out, so the server has to make room.
    let own = Trusted::new().server(HERE);
    let one = start_with(parameters(1), strict(&own));
    let crowd: Vec<_> = (0..500)
        .map(|_| {
            let mut stream = one.connect();
            // The beginning of a ClientHello.
            stream.write_all(&[22, 3, 1, 1, 0, 1]).unwrap();
            stream
        })
        .collect();
    let [_one, two] = introduced([one, start_with(parameters(2), strict(&own))]);
    reachable(&two, 1);
    drop(crowd);
}

#[test]
fn an_unfinished_handshake_ends_in_time() {
    let own = Trusted::new().server(HERE);
    let short = Parameters {
        handshake_timeout: SHORT_TIMEOUT,
        ..parameters(1)
    };
    let server = start_with(short, strict(&own));
    let mut stream = server.connect();
    stream.write_all(&[22, 3, 1]).unwrap();
    // The connection may also end with a reset.
    let _ = stream.read_to_end(&mut Vec::new());
    refusal(&server, RefusalReason::NotAPeer, "");
}
