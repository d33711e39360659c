use super::*;

/// Tokens of genuine clients, and the answers of Apache's server.
const GENUINE: &[(Service, &str, &str, &str, &str)] = &[
    (
        Service::CLIENTS,
        "Java",
        "TD+jJZZXrsw7GGFyg5BtILq8wbGLvTK45HL18mhz",
        "charset=utf-8,username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"TD+jJZZXrsw7GGFyg5BtILq8wbGLvTK45HL18mhz\",nc=00000001,cnonce=\"2DWUJt3WKQ5kqng3r0iaEA80w/d/9OGbnA4zPiMh\",digest-uri=\"zookeeper/zk-sasl-md5\",maxbuf=65536,response=efc8c05b47fb52d3eabcc02c8b104730,qop=auth,authzid=\"bob\"",
        "rspauth=04c97ad785d2c2283e29122ab9abbf82",
    ),
    (
        Service::CLIENTS,
        "C",
        "ijOwZrb/ezy+SJJE5DcUSX3fKKs/iGLKxjmpyl0i",
        "username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"ijOwZrb/ezy+SJJE5DcUSX3fKKs/iGLKxjmpyl0i\",cnonce=\"4s8zcJSEnlkU9HbJt9DNU11L7L/7oKUL25gAzuClPKY=\",nc=00000001,qop=auth,digest-uri=\"zookeeper/zk-sasl-md5\",response=93c6c6a0cffa05485c72256689608027",
        "rspauth=4365dfa0120fef1d1d4b3923c17cc296",
    ),
    (
        Service::CLIENTS,
        "kazoo",
        "27cjNUt+VKYC6NYrioCBgYY119ugasEMOoIYeZOP",
        "qop=auth,realm=\"zk-sasl-md5\",username=\"bob\",nonce=\"27cjNUt+VKYC6NYrioCBgYY119ugasEMOoIYeZOP\",cnonce=\"7217422743495246\",nc=00000001,digest-uri=\"zookeeper/zk-sasl-md5\",response=22ca45b6924ccf111d3e2a801cce5e80",
        "rspauth=4824d6cafc4c7dfe91772181fa6d7bce",
    ),
    (
        Service::SERVERS,
        "Apache's server as a client",
        "fGwbZzsL+7SkxP/4Om2MynNcC7vhUVHZGtz1un7G",
        "charset=utf-8,username=\"zk\",realm=\"zk-quorum-sasl-md5\",nonce=\"fGwbZzsL+7SkxP/4Om2MynNcC7vhUVHZGtz1un7G\",nc=00000001,cnonce=\"u0xkJC8J3jdpZY+9myeSrVGqEm4wjV7ablG4j9KA\",digest-uri=\"zookeeper-quorum/zk-quorum-sasl-md5\",maxbuf=65536,response=c7146b15718fee025647d0017e89e1ba,qop=auth,authzid=\"zk\"",
        "rspauth=1864999a25ec6df7b40d4210739f59b8",
    ),
];

fn users() -> Users {
    let mut users = Users::default();
    users.insert("bob", "bobsecret");
    users.insert("zk", "secret");
    users
}

#[test]
fn genuine_clients_and_servers_agree() {
    for (service, client, nonce, token, reply) in GENUINE {
        let step = verify(*service, &users(), nonce, token.as_bytes());
        let Ok(Step::Done { token, .. }) = step else {
            panic!("{client}: {step:?}");
        };
        assert_eq!(token.as_deref(), Some(reply.as_bytes()), "{client}");
    }
}

#[test]
fn every_changed_field_is_noticed() {
    let (service, _, nonce, token, _) = GENUINE[0];
    for (from, to) in [
        ("bob", "zk"),
        ("realm=\"zk-sasl-md5\",", ""),
        ("realm=\"zk-sasl-md5\",", "realm=\"\","),
        ("nonce=\"TD", "nonce=\"TE"),
        ("nc=00000001", "nc=00000002"),
        ("cnonce=\"2D", "cnonce=\"2E"),
        ("zookeeper/", "zookeeper-quorum/"),
        ("response=e", "response=f"),
        ("response=efc8c05b47fb52d3eabcc02c8b104730,", ""),
        ("qop=auth", "qop=auth-int"),
        ("authzid=\"bob\"", "authzid=\"zk\""),
        ("authzid=\"bob\"", "username=\"zk\""),
        ("charset=utf-8", "charset=utf-16"),
    ] {
        let changed = token.replacen(from, to, 1);
        assert_ne!(changed, token);
        let step = verify(service, &users(), nonce, changed.as_bytes());
        assert!(step.is_err(), "{from} -> {to}");
    }
}

#[test]
fn the_identity_is_the_name_with_the_password() {
    let proof = DigestInput {
        user: "bob",
        password: "bobsecret",
        realm: b"zk-sasl-md5",
        nonce: b"n",
        cnonce: b"c",
        authzid: Some(b"super"),
        uri: b"zookeeper/zk-sasl-md5",
    };
    let token = format!(
        "username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"n\",nc=00000001,cnonce=\"c\",\
         digest-uri=\"zookeeper/zk-sasl-md5\",response={},authzid=\"super\"",
        proof.digests().client
    );
    let step = verify(Service::CLIENTS, &users(), "n", token.as_bytes());
    let Ok(Step::Done { identity, .. }) = step else {
        panic!("{step:?}");
    };
    assert_eq!(identity, "bob");
}

#[test]
fn names_outside_ascii_are_hashed_as_java_does() {
    assert_eq!(encode_for_hash("caf\u{e9}"), b"caf\xe9");
    assert_eq!(
        encode_for_hash("\u{e9}\u{20ac}"),
        "\u{e9}\u{20ac}".as_bytes()
    );
    assert_eq!(decode(b"caf\xe9", false).unwrap(), "caf\u{e9}");
    assert!(decode(b"caf\xe9", true).is_err());
}
