//! Many idle transactional ids: their memory, their expiry and the cost of requests.
//!
//! A *holder* is the application to which an id's memory is attributed.

use super::*;
use crate::packed_map::ENTRIES_READ;
use crate::transaction::listing::{ListQuery, Listing};
use crate::transaction::testing::TIMEOUT_MAX_MS;

const TIMEOUT: u64 = TIMEOUT_MAX_MS as u64;

/// The `n`th transactional id of a Flink sink with ten tasks.
fn sink(n: usize) -> String {
    format!("payments-enrichment-kafka-sink-prod-{}-{}", n % 10, n / 10)
}

impl Fixture {
    /// Beside the oldest id `x`, the id `name(n)` has been idle since millisecond `n`.
    fn with_idle(count: usize, name: fn(usize) -> String) -> Self {
        let mut f = Self::new(0);
        f.budget.set_limit(1 << 30);
        let empty = TransactionMetadata::empty(epoch(0), TIMEOUT_MS);
        let idle = |n| record(&name(n), TransactionMetadata { update_unix_ms: n as i64, ..empty.clone() });
        f.log.extend((0..count).map(idle));
        f.now = count as u64;
        f.reload();
        f
    }

    fn reach_limit(&self) {
        self.budget.set_limit(self.budget.usage().bytes);
    }

    fn run_as(&mut self, id: &str, operation: Operation) -> Response {
        self.id = id.into();
        self.run(operation)
    }

    fn commit_as(&mut self, id: &str) {
        self.run_as(id, add(epoch(0), 0)).unwrap();
        self.run(end(epoch(0), true, V1)).unwrap();
    }

    fn knows(&self, id: &str) -> bool {
        self.shard.events.shard().get(id).is_some()
    }

    fn list(&self, after: &str, limit: usize, bytes_max: usize) -> Result<Vec<String>, ErrorCode> {
        let query = ListQuery { states: TransactionState::ALL.to_vec(), after: after.into(), limit };
        assert_eq!(ListQuery::from_state_filters(&query.to_state_filters()), query);
        let listing = Listing::new(query, bytes_max, |id: &str, _: &TransactionMetadata| Ok(!id.ends_with('7')));
        Ok(listing.with(self.shard.events.shard().snapshot(true))?.found.keys().map(|id| id.to_string()).collect())
    }
}

#[test]
fn two_brokers_hold_a_week_of_a_flink_sink_at_the_default_limit() {
    // Ten of 100 tasks with 10 s checkpoints, as one of 50 shards sees them.
    let ids = (0..12_000_i64).map(|n| {
        let task = n % 10;
        let checkpoint = n / 10 * 50 + n * 7919 % 50;
        let metadata = TransactionMetadata {
            state: CompleteCommit,
            start_unix_ms: 1_800_000_000_000 + checkpoint * 10_000 - 9_000 - n * 7919 % 2_000,
            update_unix_ms: 1_800_000_000_000 + checkpoint * 10_000,
            previous_producer_id: Some(checkpoint * 100 + task),
            version: V2,
            ..TransactionMetadata::empty(Producer { id: checkpoint * 100 + task, epoch: 1 }, 900_000)
        };
        (format!("payments-enrichment-kafka-sink-prod-{task}-{checkpoint}"), metadata)
    });
    let mut f = Fixture::new(0);
    f.log = ids.clone().map(|(id, metadata)| record(&id, metadata)).collect();
    f.now = 1_900_000_000_000;
    f.reload();
    let usage = f.budget.usage();
    // 100 tasks create 6,048,000 ids in a week, and each broker holds half of them.
    assert!(usage.bytes * 3_024_000 / usage.entries < 152 << 20, "{usage:?}");
    assert!(f.shard.events.live_keys().memory_bytes() < usage.bytes / 2);
    for (id, metadata) in ids {
        assert_eq!(f.shard.events.shard().get(&id), Some(metadata));
    }
}

#[test]
fn at_the_limit_the_oldest_idle_ids_of_the_heaviest_holder_expire() {
    let mut f = Fixture::with_idle(2_000, sink);
    f.now += TIMEOUT;
    f.commit_as(&sink(1_999));
    f.run_as(&sink(0), add(epoch(0), 0)).unwrap();
    f.reach_limit();
    for id in (2_000..2_500).map(sink).chain(["another".into()]) {
        f.run_as(&id, init(None)).unwrap();
    }
    assert!(f.budget.usage().bytes < f.budget.limit() + 2_000);
    f.reload();
    let known: Vec<bool> = (1..2_500).map(|n| f.knows(&sink(n))).collect();
    assert!(known.is_sorted() && !known[200] && known[1_200]);
    assert_eq!(f.run_as("x", add(epoch(0), 0)), Ok(epoch(0)), "the oldest id has a light holder");
    assert_eq!(f.run_as(&sink(0), end(epoch(0), true, V1)), Ok(epoch(0)));

    assert_eq!(f.run_as(&sink(1), add(epoch(0), 0)), refused(InvalidProducerIdMapping));
    assert_eq!(f.run(init(None)), Ok(ROTATED));
    assert_eq!(f.run(init(Some(epoch(0)))), refused(ProducerFenced));
}

