use super::{Record, Violation};
use std::ops::Range;

/// A log holds a prefix of the values that an idempotent producer has sent and not abandoned, in
/// the order they were sent.
pub fn in_order(sent: Range<u64>, log: &[Record]) -> Result<(), Violation> {
    let held: Vec<u64> = log.iter().map(|(.., value)| *value).filter(|value| sent.contains(value)).collect();
    match held.iter().copied().eq(sent.clone().take(held.len())) {
        true => Ok(()),
        false => Err(Violation::new("in_order", format!("of {sent:?} the log holds {held:?}"))),
    }
}
