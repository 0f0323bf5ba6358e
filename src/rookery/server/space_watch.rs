//! Monitors the free space on the data directory's disk, and maintains the *reserve*: a file that
//! sets space aside for recovering from a full disk. The *watermarks* are the amounts of free space
//! below which the broker restricts writes.
//!
//! One task measures, and the others use its last reading. Near the watermarks it measures every
//! [`INTERVAL`], in which a broker can write only a fraction of a watermark. When a writer reports
//! a full disk ([`FreeSpace::on_disk_full`]), the reserve is released and the space is measured at
//! once.
//!
//! Any task may release the reserve. Only this task creates it, once there is enough free space
//! (see [`disk_reserve`](rookery_storage::disk_reserve)). The `gauge` lock is held during a
//! measurement and its publication, so that an older reading never replaces a newer one.

use super::free_space::FreeSpace;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_raft::control_runtime::until_tick;
use rookery_raft::controller::DiskSpace;
use rookery_storage::backup;
use rookery_storage::disk_quota::DiskQuota;
use rookery_storage::disk_reserve::DiskReserve;
use rookery_storage::disk_space::{FileSystemSpace, SpaceGauge, SpacePressure, SpaceReading, Watermarks};
use rookery_storage::{LogStore, RocksDbStore, SharedGauge};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

const INTERVAL: Duration = Duration::from_millis(200);
/// The interval while [`AMPLE_BYTES`] are free above the soft watermark.
const AMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// More than a broker writes in [`AMPLE_INTERVAL`].
const AMPLE_BYTES: u64 = 4 << 30;
/// The smallest test allocation for a quota. It is more than a store allocates at once, and than it
/// frees by closing.
const PROBE_BYTES_MIN: u64 = 128 << 20;
/// The delay after a failed attempt to create the reserve.
const RESERVE_RETRY: Duration = Duration::from_secs(10);

pub struct SpaceWatch {
    path: PathBuf,
    watermarks: Watermarks,
    reserve: DiskReserve,
    quota: Arc<DiskQuota>,
    gauge: Mutex<SpaceGauge>,
    /// Set once the store is open. Its unflushed bytes count as used space.
    store: OnceLock<Arc<RocksDbStore>>,
    reading: watch::Sender<SpaceReading>,
    spare_bytes: AtomicU64,
    device: u64,
    metrics: SpaceMetrics,
}

struct SpaceMetrics {
    available: SharedGauge,
    unflushed: SharedGauge,
    reserve: SharedGauge,
    level: SharedGauge,
}

impl SpaceWatch {
    /// Measures the file system that holds `path`, with a reserve of `reserve_bytes`. Call it
    /// before any store in the directory is opened. Releases the reserve if opening a store needs
    /// its space, and marks it as released if it is missing and cannot be created. Blocks.
    pub fn open(path: PathBuf, watermarks: Watermarks, reserve_bytes: u64) -> io::Result<Arc<Self>> {
        let space = FileSystemSpace::of(&path)?;
        let reserve = DiskReserve::open(&path, reserve_bytes, space.total)?;
        // Only the metadata log's replay counts. Opening the partition logs writes little besides
        // the index, and releases the reserve itself if that does not fit.
        let replay = write_ahead_bytes(&path.join("quorum/log"));
        let headroom = space.available.saturating_sub(replay.saturating_add(reserve.owed()));
        let cannot_be_created = reserve.owed() > 0 && !reserve.is_due(headroom, watermarks.within(space.total).soft);
        if cannot_be_created || !reserve.is_enough_to_open(space.available, replay) {
            reserve.release()?;
        }
        let (gauge, reading) = (Mutex::new(SpaceGauge::new(watermarks)), watch::Sender::default());
        let quota = DiskQuota::new(path.clone());
        let device = path.metadata()?.dev();
        let metrics = SpaceMetrics {
            available: SharedGauge::new("available", metrics::gauge!("rookery_storage_available_bytes"), f64::min),
            unflushed: SharedGauge::sum("unflushed", metrics::gauge!("rookery_storage_unflushed_bytes")),
            reserve: SharedGauge::sum("reserve", metrics::gauge!("rookery_storage_reserve_bytes")),
            level: SharedGauge::new("level", metrics::gauge!("rookery_storage_space_level"), f64::max),
        };
        let watch = Arc::new(Self {
            path,
            watermarks,
            reserve,
            quota,
            gauge,
            store: OnceLock::new(),
            reading,
            spare_bytes: AtomicU64::new(0),
            device,
            metrics,
        });
        watch.measure();
        Ok(watch)
    }

    /// Counts the unflushed bytes of this open store as used space from now on.
    pub fn count(&self, store: Arc<RocksDbStore>) {
        self.store.get_or_init(|| store);
    }

    pub fn reserve(&self) -> &DiskReserve {
        &self.reserve
    }

