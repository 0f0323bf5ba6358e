//! Parses a position in a partition, for all commands that take one.

use super::record_json::parse_timestamp;
use anyhow::{Context, Result, bail};
use rookery_api::parse_rfc3339;
use rookery_client::offset_reset::ResetTarget;
use rookery_client::{EARLIEST, LATEST, now_ms};
use rookery_raft::image::config_def::units;
use std::time::Duration;

/// An absolute position, as opposed to a shift of the current offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Offset(i64),
    /// Milliseconds since 1970, [`EARLIEST`] or [`LATEST`].
    Time(i64),
}

/// Parses an end of the log, an offset, a time or an age. A number with a sign is a shift, never an
/// offset. The other names of the ends are those of kcat and rpk.
pub fn parse(text: &str) -> Result<ResetTarget> {
    if let Some(time) = text.strip_prefix('@') {
        return parse_timestamp(time).map(ResetTarget::Time);
    }
    let ago = |age: Duration| (now_ms() - age.as_millis().try_into().unwrap_or(i64::MAX)).max(0);
    let time = || parse_rfc3339(text).filter(|time| *time >= 0).or_else(|| units::duration(text).map(ago));
    let target = match text {
        "earliest" | "beginning" | "start" => Some(ResetTarget::Time(EARLIEST)),
        "latest" | "end" => Some(ResetTarget::Time(LATEST)),
        _ if text.starts_with(['+', '-']) => text.parse().ok().map(ResetTarget::Shift),
        _ => text.parse().ok().map(ResetTarget::Offset).or_else(|| time().map(ResetTarget::Time)),
    };
    target.context("expected earliest, latest, an offset, a time such as 2026-03-01T14:00:00Z, or an age such as 15m")
}

/// Like `parse`, for a command that has no offset to shift.
pub fn place(text: &str) -> Result<Place> {
    match parse(text)? {
        ResetTarget::Offset(offset) => Ok(Place::Offset(offset)),
        ResetTarget::Time(time) => Ok(Place::Time(time)),
        ResetTarget::Shift(_) => bail!("only `rookery group reset` shifts an offset: leave out the sign"),
    }
}

#[cfg(test)]
mod tests {
    use super::ResetTarget::{Offset, Shift, Time};
    use super::*;

    #[test]
    fn a_sign_never_gives_an_offset_or_a_time() {
        let parsed = ["earliest", "17", "+1", "-100", "@1000", "1970-01-01T00:00:01Z"].map(|text| parse(text).unwrap());
        assert_eq!(parsed, [Time(EARLIEST), Offset(17), Shift(1), Shift(-100), Time(1000), Time(1000)]);
        for text in ["", "yesterday", "+15m", "-15m", "@-1", "1969-12-31T23:59:59.999Z"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(place("+1").is_err());
    }
}
