//! Validates the X.500 distinguished names in ACL ids of the scheme `x509`, such as
//! `CN=alice,O=Example`. Java: `X500Principal(String)`.

/// The attribute keywords that Java accepts, in addition to OIDs such as `1.2.840.113549.1.9.1`.
const KEYWORDS: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// Whether Java accepts this text as a distinguished name. An empty one is fine.
pub(crate) fn is_valid(name: &str) -> bool {
    let (mut in_quotes, mut after_backslash) = (false, false);
    let is_separator = |c: char| {
        let is_unescaped = !after_backslash;
        in_quotes ^= c == '"' && is_unescaped;
        after_backslash = c == '\\' && is_unescaped;
        is_unescaped && !in_quotes && matches!(c, ',' | ';' | '+')
    };
    name.is_empty() || name.split(is_separator).all(is_attribute)
}

fn is_attribute(part: &str) -> bool {
    let Some((keyword, value)) = part.split_once('=') else {
        return false;
    };
    is_keyword(keyword.trim()) && is_value(value.trim_matches([' ', '\n']))
}

fn is_keyword(keyword: &str) -> bool {
    let mut names = KEYWORDS.iter();
    if names.any(|name| name.eq_ignore_ascii_case(keyword)) {
        return true;
    }
    let oid = match keyword.split_at_checked(4) {
        Some((prefix, rest)) if prefix.eq_ignore_ascii_case("OID.") => rest,
        _ => keyword,
    };
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let mut numbers = oid.split('.');
    let has_valid_root = numbers
        .next()
        .is_some_and(|it| ["0", "1", "2"].contains(&it));
    has_valid_root && oid.contains('.') && numbers.all(is_number)
}

fn is_value(value: &str) -> bool {
    if let Some(digits) = value.strip_prefix('#') {
        let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        return is_hex && !digits.is_empty() && digits.len().is_multiple_of(2);
    }
    let quoted = value.strip_prefix('"');
    let mut rest = quoted.unwrap_or(value).chars();
    while let Some(c) = rest.next() {
        match c {
            '\\' => match rest.next() {
                Some(c) if c.is_ascii_hexdigit() => {
                    if !rest.next().is_some_and(|c| c.is_ascii_hexdigit()) {
                        return false;
                    }
                }
                Some(c) if ",=\n+<>#;\\\" ".contains(c) => {}
                _ => return false,
            },
            '"' => return quoted.is_some() && rest.as_str().is_empty(),
            '<' | '>' if quoted.is_none() => return false,
            _ => {}
        }
    }
    quoted.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What create of a genuine server answers to these ids.
    #[test]
    fn names_are_what_java_accepts() {
        let valid = [
            "CN=a",
            "cn=a",
            "",
            "CN=a;O=b",
            "CN=a, O=b",
            "CN = a",
            "CN=\"a,b\"",
            "CN=a+OU=b",
            "1.2.3=a",
            "OID.1.2.3=a",
            "EMAILADDRESS=a@b",
            "CN=#0c0161",
            "CN=a\\2cb",
            "CN=a\\,b",
            "CN=",
            "CN=a=b",
            "CN=\u{e4}",
            "UID=x,DC=y",
            "SERIALNUMBER=1",
            "T=x",
            "CN=a\nO=b",
            "C=USA",
        ];
        for name in valid {
            assert!(is_valid(name), "{name}");
        }
        let invalid = [
            "a", "CN=a,", "XX=a", "E=a@b", "CN=a,b", "=a", "SN=x", "CN=\"a", "CN=#0", "CN=a\\",
        ];
        for name in invalid {
            assert!(!is_valid(name), "{name}");
        }
    }
}