    /// Measures periodically until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stalls: Stalls, stop: CancellationToken) {
        let mut next = Instant::now();
        // A separate task creates the reserve, because writing it must not delay the measurements.
        let mut reserve_task: Option<tokio::task::JoinHandle<()>> = None;
        let _releasing = AbortOnDropHandle::new(tokio::spawn(self.clone().release_backup_pins(stalls.clone())));
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(next) => {}
            }
            let this = self.clone();
            // A disk that hangs may block the measurement. The last reading then stays in effect.
            let measured = tokio::select! {
                () = stop.cancelled() => return,
                measured = tokio::task::spawn_blocking(move || this.measure()) => measured,
            };
            next = Instant::now() + until_tick(self.interval());
            match measured {
                Ok(true) if reserve_task.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) => {
                    reserve_task = Some(tokio::spawn(self.clone().make_reserve(stalls.clone())));
                }
                Ok(_) => {}
                // The runtime is shutting down.
                Err(error) if error.is_cancelled() => return,
                Err(error) => tracing::error!(%error, "the disk space check panicked"),
            }
        }
    }

    fn interval(&self) -> Duration {
        let reading = self.reading.borrow();
        let headroom = reading.space.available.saturating_sub(self.watermarks.within(reading.space.total).soft);
        if reading.level == DiskSpace::Ample && headroom > AMPLE_BYTES { AMPLE_INTERVAL } else { INTERVAL }
    }

    /// Frees the files that a killed backup has pinned. Those of a running backup are freed before
    /// the node would have to refuse records.
    async fn release_backup_pins(self: Arc<Self>, stalls: Stalls) {
        let mut stall = stalls.guard(Work::new(Kind::Storage, "release the files of a backup"));
        loop {
            let is_short = self.is_tight();
            let path = self.path.clone();
            match rookery_storage::blocking(move || backup::release_pins(&path, is_short)).await {
                Some(Err(error)) => stall.failed(error),
                _ => stall.succeeded(),
            }
            tokio::time::sleep(until_tick(self.interval())).await;
        }
    }

    async fn make_reserve(self: Arc<Self>, stalls: Stalls) {
        let this = self.clone();
        let make = move || {
            let created = this.reserve.make();
            if created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::QuotaExceeded) {
                // Otherwise records would use up the quota, with no reserve to recover from that.
                this.release_reserve()?;
            }
            created
        };
        let work = Work::new(Kind::Storage, "create the disk reserve file");
        match tokio::task::spawn_blocking(make).await {
            Ok(Ok(())) => stalls.clear(work),
            Ok(Err(error)) => {
                tracing::warn!(%error, bytes = self.reserve.size(), "cannot create the disk reserve file; retrying");
                stalls.failed(work, error);
                tokio::time::sleep(RESERVE_RETRY).await;
            }
            Err(error) if error.is_cancelled() => {}
            Err(error) => tracing::error!(%error, "creating the disk reserve file panicked"),
        }
    }

    /// Publishes a new reading. Returns whether the reserve can be created now. Blocks.
    fn measure(&self) -> bool {
        self.measure_with(&mut self.gauge.lock())
    }

    fn measure_with(&self, gauge: &mut SpaceGauge) -> bool {
        let unflushed = self.store.get().map_or(0, |store| store.unflushed_bytes());
        // Space that is free now but needed: by unflushed writes, and by a missing reserve.
        let owed = unflushed.saturating_add(self.reserve.owed());
        let space = match FileSystemSpace::of(&self.path) {
            Ok(space) => space,
            Err(error) => {
                tracing::debug!(%error, "cannot measure free disk space");
                return false;
            }
        };
        let is_limited = self.quota.is_known() && self.reading.borrow().trouble().is_some();
        if is_limited && self.quota.recheck(self.ample_bytes(space)) {
            self.reserve.fit_into(space.total);
        }
        let space = self.quota.apply(space);
        let watermark_min = if self.reserve.is_released() { self.reserve.size() } else { 0 };
        let level = gauge.measure(space, owed, watermark_min);
        let soft = self.watermarks.within(space.total).soft;
        // 125% of the soft watermark, as `FreeSpace::spare_bytes` promises.
        let kept_free = owed.saturating_add(soft.max(watermark_min) / 4 * 5);
        self.spare_bytes.store(space.available.saturating_sub(kept_free), Ordering::Relaxed);
        self.publish(level, space, unflushed);
        if let Some(store) = self.store.get() {
            let is_short = level != DiskSpace::Ample || self.reserve.is_released();
            store.set_available_bytes(space.available);
            store.set_space_pressure(SpacePressure { is_short, refused_below: soft.saturating_add(owed) });
        }
        level == DiskSpace::Ample && self.reserve.is_due(space.available.saturating_sub(owed), soft)
    }

    /// Free space with which the node accepts records and recreates the reserve, with a margin.
    fn ample_bytes(&self, space: FileSystemSpace) -> u64 {
        let soft = self.watermarks.within(self.quota.apply(space).total).soft;
        (2 * (soft.max(self.reserve.size()) + self.reserve.size())).max(PROBE_BYTES_MIN)
    }

    /// Releases the reserve after a write has failed for lack of space, finds out whether a quota
    /// is the cause, and measures. Blocks.
    fn release_reserve(&self) -> io::Result<()> {
        // Keeps a concurrent measurement from counting the released space as free.
        let mut gauge = self.gauge.lock();
        // Both stores report the same shortage. The second would measure without the reserve.
        let is_short = self.reading.borrow().level != DiskSpace::Ample;
        let is_explained = is_short && self.quota.is_known() && self.reserve.is_released();
        let probe_bytes = self.reserve.size().max(PROBE_BYTES_MIN);
        // If the file system reports plenty of space although a write failed, a quota may apply.
        let claims_space = FileSystemSpace::of(&self.path).is_ok_and(|space| space.available >= 2 * probe_bytes);
        let limit = if claims_space && !is_explained { self.quota.learn(probe_bytes) } else { None };
        let released = self.reserve.release();
        if let Some(limit) = limit {
            self.reserve.fit_into(limit);
        }
        self.measure_with(&mut gauge);
        released
    }

    fn publish(&self, level: DiskSpace, space: FileSystemSpace, unflushed: u64) {
        self.metrics.available.set(space.available as f64);
        self.metrics.unflushed.set(unflushed as f64);
        self.metrics.reserve.set((self.reserve.size() - self.reserve.owed()) as f64);
        self.metrics.level.set(match level {
            DiskSpace::Ample => 0.0,
            DiskSpace::Low => 1.0,
            DiskSpace::Reserve => 2.0,
        });
        let reading = SpaceReading {
            level,
            space,
            reserve_is_out: self.reserve.is_released(),
            is_too_full_to_open: level == DiskSpace::Reserve
                && (self.reserve.size() == 0 || !self.reserve.is_enough_to_open(space.available, 0)),
        };
        let before = self.reading.send_replace(reading).level;
        if before == level {
            return;
        }
        match self.reading.borrow().trouble() {
            Some(trouble) => tracing::warn!(unflushed, path = %self.path.display(), "{trouble}"),
            None => tracing::info!(available = space.available, "disk space is available again; accepting records"),
        }
    }
}

