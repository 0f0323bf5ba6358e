//! Ends and renews locks: acknowledgements, and the end of a share session.
//!
//! A `Claim` identifies the sender's locks: by member id, or by the *receipt* of an HTTP delivery.
//! A `Ticket` names the state write that makes a change durable.

use super::locks::Lock;
use super::records::{Outcome, Record, State};
use super::{Ack, AckKind, Claim, Holder, Now, REASON_BYTES_MAX, Refusal, SharePartition, Ticket};
use rand::RngExt;
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::DeadLetterCause;
use rookery_protocol::error::ErrorCode;

fn invalid_request(message: &'static str) -> Result<(), Refusal> {
    Err(Refusal { code: ErrorCode::InvalidRequest, message })
}

fn invalid_state(message: &'static str) -> Result<(), Refusal> {
    Err(Refusal { code: ErrorCode::InvalidRecordState, message })
}

fn is_finishing(record: &Record) -> bool {
    record.state == State::Committing(Outcome::Finish)
}

impl SharePartition {
    /// Applies all acknowledgements or none. The caller confirms them when the ticket is committed.
    /// Renewals alone need no write, and have no ticket. A member's late acknowledgements of
    /// finished records are [ignored](Self::late_below).
    pub fn acknowledge(&mut self, claim: Claim<'_>, acks: &[Ack], now: Now) -> Result<Option<Ticket>, Refusal> {
        self.tick(now);
        let mut previous = -1;
        for ack in acks {
            if ack.first_offset <= previous || ack.last_offset < ack.first_offset {
                invalid_request("The acknowledged offsets must ascend and must not overlap.")?;
            }
            previous = ack.last_offset;
            self.check_options(&ack.kind)?;
        }
        let late_below = self.late_below(claim, acks);
        acks.iter().try_for_each(|ack| self.check_locks(claim, ack, late_below))?;
        // Records that fail together share their jitter, so they stay one range and one fetch.
        let random = self.jitter.random();
        for ack in acks {
            for offset in self.locked_offsets(claim, ack).collect::<Vec<_>>() {
                self.apply(offset, &ack.kind, random, now);
            }
        }
        let needs_write = acks.iter().any(|ack| !matches!(ack.kind, AckKind::Renew { .. }));
        Ok(needs_write.then(|| self.request_write()))
    }

    /// Releases a member's records, without backoff if it closed its session. The deliveries count,
    /// or a record that crashes its consumers would never reach the limit (KAFKA-19972).
    pub fn end_session(&mut self, member: &str, orderly: bool, now: Now) -> Option<Ticket> {
        let offsets = self.locks.remove_if(|lock| lock.matches(Claim::Member(member)));
        let random = self.jitter.random();
        for &offset in &offsets {
            self.counters.released += 1;
            self.release(offset, orderly.then_some(0), random, now);
        }
        (!offsets.is_empty()).then(|| self.request_write())
    }

    fn check_options(&self, kind: &AckKind) -> Result<(), Refusal> {
        match kind {
            AckKind::Release { delay_ms: Some(ms) } if !(0..=self.policy.backoff.max_ms).contains(ms) => {
                invalid_request("The delay must be between 0 and rookery.share.retry.backoff.max.ms.")
            }
            AckKind::Reject { reason: Some(reason) } if reason.len() > REASON_BYTES_MAX => {
                invalid_request("The reason is longer than 256 bytes.")
            }
            AckKind::Renew { .. } if !self.policy.renew_enabled => {
                invalid_state("The group has share.renew.acknowledge.enable=false.")
            }
            AckKind::Renew { lock_ms: Some(ms) } if !(1..=self.policy.max_lock_duration_ms).contains(ms) => {
                invalid_request("The lock duration must be between 1 and group.share.max.record.lock.duration.ms.")
            }
            _ => Ok(()),
        }
    }

    /// The offsets of `ack` that the sender has locked.
    fn locked_offsets(&self, claim: Claim<'_>, ack: &Ack) -> impl Iterator<Item = i64> {
        let locks = self.locks.range(ack.first_offset..=ack.last_offset);
        locks.filter(move |(_, lock)| lock.matches(claim) || mutation!(IgnoreLockOwner)).map(|(offset, _)| offset)
    }

