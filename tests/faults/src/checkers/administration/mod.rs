//! The safety anomalies of the [administration workload](crate::administration). A lack of progress
//! is [`stuck`](super::stuck).
//!
//! In the history, `p` is a partition, `o` an offset, `v` a record's unique value and `t` a time. A
//! final read is one after all faults are healed.

#[cfg(test)]
mod tests;

use crate::administration::{Batch, Event, KEPT_PARTITION, Ledger, Log, PURGED, Partition, REWIND_OFFSET};
use crate::facts::Facts;
use crate::history::{Offset, Phase, Time, Value};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The `min.insync.replicas` of the topics.
const MIN_IN_SYNC: usize = 2;
/// A rewind in the last 30 s of the faults may still be under way when the consumers stop.
pub const REWIND_TIME: Time = 30_000_000_000;

/// Applies a rule to each read of a partition. Its text continues a sentence about the partition.
fn each_log(facts: &Facts<'_>, rule: impl Fn(Time, &Log) -> Option<String>) -> Vec<(Time, String)> {
    let broken =
        |(t, log): &(Time, &Log)| Some((*t, format!("{} on leader {} {}", log.partition, log.leader, rule(*t, log)?)));
    facts.administration.logs.iter().filter_map(broken).collect()
}

/// Whether the deletion of each topic id was confirmed.
fn deleted_topics(ledger: &Ledger<'_>) -> BTreeMap<Uuid, bool> {
    let mut deleted: BTreeMap<Uuid, bool> = BTreeMap::new();
    for (_, event) in &ledger.events {
        if let Event::TopicDeletion { id, is_confirmed } = event {
            *deleted.entry(*id).or_default() |= is_confirmed;
        }
    }
    deleted
}

/// admin-lost: an acknowledged record at or above the requested log start is gone.
pub fn lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.administration;
    let mut acknowledged: BTreeMap<&Partition, BTreeSet<(Offset, Value)>> = BTreeMap::new();
    for (_, batch) in ledger.batches.values() {
        if let Some(o) = batch.o {
            acknowledged.entry(&batch.partition).or_default().extend((o..).zip(batch.values.clone()));
        }
    }
    let mut found = each_log(facts, |t, log| {
        let requested = ledger.requested_start(&log.partition, t);
        if log.offsets.start > requested {
            return Some(format!("starts at {}, but at most {requested} was requested", log.offsets.start));
        }
        // A deposed leader, or one that is read between two writes, lacks the newest records.
        let due = acknowledged.get(&log.partition)?.range((log.offsets.start, Value::MIN)..);
        let mut due = due.take_while(|(o, _)| log.is_final || *o < log.offsets.end);
        let (o, v) = due.find(|row| log.rows.binary_search(row).is_err())?;
        Some(format!("lacks value {v}, which was acknowledged at offset {o}"))
    });
    let deleted = deleted_topics(ledger);
    let finals: Vec<_> = ledger.logs.iter().filter(|(_, log)| log.is_final).collect();
    for partition in acknowledged.keys().filter(|partition| !deleted.contains_key(&partition.id)) {
        if let Some((t, _)) = finals.iter().find(|(_, log)| log.partition.topic == partition.topic)
            && !finals.iter().any(|(_, log)| log.partition == **partition)
        {
            found.push((*t, format!("{partition} had acknowledged records, and is gone")));
        }
    }
    found
}

/// deleted-returned: a record or a topic is there after its deletion was confirmed.
///
/// As in Kafka, DeleteRecords does not wait for a fenced replica. With an ISR below the minimum,
/// that replica may still become the leader (KIP-966), so such a deletion is not judged.
pub fn returned(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.administration;
    let deleted = deleted_topics(ledger);
    each_log(facts, |_, log| {
        if log.is_final && deleted.get(&log.partition.id) == Some(&true) {
            return Some("exists, although the topic was deleted".to_owned());
        }
        if log.serves_deleted {
            return Some(format!("serves a fetch below its log start, {}", log.offsets.start));
        }
        let (t, deletion) = ledger.deletions.iter().find(|(t, deletion)| {
            // A leader of an earlier epoch may have missed the deletion.
            let is_binding = deletion.confirmed.is_some_and(|c| c.in_sync >= MIN_IN_SYNC && c.epoch <= log.epoch);
            is_binding && *t < log.since && log.offsets.start < deletion.o && deletion.partition == log.partition
        })?;
        Some(format!("starts at {}, but the deletion up to {} was confirmed at {t}", log.offsets.start, deletion.o))
    })
}

/// predecessor-record: a recreated topic has a record that was sent to another topic id.
pub fn predecessor(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each_log(facts, |_, log| {
        log.rows.iter().find_map(|(o, v)| {
            let sent = &facts.administration.batch_of(*v)?.partition;
            let is_inherited = sent.topic == log.partition.topic && sent.id != log.partition.id;
            is_inherited.then(|| format!("has value {v} at offset {o}, which was sent to {sent}"))
        })
    })
}

