//! Recycles removed segments, or deletes them as slowly as their deadline allows.
//!
//! | a file | becomes | when |
//! |---|---|---|
//! | spare | a new segment | the writer or the log cleaner has filled a segment, and [takes](Trash::take) the newest spare |
//! | spare | doomed | it is not taken within [`SPARE_FOR`], or longer if it is reserved; at once if no spare was requested in that time, or its size is far from a segment's |
//! | doomed | deleted | the deletion thread has truncated it piece by piece (see [`PIECE`]) |
//!
//! When retention deletes as much as producers write, every file is recycled. The file system then
//! frees and allocates no blocks, the disk discards nothing, and no sync has to record a new file
//! size. PostgreSQL recycles its WAL in the same way.
//!
//! The sorter, which regroups batches by log, frees a few segments at once, and a slow writer takes
//! minutes to use them. Such a writer gains most from recycling, because it would fill a new file
//! with zeros first (`appender`). So the newest [`RESERVED`] spares stay for as long as the writer
//! needs to fill that many.
//!
//! Deleting the other files at full speed would occupy the disk for seconds and delay commits. So
//! each file has a deadline of [`WITHIN`], and the thread uses the lowest rate that meets all
//! deadlines. After a topic deletion that would still be too fast, so the rate is capped at
//! [`RATE`] or twice the rate at which the file was written, whichever is higher. That keeps up
//! with any writer. If a busy disk is slow to free each piece, the pieces grow.
//!
//! Nothing is throttled while disk space is low. The thread does not pause, [`Trash::put`] deletes
//! its file at once, and closing empties the trash, because a store that failed on a full disk
//! stays closed until there is free space.
//!
//! A file with another hard link also belongs to a backup. It is unlinked, but never truncated or
//! reused.
//!
//! A file is first renamed to `*.deleted`, which frees its segment number. Files left by a close or
//! a crash are doomed when the store next opens. One lock guards both lists, and is never held
//! during file I/O. A file is on at most one list, so it is never both truncated and reused.

use super::segment_id::SEGMENT_BYTES;
use crate::disk_quota::space_of;
use crate::fs::{PIECE, RATE};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const ENDING: &str = "deleted";
/// How long a spare waits to be reused: longer than the 10 s between two retention checks.
const SPARE_FOR: Duration = Duration::from_secs(15);
/// The number of spares that may stay longer, up to [`RESERVED_FOR_MAX`].
const RESERVED: u32 = 4;
const RESERVED_FOR_MAX: Duration = Duration::from_secs(600);
/// The deadline for deleting a doomed file. Together with the retention check and [`SPARE_FOR`],
/// this frees all but the reserved spares within a minute.
const WITHIN: Duration = Duration::from_secs(20);
/// The sizes of files that are recycled. Recycling a smaller file would save little, and much of a
/// larger one would stay unused.
const SPARE_BYTES: RangeInclusive<u64> = SEGMENT_BYTES / 2..=SEGMENT_BYTES / 4 * 5;
/// How often the thread checks for low disk space while there are spares.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The lowest deletion rate, in bytes per second.
const RATE_MIN: f64 = (16 << 20) as f64;
/// The most bytes that one truncation removes.
const PIECE_MAX: u64 = 16 * PIECE;
/// Space is low below this many free bytes: four times the default watermark at which the broker
/// refuses records. The deletion thread stops pausing earlier, at this plus the bytes in the trash.
const FREE_MIN: u64 = 4 << 30;

/// Whether a file has another name, under which its content must not change.
pub(super) fn is_linked(file: &fs::Metadata) -> bool {
    file.nlink() > 1
}

/// The trash of one directory. Dropping it stops its thread after the current piece.
pub struct Trash {
    bin: Arc<Bin>,
    thread: Option<JoinHandle<()>>,
}