impl FreeSpace for SpaceWatch {
    fn reading(&self) -> watch::Receiver<SpaceReading> {
        self.reading.subscribe()
    }

    fn spare_bytes(&self) -> Option<u64> {
        Some(self.spare_bytes.load(Ordering::Relaxed))
    }

    fn is_tight(&self) -> bool {
        let SpaceReading { level, space, .. } = *self.reading.borrow();
        level != DiskSpace::Ample || space.available / 2 < self.watermarks.within(space.total).soft
    }

    fn device(&self) -> u64 {
        self.device
    }

    fn on_disk_full(self: Arc<Self>) -> BoxFuture<'static, DiskSpace> {
        async move {
            let this = self.clone();
            let released = tokio::task::spawn_blocking(move || this.release_reserve());
            match released.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(%error, "failed to release the disk reserve file"),
                Err(error) if error.is_cancelled() => {}
                Err(error) => tracing::error!(%error, "releasing the disk reserve file panicked"),
            }
            self.reading.borrow().level
        }
        .boxed()
    }
}

/// The size of the write-ahead logs that opening `database` replays; 0 if it does not exist.
fn write_ahead_bytes(database: &Path) -> u64 {
    let is_log = |path: &Path| path.extension().is_some_and(|extension| extension == "log");
    let files = std::fs::read_dir(database).into_iter().flatten().flatten();
    let sizes = files.filter(|file| is_log(&file.path())).filter_map(|file| file.metadata().ok());
    sizes.map(|metadata| metadata.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_lowers_a_known_quota_while_the_reserve_is_out() {
        let temp = tempfile::tempdir().unwrap();
        let watermarks = Watermarks { soft: 2 << 20, hard: 1 << 20 };
        let mut watch = SpaceWatch::open(temp.path().to_owned(), watermarks, 1 << 20).unwrap();
        Arc::get_mut(&mut watch).unwrap().quota = DiskQuota::leaving(temp.path(), 64 << 20);
        watch.reserve.release().unwrap();
        std::fs::write(temp.path().join("records"), vec![1; 1 << 20]).unwrap();
        assert!(watch.measure(), "the known quota has space for the reserve");

        // Makes every test allocation fail.
        std::fs::create_dir(temp.path().join("quota-probe")).unwrap();
        watch.release_reserve().unwrap();
        assert!(!watch.measure());
        assert_eq!(watch.reading.borrow().level, DiskSpace::Reserve);
    }
}