/// admin-misplaced: a read or a consumer found a value that was not sent to that partition, a value
/// at two offsets, or two values at one offset.
pub fn misplaced(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.administration;
    let mut places = Places::default();
    let mut found = Vec::new();
    for (t, batch) in ledger.batches.values() {
        let wrong = batch.o.and_then(|o| places.add(batch, batch.values.clone().zip(o..)));
        found.extend(wrong.map(|what| (*t, format!("an acknowledgement has {what}"))));
    }
    for (t, event) in &ledger.events {
        let (reader, topic, p, rows) = match event {
            Event::Log(log) => (format!("leader {}", log.leader), &log.partition.topic, log.partition.p, &log.rows),
            Event::Delivery { consumer, topic, p, rows } => (consumer.clone(), topic, *p, rows),
            _ => continue,
        };
        let wrong = rows.iter().find_map(|&(o, v)| {
            match ledger.batch_of(v).filter(|batch| batch.partition.topic == *topic && batch.partition.p == p) {
                Some(batch) => places.add(batch, [(v, o)]),
                None => Some(format!("value {v} at offset {o} of {topic}-{p}, where it was never sent")),
            }
        });
        found.extend(wrong.map(|what| (*t, format!("{reader} has {what}"))));
    }
    found
}

/// Where each value was first seen.
#[derive(Default)]
struct Places<'a> {
    offsets: BTreeMap<Value, Offset>,
    values: BTreeMap<(&'a Partition, Offset), Value>,
}

impl<'a> Places<'a> {
    /// Describes the first contradiction.
    fn add(&mut self, batch: &'a Batch, records: impl IntoIterator<Item = (Value, Offset)>) -> Option<String> {
        let partition = &batch.partition;
        records.into_iter().find_map(|(v, o)| {
            let offset = *self.offsets.entry(v).or_insert(o);
            let value = *self.values.entry((partition, o)).or_insert(v);
            if offset != o {
                return Some(format!("value {v} at offset {o} of {partition}, but it is also at {offset}"));
            }
            (value != v).then(|| format!("value {v} at offset {o} of {partition}, but value {value} is there too"))
        })
    }
}

/// wrong-group-offset: a group without members has an offset that its last reset or deletion
/// replaced. One thread makes all these requests, in order.
pub fn group_offset(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut confirmed: BTreeMap<(&str, i32), Offset> = BTreeMap::new();
    let mut unknown: BTreeSet<(&str, i32, Offset)> = BTreeSet::new();
    let mut found = Vec::new();
    for (t, event) in &facts.administration.events {
        match event {
            Event::GroupChange { group, offsets, is_confirmed: true } => {
                confirmed.extend(offsets.iter().map(|&(p, o)| ((group.as_str(), p), o)));
            }
            Event::GroupChange { group, offsets, is_confirmed: false } => {
                unknown.extend(offsets.iter().map(|&(p, o)| (group.as_str(), p, o)));
            }
            Event::GroupOffsets { group, offsets } => {
                for (p, &o) in (0..).zip(offsets) {
                    let expected = confirmed.get(&(group.as_str(), p)).copied().unwrap_or(-1);
                    if o != expected && !unknown.contains(&(group.as_str(), p, o)) {
                        found.push((*t, format!("group {group} has offset {o} in partition {p}, not {expected}")));
                    }
                }
            }
            _ => {}
        }
    }
    found
}

/// paused-delivery: a consumer got a record that was sent after it had followed a pause, before its
/// group was resumed.
pub fn paused_delivery(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let events = &facts.administration.events;
    let check = |paused: Time, name: &str, first: Value| {
        let ends = events.iter().filter(|(t, event)| {
            *t > paused
                && matches!(event, Event::Resumption { consumer } | Event::GroupDeletion { consumer } if consumer == name)
        });
        let end = ends.map(|(t, _)| *t).min().unwrap_or(Time::MAX);
        events.iter().find_map(|(t, event)| match event {
            Event::Delivery { consumer, topic, p, rows } if consumer == name && *t < end => {
                let (o, _) = rows.iter().find(|(_, v)| *v >= first)?;
                Some((*t, format!("{name} got offset {o} of {topic}-{p}, but it was paused at {paused}")))
            }
            _ => None,
        })
    };
    let judge = |(t, event): &(Time, &Event)| match event {
        Event::Pause { consumer, first } => check(*t, consumer, *first),
        _ => None,
    };
    events.iter().filter_map(judge).collect()
}

/// rewind-lost: a consumer never got the record to which its group was rewound.
pub fn rewind_lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.administration;
    let has_finished = ledger.logs.iter().any(|(_, log)| log.is_final);
    let Some(end) = facts.phase(Phase::Settle).filter(|_| has_finished) else { return Vec::new() };
    let settles = |name: &str, event: &Event| match event {
        Event::Delivery { consumer, topic, p: KEPT_PARTITION, rows } => {
            consumer == name && topic == PURGED && rows.iter().any(|(o, _)| *o == REWIND_OFFSET)
        }
        Event::GroupDeletion { consumer } => consumer == name,
        _ => false,
    };
    let judge = |(t, event): &(Time, &Event)| match event {
        Event::Rewind { consumer, since } if t + REWIND_TIME < end => {
            let is_settled = ledger.events.iter().any(|(t, event)| t > since && settles(consumer, event));
            let what = format!("{consumer} was rewound to offset {REWIND_OFFSET} of {PURGED}-{KEPT_PARTITION}");
            (!is_settled).then(|| (*t, format!("{what}, and never got it again")))
        }
        _ => None,
    };
    ledger.events.iter().filter_map(judge).collect()
}