/// The state shared with the deletion thread.
struct Bin {
    directory: PathBuf,
    free_min: u64,
    files: Mutex<Files>,
    changed: Condvar,
}

/// The files in the trash. Both lists are ordered oldest first.
#[derive(Default)]
struct Files {
    /// Files that may be reused as new segments.
    spare: VecDeque<RemovedFile>,
    /// Files to delete. The first is being deleted.
    doomed: VecDeque<RemovedFile>,
    /// When a spare was last wanted.
    last_request: Option<Instant>,
    /// The time between the last two requests.
    interval: Duration,
    is_closed: bool,
}

impl Files {
    fn bytes(&self) -> u64 {
        self.spare.iter().chain(&self.doomed).map(|file| file.bytes).sum()
    }

    /// How long a reserved spare stays: the time in which the writer would take `RESERVED` files.
    fn reserved_for(&self) -> Duration {
        (self.interval * RESERVED).clamp(SPARE_FOR, RESERVED_FOR_MAX)
    }

    fn take(&mut self, now: Instant) -> Option<RemovedFile> {
        self.interval = now - self.last_request.replace(now).unwrap_or(now);
        self.spare.pop_back()
    }

    /// Schedules the deletion of the spares that have expired, or of all if space `is_short`.
    fn expire_spares(&mut self, is_short: bool, now: Instant) {
        let older_than = |age| self.spare.partition_point(|file| is_short || now >= file.since + age);
        let unreserved = self.spare.len().saturating_sub(RESERVED as usize);
        // The newest `RESERVED` spares expire only after `reserved_for`.
        let old = older_than(SPARE_FOR).min(unreserved).max(older_than(self.reserved_for()));
        self.doomed.extend(self.spare.drain(..old).map(|file| RemovedFile { since: now, ..file }));
    }
}

/// A removed segment file that awaits reuse or deletion.
#[derive(Clone)]
struct RemovedFile {
    path: PathBuf,
    bytes: u64,
    /// When the file joined its current list.
    since: Instant,
    /// The highest deletion rate, in bytes per second.
    rate_max: f64,
}

impl RemovedFile {
    fn at(path: PathBuf) -> io::Result<Self> {
        let found = fs::metadata(&path)?;
        // This underestimates the write rate of a recycled file. That is harmless, because the
        // writer is then reusing the files that it needs.
        let written_in =
            found.created().ok().zip(found.modified().ok()).and_then(|(from, to)| to.duration_since(from).ok());
        let written_at = written_in.map_or(0.0, |time| found.len() as f64 / time.as_secs_f64());
        Ok(Self { path, bytes: found.len(), since: Instant::now(), rate_max: (RATE as f64).max(2.0 * written_at) })
    }

    /// Whether the file may be cut or written over.
    fn is_exclusive(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|file| !is_linked(&file))
    }

    /// Deletes the file in pieces. `next_piece` waits until the next piece is due and returns its
    /// size, or `None` to stop. **Blocks.**
    fn delete(&self, mut next_piece: impl FnMut() -> Option<u64>) -> Option<()> {
        // A file that cannot be truncated is unlinked in one step.
        if self.is_exclusive()
            && let Ok(file) = File::options().write(true).open(&self.path)
        {
            let mut left = self.bytes;
            loop {
                left = left.saturating_sub(next_piece()?);
                if left == 0 || file.set_len(left).and_then(|()| file.sync_all()).is_err() {
                    break;
                }
            }
        }
        if let Some(error) = fs::remove_file(&self.path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(%error, file = %self.path.display(), "failed to delete a file; delete it manually, or the node retries at its next start");
        }
        Some(())
    }
}

impl Trash {
    /// Starts deleting the `*.deleted` files left in `directory`, which need not exist.
    pub fn of(directory: &Path) -> io::Result<Self> {
        Self::on(directory, FREE_MIN)
    }

