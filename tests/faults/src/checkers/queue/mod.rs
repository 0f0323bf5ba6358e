//! The anomalies of the [queue workload](crate::queue).
//!
//! A response can be delayed for any time, and a failover ends locks without notice. So two
//! consumers may both believe that they hold a record, and a delivery may arrive after the record
//! was accepted. So the rules compare only disjoint intervals ([`RecordHistory::locks`]).
//!
//! A receipt is the token with which an HTTP consumer acknowledges a delivery. A member is a Kafka
//! share consumer, which has none. A redrive makes a group deliver dead-lettered records again.

#[cfg(test)]
mod tests;

use crate::facts::{Facts, NEVER};
use crate::history::Time;
use crate::queue::{
    Action, BACKOFF_MS, COMMITTED, DELIVERY_LIMIT, Delivery, MILLISECOND, ORDERED, RecordHistory, Redrive, Stored,
};
use std::collections::HashSet;
use std::ops::Range;

/// Brokers round their clocks to milliseconds, at each conversion between wall and monotonic time.
const ROUNDING: Time = 5 * MILLISECOND;

/// Applies a rule to each record in each group. Its text continues a sentence about the record.
fn each(facts: &Facts<'_>, rule: impl Fn(&RecordHistory<'_>) -> Option<String>) -> Vec<(Time, String)> {
    let broken = facts.queue.histories.values().filter_map(|tracked| {
        let what = rule(tracked)?;
        let last_delivery = tracked.deliveries.iter().map(|delivery| delivery.until).max();
        let sent = || Some(facts.queue.sent.get(&tracked.record?.v())?.t);
        Some((last_delivery.or_else(sent).unwrap_or(0), format!("{} {what}", tracked.name)))
    });
    broken.collect()
}

/// queue-lost: a record is neither accepted nor dead-lettered, or is gone from the topic. That
/// includes a committed record that the log shows as aborted.
pub fn lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let Some(log) = facts.queue.log else { return Vec::new() };
    let mut found = each(facts, |tracked| {
        let may_be_accepted =
            tracked.first_possible(Action::Accept).is_some() && tracked.confirmed(&[Action::Reject]).is_empty();
        let is_lost =
            tracked.record.is_some() && !tracked.is_hidden() && tracked.dead_letters.is_empty() && !may_be_accepted;
        is_lost.then(|| "is neither accepted nor dead-lettered".to_owned())
    });
    let stored: HashSet<_> = log.iter().map(Stored::v).collect();
    let gone = facts.queue.sent.iter().filter(|(v, sent)| sent.written.is_some() && !stored.contains(*v));
    found.extend(gone.map(|(v, sent)| (sent.t, format!("value {v} was acknowledged, but is not in the topic"))));
    found.extend(log.iter().filter(|record| record.is_aborted).filter_map(|record| {
        let v = record.v();
        let committed = facts.queue.transactions.get(&v).filter(|transaction| transaction.commit.is_some())?.ended?;
        Some((committed, format!("value {v} was committed, but is aborted in the topic")))
    }));
    found
}

/// queue-aborted-read: under `read_committed`, a record of an aborted or open transaction was
/// delivered or dead-lettered.
pub fn aborted_read(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        if tracked.is_hidden() && !(tracked.deliveries.is_empty() && tracked.dead_letters.is_empty()) {
            return Some("was aborted, but not skipped".to_owned());
        }
        let first =
            tracked.deliveries.iter().min_by_key(|delivery| delivery.until).filter(|_| tracked.group == COMMITTED)?;
        let commit = facts.queue.transactions.get(&first.v)?.commit;
        (first.until < commit.unwrap_or(NEVER)).then(|| format!("was delivered by {}, without a commit", first.until))
    })
}

/// queue-phantom: a consumer got a value that the topic does not have at that offset.
pub fn phantom(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        facts.queue.log?;
        let stored = tracked.record.map(Stored::v);
        let wrong = tracked.deliveries.iter().find(|delivery| Some(delivery.v) != stored)?;
        Some(format!("was delivered as {}, but the topic has {stored:?}", wrong.v))
    })
}

/// wrong-dead-letter: a dead letter is not a whole copy, or has no cause. Duplicates are allowed.
pub fn wrong_dead_letter(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        tracked.dead_letters.iter().find_map(|letter| {
            let is_whole = tracked.record.is_some_and(|record| {
                letter.key == record.key && letter.value == record.value && letter.headers.starts_with(&record.headers)
            });
            let is_exhausted = letter.origin("delivery.count") >= Some(DELIVERY_LIMIT);
            if !is_whole {
                Some(format!("is {:?}, but its dead letter is {letter:?}", tracked.record))
            } else if tracked.redrives.is_empty() && !tracked.confirmed(&[Action::Accept]).is_empty() {
                Some("was both accepted and dead-lettered".to_owned())
            } else if !is_exhausted && tracked.first_possible(Action::Reject).is_none() {
                Some("was dead-lettered below the delivery limit, without a rejection".to_owned())
            } else {
                None
            }
        })
    })
}

/// queue-returned: a record was locked again after a confirmed accept or reject, although no
/// redrive included it.
pub fn returned(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| match &tracked.confirmed(&[Action::Accept, Action::Reject])[..] {
        _ if !tracked.redrives.is_empty() => None,
        [] | [_] => {
            let finished = tracked.finishes().map(|finish| finish.end).min()?;
            let lock = tracked.locks().find(|lock| lock.start > finished)?;
            Some(format!("was finished by {finished}, but locked in {lock:?}"))
        }
        finishes => Some(format!("was finished more than once, in {finishes:?}")),
    })
}

