//! OffsetDelete (key 47, KIP-496): deletes a group's committed offsets for partitions that it no
//! longer consumes.

use super::Handlers;
use super::context::RequestContext;
use super::groups::{code_of, shared};
use rookery_coordinator::group::OffsetDeleteRequest as Delete;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_delete::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use rookery_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use std::collections::HashMap;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let image = handlers.broker.image();
    // Unknown partitions fail individually. The coordinator is called even if no partition remains,
    // because it reports the errors of the group.
    let mut topics = Vec::new();
    for topic in &request.topics {
        if let Some(known) = image.topics.by_name(&topic.name) {
            let named = topic.partitions.iter().map(|p| p.partition_index);
            let partitions: Vec<i32> = named.filter(|partition| known.partition(*partition).is_some()).collect();
            if !partitions.is_empty() {
                topics.push((known.name.clone(), partitions));
            }
        }
    }
    let delete = Delete { group_id: shared(&request.group_id), topics };
    let outcomes = match handlers.groups.delete_offsets(delete).await {
        Ok(outcomes) => outcomes,
        Err(error) => return OffsetDeleteResponse { error_code: code_of(error), ..Default::default() },
    };
    let mut codes: HashMap<(&str, i32), i16> = HashMap::new();
    for (topic, partitions) in &outcomes {
        codes.extend(partitions.iter().map(|(partition, error)| ((&**topic, *partition), error.map_or(0, code_of))));
    }
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| OffsetDeleteResponsePartition {
            partition_index: requested.partition_index,
            error_code: codes
                .get(&(topic.name.as_str(), requested.partition_index))
                .copied()
                .unwrap_or(ErrorCode::UnknownTopicOrPartition.code()),
        });
        OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
    });
    OffsetDeleteResponse { topics: topics.collect(), ..Default::default() }
}
