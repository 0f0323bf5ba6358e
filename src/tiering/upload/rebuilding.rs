//! Finds another manifest (see `adopt`) for a replica that is elected leader, but cannot rebuild
//! its log from the bucket because the pointer's manifest is gone. That follows the restore of old
//! backups in which the metadata is newer than the log.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket.
//!
//! The new pointer has the end of the old one. Until then, health reports the failing rebuild.

use super::Uploader;
use super::adopt::Adoption;
use super::survey::Survey;
use crate::error::TieringError;
use futures_util::future::join_all;
use rookery_base::backoff::Backoff;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::PointerCommit;
use rookery_remote::intact;
use rookery_remote::manifest::Manifest;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
const CONCURRENT_PARTITIONS: usize = 32;

/// Keeps trying to replace the pointer of each failing rebuild. Never returns.
pub async fn run(uploader: &Uploader) {
    let mut backoff = BACKOFF;
    loop {
        backoff.wait().await;
        let mut failing = uploader.replicas.rebuilding();
        failing.retain(|(_, error)| error.is_some() && uploader.may_write());
        for chunk in failing.chunks(CONCURRENT_PARTITIONS) {
            let attempts: Vec<_> = chunk.iter().map(|(id, _)| replace_pointer(uploader, *id)).collect();
            for (result, (id, _)) in join_all(attempts).await.into_iter().zip(chunk) {
                if let Err(error) = result {
                    tracing::warn!(partition = %id, %error, "cannot find a manifest to rebuild the log from");
                }
            }
        }
        if failing.is_empty() {
            backoff.reset();
        }
    }
}

async fn replace_pointer(uploader: &Uploader, id: TopicIdPartition) -> Result<(), TieringError> {
    let bucket = &uploader.transfer.bucket;
    let image = uploader.image();
    let Some(replica) = uploader.replicas.partition(id) else { return Ok(()) };
    let Some(old) = image.remote_pointer(id).copied().filter(|old| old.log_start < old.end) else { return Ok(()) };
    let (_, leader_epoch) = replica.role();
    if intact(Manifest::read(bucket, id, old.manifest).await)?.is_some() {
        return Ok(());
    }
    let log = replica.log();
    let survey = Survey {
        pointer: Some(old),
        generation: image.next_generation(id),
        log_start: old.log_start,
        local_start: log.local_start(),
        log_end: log.offsets().log_end,
        compacted: image.topics.by_id(id.topic_id).is_some_and(|topic| image.is_compacted(&topic.name)),
        ..Survey::default()
    };
    let adoption = Adoption::begin(&uploader.transfer, &log, survey).await?;
    let choice = adoption.choose(old.end).await?;
    if !uploader.may_write() {
        return Ok(());
    }
    let pointer = adoption.apply(choice).await?.write(bucket, adoption.generation()).await?;
    let previous = Some(old.manifest);
    let commit = PointerCommit { partition: id, leader_epoch, read_at: image.offset, previous, pointer };
    uploader.committer.commit(commit).await
}
