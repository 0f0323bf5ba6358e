//! Restores a topic from tiered storage, under the topic id that was reserved for it.
//!
//! A partition's *pointer* describes the part of its log that is in the bucket. The topic and its
//! pointers are created together, so that no leader starts without them. The reservation is part of
//! the *claim*, the cluster's record of owning the bucket.

use super::{LAST_EPOCH_MAX, check_range, invalid, writable_claim};
use crate::controller::tiering_control::command::RestoredTopic;
use crate::controller::topic_control::TopicControl;
use crate::controller::{Batch, ControllerError, NewTopic};
use crate::ids::{LeaderEpoch, TopicIdPartition};
use crate::image::tiering_configs::REMOTE_STORAGE_ENABLE;
use crate::record::mirror::limits::{EPOCH_RANGES_MAX, RESERVED_RANGES_MAX};
use crate::record::mirror::{EpochRange, MirrorHistory, MirrorRecord};
use crate::record::tiering::{BucketClaim, TieringRecord};
use crate::record::{Cause, FeatureLevel, MetadataRecord};

pub(super) fn apply(
    mut topics: TopicControl<'_>,
    batch: &mut Batch,
    topic: RestoredTopic,
) -> Result<(), ControllerError> {
    let RestoredTopic { id: topic_id, name, replication_factor, mut configs, partitions } = topic;
    let image = batch.image().clone();
    if image.topics.id_of(&name) == Some(topic_id) {
        return Ok(());
    }
    let claim = writable_claim(&image)?;
    if claim.reserved_topic != Some(topic_id) {
        return Err(invalid("a later topic restore has superseded this one: repeat it once that has finished"));
    }
    configs.insert(REMOTE_STORAGE_ENABLE.to_owned(), "true".to_owned());
    let topic = NewTopic {
        name,
        partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
        replication_factor,
        configs: configs.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        ..NewTopic::default()
    };
    let budget = topics.config.partitions_per_request_max;
    let mut plan = topics.plan(&image, &batch.names, &topic, budget)?;
    let unreserved = BucketClaim { reserved_topic: None, ..claim.clone() };
    let mut restored_state = vec![MetadataRecord::Tiering(TieringRecord::Claim(unreserved))];
    for ((partition, source), registration) in (0..).zip(partitions).zip(&mut plan.partitions) {
        let id = TopicIdPartition { topic_id, partition };
        if let Some(pointer) = source.pointer {
            check_range(&pointer)?;
            registration.leader_epoch = registration.leader_epoch.max(pointer.last_epoch.next());
            restored_state.push(MetadataRecord::Tiering(TieringRecord::Pointer { id, pointer }));
        }
        if let Some(source) = source.mirror_history {
            registration.leader_epoch = registration.leader_epoch.max(last_epoch(&source)?.next());
            let mut history = closed(&source, registration.leader_epoch);
            if image.features.is_finalized(FeatureLevel::METADATA_8) {
                // The restored offsets of groups may have these epochs.
                let is_past = |range: &EpochRange| range.end.is_some_and(|end| end <= registration.leader_epoch);
                let reserved = source.reserved_epochs.into_iter().filter(is_past);
                history.reserved_epochs = reserved.take(RESERVED_RANGES_MAX).collect();
            }
            restored_state.push(MirrorRecord::History { id, history }.into());
        }
    }
    let mut records = plan.into_records(&topic.name, topic_id);
    records.extend(restored_state);
    batch.push(Cause::TieringChanged, records)?;
    tracing::info!(topic = %topic.name, id = %topic_id, "topic restored from the bucket");
    Ok(())
}

fn last_epoch(history: &MirrorHistory) -> Result<LeaderEpoch, ControllerError> {
    let epochs = history.mirrored_epochs.iter().map(|range| range.end.unwrap_or(range.first));
    let last = epochs.max().unwrap_or(LeaderEpoch::NONE);
    if last > LAST_EPOCH_MAX || history.mirrored_epochs.len() > EPOCH_RANGES_MAX {
        return Err(invalid("the mirror history is out of range"));
    }
    Ok(last)
}

/// The mirror history, with its open range of mirrored leader epochs ended. The new topic belongs
/// to no mirror, but its batches still carry another cluster's producer ids.
fn closed(source: &MirrorHistory, first_writable: LeaderEpoch) -> MirrorHistory {
    let close = |range: &EpochRange| EpochRange { first: range.first, end: range.end.or(Some(first_writable)) };
    MirrorHistory { mirrored_epochs: source.mirrored_epochs.iter().map(close).collect(), ..MirrorHistory::default() }
}
