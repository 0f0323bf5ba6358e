//! Producers of which the log knows nothing, and that do not begin with sequence 0.
//!
//! That is right for one that has expired, or whose topic was made anew: it has to go on. It is wrong for one whose first batch went to the
//! leader of before, as the Java client's may, which sends to a new leader while the old one has not answered. If the log took the second batch, the
//! first could only follow it, in a new producer epoch: out of order. (Apache Kafka does so: KAFKA-15591.)
//!
//! Nothing in the batch tells the two apart, but the client does: it sends again from its oldest unacknowledged batch on. So the batch is refused
//! once, as by one that does not lead, and taken when it comes again. Whoever had an earlier batch has brought that first, and is known by then.
//!
//! Only a young leadership does so. Later no client is still at the leader of before, and a cluster that is well should not make anybody try again:
//! KafkaJS numbers its records anew when it does.
//!
//! # Invariant
//!
//! For [`YOUNG_FOR`] of a term, the first batch that a log takes of a producer has sequence 0, or was refused in that term. What is forgotten (by a restart, or beyond
//! [`BATCHES_MAX`]) costs one more try, never the order. The lock is held for a look-up, with no other inside it.

use super::refused::ProducerBatch;
use crate::planted::planted;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;

/// Above the age of a client's metadata and the life of a batch together: 5 and 2 minutes in the Java client's defaults.
const YOUNG_FOR: Duration = Duration::from_mins(10);
/// Remembered per partition. More producers than that take turns.
const BATCHES_MAX: usize = 1000;
/// A batch keeps its place for so long at least: longer than clients wait before they try again.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug, Default)]
pub struct UnknownProducers {
    /// With the time of the refusal, oldest first.
    refused: Mutex<VecDeque<(ProducerBatch, Duration)>>,
}

impl UnknownProducers {
    /// Whether an unknown producer may begin with this batch, in a term that `began` then.
    pub fn admit(&self, batch: ProducerBatch, began: Duration, now: Duration) -> bool {
        if began + YOUNG_FOR < now {
            return true;
        }
        let mut refused = self.refused.lock();
        refused.retain(|(_, since)| *since >= began);
        if let Some(at) = refused.iter().position(|(known, _)| *known == batch) {
            refused.remove(at);
            return true;
        }
        if refused.len() < BATCHES_MAX || refused.pop_front_if(|(_, since)| *since + KEPT_FOR < now).is_some() {
            refused.push_back((batch, now));
        }
        planted!(BeginAtAnySequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::batches::batch;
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
            [0, 0, 2, 2].map(|times| unknown.admit(of(0), Duration::ZERO, KEPT_FOR * times)),
            [false, false, false, true]
        );
    }
}
