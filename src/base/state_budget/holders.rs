//! Names the application that holds a piece of state, and ranks applications by what they hold.
//!
//! Stored state does not record which client created it. The name therefore comes from the state's
//! own id, and is the same after a restart and on every broker.

use super::{map_entry_bytes, shared_text_bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Ids that agree in this many bytes have the same holder.
const ID_BYTES_MAX: usize = 200;

/// An application, as far as names reveal it: a topic, a queue, or a family of generated ids.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder(Arc<str>);

impl Holder {
    /// The holder with exactly this name, such as a topic.
    pub fn named(name: &str) -> Self {
        Self(name.into())
    }

    /// The family of a group id or transactional id. A `*` replaces each run of numbers, and all
    /// that follows the first random word: `sink-0-123` belongs to `sink-*`.
    pub fn of_id(id: &str) -> Self {
        let id = &id[..id.floor_char_boundary(ID_BYTES_MAX)];
        let is_separator = |c: char| !c.is_alphanumeric();
        let mut name = String::with_capacity(id.len());
        // The length of `name` up to its last `*`, unless a word has followed.
        let mut wildcard_end = None;
        for part in id.split_inclusive(is_separator) {
            let word = part.trim_end_matches(is_separator);
            let is_random = is_random(word);
            let stem = if is_random { "" } else { without_counter(word) };
            if stem == word {
                name.push_str(part);
                wildcard_end = wildcard_end.filter(|_| word.is_empty());
                continue;
            }
            match wildcard_end.filter(|_| stem.is_empty()) {
                Some(end) => name.truncate(end),
                None => name.extend([stem, "*"]),
            }
            if is_random {
                break;
            }
            wildcard_end = Some(name.len());
            name.push_str(&part[word.len()..]);
        }
        Self(name.into())
    }

    /// The memory of this holder's entries in one account and in the ranking.
    pub(super) fn tracking_bytes(&self) -> usize {
        shared_text_bytes(&self.0) + 3 * map_entry_bytes::<Self, usize>()
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Whether a word looks like a timestamp, a hash or the start of a UUID.
fn is_random(word: &str) -> bool {
    let digit_runs = word.split(|c: char| !c.is_ascii_digit()).filter(|run| !run.is_empty()).count();
    word.len() >= 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit()) || word.len() >= 6 && digit_runs >= 2
}

/// Removes the number at a word's end. One or two digits after letters are a name, as in `s3`.
fn without_counter(word: &str) -> &str {
    let stem = word.trim_end_matches(|c: char| c.is_ascii_digit());
    if stem.is_empty() || word.len() - stem.len() > 2 { stem } else { word }
}

/// The bytes of each holder that has any.
#[derive(Debug, Default)]
pub(super) struct Holdings(BTreeMap<Holder, usize>);

impl Holdings {
    pub(super) fn of(&self, holder: &Holder) -> usize {
        self.0.get(holder).copied().unwrap_or(0)
    }

    /// Replaces `old` of the holder's bytes by `new`. Returns its total before and after.
    pub(super) fn replace(&mut self, holder: &Holder, old: usize, new: usize) -> (usize, usize) {
        let before = self.of(holder);
        debug_assert!(old <= before, "{holder} releases {old} of {before} bytes");
        let after = before.saturating_sub(old) + new;
        if after == 0 {
            self.0.remove(holder);
        } else {
            self.0.insert(holder.clone(), after);
        }
        (before, after)
    }

    pub(super) fn pop(&mut self) -> Option<(Holder, usize)> {
        self.0.pop_first()
    }
}

/// The bytes of each holder, or any other amount such as its sessions, ordered by size.
#[derive(Debug, Default)]
pub struct Ranking {
    holdings: Holdings,
    by_bytes: BTreeSet<(usize, Holder)>,
}

impl Ranking {
    pub fn of(&self, holder: &Holder) -> usize {
        self.holdings.of(holder)
    }

    pub fn replace(&mut self, holder: &Holder, old: usize, new: usize) {
        let (before, after) = self.holdings.replace(holder, old, new);
        // Keeps the stored name, which `holdings` shares.
        let ranked = self.by_bytes.take(&(before, holder.clone()));
        if after > 0 {
            self.by_bytes.insert((after, ranked.map_or_else(|| holder.clone(), |(_, holder)| holder)));
        }
    }

    pub(super) fn largest_bytes(&self) -> usize {
        self.by_bytes.last().map_or(0, |(bytes, _)| *bytes)
    }

    pub fn heaviest(&self, count: usize) -> Vec<(Holder, usize)> {
        self.by_bytes.iter().rev().take(count).map(|(bytes, holder)| (holder.clone(), *bytes)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_ids_share_a_holder_and_chosen_names_do_not() {
        for (id, holder) in [
            ("sink-0-123", "sink-*"),
            ("sink-99-1767225600000", "sink-*"),
            ("console-consumer-48211", "console-consumer-*"),
            ("app-0f8fad5b-d9cb-469f-a165-70867728950e-1", "app-*"),
            ("app-12345678-d9cb-469f-a165-70867728950e-1", "app-*"),
            ("web-7d9w8b6z5-xkqwz", "web-*"),
            ("job--17", "job--*"),
            ("test12345", "test*"),
            ("prod-1-orders-7", "prod-*-orders-*"),
            ("prod-1-billing", "prod-*-billing"),
            ("team2.s3-k8s", "team2.s3-k8s"),
            ("Zürich→7", "Zürich→*"),
            ("", ""),
        ] {
            assert_eq!(Holder::of_id(id).to_string(), holder, "{id}");
        }
        assert!(Holder::of_id(&"→".repeat(10_000)).0.len() <= ID_BYTES_MAX);
    }
}
