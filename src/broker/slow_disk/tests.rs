//! Tests the slow-disk detector with modelled sync times, on virtual time.
//!
//! The detector *marks* a broker whose disk is much slower than those of its peers.

use super::detector::{Comparison, Host, watch};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The sync times of this broker and two peers in each second, in milliseconds.
type Disks = fn(u64) -> [u64; 3];

struct Model {
    disks: Disks,
    start: Instant,
    /// The second in which the operator turns detection off.
    off_at: u64,
    /// The seconds in which the mark was set and cleared.
    changes: RefCell<Vec<u64>>,
    probes: Cell<u32>,
}

impl Model {
    async fn run(disks: Disks, off_at: u64) -> Self {
        let model = Self { disks, off_at, start: Instant::now(), changes: RefCell::default(), probes: Cell::new(0) };
        let _ = timeout(Duration::from_secs(400), watch(&model)).await;
        model
    }

    fn second(&self) -> u64 {
        self.start.elapsed().as_secs()
    }

    fn sync_times(&self) -> [Duration; 3] {
        (self.disks)(self.second()).map(Duration::from_millis)
    }

    #[track_caller]
    fn assert_changes_near(&self, expected: &[u64]) {
        let changes = self.changes.borrow();
        let are_close = changes.iter().zip(expected).all(|(at, expected)| at.abs_diff(*expected) <= 2);
        assert!(are_close && changes.len() == expected.len(), "{changes:?}");
    }
}

impl Host for Model {
    fn threshold(&self) -> Option<Duration> {
        (self.second() < self.off_at).then_some(Duration::from_millis(40))
    }

    fn is_marked(&self) -> bool {
        self.changes.borrow().len() % 2 == 1
    }

    fn commit_age(&self) -> Option<Duration> {
        Some(self.sync_times()[0])
    }

    async fn compare(&self) -> Comparison {
        self.probes.set(self.probes.get() + 1);
        let [own, peers @ ..] = self.sync_times();
        sleep(own).await;
        Comparison::new(own, peers.into())
    }

    async fn report(&self, is_slow: bool) {
        assert_ne!(is_slow, self.is_marked());
        self.changes.borrow_mut().push(self.second());
    }

    async fn resign_as_controller(&self) -> bool {
        assert!(self.is_marked());
        false
    }
}

#[tokio::test(start_paused = true)]
async fn shared_causes_single_syncs_and_small_differences_mark_no_broker() {
    let harmless: [Disks; 5] = [
        |_| [200, 200, 200],
        |_| [200, 200, 1],
        |_| [200, 50, 50],
        |_| [30, 1, 1],
        |second| [if second == 10 { 5000 } else { 1 }, 1, 1],
    ];
    for disks in harmless {
        Model::run(disks, u64::MAX).await.assert_changes_near(&[]);
    }
    assert_eq!(Model::run(|_| [5, 1, 1], u64::MAX).await.probes.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn recovery_needs_a_margin_and_takes_longer_after_a_relapse() {
    let disks: Disks = |second| match second {
        10..20 | 40..50 | 200..210 => [100, 1, 1],
        50..100 => [30, 1, 1],
        _ => [1, 1, 1],
    };
    Model::run(disks, u64::MAX).await.assert_changes_near(&[10, 130, 200, 270]);
}

#[tokio::test(start_paused = true)]
async fn the_mark_ends_when_all_disks_are_slow_or_detection_is_off() {
    let spreading: Disks = |second| if second < 50 { [100, 1, 1] } else { [100; 3] };
    Model::run(spreading, u64::MAX).await.assert_changes_near(&[0, 80]);
    Model::run(|_| [100, 1, 1], 20).await.assert_changes_near(&[0, 20]);
}
