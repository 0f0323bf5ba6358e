//! Tests the pacer, which limits background I/O so that produces and fetches (the *foreground*)
//! stay fast. It runs on a model of a cloud volume with 3,000 IOPS and 125 MB/s, and a burst of 50
//! ms.

use super::pacer::{MIB, Pacer};
use super::*;

const TICK: Duration = Duration::from_millis(1);
const BURST: Duration = Duration::from_millis(50);
const SMALL: IoCost = IoCost { operations: 1, bytes: 4096 };

#[derive(Clone, Copy, PartialEq)]
enum Foreground {
    Commits,
    Reads,
    Idle,
}

struct Volume {
    pacer: Pacer,
    now: Instant,
    /// When the volume will have served all requests so far, at its rate limits.
    busy_until: Instant,
    /// The latency of a foreground request that is not throttled.
    latency: Duration,
}

struct Outcome {
    mean_latency: Duration,
    /// The part of the volume's capacity that each class used.
    shares: Vec<f64>,
}

impl Volume {
    fn new(foreground: Foreground) -> Self {
        let now = Instant::now();
        let mut volume = Self { pacer: Pacer::new(now), now, busy_until: now, latency: 2 * TICK };
        volume.run(foreground, &[], 1);
        volume
    }

    /// Returns the seconds of capacity that the requests take, and how long they are throttled.
    fn request(&mut self, cost: IoCost) -> (f64, Duration) {
        let seconds = (cost.operations as f64 / 3000.0).max(cost.bytes as f64 / 125e6);
        self.busy_until = self.busy_until.max(self.now) + Duration::from_secs_f64(seconds);
        (seconds, (self.busy_until - self.now).saturating_sub(BURST))
    }

    /// Runs for 30 s, in which each class reads batches of `batch_bytes` as fast as it may.
    fn run(&mut self, foreground: Foreground, classes: &[IoClass], batch_bytes: usize) -> Outcome {
        let mut shares = vec![0.0; classes.len()];
        let mut next_steps = vec![self.now; classes.len()];
        let mut latencies = Vec::new();
        let mut completes = self.now;
        for _ in 0..30_000 {
            self.now += TICK;
            self.pacer.advance(self.now);
            if completes <= self.now {
                self.pacer.end_commit(4096);
                let took = self.request(SMALL).1 + self.latency;
                latencies.push(took);
                completes = self.now + took;
                match foreground {
                    Foreground::Commits => self.pacer.begin_commit(),
                    Foreground::Reads => self.pacer.record_read(None, SMALL, 4096, took),
                    Foreground::Idle => {}
                }
            }
            for (at, class) in classes.iter().copied().enumerate() {
                if next_steps[at] <= self.now {
                    let bytes = self.pacer.step_bytes(class, 2 << 20);
                    let cost = IoCost { operations: bytes.div_ceil(batch_bytes) as u64, bytes: bytes as u64 };
                    let (seconds, took) = self.request(cost);
                    shares[at] += seconds / 30.0;
                    self.pacer.record_read(Some(class), cost, bytes, Duration::ZERO);
                    next_steps[at] = self.now + took.max(self.pacer.pause(class));
                }
            }
        }
        Outcome { mean_latency: latencies.iter().sum::<Duration>() / latencies.len() as u32, shares }
    }
}

/// The seed chooses the foreground, and whether operations or bytes are scarce.
pub(crate) fn simulate(seed: u64) {
    let foreground = if seed & 1 == 0 { Foreground::Commits } else { Foreground::Reads };
    let batch_bytes = if seed & 2 == 0 { 1024 } else { 1 << 20 };
    let mut volume = Volume::new(foreground);
    // The second latency has a cause other than background work.
    for latency in [2 * TICK, 20 * TICK, 2 * TICK] {
        volume.latency = latency;
        let Outcome { mean_latency, shares } = volume.run(foreground, &[IoClass::Copy], batch_bytes);
        assert!(mean_latency < latency * 3 / 2, "the foreground is delayed: {mean_latency:?}");
        assert!(shares[0] > 0.4, "the disk is left idle: {shares:?}");
    }
}