/// wrong-redrive: a finished record was locked again without a redrive of one of its dead letters
/// in between. So a confirmed redrive may not be repeated, whereas an interrupted one may.
pub fn wrong_redrive(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        tracked.finishes().filter(|_| !tracked.redrives.is_empty()).find_map(|finish| {
            let lock = tracked.locks().filter(|lock| lock.start > finish.end).min_by_key(|lock| lock.end)?;
            let is_between = |r: &&Redrive| r.since < lock.end && r.confirmed.unwrap_or(NEVER) > finish.start;
            let is_wrong = !tracked.redrives.iter().any(is_between);
            is_wrong.then(|| format!("was finished in {finish:?}, and locked in {lock:?} without a redrive"))
        })
    })
}

/// redrive-lost: all dead letters of a record were redriven, but it was not accepted afterwards.
pub fn redrive_lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        // An accept that came before the last rejection or the first redrive does not count.
        let rejected = tracked.confirmed(&[Action::Reject]).iter().map(|reject| reject.start).max();
        let redriven = tracked.redrives.first()?.since.max(rejected.unwrap_or(0));
        let may_be_accepted = tracked.possible(Action::Accept).any(|ack| ack.confirmed.unwrap_or(NEVER) > redriven);
        let is_lost = tracked.is_redriven() && !may_be_accepted;
        is_lost.then(|| "was redriven, but neither accepted nor dead-lettered again".to_owned())
    })
}

/// queue-early: a record came before its delay or backoff had passed. Delays follow the leader's
/// wall clock, so a wait that overlaps a clock fault is not judged.
pub fn early(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let clock_faults: Vec<_> = facts.faults.iter().filter(|fault| fault.name.contains("clock-")).collect();
    let is_early = |wait: Range<Time>, due: Time| {
        let mut faults = clock_faults.iter();
        wait.end + ROUNDING < due && !faults.any(|f| f.inject <= wait.end && wait.start <= f.heal.unwrap_or(NEVER))
    };
    each(facts, |tracked| {
        let first =
            tracked.deliveries.iter().min_by_key(|delivery| delivery.until).filter(|_| tracked.group == ORDERED)?;
        if let Some(sent) = facts.queue.sent.get(&first.v).filter(|sent| is_early(sent.t..first.until, sent.due)) {
            return Some(format!("was due at {}, but delivered by {}", sent.due, first.until));
        }
        tracked.confirmed(&[Action::Release]).into_iter().find_map(|release| {
            let due = release.start + BACKOFF_MS * MILLISECOND;
            let lock =
                tracked.locks().find(|lock| lock.start > release.end && is_early(release.start..lock.end, due))?;
            Some(format!("was backing off until {due}, but locked in {lock:?}"))
        })
    })
}

/// locked-twice: a record was locked for a second consumer while a receipt for it was valid. The
/// confirmation of a receipt proves that its lock lasted from the delivery to the acknowledgement.
pub fn locked_twice(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        tracked.deliveries.iter().filter(|delivery| delivery.has_receipt).find_map(|delivery| {
            let ack = delivery.ack.filter(|ack| ack.confirmed.is_some())?;
            let other = tracked.locks().find(|lock| lock.start > delivery.until && lock.end < ack.since)?;
            Some(format!("was held throughout {:?}, but also locked in {other:?}", delivery.until..ack.since))
        })
    })
}

/// renewal-ignored: a record was locked for a second consumer during a confirmed renewal.
///
/// A member's locks also end with its connection, which any fault may close. And its renewal of a
/// finished record is confirmed, although a redrive can bring that record back.
pub fn renewal_ignored(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each(facts, |tracked| {
        let is_binding = |delivery: &Delivery, hold: &Range<Time>| {
            let since = delivery.renewal.map_or(hold.start, |renewal| renewal.since);
            let mut faults = facts.faults.iter();
            let meets_fault = faults.any(|fault| fault.inject <= hold.end && since <= fault.normal.unwrap_or(NEVER));
            delivery.has_receipt || (!meets_fault && tracked.redrives.is_empty())
        };
        tracked.deliveries.iter().find_map(|delivery| {
            let hold = facts.queue.renewed_hold(delivery).filter(|hold| is_binding(delivery, hold))?;
            let other = tracked.locks().find(|lock| lock.start > hold.start && lock.end + ROUNDING < hold.end)?;
            Some(format!("was renewed for {hold:?}, but also locked in {other:?}"))
        })
    })
}

/// key-order: a record was delivered while an earlier record of its key was unfinished. This also
/// covers a key of which two records are locked.
pub fn key_order(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let broken = facts.queue.key_pairs(ORDERED).into_iter().filter_map(|(earlier, later)| {
        let delivered = later.first_delivery()?;
        // Unseen deliveries can exhaust a record, so the time of a dead letter is unknown.
        let may_be_finished =
            !earlier.dead_letters.is_empty() || earlier.first_possible(Action::Accept).is_some_and(|t| t < delivered);
        let is_unfinished = !may_be_finished || earlier.locks().any(|lock| lock.start > delivered);
        is_unfinished.then(|| (delivered, format!("{} came before {} was finished", later.name, earlier.name)))
    });
    broken.collect()
}
