//! Checks strings against JSON Schema's `format` keyword, in linear time. The same formats apply in
//! every draft.
//!
//! Dates and times follow RFC 3339, and URIs and IRIs RFC 3986 and 3987. An email address or a host
//! name is ASCII without a final dot. An IP address has no prefix length or zone.

use std::net::{Ipv4Addr, Ipv6Addr};

use referencing::{Iri, IriRef, Uri, UriRef};

const MINUTES_PER_DAY: i32 = 24 * 60;

pub struct StringFormat {
    pub name: &'static str,
    pub allows: fn(&str) -> bool,
}

impl PartialEq for StringFormat {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

static FORMATS: [StringFormat; 12] = [
    StringFormat { name: "date", allows: is_date },
    StringFormat { name: "date-time", allows: is_date_time },
    StringFormat { name: "email", allows: is_email },
    StringFormat { name: "hostname", allows: is_hostname },
    StringFormat { name: "ipv4", allows: |text| text.parse::<Ipv4Addr>().is_ok() },
    StringFormat { name: "ipv6", allows: |text| text.parse::<Ipv6Addr>().is_ok() },
    StringFormat { name: "iri", allows: |text| Iri::parse(text).is_ok() },
    StringFormat { name: "iri-reference", allows: |text| IriRef::parse(text).is_ok() },
    StringFormat { name: "time", allows: is_time },
    StringFormat { name: "uri", allows: |text| Uri::parse(text).is_ok() },
    StringFormat { name: "uri-reference", allows: |text| UriRef::parse(text).is_ok() },
    StringFormat { name: "uuid", allows: |text| text.len() == 36 && uuid::Uuid::try_parse(text).is_ok() },
];

pub fn find(name: &str) -> Option<&'static StringFormat> {
    FORMATS.iter().find(|format| format.name == name)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The numbers between the separators, if each has exactly its width.
fn numbers<const N: usize>(text: &str, separator: char, widths: [usize; N]) -> Option<[i32; N]> {
    let mut parts = text.splitn(N, separator);
    let mut numbers = [0; N];
    for (number, width) in numbers.iter_mut().zip(widths) {
        *number = parts.next().filter(|part| part.len() == width && is_digits(part))?.parse().ok()?;
    }
    Some(numbers)
}

fn is_date_time(text: &str) -> bool {
    text.split_once(['T', 't']).is_some_and(|(date, time)| is_date(date) && is_time(time))
}

/// `full-date` of RFC 3339.
fn is_date(text: &str) -> bool {
    let Some([year, month @ 1..=12, day @ 1..=31]) = numbers(text, '-', [4, 2, 2]) else { return false };
    day <= match month {
        2 => 28 + i32::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// `full-time` of RFC 3339. A leap second is in the last minute of a day in UTC.
fn is_time(text: &str) -> bool {
    let Some((local, offset)) = split_offset(text) else { return false };
    let (whole, fraction) = local.split_once('.').unwrap_or((local, "0"));
    let Some([hour @ 0..24, minute @ 0..60, second @ 0..=60]) = numbers(whole, ':', [2; 3]) else { return false };
    is_digits(fraction) && (second < 60 || (60 * hour + minute + 1 - offset) % MINUTES_PER_DAY == 0)
}

/// The local time, and its offset in minutes.
fn split_offset(text: &str) -> Option<(&str, i32)> {
    if let Some(local) = text.strip_suffix(['Z', 'z']) {
        return Some((local, 0));
    }
    let (local, offset) = text.split_once(['+', '-'])?;
    let [hours @ 0..24, minutes @ 0..60] = numbers(offset, ':', [2; 2])? else { return None };
    Some((local, (60 * hours + minutes) * if text.contains('-') { -1 } else { 1 }))
}

/// RFC 1123. Punycode is not decoded.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

/// `Mailbox` of RFC 5321.
fn is_email(text: &str) -> bool {
    let Some((local, domain)) = text.rsplit_once('@') else { return false };
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !br#""(),:;<>@[\]"#.contains(&byte);
    let is_atom = |atom: &str| !atom.is_empty() && atom.bytes().all(is_allowed);
    (local.split('.').all(is_atom) || is_quoted(local)) && (is_hostname(domain) || is_address_literal(domain))
}

fn is_quoted(text: &str) -> bool {
    let Some(inner) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else { return false };
    let ends_in_escape = inner.bytes().try_fold(false, |is_escaped, byte| match byte {
        b'"' if !is_escaped => None,
        b' '..=b'~' => Some(byte == b'\\' && !is_escaped),
        _ => None,
    });
    ends_in_escape == Some(false)
}

fn is_address_literal(text: &str) -> bool {
    let Some(inner) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else { return false };
    match inner.split_once(':') {
        Some((tag, address)) => tag.eq_ignore_ascii_case("IPv6") && address.parse::<Ipv6Addr>().is_ok(),
        None => inner.parse::<Ipv4Addr>().is_ok(),
    }
}
