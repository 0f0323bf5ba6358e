//! Checks the bucket before a whole tiered log is deleted or restarted.
//!
//! A replica can be in sync without the uploaded records. So an old log may have their last copy,
//! even if it matches its leader.

use crate::context::ReplicaContext;
use rookery_base::mutation::mutation;
use rookery_raft::tiering::RemotePointer;
use rookery_remote::RemoteError;
use rookery_remote::manifest::{Manifest, object_sizes};
use rookery_storage::PartitionLog;
use std::ops::Range;

#[derive(Debug, thiserror::Error)]
pub(super) enum UnconfirmedUpload {
    #[error("this log may have the last copy of {0} (docs/operate/tiering.md)")]
    Lost(String),
    #[error("the bucket does not confirm this log's records: {0}")]
    Remote(#[from] RemoteError),
}

/// The offsets of `log` that other replicas may have left to the bucket, if there are any.
pub(super) fn uploaded_offsets(context: &ReplicaContext, log: &PartitionLog) -> Option<(RemotePointer, Range<i64>)> {
    let image = context.image.load();
    let id = log.topic_id_partition();
    let pointer = *image.remote_pointer(id)?;
    let is_compacted = context.topic_configs.tiering(&image, id.topic_id)?.compacted;
    let offsets = log.local_start().max(pointer.log_start)..log.offsets().log_end.min(pointer.end);
    let applies = context.relies_on_bucket() && !is_compacted && !mutation!(TrustUploadedObjects);
    (applies && !offsets.is_empty()).then_some((pointer, offsets))
}

/// Fails unless the bucket still has the [`uploaded_offsets`] of `log`. Evidence: the partition's
/// folder lists each segment with these offsets at its full size.
pub(super) async fn confirm_uploaded(context: &ReplicaContext, log: &PartitionLog) -> Result<(), UnconfirmedUpload> {
    let Some((remote, (pointer, offsets))) = context.remote().zip(uploaded_offsets(context, log)) else {
        return Ok(());
    };
    let id = log.topic_id_partition();
    let bucket = remote.bucket();
    let manifest = Manifest::read(bucket, id, pointer.manifest).await?;
    let lost = manifest.lost(bucket, &object_sizes(bucket, id).await?).await?;
    match lost.iter().find(|entry| entry.start < offsets.end && offsets.start < entry.end) {
        Some(entry) => Err(UnconfirmedUpload::Lost(entry.describe_loss(id))),
        None => Ok(()),
    }
}
