//! Tests JSON Schema's `format` keyword, which is checked only on request.

use super::*;
use crate::StringFormats::Checked;
use crate::testing::{mutate, seeds};

/// Valid and invalid texts, separated by spaces.
const EXAMPLES: [(&str, &str, &str); 12] = [
    ("date", "2024-02-29 2000-02-29", "2100-02-29 2026-04-31 2026-13-01 2026-01-00 2026-1-01 +026-01-01"),
    ("date-time", "2026-03-01T10:00:00Z 2026-03-01t10:00:00.1234567891-03:30", "yesterday 2026-03-01T10:00:00"),
    ("time", "23:59:60z 00:59:60+01:00 22:59:60-01:00", "10:00:60Z 24:00:00Z 10:00:00.Z 10:00:00+0100 10:00Z"),
    ("email", r#"a.b+c@shop.test "a\"@"@b a@[192.0.2.1] a@[IPv6:2001:db8::]"#, r#"a @b a..b@c a@b@c a@ "a\"@b"#),
    ("hostname", "a 1-a.Shop.test", "-a a- a..b a_b é"),
    ("ipv4", "192.0.2.1", "192.0.2 192.0.2.256 192.0.2.01"),
    ("ipv6", "2001:db8::1 ::ffff:192.0.2.1", "1::2::3 192.0.2.1"),
    ("iri", "app://é/ü", "/ü"),
    ("iri-reference", "/ü", "<ü>"),
    ("uri", "urn:a:b app://h/a%20b?c#d", "/a app://é app:%2"),
    ("uri-reference", "../a #b", "é"),
    ("uuid", "0195e3a2-7C1b-7000-8000-00000000abcd", "0195e3a27c1b7000800000000000abcd"),
];

#[test]
fn formats_are_checked_only_on_request() {
    for (name, valid, invalid) in EXAMPLES {
        let schema = parse(&json!({"format": name}));
        let check = |text: &str| schema.validate(json!(text).to_string().as_bytes(), Checked);
        for text in valid.split(' ') {
            check(text).expect(text);
            for (_, mut rng) in seeds(200) {
                _ = check(&String::from_utf8_lossy(&mutate(&mut rng, text.as_bytes())));
            }
        }
        for text in invalid.split(' ') {
            assert_eq!(check(text).expect_err(text).problem, format!("the value violates \"format\": expected {name}"));
            schema.encode(&json!(text).to_string()).unwrap();
        }
        schema.validate(b"1", Checked).unwrap();
    }
}

#[test]
fn an_unknown_format_stays_unchecked() {
    parse(&json!({"format": "colour", "not": {"format": "colour"}})).validate(br#""a""#, Checked).unwrap();
}
