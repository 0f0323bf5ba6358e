//! Decides whether to accept a batch above sequence 0 from a producer that the log does not know.
//!
//! If the producer's state has expired or the topic was recreated, the batch must be accepted. But
//! the producer's first batch may instead be in flight to the previous leader: the Java client
//! sends to a new leader before the old one has responded. If the log accepted the second batch,
//! the first could only follow it in a new producer epoch, out of order. (Apache Kafka has this
//! bug: KAFKA-15591.)
//!
//! The batch does not show which case applies, but a retry does, because a client resends from its
//! oldest unacknowledged batch. So the leader rejects the batch once with NOT_LEADER_OR_FOLLOWER,
//! and accepts its retry. A producer with an earlier batch has sent that first, and is known by
//! then.
//!
//! Only a recently elected leader does this. Later, no client still uses the previous leader, and a
//! healthy cluster should cause no retries: KafkaJS assigns new sequences when it retries.
//!
//! # Invariant
//!
//! During the first [`NEW_LEADER_PERIOD`] of a leader epoch, the first batch that a log accepts
//! from a producer has sequence 0, or was rejected earlier in that epoch. Losing an entry (by a
//! restart, or beyond [`BATCHES_MAX`]) costs another retry but never reorders. The lock is held for
//! a lookup, and no other is taken inside it.

use super::refused::ProducerBatch;
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use std::collections::VecDeque;
use std::time::Duration;

/// Longer than the Java client's default metadata age plus delivery timeout (5 and 2 minutes).
const NEW_LEADER_PERIOD: Duration = Duration::from_mins(10);
/// The limit on entries per partition. Further producers retry until an entry is free.
const BATCHES_MAX: usize = 1000;
/// The minimum age for evicting an entry; longer than clients' retry backoff.
const EVICTABLE_AFTER: Duration = Duration::from_secs(10);

/// One partition's batches that were rejected once, and are accepted when retried.
#[derive(Debug, Default)]
pub struct UnknownProducers {
    /// With the time of the refusal, oldest first.
    refused: Mutex<VecDeque<(ProducerBatch, Duration)>>,
}

impl UnknownProducers {
    /// Whether to accept an unknown producer's batch. `began` is the start of the leader epoch.
    pub fn admit(&self, batch: ProducerBatch, began: Duration, now: Duration) -> bool {
        if began + NEW_LEADER_PERIOD < now {
            return true;
        }
        let mut refused = self.refused.lock();
        refused.retain(|(_, since)| *since >= began);
        if let Some(at) = refused.iter().position(|(known, _)| *known == batch) {
            refused.remove(at);
            return true;
        }
        if refused.len() < BATCHES_MAX || refused.pop_front_if(|(_, since)| *since + EVICTABLE_AFTER < now).is_some() {
            refused.push_back((batch, now));
        }
        // False, except in a mutation test: the first attempt is refused.
        mutation!(BeginAtAnySequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::batches::batch;
    use rookery_protocol::batch::RecordBatchHeader;

    fn of(producer: usize) -> ProducerBatch {
        (&RecordBatchHeader::parse(&batch(producer as i64, 41, 0)).unwrap()).into()
    }

    #[test]
    fn more_producers_than_are_remembered_all_get_through() {
        let unknown = UnknownProducers::default();
        let mut left: Vec<usize> = (0..3 * BATCHES_MAX).collect();
        for _ in 0..4 {
            left.retain(|producer| !unknown.admit(of(*producer), Duration::ZERO, Duration::ZERO));
            assert!(unknown.refused.lock().len() <= BATCHES_MAX);
        }
        assert!(left.is_empty(), "{} are left", left.len());
    }

    #[test]
    fn those_that_never_come_again_make_room() {
        let unknown = UnknownProducers::default();
        (1..=BATCHES_MAX).for_each(|producer| assert!(!unknown.admit(of(producer), Duration::ZERO, Duration::ZERO)));
        assert_eq!(
            [0, 0, 2, 2].map(|times| unknown.admit(of(0), Duration::ZERO, EVICTABLE_AFTER * times)),
            [false, false, false, true]
        );
    }
}
