//! Amounts, durations, sizes and rates in sentences. None is rounded.

use std::fmt::Display;

const NO_LIMIT: &str = "no limit";

/// Such as `1 record` or `2 records`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// What the value of a config means, if its name states a unit.
pub fn meaning(name: &str, value: &str) -> Option<String> {
    if name.ends_with("bytes.per.second") || name.ends_with("throttled.rate") {
        return byte_rate(value, "s");
    }
    if name.ends_with("bytes.per.hour") {
        return byte_rate(value, "h");
    }
    let number: i64 = value.parse().ok()?;
    let in_words = match name.rsplit('.').next()? {
        "ms" => duration,
        "bytes" => size,
        "rate" if number == i64::from(i32::MAX) => return Some(NO_LIMIT.to_owned()),
        _ => return None,
    };
    if number == i64::MAX || (number == -1 && name.contains("retention")) {
        return Some(NO_LIMIT.to_owned());
    }
    u64::try_from(number).ok().map(in_words)
}

/// Such as `50 MiB/s`. `None` for 0, which stops some work and lifts the limit of other work.
fn byte_rate(value: &str, period: &str) -> Option<String> {
    // Kafka writes "no limit" as the largest long or double.
    if value.parse::<f64>().ok()? >= i64::MAX as f64 {
        return Some(NO_LIMIT.to_owned());
    }
    value.parse::<u64>().ok().filter(|bytes| *bytes > 0).map(|bytes| format!("{}/{period}", size(bytes)))
}

/// Such as `1 day 12 hours`.
pub fn duration(mut ms: u64) -> String {
    let mut parts = Vec::new();
    for (unit, length) in [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000), ("second", 1000)] {
        parts.extend((ms >= length).then(|| counted(ms / length, unit)));
        ms %= length;
    }
    if ms > 0 || parts.is_empty() {
        parts.push(counted(ms, "millisecond"));
    }
    parts.join(" ")
}

/// In the largest unit that divides it, such as `10 MiB` or `2 GB`.
pub fn size(bytes: u64) -> String {
    let binary = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let decimal = [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1000)];
    let exact = binary.into_iter().chain(decimal).filter(|&(_, unit)| bytes > 0 && bytes.is_multiple_of(unit));
    match exact.max_by_key(|&(_, unit)| unit) {
        Some((name, unit)) => format!("{} {name}", bytes / unit),
        None => counted(bytes, "byte"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_explained_without_rounding() {
        for (name, value, expected) in [
            ("retention.ms", "360000", Some("6 minutes")),
            ("retention.ms", "90000001", Some("1 day 1 hour 1 millisecond")),
            ("retention.ms", "0", Some("0 milliseconds")),
            ("retention.ms", "-1", Some("no limit")),
            ("local.retention.ms", "-2", None),
            ("retention.bytes", "10485760", Some("10 MiB")),
            ("retention.bytes", "2000000000", Some("2 GB")),
            ("retention.bytes", "1001", Some("1001 bytes")),
            ("balancer.bytes.per.second", "52428800", Some("50 MiB/s")),
            ("balancer.bytes.per.hour", "1099511627776", Some("1 TiB/h")),
            ("follower.replication.throttled.rate", "1000000", Some("1 MB/s")),
            ("follower.replication.throttled.rate", "0", None),
            ("follower.replication.throttled.rate", "9223372036854775807", Some("no limit")),
            ("log.cleaner.io.max.bytes.per.second", "1.7976931348623157E308", Some("no limit")),
            ("max.connection.creation.rate", "2147483647", Some("no limit")),
            ("max.connection.creation.rate", "100", None),
            ("min.insync.replicas", "2", None),
        ] {
            assert_eq!(meaning(name, value).as_deref(), expected, "{name}={value}");
        }
    }
}
