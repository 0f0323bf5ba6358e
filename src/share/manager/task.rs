//! The task of one loaded share-partition (a *slot*). It loads the state, then runs the loops for
//! state writes, timers, dead letters, downloads and the high watermark. The first error of any
//! loop closes the slot.

use super::admin::count_records;
use super::backend::Reply;
use super::load::load;
use super::slot::{Active, Slot};
use super::table::Table;
use crate::dead_letter::{DeadLetter, DeadLetters};
use crate::partition::{self, StateWrite};
use crate::rpc::RpcError;
use rookery_base::backoff::Backoff;
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::{DeadLetterCause, FencingToken, StateMemory, WriteState};
use rookery_protocol::error::ErrorCode;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The longest time until a slot notices new configs, a new log start or a step of the wall clock.
const TICK: Duration = Duration::from_secs(1);
/// How long a slot stays loaded without requests or work.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(60);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const DEAD_LETTER_BACKOFF: Backoff = Backoff::new(RETRY_BACKOFF, Duration::from_secs(2));
const DEAD_LETTERS_PER_WRITE: usize = 500;

type TaskExit = Result<Infallible, RpcError>;

pub(super) async fn run(table: &Table, slot: &Slot) {
    let Err(mut cause) = tokio::select! {
        biased;
        ended = follow_log(slot) => ended,
        ended = serve(table, slot) => ended,
    };
    let (group, partition) = (&slot.key.group_id, slot.key.partition);
    tracing::debug!(%group, %partition, %cause, "unloading a share-partition");
    if cause.code == ErrorCode::FencedLeaderEpoch {
        // This broker's epoch is stale, not the client's.
        cause = ErrorCode::NotLeaderOrFollower.into();
    }
    slot.close(cause);
}

async fn serve(table: &Table, slot: &Slot) -> TaskExit {
    let began = Instant::now();
    let active = load(slot).await?;
    metrics::histogram!("rookery_share_load_seconds").record(began.elapsed());
    let token = active.token;
    slot.activate(active);
    tokio::select! {
        biased;
        ended = write_state(slot, token) => ended,
        ended = run_timers(table, slot) => ended,
        ended = write_dead_letters(slot) => ended,
        ended = follow_downloads(slot) => ended,
    }
}

/// Wakes a fetch when a download from the bucket has ended.
async fn follow_downloads(slot: &Slot) -> TaskExit {
    loop {
        slot.signals.download.notified().await;
        if let Some((download, _)) = slot.with(|active| active.download.clone())? {
            download.wait().await;
            slot.update(|active, _| active.download = None)?;
        }
    }
}

/// Wakes a fetch when records are committed. Ends when this broker stops leading.
async fn follow_log(slot: &Slot) -> TaskExit {
    loop {
        let epoch = slot.current_epoch()?;
        if let Ok(mut high_watermark) = slot.replica.watch_high_watermark(epoch) {
            let mut seen = None;
            loop {
                let moved = high_watermark.wait_for(|offset| Some(*offset) != seen).await.map(|offset| *offset);
                let Ok(offset) = moved else { break };
                seen = Some(offset);
                // While the slot is loading there is nothing to update.
                let _ = slot.update(|active, now| slot.refresh(active, now));
            }
        }
        if slot.current_epoch()? == epoch {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
    }
}

/// Commits the changes. Those that arrive during one write share the next.
async fn write_state(slot: &Slot, token: FencingToken) -> TaskExit {
    let latency = metrics::histogram!("rookery_share_state_write_seconds");
    let mut sequence = 0;
    loop {
        let started = Instant::now();
        let write = slot.with(|active| {
            let write = active.records.take_write()?;
            active.writing_since = Some(started);
            active.barrier.begin_write(slot.context.arrival());
            Some(write)
        })?;
        let Some(StateWrite { end, changes }) = write else {
            slot.signals.write.notified().await;
            continue;
        };
        sequence += 1;
        let request = WriteState { key: slot.key.clone(), token, sequence, end, changes };
        let written = retry_until_outcome_known(|| slot.context.parts.backend.write(request.clone())).await;
        let memory = written.inspect_err(|error| report_refused_write(slot, error))?;
        latency.record(started.elapsed());
        let began = slot.update(|active, now| {
            active.writing_since = None;
            active.coordinator_memory = memory;
            active.records.write_committed(now);
            for (_, committed) in active.commits.extract_if(.., |(ticket, _)| active.records.is_committed(*ticket)) {
                let _ = committed.send(());
            }
            if active.records.counts().archiving > 0 {
                slot.signals.dead_letter.notify_one();
            }
            active.barrier.write_committed()
        })?;
        slot.state.lock().waiters.wake_confirmed(began);
    }
}

fn report_refused_write(slot: &Slot, error: &RpcError) {
    if !matches!(error.code, ErrorCode::FencedStateEpoch | ErrorCode::FencedLeaderEpoch) {
        metrics::counter!("rookery_share_state_writes_refused_total").increment(1);
        tracing::warn!(
            group = %slot.key.group_id, partition = %slot.key.partition, %error,
            "the coordinator refused a share-partition's state; unconfirmed records will be delivered again"
        );
    }
}

/// Repeats a request for as long as the group has no coordinator. Locks and acknowledgements
/// therefore survive its failover.
async fn retry_until_outcome_known<'a>(send: impl Fn() -> Reply<'a, StateMemory>) -> Result<StateMemory, RpcError> {
    loop {
        match send().await {
            Err(error) if error.code == ErrorCode::CoordinatorNotAvailable => sleep(RETRY_BACKOFF).await,
            known => return known,
        }
    }
}

