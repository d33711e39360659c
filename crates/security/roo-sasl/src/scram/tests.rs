use super::*;

/// The example of RFC 7677, section 3.
#[test]
fn proofs_are_those_of_the_rfc() {
    let salt = decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let salted = salt_password("pencil", &salt, 4096);
    let message = "n=user,r=rOprNGfwEbeRWgbNEkqO,\
        r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,\
        c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let keys = UserKeys::from_salted_password(&salted);
    let signature = mac(&keys.stored, message.as_bytes());
    let proof = xor(mac(&salted, b"Client Key"), signature);
    let proof = BASE64_STANDARD.encode(proof);
    assert_eq!(proof, "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
    let reply = server_final(&keys, message);
    assert_eq!(reply, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
}

#[test]
fn names_are_escaped() {
    assert_eq!(unescape_name("a=3Db=2C=2C=3D").unwrap(), "a=b,,=");
    for bad in ["a=", "a=2c", "=3"] {
        assert!(unescape_name(bad).is_err(), "{bad}");
    }
}

#[test]
fn bad_first_tokens_are_refused() {
    let keys = Keys::new([7; 32]);
    let challenge = |token: &str| keys.challenge(&[1; 32], token.as_bytes());
    assert!(challenge("n,,n=bob,r=abc").is_ok());
    // Cyrus SASL repeats the name.
    assert!(challenge("y,a=bob,n=bob,r=abc").is_ok());
    for bad in [
        "",
        "n",
        "n,,",
        "n,,n=bob",
        "n,a=super,n=bob,r=abc",
        "p=tls-unique,,n=bob,r=abc",
        "n,,m=x,n=bob,r=abc",
    ] {
        assert!(challenge(bad).is_err(), "{bad}");
    }
}

#[test]
fn unknown_users_get_a_constant_salt_too() {
    let keys = Keys::new([7; 32]);
    let salt = |random, token: &[u8]| {
        let challenge = keys.challenge(&[random; 32], token).unwrap();
        challenge.text().split(',').nth(1).unwrap().to_owned()
    };
    let eve = salt(1, b"n,,n=eve,r=abc");
    assert_eq!(eve, salt(2, b"n,,n=eve,r=def"));
    assert_ne!(eve, salt(1, b"n,,n=bob,r=abc"));
}

#[test]
fn a_server_cannot_keep_a_client_busy() {
    let login = Credentials {
        user: "bob".into(),
        password: "bobsecret".into(),
    };
    let nonce = BASE64_STANDARD.encode([2; 32]);
    let reply = |i: &str| {
        let challenge = format!("r={nonce}x,s=c2FsdA==,i={i}");
        respond(&login, &[2; 32], challenge.as_bytes())
    };
    assert!(reply("4096").is_ok());
    for iterations in ["1", "4294967295", "99999999999", "x"] {
        assert!(reply(iterations).is_err(), "{iterations}");
    }
}
