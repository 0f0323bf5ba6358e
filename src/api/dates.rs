//! Formats and parses wall-clock times.

use time::format_description::well_known::{Rfc2822, Rfc3339};
use time::{Duration, OffsetDateTime};

/// The Gregorian calendar repeats every 400 years.
const CYCLE_MS: i64 = 146_097 * 86_400_000;

/// Such as `2026-03-01T14:02:11.345Z`.
pub fn rfc3339(unix_ms: i64) -> String {
    // A record can have any timestamp, but `time` ends at the year 9999.
    let time = OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(unix_ms % CYCLE_MS);
    let year = i64::from(time.year()) + unix_ms / CYCLE_MS * 400;
    let month = u8::from(time.month());
    let day = time.day();
    let (hours, minutes, seconds, ms) = time.to_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{ms:03}Z")
}

/// Parses a time such as `2026-03-01T15:02:11.345+01:00` into milliseconds since 1970.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(time.unix_timestamp() * 1000 + i64::from(time.millisecond()))
}

/// Parses a `Date` header such as `Sun, 06 Nov 1994 08:49:37 GMT` into milliseconds since 1970.
pub fn parse_http_date(text: &str) -> Option<i64> {
    Some(OffsetDateTime::parse(text, &Rfc2822).ok()?.unix_timestamp() * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_and_parsing_agree_across_leap_years() {
        let cases = [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_709_251_200_000, "2024-03-01T00:00:00.000Z"),
            (1_798_761_599_000, "2026-12-31T23:59:59.000Z"),
            (4_102_444_800_000, "2100-01-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ];
        for (ms, text) in cases {
            assert_eq!(rfc3339(ms), text);
            assert_eq!(parse_rfc3339(text), Some(ms));
        }
        assert_eq!(rfc3339(i64::MAX), "292278994-08-17T07:12:55.807Z");
        assert_eq!(rfc3339(i64::MIN), "-292275055-05-16T16:47:04.192Z");
    }

    #[test]
    fn parsing_applies_the_offset_and_accepts_only_rfc_3339() {
        let noon = Some(1_772_366_400_000);
        for text in [
            "2026-03-01T12:00:00Z",
            "2026-03-01t12:00:00.0z",
            "2026-03-01T14:30:00+02:30",
            "2026-02-28T23:00:00-13:00",
            "2026-03-01 07:00:00-05:00",
        ] {
            assert_eq!(parse_rfc3339(text), noon, "{text}");
        }
        assert_eq!(parse_rfc3339("2026-03-01T12:00:00.1234567Z"), noon.map(|ms| ms + 123));
        for text in [
            "",
            "now",
            "2026-03-01",
            "2026-02-29T12:00:00Z",
            "2026-13-01T12:00:00Z",
            "2026-03-01T24:00:00Z",
            "2026-03-01T12:00Z",
            "2026-03-01T12:00:00",
            "2026-03-01T12:00:00.é12Z",
            "2026-03-01T12:00:00+",
            "2026-03-01T12:00:00+0100",
            "2026-03-01T12:00:00+01:60",
            "2026-3-1T12:00:00Z",
            "+026-03-01T12:00:00Z",
            "20260-03-01T12:00:00Z",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }
}
