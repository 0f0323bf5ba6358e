//! The memory that each topic holds, over all of its subjects and contexts.
//!
//! A topic holds its versions, configs and modes, the ids that it has hard-deleted, and the
//! contexts in which it has any of those. What is shared counts for each user, so no deletion moves
//! memory to another topic, and the sum can exceed the size of the state.

use super::ids::CONTEXT_BYTES;
use super::{Digest, ENTRY_BYTES, digest};
use crate::subject::{DEFAULT_CONTEXT, Subject};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A topic, as the digest of its name. The records of hard-deleted ids store it, and must stay
/// small whatever the name is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TopicKey(Digest);

impl TopicKey {
    pub fn of(subject: &Subject) -> Self {
        Self(digest(subject.topic().as_bytes()))
    }
}

#[derive(Default)]
pub(crate) struct Holdings {
    topics: BTreeMap<TopicKey, usize>,
    /// The bytes of a topic in each context other than the default one.
    contexts: BTreeMap<(TopicKey, Digest), usize>,
}

/// Adds to or subtracts from the total of `key`. Returns whether its entry was created or removed.
fn adjust<K: Ord>(totals: &mut BTreeMap<K, usize>, key: K, bytes: usize, is_added: bool) -> bool {
    let before = totals.remove(&key).unwrap_or_default();
    let after = if is_added { before + bytes } else { before - bytes };
    totals.extend((after > 0).then_some((key, after)));
    (before == 0) != (after == 0)
}

impl Holdings {
    pub fn of_topic(&self, subject: &Subject) -> usize {
        self.topics.get(&TopicKey::of(subject)).copied().unwrap_or_default()
    }

    pub(super) fn account(&mut self, subject: &Subject, bytes: usize, is_added: bool) {
        self.account_in(subject.context(), TopicKey::of(subject), bytes, is_added);
    }

    pub(super) fn account_in(&mut self, context: &str, topic: TopicKey, mut bytes: usize, is_added: bool) {
        if context != DEFAULT_CONTEXT
            && adjust(&mut self.contexts, (topic, digest(context.as_bytes())), bytes, is_added)
        {
            bytes += CONTEXT_BYTES + ENTRY_BYTES + 2 * context.len();
        }
        adjust(&mut self.topics, topic, bytes, is_added);
    }
}
