//! What fixtures hold from `metadata.version` 7 on: offsets with their own retention time, whose
//! stored value ends with a topic id.
//!
//! A fixture is a data directory of a release, which every later release must open.

use super::contents::{TOPIC, group_offset};
use crate::harness::{Cluster, call};
use crate::released::committed_offset;
use rookery_protocol::messages::OffsetCommitRequest;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};

pub const METADATA_VERSION: i16 = 7;

pub fn write(cluster: &Cluster, run: i64) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: group_offset(run), ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: format!("retained-{run}").into(),
        generation_id_or_member_epoch: -1,
        retention_time_ms: 86_400_000,
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let commit = || call(cluster.nodes[0].kafka, 4, &request).topics[0].partitions[0].error_code;
    cluster.until("the offset is committed", || (commit() == 0).then_some(()));
}

pub fn check(cluster: &Cluster, run: i64) {
    assert_eq!(committed_offset(cluster, &format!("retained-{run}")), group_offset(run));
}
