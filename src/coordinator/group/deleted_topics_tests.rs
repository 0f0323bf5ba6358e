//! The offsets of deleted topics, when the coordinator sees the deletion late or not at all.

use super::bench;
use super::modern::fixture::Fixture;
use super::*;
use crate::batch::{LogBatch, encode_transactional_batch};
use rookery_protocol::batch::TransactionMarker;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicId;
use rookery_raft::record::{FeatureLevel, MetadataRecord};

const PRODUCER: i64 = 7;

impl Fixture {
    fn topic_id(&self, topic: &str) -> TopicId {
        self.cluster.image.topics.id_of(topic).unwrap()
    }

    fn commit_request(&self, topic: &str, offset: i64) -> OffsetCommitRequest {
        let mut request = bench::commit("g", -1, "", topic, offset);
        request.topics[0].topic_id = self.topic_id(topic);
        request
    }

    fn commit_offset(&mut self, topic: &str, offset: i64) {
        self.bench.commit_offsets(self.commit_request(topic, offset)).unwrap();
    }

    /// Changes the metadata without notifying the shard.
    fn delete_unseen(&mut self, topic: &str, recreates: bool) {
        self.cluster.replay(&[MetadataRecord::RemoveTopic { topic_id: self.topic_id(topic) }]);
        if recreates {
            self.cluster.create(topic, &[1]);
        }
        self.bench.image = self.cluster.image.clone();
    }

    fn listed_topics(&mut self) -> Vec<types::FetchedTopic> {
        let all = OffsetFetchRequest { group_id: "g".into(), topics: None, require_stable: false };
        let Ok(GroupResponse::FetchOffsets(topics)) = self.bench.request(GroupRequest::FetchOffsets(all)) else {
            panic!()
        };
        topics
    }

    fn listed_offsets(&mut self) -> Vec<i64> {
        self.listed_topics().iter().flat_map(|topic| &topic.partitions).map(|partition| partition.offset).collect()
    }

    fn replay_batch(&mut self, bytes: &bytes::Bytes) {
        let base_offset = self.bench.append_raw(bytes).base_offset;
        let batch = LogBatch::decode_all(bytes).unwrap().remove(0).placed_at(base_offset);
        self.bench.event_loop.replay(batch).unwrap();
        self.bench.settle();
    }

    /// Commits an offset in a transaction that stays open.
    fn commit_pending(&mut self, topic: &str, offset: i64) {
        let CommittedTopic { name, topic_id, mut partitions } = self.commit_request(topic, offset).topics.remove(0);
        let value = Some(offsets::offset_of(partitions.remove(0), topic_id, self.bench.now, None));
        let record = records::encode(&GroupChange::Offset { group_id: "g".into(), topic: name, partition: 0, value });
        self.replay_batch(&encode_transactional_batch(PRODUCER, 0, &[record], 0));
    }

    fn end_transaction(&mut self, commit: bool) {
        self.replay_batch(&TransactionMarker::new(PRODUCER, 0, 0, commit).to_batch(0).into_bytes());
    }
}

#[test]
fn a_coordinator_that_missed_a_deletion_drops_the_offsets_with_its_next_image() {
    for (recreates, fails_over) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut f = Fixture::new(&[]);
        f.grow("kept", 1);
        f.commit_offset("a", 5);
        f.commit_offset("kept", 6);
        f.delete_unseen("a", recreates);
        if fails_over {
            f.bench.fail_over(false);
        } else {
            f.publish(&[]);
            f.bench.settle();
        }
        assert_eq!(f.listed_offsets(), [6]);
        assert_eq!(f.bench.event_loop.live_keys().len(), 1, "the log has a tombstone");
        f.bench.check_counts();
    }
}

#[test]
fn a_deletion_whose_tombstones_were_lost_is_repeated_by_the_next_coordinator() {
    let mut f = Fixture::new(&[]);
    f.commit_offset("a", 5);
    f.bench.held = true;
    f.delete_topic("a");
    f.bench.settle();
    f.bench.held = false;
    f.bench.fail_over(true);
    assert!(f.listed_offsets().is_empty());
    f.grow("a", 1);
    f.commit_offset("a", 1);
    f.bench.fail_over(false);
    assert_eq!(f.listed_offsets(), [1]);
}

#[test]
fn a_commit_marker_does_not_revive_an_offset_of_a_recreated_topic() {
    let mut f = Fixture::new(&[]);
    f.commit_pending("a", 5);
    f.delete_unseen("a", true);
    f.publish(&[]);
    f.bench.settle();
    f.end_transaction(true);
    assert_eq!(f.bench.fetch("g", "a", 0), -1);
    assert!(f.bench.event_loop.live_keys().is_empty());
}

/// An older version, which misses deletions, can write such a log.
#[test]
fn a_pending_offset_of_the_new_topic_survives_and_the_old_offset_is_not_listed() {
    for (commit, expected) in [(true, &[1][..]), (false, &[])] {
        let mut f = Fixture::new(&[]);
        f.commit_offset("a", 5);
        f.delete_unseen("a", true);
        f.commit_pending("a", 1);
        f.publish(&[]);
        f.bench.settle();
        f.end_transaction(commit);
        assert_eq!(f.listed_offsets(), expected);
    }
}

#[test]
fn an_offset_with_its_own_retention_is_dropped_when_its_name_is_gone_or_changes_its_id() {
    // Released versions stored no topic id with it.
    for (has_id, recreates, fails_over) in [(false, false, true), (false, true, false), (true, true, true)] {
        let mut f = Fixture::new(&[]);
        let mut request = OffsetCommitRequest { retention_ms: Some(1 << 40), ..f.commit_request("a", 5) };
        if !has_id {
            request.topics[0].topic_id = rookery_raft::ids::TopicId::NONE;
        }
        f.bench.commit_offsets(request).unwrap();
        f.bench.fail_over(false);
        assert_eq!(f.listed_offsets(), [5]);
        f.delete_unseen("a", recreates);
        if fails_over {
            f.bench.fail_over(false);
        } else {
            f.publish(&[]);
            f.bench.settle();
        }
        assert!(f.bench.event_loop.live_keys().is_empty());
    }
}

#[test]
fn an_offset_with_its_own_retention_stores_no_topic_id_until_the_upgrade_is_finalized() {
    for (level, retention_ms, has_id) in [
        (FeatureLevel::METADATA_5, None, true),
        (FeatureLevel::METADATA_5, Some(1 << 40), false),
        (FeatureLevel::METADATA_6, Some(1 << 40), true),
    ] {
        let mut f = Fixture::new(&[]);
        f.publish(&level.as_newest());
        let request = OffsetCommitRequest { retention_ms, ..f.commit_request("a", 5) };
        f.bench.commit_offsets(request).unwrap();
        f.bench.fail_over(false);
        assert_eq!(f.listed_topics()[0].topic_id, if has_id { f.topic_id("a") } else { TopicId::NONE });
    }
}

#[test]
fn a_commit_that_a_deletion_overtook_is_refused_and_replaces_nothing() {
    let mut f = Fixture::new(&[]);
    let overtaken = f.commit_request("a", 5);
    f.delete_topic("a");
    f.grow("a", 1);
    f.commit_offset("a", 1);
    let refused = f.bench.commit_offsets(overtaken);
    assert_eq!(refused, Err(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(f.listed_offsets(), [1]);
}
