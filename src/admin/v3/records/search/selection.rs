//! Selects the topics and partitions of a record search.
//!
//! A *pattern* is a topic name in which `*` stands for any characters. Patterns are expanded for
//! the first page only. Later pages take their topics from the cursor, which a client can forge, so
//! each page checks the right to read them again.

use super::super::partitions::{PARTITIONS_MAX, validate};
use super::cursor::TopicCursor;
use crate::v3::scope::Scope;
use crate::{Problem, named};
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::TopicImage;
use rookery_raft::record::AclOperation::Read;
use rookery_security::acl::Action;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PATTERNS_MAX: usize = 100;
/// With [`PARTITIONS_MAX`], this keeps a cursor within the size of a request body.
const TOPICS_MAX: usize = 1000;

/// The topic of the path, or else those of `cursors`, or else those that match `patterns`.
pub fn topics(
    scope: &Scope,
    patterns: Option<&[String]>,
    cursors: Option<&[TopicCursor]>,
) -> Result<Vec<Arc<TopicImage>>, Problem> {
    if scope.has("topic_name") {
        return match patterns {
            Some(_) => Err(Problem::bad_request("topics: the path already names the topic")),
            None => Ok(vec![scope.topic()?.clone()]),
        };
    }
    let Some(cursors) = cursors else { return matching(scope, patterns.unwrap_or_default()) };
    named::in_range("the number of topics in the cursor", cursors.len(), 1..=TOPICS_MAX)?;
    let readable = |cursor: &TopicCursor| {
        scope.image.topics.by_id(cursor.topic_id).filter(|topic| may_read(scope, topic)).cloned()
    };
    let gone = || Problem::conflict("cursor: one of its topics was deleted, or you may not read it");
    cursors.iter().map(|cursor| readable(cursor).ok_or_else(gone)).collect()
}

/// The `requested` partitions of each topic, by default all.
pub fn partitions(topics: &[Arc<TopicImage>], requested: Option<&[i32]>) -> Result<BTreeSet<TopicPartition>, Problem> {
    let mut ids = BTreeSet::new();
    for topic in topics {
        let numbers = requested.map_or_else(|| (0..).take(topic.partitions.len()).collect(), <[i32]>::to_vec);
        let id = |partition| TopicPartition { topic: topic.name.clone(), partition };
        ids.extend(validate(topic, &numbers)?.into_iter().map(id));
        if ids.len() > PARTITIONS_MAX {
            return Err(Problem::bad_request(format!("topics: together they exceed {PARTITIONS_MAX} partitions")));
        }
    }
    Ok(ids)
}

fn may_read(scope: &Scope, topic: &TopicImage) -> bool {
    scope.caller.may(Action::topic(Read, &topic.name))
}

/// Fails unless every pattern selects a topic, so that a typing error is not an empty result.
fn matching(scope: &Scope, patterns: &[String]) -> Result<Vec<Arc<TopicImage>>, Problem> {
    named::in_range("the number of topics", patterns.len(), 1..=PATTERNS_MAX)?;
    let mut topics = BTreeMap::new();
    for pattern in patterns {
        if !is_legal_topic_name(&pattern.replace('*', "x")) {
            return Err(Problem::bad_request(format!(
                "topics: `{pattern:.250}` is not a topic name, nor one with * for any characters"
            )));
        }
        let found: Vec<_> = match pattern.split_once('*') {
            Some((prefix, _)) => {
                let range = scope.image.topics.iter_by_name_from(prefix);
                let range = range.take_while(|topic| topic.name.starts_with(prefix));
                let selected = range.filter(|topic| matches(pattern, &topic.name) && may_read(scope, topic));
                selected.take(TOPICS_MAX + 1).collect()
            }
            None => {
                scope.caller.authorize(Action::topic(Read, pattern))?;
                vec![named::topic(&scope.image, pattern)?]
            }
        };
        if found.is_empty() {
            return Err(Problem::unknown_partition(format!("no topic that you may read matches `{pattern}`")));
        }
        topics.extend(found.into_iter().map(|topic| (topic.name.clone(), topic.clone())));
        if topics.len() > TOPICS_MAX {
            return Err(Problem::bad_request(format!("topics: more than {TOPICS_MAX} topics match")));
        }
    }
    Ok(topics.into_values().collect())
}

/// A leading `*` does not match a leading `_`, which marks internal topics such as `_schemas`.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let inner = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let rest = inner.and_then(|inner| middle.split('*').try_fold(inner, |rest, piece| Some(rest.split_once(piece)?.1)));
    rest.is_some() && !(first.is_empty() && name.starts_with('_'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn a_pattern_matches_like_its_regular_expression() {
        let rng = &mut StdRng::seed_from_u64(0);
        let mut text = |letters: &[u8]| -> String {
            (0..rng.random_range(1..7)).map(|_| char::from(letters[rng.random_range(0..letters.len())])).collect()
        };
        for _ in 0..200 {
            let pattern = text(b"ab.**");
            let expression = regex::Regex::new(&format!("^{}$", pattern.replace('.', r"\.").replace('*', ".*")));
            let expression = expression.unwrap();
            for name in (0..50).map(|_| text(b"ab.")) {
                assert_eq!(matches(&pattern, &name), expression.is_match(&name), "{pattern} {name}");
            }
        }
        assert!(!matches("*", "_schemas") && matches("_*", "_schemas"));
    }
}
