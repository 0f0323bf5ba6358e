//! Lists the topics of a mirror's source, and finds those that have grown, or were deleted or
//! recreated since they were copied.

use crate::coordinator::{LocalTopic, names_of};
use crate::error::MirrorError;
use crate::remote::Remote;
use futures_util::future::join_all;
use rookery_client::{ClientError, check};
use rookery_coordinator::group::mirrored::Selection;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use rookery_protocol::messages::{MetadataRequest, MetadataResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use uuid::Uuid;

/// One broker's view, which may be stale. A full listing omits topics without Describe permission.
pub struct Listing {
    pub brokers: BTreeSet<i32>,
    pub topics: BTreeMap<String, MetadataResponseTopic>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    Same,
    /// With the source's partition count.
    Grown(i32),
    Missing,
    /// It has another id, or fewer partitions.
    Recreated,
    Hidden,
    Unknown(MirrorError),
}

impl fmt::Display for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Same => f.write_str("the source has the topic"),
            Self::Grown(count) => write!(f, "the source's topic has grown to {count} partitions"),
            Self::Missing => f.write_str("the source no longer has the topic"),
            Self::Recreated => f.write_str("the source's topic was deleted and recreated"),
            Self::Hidden => f.write_str(
                "TOPIC_AUTHORIZATION_FAILED: allow the mirror's user Read and DescribeConfigs on the source's topic",
            ),
            Self::Unknown(error) => write!(f, "cannot describe the source's topic: {error}"),
        }
    }
}

impl From<MetadataResponse> for Listing {
    fn from(response: MetadataResponse) -> Self {
        let named = response.topics.into_iter().filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic)));
        Self { brokers: response.brokers.iter().map(|broker| broker.node_id).collect(), topics: named.collect() }
    }
}

impl Listing {
    pub async fn read(source: &Remote, names: Option<&[String]>) -> Result<Self, MirrorError> {
        Self::checked(source.metadata(names).await?)
    }

    /// Converts the response. Fails for a Kafka broker that has no metadata yet, which lists
    /// neither brokers nor topics.
    fn checked(response: MetadataResponse) -> Result<Self, MirrorError> {
        check(response.error_code, None)?;
        if response.brokers.is_empty() {
            return Err(MirrorError::Unavailable("a source broker is still starting".to_owned()));
        }
        Ok(response.into())
    }

    pub fn selected(&self, selection: &Selection) -> Vec<String> {
        let selected = self.topics.iter().filter(|(name, topic)| !topic.is_internal && selection.topic(name));
        selected.map(|(name, _)| name.clone()).collect()
    }

    pub fn presence(&self, local: &LocalTopic) -> Presence {
        presence(self.topics.get(&local.name), local.mirrored.source_topic_id, local.image.partitions.len())
    }

    /// Requests the topics by name from every broker, and returns one result for each topic.
    pub async fn confirm(&self, source: &Remote, topics: &[LocalTopic]) -> Vec<Presence> {
        if topics.is_empty() {
            return Vec::new();
        }
        let request = metadata_request(&names_of(topics));
        let requests: Vec<_> = self.brokers.iter().map(|id| source.node(*id, &request, i16::MAX)).collect();
        let responses = join_all(requests).await;
        let views: Vec<_> = responses.into_iter().map(|response| Self::checked(response?)).collect();
        let of_topic = |topic: &LocalTopic| {
            let each = views.iter().map(|view| match view {
                Ok(view) if view.brokers == self.brokers => view.presence(topic),
                Ok(_) => disagreement(),
                Err(error) => Presence::Unknown(error.clone()),
            });
            unanimous(&each.collect::<Vec<_>>())
        };
        topics.iter().map(of_topic).collect()
    }
}

pub fn metadata_request(names: &[String]) -> MetadataRequest {
    let topics = names.iter().map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    MetadataRequest { topics: Some(topics.collect()), allow_auto_topic_creation: false, ..Default::default() }
}

pub fn topic_id(topic: &MetadataResponseTopic) -> Option<Uuid> {
    (!topic.topic_id.is_nil()).then_some(topic.topic_id)
}

pub fn partition_count(topic: &MetadataResponseTopic) -> Result<i32, MirrorError> {
    check(topic.error_code, None)?;
    let count = i32::try_from(topic.partitions.len()).ok().filter(|count| *count > 0);
    count.ok_or_else(|| ClientError::omitted("the topic's partitions").into())
}

fn presence(source: Option<&MetadataResponseTopic>, pinned_id: Option<Uuid>, partitions: usize) -> Presence {
    let Some(source) = source else { return Presence::Missing };
    let has_other_id = pinned_id.zip(topic_id(source)).is_some_and(|(pinned, id)| pinned != id);
    match partition_count(source) {
        Ok(_) if has_other_id || source.partitions.len() < partitions => Presence::Recreated,
        Ok(count) if source.partitions.len() > partitions => Presence::Grown(count),
        Ok(_) => Presence::Same,
        Err(error) => match error.kafka() {
            Some(ErrorCode::UnknownTopicOrPartition) => Presence::Missing,
            Some(ErrorCode::TopicAuthorizationFailed) => Presence::Hidden,
            _ => Presence::Unknown(error),
        },
    }
}

/// Combines the brokers' views of a topic. It is gone only if every broker reports that.
fn unanimous(views: &[Presence]) -> Presence {
    let present = views.iter().find(|view| matches!(view, Presence::Same | Presence::Grown(_)));
    let unclear = views.iter().find(|view| matches!(view, Presence::Hidden | Presence::Unknown(_)));
    let agreed = views.first().filter(|first| views.iter().all(|view| view == *first));
    present.or(unclear).or(agreed).cloned().unwrap_or_else(disagreement)
}

fn disagreement() -> Presence {
    Presence::Unknown(MirrorError::Unavailable("the source's brokers have different metadata".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::Presence::*;
    use super::*;

    #[test]
    fn a_topic_is_identified_by_its_id_or_else_by_its_partition_count() {
        let check = |id, partitions, error: ErrorCode| {
            let topic = MetadataResponseTopic {
                error_code: error.code(),
                topic_id: Uuid::from_u128(id),
                partitions: vec![Default::default(); partitions],
                ..Default::default()
            };
            presence(Some(&topic), Some(Uuid::from_u128(7)), 2)
        };
        assert_eq!(check(7, 3, ErrorCode::None), Grown(3));
        assert_eq!(check(8, 3, ErrorCode::None), Recreated);
        assert_eq!(check(0, 2, ErrorCode::None), Same);
        assert_eq!(check(0, 1, ErrorCode::None), Recreated);
        assert_eq!(check(0, 0, ErrorCode::TopicAuthorizationFailed), Hidden);
        assert!(matches!(check(0, 0, ErrorCode::LeaderNotAvailable), Unknown(_)));
    }

    #[test]
    fn one_stale_or_silent_broker_does_not_make_a_topic_deleted() {
        assert_eq!(unanimous(&[Missing, Missing]), Missing);
        assert_eq!(unanimous(&[Missing, Same]), Same);
        assert_eq!(unanimous(&[Missing, Hidden]), Hidden);
        assert_eq!(unanimous(&[Missing, disagreement()]), disagreement());
        assert_eq!(unanimous(&[]), disagreement());
    }
}