    fn on(directory: &Path, free_min: u64) -> io::Result<Self> {
        let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let left = paths.filter(|path| path.extension().is_some_and(|ending| ending == ENDING));
        let files = Mutex::new(Files { doomed: left.flat_map(RemovedFile::at).collect(), ..Files::default() });
        let bin = Arc::new(Bin { directory: directory.to_owned(), free_min, files, changed: Condvar::new() });
        let emptied = bin.clone();
        let thread = std::thread::Builder::new().name("log-delete".into()).spawn(move || emptied.empty())?;
        Ok(Self { bin, thread: Some(thread) })
    }

    /// Takes over a file that has no more readers. **Blocks** if disk space is low.
    pub fn put(&self, path: &Path) -> io::Result<()> {
        // Segment numbers are reused, so a random part keeps the name unique.
        let renamed = path.with_extension(format!("{:016x}.{ENDING}", rand::random::<u64>()));
        fs::rename(path, &renamed)?;
        let removed = RemovedFile::at(renamed)?;
        if self.bin.is_short(0) || !removed.is_exclusive() {
            removed.delete(|| Some(PIECE_MAX));
            return Ok(());
        }
        let mut files = self.bin.files.lock();
        let is_wanted = SPARE_BYTES.contains(&removed.bytes)
            && files.last_request.is_some_and(|at| at.elapsed() < files.reserved_for());
        if is_wanted { &mut files.spare } else { &mut files.doomed }.push_back(removed);
        self.bin.changed.notify_one();
        Ok(())
    }

    /// Hands the caller a file to overwrite. Picks the newest spare, so that surplus ones expire.
    pub fn take(&self) -> Option<PathBuf> {
        self.bin.files.lock().take(Instant::now()).map(|spare| spare.path)
    }
}

