//! Looks up the topics and partitions that a request names, with errors that name what is missing.
//! Also checks numbers in paths and the length of lists.

use super::Problem;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::{BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage};
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The default number of items in one response.
pub const LIMIT: usize = 1_000;
const LIMIT_MAX: usize = 10_000;

/// Parses a numeric path parameter. `what` names it in the error.
pub fn number(what: &str, text: &str) -> Result<i32, Problem> {
    text.parse().map_err(|_| Problem::bad_request(format!("{what} must be a number, not `{text}`")))
}

/// A number that must lie in `range`.
pub fn in_range<T: PartialOrd + Display>(field: &str, value: T, range: RangeInclusive<T>) -> Result<T, Problem> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(Problem::bad_request(format!("{field} must be from {} to {}, not {value}", range.start(), range.end())))
}

/// A group id that fits Kafka's strings.
pub fn group_id(id: &str) -> Result<&str, Problem> {
    if id.is_empty() || i16::try_from(id.len()).is_err() {
        let detail = format!("a group id must have from 1 to {} bytes", i16::MAX);
        return Err(Problem::bad_request(detail).kafka(ErrorCode::InvalidGroupId));
    }
    Ok(id)
}

/// The registered broker with that id.
pub fn broker<'i>(image: &'i MetadataImage, id: &str) -> Result<&'i BrokerRegistration, Problem> {
    let found = image.cluster.broker(NodeId(number("broker", id)?));
    let unknown = || Problem::not_found(format!("broker {id} is not registered"));
    found.map(AsRef::as_ref).ok_or_else(|| unknown().kafka(ErrorCode::BrokerIdNotRegistered))
}

/// The topic with that name.
pub fn topic<'i>(image: &'i MetadataImage, name: &str) -> Result<&'i Arc<TopicImage>, Problem> {
    let found = image.topics.by_name(name);
    found.ok_or_else(|| Problem::unknown_partition(format!("there is no topic `{name}`")))
}

/// Parses `id` and checks that it is the current id of the topic `name`.
pub fn topic_id(image: &MetadataImage, name: &str, id: &str) -> Result<TopicId, Problem> {
    let id: TopicId = id.parse().map_err(|_| Problem::bad_request("topic_id is not a valid topic id"))?;
    if topic(image, name)?.id == id {
        return Ok(id);
    }
    let detail = format!("topic `{name}` does not have the id {id}: it may have been deleted and created again");
    Err(Problem::unknown_partition(detail).kafka(ErrorCode::UnknownTopicId))
}

/// The partition of `topic` with that number.
pub fn partition(topic: &TopicImage, number: i32) -> Result<&Arc<PartitionRegistration>, Problem> {
    topic.partition(number).ok_or_else(|| {
        let count = topic.partitions.len();
        Problem::unknown_partition(format!(
            "partition: topic `{}` has no partition {number} (partition count: {count})",
            topic.name
        ))
    })
}

/// `limit`, from 1 to 10000; 1000 by default.
pub fn limit(requested: Option<usize>) -> Result<usize, Problem> {
    match requested.unwrap_or(LIMIT) {
        limit @ 1..=LIMIT_MAX => Ok(limit),
        limit => Err(Problem::bad_request(format!("limit must be from 1 to {LIMIT_MAX}, not {limit}"))),
    }
}
