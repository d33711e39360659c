use super::*;

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    let pairs = digits
        .chunks(2)
        .map(|pair| std::str::from_utf8(pair).unwrap());
    pairs
        .map(|pair| u8::from_str_radix(pair, 16).unwrap())
        .collect()
}

fn key(kind: EncryptionType, hex: &str) -> Key {
    Key::new(kind, &bytes(hex)).unwrap()
}

#[test]
fn constants_are_stretched_as_in_rfc_3961() {
    assert_eq!(
        fold(b"kerberos").to_vec(),
        bytes("6b657262 65726f73 7b9b5b2b 93132b93")
    );
}

/// Messages that MIT Kerberos encrypted.
#[test]
fn messages_with_sha1_are_those_of_mit() {
    let cases = [
        (
            key(
                EncryptionType::Aes128Sha1,
                "98450E3F3BAA13F5C99BEB936981B06F",
            ),
            "1",
            "F86742F537B35DC2174A4DBAA920FAF9042090B065E1EBB1CAD9A65394",
        ),
        (
            key(
                EncryptionType::Aes128Sha1,
                "DCEEB70B3DE76562E689226C76429148",
            ),
            "30 bytes bytes bytes bytes byt",
            "C96081032D5D8EEB7E32B4089F789D0FAA481DEA74C0F97CBF3146DDFCF8E800\
             156ECB532FC203E30FF600B63B350939FECE510F02D7FF1E7BAC",
        ),
        (
            key(
                EncryptionType::Aes256Sha1,
                "F1C795E9248A09338D82C3F8D5B567040B0110736845041347235B1404231398",
            ),
            "30 bytes bytes bytes bytes byt",
            "D1137A4D634CFECE924DBC3BF6790648BD5CFF7DE0E7B99460211D0DAEF3D79A\
             295C688858F3B34B9CBD6EEBAE81DAF6B734D4D498B6714F1C1D",
        ),
    ];
    for ((key, message, cipher), usage) in cases.into_iter().zip([1, 4, 4]) {
        let message = message.as_bytes();
        assert_eq!(
            key.decrypt(Usage(usage), &bytes(cipher)),
            Ok(message.to_vec())
        );
    }
}

#[test]
fn checksums_with_sha1_are_those_of_mit() {
    let key = key(
        EncryptionType::Aes128Sha1,
        "9062430C8CDA3388922E6D6A509F5B7A",
    );
    let checksum = bytes("01A4B088D45628F6946614E3");
    let parts: [&[u8]; 2] = [b"eight nine ten ", b"eleven twelve thirteen"];
    assert_eq!(key.checksum(Usage(3), &parts), checksum);
    assert!(key.verify_checksum(Usage(3), &parts, &checksum));
    assert!(!key.verify_checksum(Usage(2), &parts, &checksum));
    assert!(!key.verify_checksum(Usage(3), &parts, &checksum[..11]));
}

#[test]
fn messages_with_sha2_are_those_of_rfc_8009() {
    let key = key(
        EncryptionType::Aes128Sha2,
        "3705D96080C17728A0E800EAB6E0D23C",
    );
    let confounder = bytes("A7A4E29A4728CE10664FB64E49AD3FAC");
    let message: Vec<u8> = (0..0x15).collect();
    let cipher = bytes(
        "720F73B18D9859CD6CCB4346115CD336C70F58EDC0C4437C5573544C31C813BC\
         E1E6D072C186B39A413C2F92CA9B8334A287FFCBFC",
    );
    let confounder = confounder.try_into().unwrap();
    assert_eq!(
        key.encrypt_with(Usage::TICKET, &message, confounder),
        cipher
    );
    assert_eq!(key.decrypt(Usage::TICKET, &cipher), Ok(message));
}

#[test]
fn keys_with_sha2_are_derived_as_in_rfc_8009() {
    let key = key(
        EncryptionType::Aes256Sha2,
        "6D404D37FAF79F9DF0D33568D320669800EB4836472EA8A026D16B7182460C52",
    );
    let derived = |kind| key.derive(Usage(2), kind);
    assert_eq!(
        derived(KeyPurpose::Checksum),
        bytes("EF5718BE86CC84963D8BBB5031E9F5C4BA41F28FAF69E73D")
    );
    assert_eq!(
        derived(KeyPurpose::Encryption),
        bytes("56AB22BEE63D82D7BC5227F6773F8EA7A5EB1C825160C38312980C442E5C7E49")
    );
}

#[test]
fn changed_messages_and_other_keys_are_refused() {
    let mut random = Random::new([7; 32]);
    for kind in EncryptionType::ALL {
        let key = Key::new(kind, &vec![1; kind.key_length()]).unwrap();
        for length in [1, 15, 16, 17, 31, 32, 33, 100] {
            let message = vec![42; length];
            let cipher = key.encrypt(Usage::TICKET, &message, &mut random).unwrap();
            let cipher = cipher.cipher.as_bytes();
            assert_eq!(key.decrypt(Usage::TICKET, cipher), Ok(message), "{kind}");
            for at in 0..cipher.len() {
                let mut changed = cipher.to_vec();
                changed[at] ^= 1;
                assert_eq!(key.decrypt(Usage::TICKET, &changed), Err(WrongKey));
                assert_eq!(key.decrypt(Usage::TICKET, &cipher[..at]), Err(WrongKey));
            }
            assert_eq!(key.decrypt(Usage::AP_REPLY, cipher), Err(WrongKey));
            assert_eq!(
                key.random_of_same_type(&mut random)
                    .decrypt(Usage::TICKET, cipher),
                Err(WrongKey)
            );
        }
    }
}