impl Drop for Trash {
    fn drop(&mut self) {
        self.bin.files.lock().is_closed = true;
        self.bin.changed.notify_one();
        // The panic hook has already reported any panic.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Bin {
    /// Whether disk space is low, with a margin of `waiting` bytes.
    fn is_short(&self, waiting: u64) -> bool {
        space_of(&self.directory).is_ok_and(|space| space.available.saturating_sub(waiting) < self.free_min)
    }

    /// The body of the deletion thread.
    fn empty(&self) {
        while self.delete_next().is_some() {}
        if self.is_short(0) {
            let Files { spare, doomed, .. } = std::mem::take(&mut *self.files.lock());
            // A file that cannot be removed is retried when the store next opens.
            spare.iter().chain(&doomed).for_each(|removed| drop(fs::remove_file(&removed.path)));
        }
    }

    /// Deletes the next doomed file, or waits for one. Returns `None` once the trash is dropped.
    fn delete_next(&self) -> Option<()> {
        let is_short = self.is_short(0);
        let (mut files, mut last) = (self.files.lock(), Instant::now());
        files.expire_spares(is_short, last);
        let Some(doomed) = files.doomed.front().cloned() else {
            match (files.is_closed, files.spare.is_empty()) {
                (true, _) => return None,
                (false, true) => self.changed.wait(&mut files),
                (false, false) => drop(self.changed.wait_for(&mut files, POLL_INTERVAL)),
            }
            return Some(());
        };
        let (rate, waiting) = (rate(&files.doomed, last), files.bytes());
        drop(files);
        doomed.delete(|| {
            if self.is_short(waiting) {
                return self.pause_until(last).map(|()| PIECE_MAX);
            }
            self.pause_until(last + Duration::from_secs_f64(PIECE as f64 / rate))?;
            let since = std::mem::replace(&mut last, Instant::now()).elapsed();
            Some(piece(rate, since))
        })?;
        self.files.lock().doomed.pop_front().map(drop)
    }

    fn pause_until(&self, until: Instant) -> Option<()> {
        let mut files = self.files.lock();
        self.changed.wait_while_until(&mut files, |files| !files.is_closed, until);
        (!files.is_closed).then_some(())
    }
}

/// Bytes per second for the first file: the lowest rate that meets the deadline of every file.
fn rate(doomed: &VecDeque<RemovedFile>, now: Instant) -> f64 {
    let (mut bytes, mut rate) = (0, RATE_MIN);
    for file in doomed {
        bytes += file.bytes;
        // An overdue file gets one more second.
        rate = rate.max(bytes as f64 / (file.since + WITHIN).saturating_duration_since(now).as_secs_f64().max(1.0));
    }
    rate.min(doomed[0].rate_max)
}

/// The bytes to delete when the last truncation was `since` ago, as a multiple of [`PIECE`].
fn piece(rate: f64, since: Duration) -> u64 {
    ((rate * since.as_secs_f64() / PIECE as f64).round() as u64).saturating_mul(PIECE).clamp(PIECE, PIECE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_are_paced_over_the_available_time() {
        assert_eq!(pieces_a_second(&[(64, 20); 20], RATE as f64), 64.0);
        assert_eq!(
            pieces_a_second(&[(64, 1), (64, 20)], RATE as f64),
            64.0,
            "an earlier one is not late for a later one"
        );
        assert_eq!(pieces_a_second(&[(64, 20)], RATE as f64), 16.0);
        assert_eq!(pieces_a_second(&[(64, 20); 999], RATE as f64), 256.0, "a whole topic");
    }

    #[test]
    fn a_writer_of_300_mb_a_second_outran_the_deletions() {
        let temp = tempfile::NamedTempFile::new().unwrap();
        temp.as_file().set_len(64 * PIECE).unwrap();
        // Some file systems do not record creation times.
        if let Ok(created) = temp.as_file().metadata().unwrap().created() {
            temp.as_file().set_modified(created + Duration::from_millis(200)).unwrap();
            let rate_max = RemovedFile::at(temp.path().to_owned()).unwrap().rate_max;
            assert_eq!(pieces_a_second(&[(64, 20); 150], rate_max), 480.0);
        }
        let pieces = [1, 10, 1000].map(|ms| piece(480.0 * PIECE as f64, Duration::from_millis(ms)) / PIECE);
        assert_eq!(pieces, [1, 5, 16], "though each sync waits behind commits");
    }

    /// Each file is its size in pieces and the seconds until its deadline.
    fn pieces_a_second(files: &[(u64, u64)], rate_max: f64) -> f64 {
        let begin = Instant::now();
        let doomed = |&(pieces, left): &(u64, u64)| RemovedFile {
            path: PathBuf::new(),
            bytes: pieces * PIECE,
            since: begin + Duration::from_secs(left),
            rate_max,
        };
        (rate(&files.iter().map(doomed).collect(), begin + WITHIN) / PIECE as f64).round()
    }

    #[test]
    fn what_a_close_leaves_goes_after_the_next_open() {
        let temp = tempfile::tempdir().unwrap();
        let names = || fs::read_dir(temp.path()).unwrap().map(|file| file.unwrap().file_name()).collect::<Vec<_>>();
        let [left, put, _stays] = ["1.deleted", "2.journal", "4.journal"].map(|name| {
            File::create(temp.path().join(name)).unwrap().set_len(PIECE_MAX + 1).unwrap();
            File::open(temp.path().join(name)).unwrap()
        });
        let trash = Trash::on(temp.path(), 0).unwrap();
        trash.put(&temp.path().join("2.journal")).unwrap();
        assert!(!temp.path().join("2.journal").exists(), "it is no segment any more");
        let begin = Instant::now();
        while names() != ["4.journal"] {
            assert!(begin.elapsed() < Duration::from_secs(30), "{:?}", names());
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(
            [left, put].iter().all(|file| file.metadata().unwrap().len() <= PIECE_MAX),
            "the rest was cut off before"
        );
    }

    #[test]
    fn a_slow_writer_keeps_a_few_spares_until_it_can_use_them() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let spares_left = |interval, is_short, age: u64| {
            let mut files = Files::default();
            files.take(at(0));
            files.take(at(interval));
            files.spare =
                vec![RemovedFile { path: PathBuf::new(), bytes: 1, since: at(interval), rate_max: 1.0 }; 6].into();
            files.expire_spares(is_short, at(interval + age));
            files.spare.len()
        };
        assert_eq!([14, 15, 119, 120].map(|age| spares_left(30, false, age)), [6, 4, 4, 0]);
        assert_eq!([spares_left(1, false, 15), spares_left(9000, false, 600), spares_left(30, true, 0)], [0; 3]);
    }

    #[test]
    fn a_full_quota_is_a_shortage() {
        let temp = tempfile::tempdir().unwrap();
        let trash = Trash::on(temp.path(), 1).unwrap();
        assert!(!trash.bin.is_short(0));
        let _quota = crate::disk_quota::DiskQuota::leaving(temp.path(), 0);
        assert!(trash.bin.is_short(0));
    }

    #[test]
    fn a_full_disk_does_not_wait_for_room_that_its_trash_holds() {
        let temp = tempfile::tempdir().unwrap();
        let [left, put] = ["1.deleted", "2.journal"].map(|name| temp.path().join(name));
        File::create(&left).unwrap().set_len(1000 * PIECE).unwrap();
        File::create(&put).unwrap().set_len(3 * PIECE).unwrap();
        let trash = Trash::on(temp.path(), u64::MAX).unwrap();
        trash.put(&put).unwrap();
        assert!(fs::read_dir(temp.path()).unwrap().all(|file| file.unwrap().path() == left));
        drop(trash);
        assert!(!left.exists());
    }

    #[test]
    fn a_file_with_another_link_is_neither_cut_nor_reused() {
        for free_min in [0, u64::MAX] {
            let (temp, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let names = ["1.deleted", "2.journal"];
            for name in names {
                File::create(temp.path().join(name)).unwrap().set_len(SEGMENT_BYTES).unwrap();
                fs::hard_link(temp.path().join(name), backup.path().join(name)).unwrap();
            }
            let trash = Trash::on(temp.path(), free_min).unwrap();
            // From here on, spares are wanted.
            assert_eq!(trash.take(), None);
            trash.put(&temp.path().join("2.journal")).unwrap();
            assert_eq!(trash.take(), None);
            let begin = Instant::now();
            while fs::read_dir(temp.path()).unwrap().next().is_some() {
                assert!(begin.elapsed() < Duration::from_secs(30), "the trash is not emptied");
                std::thread::sleep(Duration::from_millis(5));
            }
            assert_eq!(names.map(|name| backup.path().join(name).metadata().unwrap().len()), [SEGMENT_BYTES; 2]);
        }
    }

    #[test]
    fn the_newest_spare_is_taken_and_none_that_is_doomed_or_of_another_size() {
        let temp = tempfile::tempdir().unwrap();
        let trash = Trash::on(temp.path(), 0).unwrap();
        let put = |bytes| {
            let path = temp.path().join("2.journal");
            File::create(&path).unwrap().set_len(bytes).unwrap();
            trash.put(&path).unwrap();
        };
        put(SEGMENT_BYTES);
        assert_eq!(trash.take(), None, "nobody had asked for one");
        put(SEGMENT_BYTES);
        trash.bin.files.lock().expire_spares(false, Instant::now() + SPARE_FOR);
        [SEGMENT_BYTES + 1, SEGMENT_BYTES + 2, PIECE, 2 * SEGMENT_BYTES].into_iter().for_each(put);
        let taken: Vec<u64> = std::iter::from_fn(|| trash.take()).map(|path| path.metadata().unwrap().len()).collect();
        assert_eq!(taken, [SEGMENT_BYTES + 2, SEGMENT_BYTES + 1]);
    }
}
