//! When the records of `rookery bench` are due to be sent: the clock of a run, and the schedule of
//! an *open loop*, which produces at a fixed rate whatever the cluster does.
//!
//! In an open loop, the due time of record `n` depends only on `n`. Any delay, whether from a
//! stalled broker or a busy generator, is part of its latency. A backlog is only a count, so it
//! takes no memory.

use rookery_base::clock;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Nanoseconds since a run began.
pub type Nanos = u64;

/// Converts to nanoseconds. Saturates after about five centuries.
pub fn nanos(duration: Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The monotonic clock of a run. It converts to Unix time with the offset measured at the start.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    began: Instant,
    began_unix: Nanos,
}

impl Clock {
    pub fn start() -> Self {
        Self { began: Instant::now(), began_unix: nanos(clock::unix_time()) }
    }

    /// The time since the start of the run.
    pub fn now(&self) -> Nanos {
        nanos(self.began.elapsed())
    }

    /// Converts a time of the run for tokio's timers.
    pub fn instant(&self, at: Nanos) -> tokio::time::Instant {
        (self.began + Duration::from_nanos(at)).into()
    }

    /// Milliseconds since 1970.
    pub fn unix_ms(&self, at: Nanos) -> i64 {
        i64::try_from((self.began_unix + at) / 1_000_000).unwrap_or(i64::MAX)
    }
}

/// Evenly spaced due times: record `n` is due at `start + n / rate`.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    start: Nanos,
    /// Records per 1,000 seconds, so that a rate below one per second is an integer too.
    per_1000_s: u64,
}

/// 1,000 seconds in nanoseconds.
const SCALE: u128 = 1_000_000_000_000;

impl Schedule {
    /// `rate` is in records a second, at least 0.001.
    pub fn new(start: Nanos, rate: f64) -> Self {
        Self { start, per_1000_s: ((rate * 1000.0).round() as u64).max(1) }
    }

    /// When record `n` (from 0) is due.
    pub fn due(&self, n: u64) -> Nanos {
        let after = u128::from(n) * SCALE / u128::from(self.per_1000_s);
        self.start.saturating_add(u64::try_from(after).unwrap_or(u64::MAX))
    }

    /// How many records are due at `now`: those `n` with `due(n) <= now`.
    pub fn count(&self, now: Nanos) -> u64 {
        let Some(elapsed) = now.checked_sub(self.start) else { return 0 };
        let count = ((u128::from(elapsed) + 1) * u128::from(self.per_1000_s)).div_ceil(SCALE);
        u64::try_from(count).unwrap_or(u64::MAX)
    }
}

/// A thread that wakes the producer when a record is due. The runtime's timers have a resolution of
/// one millisecond, which would add to every latency.
pub struct Pacer {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// The state that a producer shares with its [`Pacer`].
#[derive(Debug, Default)]
pub struct PacerSignal {
    /// Notified when a record is due.
    pub due: Notify,
    /// Records that the producer has created.
    pub created: AtomicU64,
}

/// A producer that is behind is woken at intervals of its delay divided by this. Otherwise a
/// hundred producers that a broker holds back would keep the machine busy with wake-ups.
const DELAY_PER_STEP: u64 = 100;
/// The shortest time between wake-ups. Above 10,000 records per second, each covers several.
const STEP_MIN: Nanos = 100_000;
/// The longest sleep, so that the thread notices a stop.
const SLEEP_MAX: Nanos = 50_000_000;

impl Pacer {
    /// Starts the thread, which notifies `signal` whenever records of `schedule` are due.
    pub fn start(clock: Clock, schedule: Schedule, signal: Arc<PacerSignal>) -> std::io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::Builder::new().name("pacer".into()).spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let now = clock.now();
                let next = next_wake_up(schedule, signal.created.load(Ordering::Relaxed), now);
                std::thread::sleep(Duration::from_nanos((next - now).min(SLEEP_MAX)));
                if clock.now() >= next {
                    signal.due.notify_one();
                }
            }
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

/// When to wake the producer next, given the records that it has created.
fn next_wake_up(schedule: Schedule, created: u64, now: Nanos) -> Nanos {
    let delay = now.saturating_sub(schedule.due(created));
    schedule.due(schedule.count(now)).max(now + (delay / DELAY_PER_STEP).clamp(STEP_MIN, SLEEP_MAX))
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread needs no handling here.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_and_due_agree_to_the_nanosecond() {
        for rate in [0.001, 0.5, 1.0, 3.0, 999.999, 1000.0, 7777.7, 250_000.0, 3_000_000.0] {
            let schedule = Schedule::new(5, rate);
            for n in [0, 1, 2, 3, 6, 7, 99, 1000, 123_457] {
                let due = schedule.due(n);
                assert!(schedule.count(due) > n, "{rate}: record {n} is due at {due}");
                if due > 5 {
                    assert!(schedule.count(due - 1) <= n, "{rate}: record {n} is not due before {due}");
                }
            }
        }
    }

    #[test]
    fn a_backlog_keeps_the_times_at_which_its_records_were_due() {
        let schedule = Schedule::new(1_000_000_000, 1000.0);
        assert_eq!((schedule.count(0), schedule.count(999_999_999), schedule.count(1_000_000_000)), (0, 0, 1));
        // After a one-second stall, a thousand more records are due, still a millisecond apart.
        assert_eq!(schedule.count(2_000_000_000), 1001);
        assert_eq!(schedule.due(500), 1_500_000_000);
    }

    #[test]
    fn a_producer_that_is_behind_does_not_wake_for_every_record() {
        let (schedule, second) = (Schedule::new(0, 1000.0), 1_000_000_000);
        assert_eq!(next_wake_up(schedule, 1001, second), second + 1_000_000, "in time: for the next record");
        assert_eq!(next_wake_up(schedule, 0, second), second + 10_000_000, "a second behind");
    }

    #[tokio::test]
    async fn the_pacer_wakes_when_a_record_is_due() {
        let clock = Clock::start();
        let (schedule, signal) = (Schedule::new(0, 2000.0), Arc::new(PacerSignal::default()));
        let pacer = Pacer::start(clock, schedule, signal.clone()).unwrap();
        for n in 1..=20 {
            while schedule.count(clock.now()) < n {
                signal.due.notified().await;
            }
        }
        drop(pacer);
    }
}
