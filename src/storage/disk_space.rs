//! Classifies the free space of the data directory by two watermarks, with hysteresis.
//!
//! The watermarks apply to the **headroom**: the available bytes minus two amounts that are
//! **owed** to the disk:
//!
//! - Memtables that are still to be flushed, because a store fails if a flush runs out of space
//!   ([`LogStore::unflushed_bytes`](super::log_store::LogStore::unflushed_bytes)).
//! - The unallocated part of the reserve, a file that sets space aside for recovery
//!   ([`DiskReserve::owed`](super::disk_reserve::DiskReserve::owed)).
//!
//! | level | entered when | left for a better level when |
//! |---|---|---|
//! | [`DiskSpace::Ample`] | | |
//! | [`DiskSpace::Low`] | headroom < soft watermark | headroom ≥ 1.25 × soft watermark |
//! | [`DiskSpace::Reserve`] | headroom < hard watermark | headroom ≥ 1.25 × hard watermark |
//!
//! The soft watermark is at most a quarter of the file system, and the hard one an eighth. 0
//! disables a watermark. While the reserve is released, both are at least its size, so that
//! producers cannot use its space.
//!
//! Another process can still fill the disk at any time. The store then fails with
//! [`StorageError::DiskFull`](super::StorageError::DiskFull), and the node releases the reserve to
//! reopen it.

use rookery_raft::controller::DiskSpace;
use std::io;
use std::path::Path;

/// The size and free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileSystemSpace {
    /// Bytes that this process may still write.
    pub available: u64,
    /// The capacity in bytes.
    pub total: u64,
}

impl FileSystemSpace {
    /// Measures the file system that holds `path`. May block.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Self { available: bytes(found.f_bavail), total: bytes(found.f_blocks) })
    }
}

/// Thresholds of free space, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks {
    /// Below this, the broker refuses produced records.
    pub soft: u64,
    /// Below this, the broker accepts only the cluster's own small writes.
    pub hard: u64,
}

impl Watermarks {
    /// Caps the watermarks for a file system of `total` bytes.
    pub fn within(self, total: u64) -> Self {
        Self { soft: self.soft.min(total / 4), hard: self.hard.min(total / 8) }
    }
}

/// How urgently a store has to free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SpacePressure {
    /// Records are refused, or the reserve is in use.
    pub is_short: bool,
    /// With fewer bytes available than this, records are refused.
    pub refused_below: u64,
}

impl SpacePressure {
    /// How many of the `available` bytes can be taken without causing a shortage.
    pub fn usable(self, available: u64) -> u64 {
        if self.is_short { available } else { available.saturating_sub(self.refused_below) }
    }
}

/// Tracks the [`DiskSpace`] level across measurements.
#[derive(Debug)]
pub struct SpaceGauge {
    watermarks: Watermarks,
    level: DiskSpace,
}

impl SpaceGauge {
    /// Starts at [`DiskSpace::Ample`].
    pub fn new(watermarks: Watermarks) -> Self {
        Self { watermarks, level: DiskSpace::Ample }
    }

    /// Applies a measurement and returns the new level. Both watermarks count as at least
    /// `watermark_min`.
    pub fn measure(&mut self, space: FileSystemSpace, owed: u64, watermark_min: u64) -> DiskSpace {
        let headroom = space.available.saturating_sub(owed);
        let Watermarks { soft, hard } = self.watermarks.within(space.total);
        let (soft, hard) = (soft.max(watermark_min), hard.max(watermark_min));
        // Hysteresis: a level ends only a quarter above its watermark.
        let is_below = |watermark: u64, was_below: bool| {
            headroom < if was_below { watermark.saturating_add(watermark / 4) } else { watermark }
        };
        self.level = if is_below(hard, self.level == DiskSpace::Reserve) {
            DiskSpace::Reserve
        } else if is_below(soft, self.level >= DiskSpace::Low) {
            DiskSpace::Low
        } else {
            DiskSpace::Ample
        };
        self.level
    }
}

/// The last measurement of a disk's free space.
#[derive(Debug, Clone, Copy, Default)]
pub struct SpaceReading {
    /// The resulting level.
    pub level: DiskSpace,
    /// The size and free space of the file system.
    pub space: FileSystemSpace,
    /// Whether the reserve was released and has not been recreated.
    pub reserve_is_out: bool,
    /// Whether there is too little free space to open the stores.
    pub is_too_full_to_open: bool,
}

impl SpaceReading {
    /// Describes the shortage for the operator, if there is one.
    pub fn trouble(&self) -> Option<String> {
        let free = self.space.available >> 20;
        let reserve = if self.reserve_is_out { "; its reserve file is released" } else { "" };
        match self.level {
            DiskSpace::Ample if !self.reserve_is_out => None,
            DiskSpace::Ample => Some(format!(
                "the disk of the data directory was full; its reserve file is released and not yet restored \
                     ({free} MiB free)"
            )),
            DiskSpace::Low => Some(format!(
                "the disk of the data directory is nearly full ({free} MiB free{reserve}): records are refused until \
                 space is freed; delete topics, shorten retention, or enlarge the disk"
            )),
            DiskSpace::Reserve => Some(format!(
                "the disk of the data directory is full ({free} MiB free{reserve}): only metadata, committed offsets \
                 and deletions are written; delete topics, shorten retention, or enlarge the disk"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskSpace::{Ample, Low, Reserve};

    const MIB: u64 = 1 << 20;

    fn gauge(soft: u64, hard: u64) -> impl FnMut(u64, u64) -> DiskSpace {
        let mut gauge = SpaceGauge::new(Watermarks { soft: soft * MIB, hard: hard * MIB });
        move |available, unflushed| {
            gauge.measure(FileSystemSpace { available: available * MIB, total: 1000 * MIB }, unflushed * MIB, 0)
        }
    }

    #[test]
    fn levels_are_entered_at_their_watermark_and_left_well_above_it() {
        let mut at = gauge(100, 40);
        let seen = [500, 100, 99, 110, 124, 125, 99, 40, 39, 49, 50, 124, 125, 10, 500].map(|free| at(free, 0));
        let expected =
            [Ample, Ample, Low, Low, Low, Ample, Low, Low, Reserve, Reserve, Low, Low, Ample, Reserve, Ample];
        assert_eq!(seen, expected);
    }

    #[test]
    fn what_memory_owes_the_disk_is_no_room() {
        let mut at = gauge(100, 40);
        assert_eq!((at(150, 0), at(150, 60), at(150, 111), at(150, 400)), (Ample, Low, Reserve, Reserve));
    }

    #[test]
    fn a_small_file_system_can_be_used_and_zero_is_never_passed() {
        let mut at = gauge(5000, 4000);
        assert_eq!((at(250, 0), at(249, 0), at(125, 0), at(124, 0)), (Ample, Low, Low, Reserve));
        let mut off = gauge(0, 0);
        assert_eq!(off(0, 10), Ample);
        let mut off = SpaceGauge::new(Watermarks { soft: 0, hard: 0 });
        let mut reserve_is_out = |available| off.measure(FileSystemSpace { available, total: 1000 }, 10, 10);
        assert_eq!((reserve_is_out(19), reserve_is_out(21), reserve_is_out(22)), (Reserve, Reserve, Ample));
    }

    #[test]
    fn a_directory_has_some_space() {
        let space = FileSystemSpace::of(Path::new("/")).unwrap();
        assert!(space.available <= space.total && space.total > 0, "{space:?}");
        assert!(FileSystemSpace::of(Path::new("/no/such/place")).is_err());
    }
}
