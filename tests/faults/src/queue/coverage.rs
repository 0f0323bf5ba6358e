//! Counts the cases that the queue checkers have covered. A run with a count of zero cannot pass.
//!
//! A redrive delivers dead-lettered records again. A receipt is the token with which an HTTP
//! consumer acknowledges one delivery.

use super::{Action, COMMITTED, DELIVERY_LIMIT, Delivery, GROUPS, LOCK_MS, MILLISECOND, ORDERED, RecordHistory};
use crate::exactly_once::Workload;
use crate::facts::Facts;
use crate::workload::Library;

/// A description and a count for each case. A consumer's work counts only during the faults.
pub fn counts(facts: &Facts<'_>) -> Vec<(String, usize)> {
    if !facts.workloads.contains(&Workload::Queue) {
        return Vec::new();
    }
    let queue = &facts.queue;
    let faults = facts.fault_period();
    let is_counted = |d: &Delivery| d.ack.and_then(|ack| ack.confirmed).is_some_and(|t| faults.contains(&t));
    let mut counts = Vec::new();
    for consumer in facts.clients.iter().map(String::as_str).chain(["http"]) {
        let confirmed = queue.deliveries.iter().filter(|(by, d)| by.starts_with(consumer) && is_counted(d));
        counts.push((format!("confirmed acknowledgements by {consumer}"), confirmed.clone().count()));
        // librdkafka cannot renew.
        if consumer != Library::Librdkafka.name() {
            let outlasts_first_lock = |d: &Delivery| d.ack.is_some_and(|a| a.since > d.until + LOCK_MS * MILLISECOND);
            let renewed = confirmed.filter(|(_, d)| d.renewal.is_some() && outlasts_first_lock(d));
            counts.push((format!("locks extended by a renewal of {consumer}"), renewed.count()));
        }
    }
    let holds = queue.deliveries.iter().filter(|(_, d)| d.has_receipt && queue.renewed_hold(d).is_some());
    counts.push(("renewals within one leader epoch".to_owned(), holds.count()));
    let redrives = queue.redrives.iter().filter(|redrive| redrive.confirmed.is_some_and(|t| faults.contains(&t)));
    counts.push(("confirmed redrives".to_owned(), redrives.count()));
    let mut count = |what: &str, group: &str, holds: &dyn Fn(&RecordHistory<'_>) -> bool| {
        let histories = queue.histories.values().filter(|tracked| tracked.group == group && holds(tracked));
        counts.push((format!("records {what} in {group}"), histories.count()));
    };
    for group in GROUPS {
        count("accepted", group, &|tracked| !tracked.confirmed(&[Action::Accept]).is_empty());
        count("rejected", group, &|tracked| !tracked.confirmed(&[Action::Reject]).is_empty());
        count("released and redelivered", group, &|tracked| {
            tracked.deliveries.len() > 1 && !tracked.confirmed(&[Action::Release]).is_empty()
        });
        count("dead-lettered at the delivery limit", group, &|tracked| {
            tracked.dead_letters.iter().any(|letter| letter.origin("delivery.count") >= Some(DELIVERY_LIMIT))
        });
    }
    count("redriven and accepted", COMMITTED, &|tracked| {
        tracked.is_redriven()
            && tracked.deliveries.iter().any(|d| is_counted(d) && d.ack.is_some_and(|a| a.action == Action::Accept))
    });
    let ended_during_faults = |tracked: &RecordHistory<'_>| {
        let transaction = tracked.record.and_then(|record| queue.transactions.get(&record.v()));
        transaction.and_then(|transaction| transaction.ended).is_some_and(|t| faults.contains(&t))
    };
    count("committed and delivered", COMMITTED, &|tracked| {
        ended_during_faults(tracked) && !tracked.deliveries.is_empty()
    });
    count("aborted and skipped", COMMITTED, &|tracked| ended_during_faults(tracked) && tracked.is_hidden());
    count("delayed by a header", ORDERED, &|tracked| {
        tracked.deliveries.iter().any(|d| queue.sent.get(&d.v).is_some_and(|sent| sent.has_delay_header))
    });
    // Pairs in which the later record was due while the earlier one was still unfinished.
    let contended = queue.key_pairs(ORDERED).into_iter().filter(|(earlier, later)| {
        let sent = later.deliveries.first().and_then(|delivery| queue.sent.get(&delivery.v));
        sent.is_some_and(|sent| earlier.locks().any(|lock| lock.start > sent.due))
    });
    counts.push(("waits for an earlier record of the same key".to_owned(), contended.count()));
    counts
}