#[test]
fn background_work_uses_the_capacity_that_commits_and_readers_leave() {
    (0..4).for_each(simulate);
}

#[test]
fn classes_share_the_disk_by_rank() {
    let classes = [IoClass::Cleaner, IoClass::Copy, IoClass::Scrub];
    let shares = Volume::new(Foreground::Commits).run(Foreground::Commits, &classes, 1024).shares;
    assert!(shares.windows(2).all(|pair| (1.8..2.2).contains(&(pair[0] / pair[1]))), "{shares:?}");
}

#[test]
fn an_otherwise_idle_disk_is_not_limited() {
    let shares = Volume::new(Foreground::Commits).run(Foreground::Idle, &[IoClass::Scrub], 1024).shares;
    assert!(shares[0] > 0.95, "{shares:?}");
}

#[test]
fn background_work_outpaces_producers_however_latency_rises() {
    let mut now = Instant::now();
    let mut pacer = Pacer::new(now);
    let cost = IoCost { operations: 1, bytes: 10 * MIB as u64 };
    for round in 1..50 {
        pacer.begin_commit();
        pacer.end_commit(cost.bytes as usize);
        pacer.record_read(None, SMALL, 4096, TICK.mul_f64(1.5_f64.powi(round)));
        now += 100 * TICK;
        pacer.advance(now);
        pacer.charge(IoClass::Copy, cost, Duration::ZERO);
        assert!(pacer.pause(IoClass::Copy) < 100 * TICK);
    }
    pacer.charge(IoClass::Scrub, IoCost { operations: 1 << 20, bytes: 0 }, Duration::ZERO);
    assert_eq!(pacer.pause(IoClass::Scrub), Duration::from_secs(1));
}

#[test]
fn steps_grow_for_a_copy_that_waits_only_for_the_network() {
    let Volume { mut pacer, mut now, .. } = Volume::new(Foreground::Commits);
    // An unfinished commit would look like a hung disk.
    pacer.end_commit(0);
    for _ in 0..80 {
        now += 50 * TICK;
        pacer.advance(now);
        pacer.record_read(None, SMALL, 4096, TICK);
        assert_eq!(pacer.pause(IoClass::Copy), Duration::ZERO);
        let bytes = pacer.step_bytes(IoClass::Copy, 2 << 20);
        pacer.record_read(Some(IoClass::Copy), IoCost { operations: 1, bytes: bytes as u64 }, bytes, TICK);
    }
    assert_eq!(pacer.step_bytes(IoClass::Copy, 2 << 20), 2 << 20);
}

/// The *floor* is the least rate of background work, which rises with the bytes that producers
/// write.
#[test]
fn received_copies_do_not_raise_the_floor_and_a_refused_one_is_forgotten() {
    let cost = IoCost { operations: 1, bytes: 10 * MIB as u64 };
    let pause_after = |announced: [usize; 20], produced| {
        let mut now = Instant::now();
        let mut pacer = Pacer::new(now);
        for bytes in announced {
            if bytes > 0 {
                pacer.expect_copy(bytes);
            }
            pacer.begin_commit();
            pacer.end_commit(cost.bytes as usize + produced);
            now += 100 * TICK;
            pacer.advance(now);
        }
        pacer.charge(IoClass::Copy, cost, Duration::ZERO);
        pacer.pause(IoClass::Copy)
    };
    let copies = [cost.bytes as usize; 20];
    assert!(pause_after(copies, 4096) > 250 * TICK);
    assert_eq!(pause_after(copies, 0), Duration::ZERO);
    let refused = std::array::from_fn(|window| if window == 0 { 1 << 40 } else { 0 });
    assert!((TICK..100 * TICK).contains(&pause_after(refused, 0)));
}
