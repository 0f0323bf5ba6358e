//! Wall-clock times for people (RFC 3339, UTC).

use time::format_description::well_known::Rfc2822;
use time::{Date, Duration, Month, OffsetDateTime};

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

/// Parses a time such as `2026-03-01T15:02:11.345+01:00` into milliseconds since 1970. Unlike
/// strict RFC 3339, it accepts numbers without leading zeros, a space for the `T`, and offsets
/// such as `+0100` and `+01`.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let (time, ahead) = match time.strip_suffix(['Z', 'z']) {
        Some(time) => (time, 0),
        None => {
            let (time, offset) = time.split_at(time.rfind(['+', '-'])?);
            let [hours, minutes] = match numbers::<1>(&offset[1..], ':') {
                Some([hours]) if offset.len() == 3 && hours < 24 => [hours, 0],
                Some([both]) if offset.len() == 5 && both < 2400 && both % 100 < 60 => [both / 100, both % 100],
                _ => numbers(&offset[1..], ':')?,
            };
            (time.trim_end(), (hours * 60 + minutes) * if offset.starts_with('-') { -1 } else { 1 })
        }
    };
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let ([year, month, day], [hours, minutes, seconds]) = (numbers(date, '-')?, numbers(time, ':')?);
    let [ms] = numbers(format!("{fraction:0<3}").get(..3)?, ':')?;
    let byte = |number: i64| u8::try_from(number).ok();
    let date = Date::from_calendar_date(year.try_into().ok()?, Month::try_from(byte(month)?).ok()?, byte(day)?).ok()?;
    let local = date.with_hms(byte(hours)?, byte(minutes)?, byte(seconds)?).ok()?;
    Some((local.assume_utc().unix_timestamp() - ahead * 60) * 1000 + ms)
}

/// Parses a `Date` header such as `Sun, 06 Nov 1994 08:49:37 GMT` into milliseconds since 1970.
pub fn parse_http_date(text: &str) -> Option<i64> {
    Some(OffsetDateTime::parse(text, &Rfc2822).ok()?.unix_timestamp() * 1000)
}

/// Exactly `N` numbers of up to four digits.
fn numbers<const N: usize>(text: &str, separator: char) -> Option<[i64; N]> {
    let is_one = |part: &str| part.len() <= 4 && part.bytes().all(|b| b.is_ascii_digit());
    let numbers = text.split(separator).map(|part| part.parse().ok().filter(|_| is_one(part)));
    numbers.collect::<Option<Vec<i64>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_what_the_calendar_says() {
        let said = [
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
        for (ms, text) in said {
            assert_eq!(rfc3339(ms), text);
            assert_eq!(parse_rfc3339(text), Some(ms));
        }
        assert_eq!(rfc3339(i64::MAX), "292278994-08-17T07:12:55.807Z");
        assert_eq!(rfc3339(i64::MIN), "-292275055-05-16T16:47:04.192Z");
    }

    #[test]
    fn times_of_others_are_understood_or_refused() {
        let noon = Some(1_772_366_400_000);
        for text in [
            "2026-03-01T12:00:00Z",
            "2026-3-1t12:00:00.0z",
            "2026-03-01T14:30:00+02:30",
            "2026-02-28T23:00:00-13:00",
            "2026-03-01 13:30:00 +0130",
            "2026-03-01 07:00:00-05",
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
            "2026-03-01T12:00:00+100",
            "2026-03-01T12:00:00+0160",
            "+026-03-01T12:00:00Z",
            "20260-03-01T12:00:00Z",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }
}
