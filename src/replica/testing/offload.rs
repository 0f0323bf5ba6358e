//! Moves records to an in-memory bucket, for the tests of readers.

use super::{Log, P};
use crate::ReplicaManager;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::ids::MetadataOffset;
use rookery_raft::record::{ConfigResource, ConfigResourceType, MetadataRecord};
use rookery_raft::tiering::TieringRecord;
use rookery_remote::manifest::Manifest;
use rookery_remote::testing::FaultyBucket;
use rookery_remote::{RemoteLogs, segment};
use std::sync::Arc;

/// Uploads [`P`] of topic `t` up to `end`, and deletes its local records below `local_start`.
pub async fn offload(manager: &ReplicaManager, metadata: &mut Log, local_start: i64, end: i64) -> FaultyBucket {
    let faults = FaultyBucket::new(0);
    let bucket = faults.bucket();
    manager.set_remote(Arc::new(RemoteLogs::new(bucket.clone(), rookery_base::memory::Pool::new("test", 64 << 20))));
    let resource = ConfigResource { kind: ConfigResourceType::Topic, name: "t".into() };
    let enable = MetadataRecord::Config { resource, name: "remote.storage.enable".into(), value: Some("true".into()) };
    metadata.append_and_publish(manager, &[enable]);

    let log = manager.partition(P).unwrap().log();
    let range = log.export(0, end, 1 << 20, None).unwrap().unwrap();
    let mut manifest = Manifest::new(P, 0);
    manifest.append(segment::write(&bucket, P, 100, range, Vec::new()).await.unwrap()).unwrap();
    let pointer = manifest.write(&bucket, 100).await.unwrap();
    assert_eq!(pointer.end, end);

    let mut delta = MetadataDelta::new(metadata.0.clone());
    delta
        .replay(
            MetadataOffset(metadata.0.offset.0 + 1),
            &MetadataRecord::Tiering(TieringRecord::Pointer { id: P, pointer }),
        )
        .unwrap();
    metadata.0 = Arc::new(delta.apply());
    manager.on_metadata_update(&delta, &metadata.0);
    log.advance_local_start(local_start, Default::default()).unwrap();
    faults
}