/// Expires locks and makes due records available.
async fn run_timers(table: &Table, slot: &Slot) -> TaskExit {
    let mut tick_at = Instant::now() + TICK;
    loop {
        let timer_at = slot.with(|active| active.timer_at)?;
        if timeout_at(timer_at, slot.signals.timer.notified()).await.is_ok() {
            continue;
        }
        if Instant::now() >= tick_at {
            tick_at = Instant::now() + TICK;
            tick(table, slot)?;
        }
        let leads = slot.update(|active, now| {
            active.timer_at = tick_at;
            slot.refresh(active, now).is_ok()
        })?;
        if !leads {
            slot.state.lock().waiters.wake_all();
        }
    }
}

/// Expires caches, updates metrics and starts a due check of the fencing token. Fails if the slot
/// must be unloaded.
fn tick(table: &Table, slot: &Slot) -> Result<(), RpcError> {
    slot.current_epoch()?;
    slot.reader.expire_cache();
    let mut state = slot.state.lock();
    let has_waiters = !state.waiters.is_empty();
    let active = state.phase.active()?;
    count_records(slot, &mut active.records);
    let counts = active.records.counts();
    let is_in_use = has_waiters || counts.acquired + counts.archiving > 0 || active.writing_since.is_some();
    if is_in_use {
        active.used_at = Instant::now();
    } else if active.used_at.elapsed() >= IDLE_MAX {
        return Err(RpcError { code: ErrorCode::FencedStateEpoch, message: "the share-partition is unused".into() });
    }
    if active.barrier.is_check_due(is_in_use) {
        drop(state);
        table.check_group(&slot.key.group_id);
    }
    Ok(())
}

/// Writes the Archiving records to the dead-letter topic, and keeps them for as long as that fails.
async fn write_dead_letters(slot: &Slot) -> TaskExit {
    let mut backoff = DEAD_LETTER_BACKOFF;
    loop {
        let Some(letters) = slot.with(|active| next_dead_letters(slot, active))? else {
            slot.with(|active| active.dead_letter_error = None)?;
            slot.signals.dead_letter.notified().await;
            continue;
        };
        let offsets: Vec<i64> = letters.records.iter().map(|letter| letter.offset).collect();
        let archive = |count: usize| {
            slot.update(|active, _| {
                active.dead_letter_error = None;
                offsets.iter().take(count).for_each(|offset| active.records.dead_lettered(*offset));
            })
        };
        if mutation!(ArchiveBeforeDeadLetterWrite) {
            archive(offsets.len())?;
        }
        match slot.context.parts.backend.dead_letter(letters).await {
            Ok(written) => {
                archive(written)?;
                backoff.reset();
            }
            Err(error) => {
                metrics::counter!("rookery_share_dead_letter_failures_total").increment(1);
                if slot.with(|active| active.dead_letter_error.replace(error.message.clone()))?.is_none() {
                    tracing::warn!(
                        group = %slot.key.group_id, partition = %slot.key.partition, %error,
                        "cannot write to the dead-letter topic; keeping the records and retrying"
                    );
                }
                backoff.wait().await;
            }
        }
    }
}

fn next_dead_letters(slot: &Slot, active: &Active) -> Option<DeadLetters> {
    let policy = active.records.policy().dead_letter.as_ref()?;
    let records: Vec<_> = active.records.dead_letters(DEAD_LETTERS_PER_WRITE).into_iter().map(describe).collect();
    (!records.is_empty()).then(|| DeadLetters {
        group: slot.key.group_id.clone(),
        source: slot.key.partition,
        topic: policy.topic.as_str().into(),
        copy_record: policy.copy_record,
        records,
    })
}

fn describe(letter: partition::DeadLetter) -> DeadLetter {
    let cause = match letter.cause {
        // Only the broker rejects a record before its first delivery.
        DeadLetterCause::Rejected if letter.delivery_count == 0 => {
            "the header rookery.deliver.at is neither Unix milliseconds nor an RFC 3339 time"
        }
        DeadLetterCause::Rejected => "rejected by the consumer",
        DeadLetterCause::DeliveryLimit => "delivery count limit reached",
    };
    let cause = letter.reason.unwrap_or_else(|| cause.to_owned());
    DeadLetter { offset: letter.offset, delivery_count: letter.delivery_count, cause }
}