    /// The offset below which acknowledgements of finished records are ignored. Clients send late
    /// and timely ones together, and a refusal would have the timely records delivered again.
    ///
    /// Kafka uses the start offset. Here one delayed record can hold that back for days, so the
    /// first record of the request that the member still holds also counts. Each receipt has its
    /// own result, so a late one is refused.
    fn late_below(&self, claim: Claim<'_>, acks: &[Ack]) -> i64 {
        if matches!(claim, Claim::Receipt(_)) {
            return 0;
        }
        let first_held = acks.iter().find_map(|ack| self.locked_offsets(claim, ack).next());
        first_held.filter(|offset| *offset >= self.log_start).unwrap_or_else(|| {
            let mut records = self.records.starting_at(self.log_start);
            records.find(|(_, record)| !is_finishing(record)).map_or(self.end.offset, |(offset, _)| offset)
        })
    }

    fn check_locks(&self, claim: Claim<'_>, ack: &Ack, late_below: i64) -> Result<(), Refusal> {
        // A consumer without locks may have received such offsets from the previous leader.
        if ack.last_offset >= self.end.offset && self.locks.values().any(|lock| lock.matches(claim)) {
            return invalid_request("The acknowledged offsets are beyond the acquired records.");
        }
        let unfinished = self.records.starting_at(ack.first_offset.max(self.log_start));
        let unfinished = unfinished.take_while(|(offset, _)| *offset < late_below && *offset <= ack.last_offset);
        let unfinished = unfinished.filter(|(_, record)| !is_finishing(record)).map(|(offset, _)| offset);
        let mut needs_lock = unfinished.chain(ack.first_offset.max(late_below)..=ack.last_offset);
        needs_lock.try_for_each(|offset| match self.locks.get(offset) {
            Some(lock) if lock.matches(claim) || mutation!(IgnoreLockOwner) => Ok(()),
            Some(_) => invalid_state("The record is locked by another delivery."),
            None => invalid_state("The record is not locked: its lock has ended, or it was never acquired."),
        })
    }

    fn apply(&mut self, offset: i64, kind: &AckKind, random: f64, now: Now) {
        let Some((lock, record)) = self.locks.remove(offset).zip(self.records.get(offset)) else { return };
        match kind {
            AckKind::Gap => {
                self.counters.removed += 1;
                self.begin_transition(offset, record, Outcome::Finish);
            }
            AckKind::Accept => {
                self.counters.accepted += 1;
                self.begin_transition(offset, record, Outcome::Finish);
            }
            AckKind::Release { delay_ms } => {
                self.counters.released += 1;
                self.release(offset, *delay_ms, random, now);
            }
            AckKind::Reject { reason } => {
                self.counters.rejected += 1;
                self.archive(offset, record, DeadLetterCause::Rejected, reason.as_deref());
            }
            AckKind::Renew { lock_ms } => {
                self.counters.renewed += 1;
                let duration_ms = match lock.holder {
                    // A member's response reports the group's current duration.
                    Holder::Member(_) => self.policy.lock_duration_ms,
                    Holder::Receiver(_) => lock_ms.unwrap_or(lock.duration_ms),
                };
                self.locks.insert(offset, Lock { duration_ms, deadline_ms: now.monotonic_ms + duration_ms, ..lock });
            }
        }
    }

    /// Ends a failed delivery whose lock is removed. Without `delay_ms`, the backoff applies.
    pub(super) fn release(&mut self, offset: i64, delay_ms: Option<i64>, random: f64, now: Now) {
        let Some(mut record) = self.records.get(offset) else { return };
        if record.delivery_count >= self.policy.delivery_limit {
            self.counters.exhausted += 1;
            self.archive(offset, record, DeadLetterCause::DeliveryLimit, None);
            return;
        }
        let delay_ms = delay_ms.unwrap_or_else(|| self.policy.backoff.delay_ms(record.delivery_count, random));
        if delay_ms > 0 {
            let due = now.after(delay_ms);
            record.due_ms = due.wall_ms;
            record.retry_ms = due.monotonic_ms;
        }
        self.begin_transition(offset, record, Outcome::Redeliver);
        if mutation!(RedeliverBeforeCommit) {
            self.schedule(offset, record, now);
        }
    }
}
