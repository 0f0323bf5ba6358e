//! Segments on their way out: a thread deletes them a piece at a time (see [`delete_pace`](super::super::delete_pace)), and no faster than it has to.
//!
//! Retention lets go of half a minute's records at once. Deleted as fast as the disk would, they take most of its time for some seconds, and commits wait. So each file has
//! [`WITHIN`] to go, and the thread keeps the one pace at which all are just in time. When a whole topic goes that would be too fast: so no file goes faster than at [`RATE`],
//! or twice as fast as it was written. That keeps up with any writer; and where a busy disk takes long for each piece, pieces get larger.
//!
//! Where space is short nothing waits: the thread makes no pause, whoever brings a file deletes it at once, and a close leaves nothing behind (a store that has met the end of
//! its disk stays closed until there is room).
//!
//! A file is renamed to `*.deleted` first: from then on it is no segment, and its number is free. What a close or a crash leaves is found at the next open.

use super::super::super::disk_space::FileSystemSpace;
use super::super::delete_pace::{PIECE, RATE};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const ENDING: &str = "deleted";
/// With the 30 s between two looks of retention, space is back within a minute.
const WITHIN: Duration = Duration::from_secs(20);
/// Bytes a second, however little there is.
const RATE_MIN: f64 = (16 << 20) as f64;
/// Bytes cut off at once, however late it is.
const PIECE_MAX: u64 = 16 * PIECE;
/// Space is short with fewer bytes free than this, and as many as wait here: four times the usual watermark, below which records are refused.
const FREE_MIN: u64 = 4 << 30;

/// Of one directory. Its thread ends with it, after the piece that it is at.
pub struct Trash {
    thread: Option<(Sender<Doomed>, JoinHandle<()>)>,
    disk: Disk,
}

/// That of a directory.
#[derive(Clone)]
struct Disk {
    directory: PathBuf,
    free_min: u64,
}

impl Disk {
    fn is_short(&self, waiting: u64) -> bool {
        FileSystemSpace::of(&self.directory).is_ok_and(|space| space.available.saturating_sub(waiting) < self.free_min)
    }
}

#[derive(Clone)]
struct Doomed {
    path: PathBuf,
    bytes: u64,
    due: Instant,
    /// Bytes a second.
    rate_max: f64,
}

impl Doomed {
    fn at(path: PathBuf) -> io::Result<Self> {
        let found = fs::metadata(&path)?;
        let written_in =
            found.created().ok().zip(found.modified().ok()).and_then(|(from, to)| to.duration_since(from).ok());
        let written_at = written_in.map_or(0.0, |time| found.len() as f64 / time.as_secs_f64());
        Ok(Self {
            path,
            bytes: found.len(),
            due: Instant::now() + WITHIN,
            rate_max: (RATE as f64).max(2.0 * written_at),
        })
    }

    /// `next_piece` tells how many bytes go next, when it is time for it; `None` breaks off. **Blocks.**
    fn delete(&self, mut next_piece: impl FnMut() -> Option<u64>) -> Option<()> {
        // What cannot be cut goes whole.
        if let Ok(file) = File::options().write(true).open(&self.path) {
            let mut left = self.bytes;
            loop {
                left = left.saturating_sub(next_piece()?);
                if left == 0 || file.set_len(left).and_then(|()| file.sync_all()).is_err() {
                    break;
                }
            }
        }
        if let Some(error) = fs::remove_file(&self.path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(%error, file = %self.path.display(), "not deleted: it may be removed by hand, else the next start tries again");
        }
        Some(())
    }
}

impl Trash {
    /// It begins with what has been left in the directory, which need not exist.
    pub fn of(directory: &Path) -> io::Result<Self> {
        Self::on(Disk { directory: directory.to_owned(), free_min: FREE_MIN })
    }

    fn on(disk: Disk) -> io::Result<Self> {
        let paths = fs::read_dir(&disk.directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let left = paths.filter(|path| path.extension().is_some_and(|ending| ending == ENDING));
        let (put, arrivals) = mpsc::channel();
        let deleter = Deleter { waiting: left.flat_map(Doomed::at).collect(), arrivals, disk: disk.clone() };
        let thread = std::thread::Builder::new().name("log-delete".into()).spawn(move || deleter.run())?;
        Ok(Self { thread: Some((put, thread)), disk })
    }

    /// Takes a file that nobody reads any more. **Blocks** where space is short.
    pub fn put(&self, path: &Path) -> io::Result<()> {
        let renamed = path.with_extension(ENDING);
        fs::rename(path, &renamed)?;
        // It is gone already if the thread was at an earlier file of that name.
        let Ok(doomed) = Doomed::at(renamed) else { return Ok(()) };
        match self.thread.as_ref().filter(|_| !self.disk.is_short(0)) {
            Some((put, _)) => put.send(doomed).map_err(|_| io::Error::other("the thread that deletes has ended"))?,
            None => doomed.delete(|| Some(PIECE_MAX)).unwrap_or_default(),
        }
        Ok(())
    }
}

impl Drop for Trash {
    fn drop(&mut self) {
        if let Some((put, thread)) = self.thread.take() {
            drop(put);
            // A panic has been reported.
            let _ = thread.join();
        }
    }
}

struct Deleter {
    /// The first is being deleted.
    waiting: VecDeque<Doomed>,
    arrivals: Receiver<Doomed>,
    disk: Disk,
}

impl Deleter {
    fn run(mut self) {
        while self.delete_next().is_some() {}
        if self.disk.is_short(0) {
            // What stays is found again.
            self.waiting.iter().for_each(|doomed| drop(fs::remove_file(&doomed.path)));
        }
    }

