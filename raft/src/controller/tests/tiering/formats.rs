//! Checks that the tiering records and their snapshot items keep their stored bytes.

use super::*;
use crate::controller::tests::pinned::{assert_frame, assert_snapshot_item};

#[test]
fn records_and_snapshots_keep_their_bytes() {
    let topic_id = TopicId(Uuid::from_bytes(*b"topic-----------"));
    let claim =
        BucketClaim { id: BUCKET, rehearsal: true, pending_groups: Some("p".into()), reserved_topic: Some(topic_id) };
    let manifest = ObjectId { generation: 2, unique: 3 };
    let pointer = RemotePointer {
        manifest,
        log_start: 4,
        end: 5,
        last_epoch: LeaderEpoch(6),
        bytes: 7,
        oldest_segment_ms: 8,
        max_timestamp: 9,
    };
    let cases: [(TieringRecord, &[u8]); 4] = [
        (TieringRecord::Claim(claim), b"\x81\xa5Claim\x94\xc4\x10bucket----------\xc3\xa1p\xc4\x10topic-----------"),
        (TieringRecord::Released(BUCKET), b"\x81\xa8Released\xc4\x10bucket----------"),
        (
            TieringRecord::Topic { id: topic_id, since: MetadataOffset(1) },
            b"\x81\xa5Topic\x92\xc4\x10topic-----------\x01",
        ),
        (
            TieringRecord::Pointer { id: TopicIdPartition { topic_id, partition: 1 }, pointer },
            b"\x81\xa7Pointer\x92\x92\xc4\x10topic-----------\x01\x97\x92\x02\x03\x04\x05\x06\x07\x08\x09",
        ),
    ];
    for (record, payload) in cases {
        let length = payload.len() as u8;
        assert_frame(MetadataRecord::Tiering(record.clone()), &[&[33, 0, length][..], payload].concat());
        let mut image = MetadataImage::default();
        image.topics.tiering.apply(record);
        assert_snapshot_item(&image, &[&[24, length][..], payload].concat());
    }
}
