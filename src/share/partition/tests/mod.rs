//! A share-partition with an in-memory log and store, and the tests that use it.
//!
//! A *strict* fetch never acquires more than its `max_records`, even if that splits a batch.

mod delivery;
mod scale;
pub(crate) mod simulation;
mod table;
mod waiting;

use super::*;
use crate::policy::DeadLetterPolicy;
use rookery_coordinator::group::ProtocolConfigs;
use rookery_coordinator::group::share::Unfinished;
use rookery_raft::image::MetadataImage;
use std::ops::RangeInclusive;

const RELEASE: AckKind = AckKind::Release { delay_ms: None };
const REJECT: AckKind = AckKind::Reject { reason: None };
const RENEW: AckKind = AckKind::Renew { lock_ms: None };

struct Batch {
    base_offset: i64,
    timestamp: i64,
    records: Vec<RecordInfo>,
}

struct Fixture {
    partition: SharePartition,
    now: Now,
    /// The batches by their last offset.
    log: BTreeMap<i64, Batch>,
    log_end: i64,
    batches_read: usize,
    stored_end: StateEnd,
    stored: BTreeMap<i64, Unfinished>,
}

impl Fixture {
    /// A partition with the default configs and a dead-letter topic, as changed by `configure`.
    fn new(configure: impl FnOnce(&mut SharePolicy)) -> Self {
        let mut policy = SharePolicy::resolve(&ProtocolConfigs::default(), &MetadataImage::default(), "g");
        policy.dead_letter = Some(DeadLetterPolicy { topic: "dlq.g".into(), copy_record: true });
        configure(&mut policy);
        let now = Now { monotonic_ms: 0, wall_ms: 1_800_000_000_000 };
        let stored_end = StateEnd { offset: 0, epoch: None };
        let partition = SharePartition::load(policy, stored_end, Vec::new(), 0, now);
        Self { partition, now, log: BTreeMap::new(), log_end: 0, batches_read: 0, stored_end, stored: BTreeMap::new() }
    }

    fn configure(&mut self, change: impl FnOnce(&mut SharePolicy)) {
        let mut policy = self.partition.policy().clone();
        change(&mut policy);
        self.partition.set_policy(policy, self.now);
    }

    fn advance(&mut self, ms: i64) {
        self.now.monotonic_ms += ms;
        self.now.wall_ms += ms;
        self.partition.tick(self.now);
    }

    fn append(&mut self, count: i64, record: impl FnMut(i64) -> RecordInfo) -> &mut Batch {
        let base_offset = self.log_end;
        self.log_end += count;
        let records = (base_offset..self.log_end).map(record).collect();
        self.log.entry(self.log_end - 1).or_insert(Batch { base_offset, timestamp: self.now.wall_ms, records })
    }

    fn produce(&mut self, count: i64) -> &mut Batch {
        self.append(count, |offset| RecordInfo::new(offset, None, []))
    }

    /// Runs a fetch as the share manager does.
    fn run(&mut self, mut fetch: Fetch) -> Fetch {
        while let Some(from) = self.partition.next_read(&fetch)
            && let Some((&last_offset, stored)) = self.log.range(from..).next()
        {
            let batch = stored.describe(last_offset, &self.partition);
            self.batches_read += 1;
            self.partition.observe(from, &batch, self.now);
            self.partition.acquire(&mut fetch, &batch, self.now);
        }
        fetch
    }

    fn fetch_up_to(&mut self, member: &str, max_records: usize, strict: bool) -> Vec<i64> {
        let fetch = self.partition.begin_fetch(Holder::Member(member.into()), max_records, strict, None);
        self.run(fetch).acquired().iter().flat_map(|range| range.first_offset..=range.last_offset).collect()
    }

    fn fetch(&mut self, member: &str) -> Vec<i64> {
        self.fetch_up_to(member, 500, false)
    }

    /// Acknowledges records that the member holds, and commits.
    fn confirm(&mut self, member: &str, offsets: RangeInclusive<i64>, kind: AckKind) {
        self.partition.acknowledge(Claim::Member(member), &[ack(offsets, kind)], self.now).unwrap();
        self.commit();
    }

    fn store(&mut self, write: &StateWrite) {
        assert!(write.changes.is_sorted_by(|a, b| a.last < b.first), "{write:?}");
        self.stored.retain(|offset, _| *offset < write.end.offset);
        self.stored.extend((self.stored_end.offset..write.end.offset).map(|offset| (offset, Unfinished::default())));
        self.stored_end = write.end;
        for range in &write.changes {
            assert!(range.first <= range.last && range.last < write.end.offset, "{write:?}");
            for offset in range.first..=range.last {
                match range.state {
                    Some(state) => self.stored.insert(offset, state),
                    None => self.stored.remove(&offset),
                };
            }
        }
    }

    fn commit(&mut self) {
        while let Some(write) = self.partition.take_write() {
            self.store(&write);
            self.partition.write_committed(self.now);
        }
    }

    /// Loads the stored state on a broker whose monotonic clock has another origin.
    fn reload(&mut self) {
        let ranges = self.stored.iter().map(|(&first, &state)| StateRange { first, last: first, state: Some(state) });
        self.now.monotonic_ms += 1_000_000;
        let policy = self.partition.policy().clone();
        self.partition = SharePartition::load(policy, self.stored_end, ranges, 1, self.now);
    }
}

impl Batch {
    fn describe(&self, last_offset: i64, partition: &SharePartition) -> LogBatch<'_> {
        let batch = LogBatch {
            base_offset: self.base_offset,
            last_offset,
            leader_epoch: 0,
            max_timestamp: self.timestamp,
            record_count: self.records.len() as i32,
            records: None,
        };
        LogBatch { records: partition.needs_records(&batch).then_some(self.records.as_slice()), ..batch }
    }
}

fn ack(offsets: RangeInclusive<i64>, kind: AckKind) -> Ack {
    Ack { first_offset: *offsets.start(), last_offset: *offsets.end(), kind }
}