    /// `None` when the trash has been dropped.
    fn delete_next(&mut self) -> Option<()> {
        if self.waiting.is_empty() {
            self.waiting.push_back(self.arrivals.recv().ok()?);
        }
        let (doomed, mut last) = (self.waiting[0].clone(), Instant::now());
        let (rate, waiting) = (rate(&self.waiting, last), self.waiting.iter().map(|file| file.bytes).sum());
        doomed.delete(|| {
            if self.disk.is_short(waiting) {
                return self.pause_until(last).map(|()| PIECE_MAX);
            }
            self.pause_until(last + Duration::from_secs_f64(PIECE as f64 / rate))?;
            let since = std::mem::replace(&mut last, Instant::now()).elapsed();
            Some(piece(rate, since))
        })?;
        self.waiting.pop_front();
        Some(())
    }

    fn pause_until(&mut self, until: Instant) -> Option<()> {
        loop {
            match self.arrivals.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(doomed) => self.waiting.push_back(doomed),
                Err(RecvTimeoutError::Timeout) => return Some(()),
                Err(RecvTimeoutError::Disconnected) => return None,
            }
        }
    }
}

/// Bytes a second for the first of these files: the fewest with which each is gone when it is due.
fn rate(waiting: &VecDeque<Doomed>, now: Instant) -> f64 {
    let (mut bytes, mut rate) = (0, RATE_MIN);
    for file in waiting {
        bytes += file.bytes;
        // What is overdue has a second.
        rate = rate.max(bytes as f64 / file.due.saturating_duration_since(now).as_secs_f64().max(1.0));
    }
    rate.min(waiting[0].rate_max)
}

/// Bytes to go so long after the last ones, in whole pieces.
fn piece(rate: f64, since: Duration) -> u64 {
    ((rate * since.as_secs_f64() / PIECE as f64).round() as u64).saturating_mul(PIECE).clamp(PIECE, PIECE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_minute_of_records_was_deleted_in_five_seconds_while_commits_waited() {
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
        // Not every file system knows.
        if let Ok(created) = temp.as_file().metadata().unwrap().created() {
            temp.as_file().set_modified(created + Duration::from_millis(200)).unwrap();
            let rate_max = Doomed::at(temp.path().to_owned()).unwrap().rate_max;
            assert_eq!(pieces_a_second(&[(64, 20); 150], rate_max), 480.0);
        }
        let pieces = [1, 10, 1000].map(|ms| piece(480.0 * PIECE as f64, Duration::from_millis(ms)) / PIECE);
        assert_eq!(pieces, [1, 5, 16], "though each sync waits behind commits");
    }

    /// For files of so many pieces, with so many seconds left.
    fn pieces_a_second(files: &[(u64, u64)], rate_max: f64) -> f64 {
        let now = Instant::now();
        let doomed = |&(pieces, left): &(u64, u64)| Doomed {
            path: PathBuf::new(),
            bytes: pieces * PIECE,
            due: now + Duration::from_secs(left),
            rate_max,
        };
        (rate(&files.iter().map(doomed).collect(), now) / PIECE as f64).round()
    }

    #[test]
    fn what_a_close_leaves_goes_after_the_next_open() {
        let temp = tempfile::tempdir().unwrap();
        let names = || fs::read_dir(temp.path()).unwrap().map(|file| file.unwrap().file_name()).collect::<Vec<_>>();
        let [left, put, _stays] = ["1.deleted", "2.journal", "4.journal"].map(|name| {
            File::create(temp.path().join(name)).unwrap().set_len(PIECE_MAX + 1).unwrap();
            File::open(temp.path().join(name)).unwrap()
        });
        let trash = Trash::on(Disk { directory: temp.path().to_owned(), free_min: 0 }).unwrap();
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
    fn a_full_disk_does_not_wait_for_room_that_its_trash_holds() {
        let temp = tempfile::tempdir().unwrap();
        let [left, put] = ["1.deleted", "2.journal"].map(|name| temp.path().join(name));
        File::create(&left).unwrap().set_len(1000 * PIECE).unwrap();
        File::create(&put).unwrap().set_len(3 * PIECE).unwrap();
        let trash = Trash::on(Disk { directory: temp.path().to_owned(), free_min: u64::MAX }).unwrap();
        trash.put(&put).unwrap();
        assert!(!put.with_extension(ENDING).exists());
        drop(trash);
        assert!(!left.exists());
    }
}
