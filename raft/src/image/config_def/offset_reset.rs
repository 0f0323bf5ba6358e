//! The values of `share.auto.offset.reset`.

/// The name of the config that [`OffsetReset`] parses.
pub const OFFSET_RESET: &str = "share.auto.offset.reset";

/// Where a share-partition without stored state starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// This many milliseconds before the first fetch (KIP-1106).
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses a value of [`OFFSET_RESET`].
    pub fn parse(value: &str) -> Option<Self> {
        match value.trim().to_ascii_lowercase().as_str() {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            other => iso_duration_ms(other.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses an ISO 8601 duration of the form `PnDTnHnMn.nS`, in lower case.
fn iso_duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('p').filter(|rest| !rest.is_empty() && !rest.ends_with('t'))?;
    let (date, time) = text.split_once('t').unwrap_or((text, ""));
    let sum = |mut rest: &str, units: &[(char, f64)]| {
        let mut total = 0.0;
        for &(unit, unit_ms) in units {
            let Some((number, after)) = rest.split_once(unit) else { continue };
            let is_plain = number.chars().all(|c| c.is_ascii_digit() || (c == '.' && unit == 's'));
            total += number.parse::<f64>().ok().filter(|_| is_plain)? * unit_ms;
            rest = after;
        }
        rest.is_empty().then_some(total)
    };
    let days = sum(date, &[('d', 86_400_000.0)])?;
    Some((days + sum(time, &[('h', 3_600_000.0), ('m', 60_000.0), ('s', 1_000.0)])?).round() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_durations_are_iso_8601() {
        let parse = |duration: &str| OffsetReset::parse(&format!("by_duration:{duration}"));
        for (duration, ms) in [("P2D", 172_800_000), ("PT1H30M", 5_400_000), ("p1dt0.25s", 86_400_250)] {
            assert_eq!(parse(duration), Some(OffsetReset::ByDuration(ms)), "{duration}");
        }
        for duration in ["", "P", "PT", "P1H", "PT-1S", "PT1S1M", "PT1.5H", "PT1e3S", "1h"] {
            assert_eq!(parse(duration), None, "{duration}");
        }
    }
}
