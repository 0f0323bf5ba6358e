//! Lists the groups of all brokers, and decides whether the list is complete.
//!
//! Metadata omits dead brokers, so every listed broker can respond although groups are missing. A
//! list is complete only if each coordinator has responded, and none has changed meanwhile.

use super::{Group, GroupMap, ReadBudget};
use crate::error::MirrorError;
use crate::remote::Remote;
use futures_util::future::join_all;
use rookery_client::check;
use rookery_client::group_description::SHARE_PROTOCOL;
use rookery_coordinator::group::mirrored::Selection;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{ListGroupsRequest, MetadataResponse};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use std::collections::{BTreeMap, BTreeSet};

/// The leader and leader epoch of each partition of `__consumer_offsets`.
type Leaders = BTreeMap<i32, (i32, i32)>;

pub struct Listing {
    pub by_broker: BTreeMap<i32, GroupMap>,
    pub incomplete: Option<MirrorError>,
}

pub async fn list(remote: &Remote, selection: &Selection, budget: &ReadBudget) -> Result<Listing, MirrorError> {
    let topic = [GROUP_METADATA_TOPIC.to_owned()];
    let metadata = remote.metadata(Some(&topic)).await?;
    let before = leaders(remote, &metadata).await;
    let brokers: BTreeSet<i32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
    let requests: Vec<_> = brokers.iter().map(|broker| list_at(remote, *broker, selection, budget)).collect();
    let responses = join_all(requests).await;
    let after = leaders(remote, &remote.metadata(Some(&topic)).await?).await;

    let incomplete = before.and_then(|before| check_coordinators(&brokers, &before, &after?)).err();
    let mut listing = Listing { by_broker: BTreeMap::new(), incomplete };
    for (broker, response) in brokers.into_iter().zip(responses) {
        match response {
            Ok(groups) => {
                listing.by_broker.insert(broker, groups);
            }
            Err(error) => listing.incomplete = Some(error),
        }
    }
    Ok(listing)
}

async fn list_at(
    remote: &Remote,
    broker: i32,
    selection: &Selection,
    budget: &ReadBudget,
) -> Result<GroupMap, MirrorError> {
    let response = remote.node(broker, &ListGroupsRequest::default(), i16::MAX).await?;
    check(response.error_code, None)?;
    let mut groups = GroupMap::new();
    for listed in response.groups.into_iter().filter(|listed| selection.group(&listed.group_id)) {
        budget.charge(2 * size_of::<Group>() + listed.group_id.len())?;
        // The state is empty before version 4, and the type before version 5.
        let group = Group {
            is_share: listed.protocol_type == SHARE_PROTOCOL && !listed.group_type.eq_ignore_ascii_case("classic"),
            is_modern: !listed.group_type.is_empty() && !listed.group_type.eq_ignore_ascii_case("classic"),
            is_empty: listed.group_state.eq_ignore_ascii_case("empty"),
            ..Group::default()
        };
        groups.insert(listed.group_id.to_string(), group);
    }
    Ok(groups)
}

async fn leaders(remote: &Remote, metadata: &MetadataResponse) -> Result<Leaders, MirrorError> {
    let topic = metadata.topics.first().ok_or(ErrorCode::CoordinatorNotAvailable)?;
    match ErrorCode::from_code(topic.error_code) {
        Some(ErrorCode::UnknownTopicOrPartition) => Ok(Leaders::new()),
        Some(ErrorCode::TopicAuthorizationFailed) => probe_leaders(remote).await,
        _ => {
            check(topic.error_code, None)?;
            Ok(topic.partitions.iter().map(|p| (p.partition_index, (p.leader_id, p.leader_epoch))).collect())
        }
    }
}

/// Finds the coordinators of ids with consecutive hashes, which cover up to 94 partitions.
async fn probe_leaders(remote: &Remote) -> Result<Leaders, MirrorError> {
    let ids: Vec<String> = ('!'..='~').map(|last| format!("rookery-mirror-{last}")).collect();
    let mut found = Vec::new();
    // One id goes first, because the source logs each denial.
    for ids in [&ids[..1], &ids[1..]] {
        for coordinator in remote.coordinators(ids).await.into_values() {
            if coordinator.as_ref().is_err_and(|error| error.kafka() == Some(ErrorCode::GroupAuthorizationFailed)) {
                return possible_leaders(&remote.metadata(None).await?);
            }
            found.push((coordinator?, -1));
        }
    }
    Ok((0..).zip(found).collect())
}

/// Every broker, as a possible coordinator, for a user who cannot find the real ones. Fails if a
/// replica list reveals a dead broker.
fn possible_leaders(metadata: &MetadataResponse) -> Result<Leaders, MirrorError> {
    let online: Leaders = metadata.brokers.iter().map(|broker| (broker.node_id, (broker.node_id, -1))).collect();
    let mut replicas = metadata.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|p| &p.replica_nodes);
    let Some(id) = replicas.find(|id| !online.contains_key(*id)) else { return Ok(online) };
    Err(MirrorError::Unavailable(format!(
        "the source's broker {id} is offline and may have groups; start it, or allow the mirror's user Describe on \
         the topic {GROUP_METADATA_TOPIC}"
    )))
}

fn check_coordinators(brokers: &BTreeSet<i32>, before: &Leaders, after: &Leaders) -> Result<(), MirrorError> {
    let cause = if brokers.is_empty() || before.values().any(|(leader, _)| !brokers.contains(leader)) {
        "a group coordinator is offline"
    } else if before != after {
        "a group coordinator has moved"
    } else {
        return Ok(());
    };
    Err(MirrorError::Unavailable(cause.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_incomplete_if_a_coordinator_is_dead_or_has_moved() {
        let is_complete = |before, after| {
            let leaders = |second| Leaders::from([(0, (1, 0)), (1, second)]);
            check_coordinators(&BTreeSet::from([1, 2]), &leaders(before), &leaders(after)).is_ok()
        };
        assert!(is_complete((2, 0), (2, 0)));
        assert!(!is_complete((3, 0), (3, 0)));
        assert!(!is_complete((-1, 1), (-1, 1)));
        assert!(!is_complete((2, 0), (2, 2)));
    }
}