#[test]
fn an_id_stays_until_its_holder_commits_a_maximum_timeout_later_and_only_that_holder_waits() {
    let mut f = Fixture::with_idle(2_000, sink);
    f.now = TIMEOUT;
    f.commit_as(&sink(1_999));
    f.reach_limit();
    // The application has stopped, or only starts producers.
    f.now = EXPIRATION_MS - 1;
    f.reload();
    assert_eq!(f.run_as(&sink(1_999), end(epoch(0), true, V1)), Ok(epoch(0)), "a restore repeats the commit");
    let refusal = (2_000..3_000).find_map(|n| f.run_as(&sink(n), init(None)).err());
    assert_eq!(refusal, Some(ErrorCode::CoordinatorLoadInProgress.into()));
    assert!(f.run_as("another", init(None)).is_ok() && f.knows(&sink(0)) && f.knows("x"));
    f.commit_as(&sink(1_998));
    assert!(f.run_as(&sink(3_000), init(None)).is_ok() && !f.knows(&sink(0)));
}

#[test]
fn a_principal_that_varies_its_names_is_refused_and_displaces_no_other() {
    let word: fn(usize) -> String = |n| n.to_string().bytes().map(|digit| char::from(digit - b'0' + b'g')).collect();
    let init_by = |name| Operation::Init {
        timeout_ms: TIMEOUT_MS,
        expected: None,
        principal: Principal::user(name),
        must_abort: false,
    };
    let mut f = Fixture::new(0);
    f.budget.set_limit(256 << 10);
    f.now = 2 * TIMEOUT;
    let refusal = (0..5_000).find_map(|n| f.run_as(&format!("{}-{}", "z".repeat(100), word(n)), init_by("leak")).err());
    assert_eq!(refusal, Some(ErrorCode::CoordinatorLoadInProgress.into()));
    assert!((0..10).all(|n| f.run_as(&word(n), init_by("app")).is_ok()));
    assert!(f.knows("x"));
}

#[test]
fn a_backlog_of_expired_ids_is_written_as_fast_as_it_commits() {
    let mut f = Fixture::with_idle(2_000, sink);
    f.now = EXPIRATION_MS + 1_499;
    (0..3).for_each(|_| f.shard.poll(at(f.now)));
    assert_eq!((f.shard.tail.iter().flatten().count(), f.shard.events.next_deadline()), (256, None));
    f.settle();
    assert_eq!(f.budget.usage().entries, 500);
    assert!(f.knows(&sink(1_500)));
}

#[test]
fn a_wrong_wall_clock_neither_hastens_nor_delays_expiry() {
    let mut f = Fixture::with_idle(100, sink);
    f.now = 0;
    f.reload();
    f.id = sink(99);
    f.shard.poll(crate::Now { unix_ms: 1 << 50, ..at(1) });
    assert_eq!([EXPIRATION_MS - 1, EXPIRATION_MS].map(|now| f.state_at(now)), [Some(Empty), None]);
}

#[test]
fn pages_list_each_matching_id_once_and_an_oversized_list_is_refused() {
    let mut f = Fixture::with_idle(300, sink);
    f.run_as(&sink(5), add(epoch(0), 0)).unwrap();
    let mut expected: Vec<String> = (0..300).map(sink).chain(["x".into()]).filter(|id| !id.ends_with('7')).collect();
    expected.sort();
    let mut after = "";
    for page in expected.chunks(20) {
        assert_eq!(f.list(after, 20, 8 << 10).unwrap(), page);
        after = page.last().unwrap();
    }
    assert_eq!(f.list("", usize::MAX, 8 << 10), Err(ErrorCode::PolicyViolation));
}

#[test]
fn ten_times_the_ids_cost_less_than_twice_the_work() {
    let [usual, tenfold] = [1_200, 12_000].map(|count| {
        let mut f = Fixture::with_idle(count, sink);
        f.now += TIMEOUT;
        let transactions = |f: &mut Fixture, first: usize| {
            for n in first..first + 200 {
                for operation in [init(None), add(ROTATED, 0), end(ROTATED, true, V1)] {
                    f.run_as(&sink(n), operation).unwrap();
                }
            }
            ENTRIES_READ.take()
        };
        ENTRIES_READ.set(0);
        let below_limit = transactions(&mut f, count);
        f.reach_limit();
        let at_limit = transactions(&mut f, count + 200);
        f.list(&sink(5), 200, usize::MAX).unwrap();
        [below_limit, at_limit, ENTRIES_READ.take()]
    });
    assert!(usual.iter().zip(tenfold).all(|(usual, tenfold)| tenfold < 2 * usual), "{usual:?} {tenfold:?}");
}
