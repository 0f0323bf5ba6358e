//! Chooses the files, and their lengths, that a backup copies to get one state of a data directory.
//!
//! A stopped directory is locked, and its files are taken as they are. In a running one, tables are
//! immutable, and segments, write-ahead logs and RocksDB's manifest only grow. The node removes or
//! shortens a file only after the manifest has ceased to need it (`reclaim`, invariant 2). So if
//! the manifest is the same before and after the files are linked, the links hold all that it
//! needs, and all that any later commit from before the linking needs. Otherwise this is repeated.
//!
//! The linked journal keeps growing, and new commits may point into files that are not linked. So
//! its end is found first, the files are linked again, and the journal is cut at that end or at the
//! new checkpoint (the index's last flush), whichever is later. A `sync.mark`, which records the
//! last synced commit, is read before its log, so it names no commit beyond the cut.

use super::super::data_directory::{LOCK, PROPERTIES, RESTORING};
use super::super::{inspection, salvage, witness, writer};
use super::files::{at, files_below, names_in, refusal};
use super::pins::{self, PINS, Pins};
use super::{LOG_LOST, RESTORED};
use crate::fs::if_present;
use crate::journal::{self, Position, SegmentId};
use crate::restore_marker::{DROPPED, SALVAGED};
use ::rocksdb::ReadTier;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const STORE: &str = "log";
const STORE_MARK: &str = "sync.mark";
const METADATA: &str = "quorum/log";
const METADATA_MARK: &str = "quorum/sync.mark";
const VOTER_ID: &str = "quorum/voter.id";
const SNAPSHOT: &str = "quorum/snapshots/metadata.snapshot";
/// For how long an attempt is repeated while the node keeps changing what it depends on.
const RETRY_FOR: Duration = Duration::from_secs(60);

/// A file to copy.
pub struct CapturedFile {
    /// Relative to the data directory.
    pub name: PathBuf,
    pub bytes: u64,
}

/// A data directory whose captured files stay readable until this is dropped.
pub struct Source {
    path: PathBuf,
    /// Present if the node is running.
    pins: Option<Pins>,
    /// Keeps a stopped node from starting.
    _lock: Option<File>,
}

impl Source {
    pub fn open(path: &Path) -> io::Result<Self> {
        if path.join(RESTORING).exists() {
            return Err(refusal(path, "is only partly restored"));
        }
        if !path.join(PROPERTIES).try_exists().map_err(at(path))? {
            return Err(refusal(path, "is not a Rookery data directory: it has no directory.json"));
        }
        let lock = if_present(File::open(path.join(LOCK))).map_err(at(path))?;
        let pins = match lock.as_ref().map_or(Ok(()), File::try_lock_shared) {
            Ok(()) => None,
            Err(TryLockError::WouldBlock) => Some(Pins::create(path)?),
            Err(TryLockError::Error(error)) => return Err(at(path)(error)),
        };
        Ok(Self { path: path.to_owned(), pins, _lock: lock })
    }

    /// The directory from which the captured files are read.
    pub fn root(&self) -> &Path {
        self.pins.as_ref().map_or(&self.path, Pins::path)
    }

    /// Lets the node free a file that is copied.
    pub fn release(&self, file: &CapturedFile) -> io::Result<()> {
        self.pins.as_ref().map_or(Ok(()), |pins| super::files::remove(&pins.path().join(&file.name)))
    }

    /// Whether unreadable sectors may be copied as zeros, because the check of the copy would find
    /// any loss. After a crash, the last commit would pass for a torn write.
    pub fn can_skip_sectors(&self, file: &CapturedFile) -> bool {
        let segment = file.name.file_name().and_then(|name| SegmentId::of_name(name.to_str()?));
        let has_crashed = self.pins.is_none() && self.path.join("log.open").try_exists().unwrap_or(true);
        segment.is_some_and(|id| !id.is_journal() || !has_crashed)
    }

    /// Whether the node has cancelled the backup.
    pub fn is_cancelled(&self) -> bool {
        self.pins.as_ref().is_some_and(Pins::are_released)
    }

    /// The identity, the partition logs and the metadata log.
    pub fn capture(&self) -> io::Result<Vec<CapturedFile>> {
        let end = if self.pins.is_some() { self.pin()? } else { None };
        let mut names = Vec::from([PROPERTIES, STORE_MARK, METADATA_MARK, VOTER_ID, SNAPSHOT].map(PathBuf::from));
        for database in [METADATA, STORE] {
            let found = if_present(names_in(&self.root().join(database)))?.unwrap_or_default();
            let is_needed =
                |name: &&String| is_data(Path::new(name)) || *name == "CURRENT" || name.starts_with("MANIFEST-");
            names.extend(found.iter().filter(is_needed).map(|name| Path::new(database).join(name)));
        }
        let mut files = Vec::new();
        for name in names {
            let path = self.root().join(&name);
            let Some(found) = if_present(path.metadata()).map_err(at(&path))? else { continue };
            let segment = name.file_name().and_then(|name| SegmentId::of_name(name.to_str()?));
            let bytes = match segment.filter(|id| id.is_journal()).zip(end) {
                Some((id, end)) if id > end.segment => continue,
                Some((id, end)) if id == end.segment => end.offset,
                _ => found.len(),
            };
            files.push(CapturedFile { name, bytes });
        }
        Ok(files)
    }

    /// The files outside the two logs, such as the audit log. They are read from the data directory
    /// itself, and may be gone by then.
    pub fn other_files(&self) -> io::Result<Vec<(PathBuf, u64)>> {
        files_below(&self.path, |name| {
            [PROPERTIES, STORE, STORE_MARK, "quorum", LOG_LOST, RESTORED, SALVAGED, DROPPED, PINS].contains(&name)
                || salvage::is_unused_store(name)
                || name.starts_with("quorum.")
                || is_disposable(name)
        })
    }

    /// Links both logs. Returns where the journal is cut.
    fn pin(&self) -> io::Result<Option<Position>> {
        for directory in [STORE, "quorum", METADATA, "quorum/snapshots"].map(|name| self.root().join(name)) {
            fs::create_dir(&directory).map_err(at(&directory))?;
        }
        let properties = self.path.join(PROPERTIES);
        // Its format version and ids must be those of the logs.
        self.while_unchanged(
            || fs::read(&properties).map_err(at(&properties)),
            |_| {
                self.keep_copy(PROPERTIES)?;
                let end = self.pin_store()?;
                self.pin_metadata()?;
                Ok(end)
            },
        )
    }

    fn pin_store(&self) -> io::Result<Option<Position>> {
        self.keep_copy(STORE_MARK)?;
        let Some((checkpoint, commit)) = self.pin_checkpoint()? else { return Ok(None) };
        let store = self.root().join(STORE);
        let written = journal::written_end(&store, checkpoint, commit).map_err(at(&store))?;
        let newer = self.pin_checkpoint()?.map(|(checkpoint, _)| checkpoint);
        Ok(newer.into_iter().chain([written]).max_by_key(|end| (end.segment, end.offset)))
    }

    /// Links the partition logs. Returns where their replay begins, and after which commit.
    fn pin_checkpoint(&self) -> io::Result<Option<(Position, u64)>> {
        self.pin_database(STORE)?;
        let read = inspection::tables(&self.root().join(STORE)).and_then(|index| {
            let Some(index) = index else { return Ok(None) };
            Ok(writer::journal_end(&index, ReadTier::All)?.zip(Some(witness::last_commit(&index)?)))
        });
        read.map_err(|error| refusal(&self.path.join(STORE), format!("cannot be read: {error}")))
    }

    fn pin_metadata(&self) -> io::Result<()> {
        self.keep_copy(VOTER_ID)?;
        self.keep_copy(METADATA_MARK)?;
        let snapshot = self.path.join(SNAPSHOT);
        let version =
            || if_present(snapshot.metadata().map(|file| (file.ino(), file.mtime_nsec()))).map_err(at(&snapshot));
        self.while_unchanged(version, |_| {
            pins::link(&snapshot, &self.root().join(SNAPSHOT))?;
            self.pin_database(METADATA)?;
            // A later write could purge entries that only a newer snapshot covers.
            let database = self.root().join(METADATA);
            let mut logs = names_in(&database)?.into_iter().filter(|name| name.ends_with(".log"));
            logs.try_for_each(|name| detach(&database.join(name), u64::MAX))
        })
    }

    fn pin_database(&self, name: &str) -> io::Result<()> {
        let live = self.path.join(name);
        let pinned = self.root().join(name);
        let manifest = self.while_unchanged(
            || current_manifest(&live),
            |manifest| {
                if let Some((file, _)) = manifest {
                    pins::mirror(&live, &pinned, is_data)?;
                    pins::link(&live.join(file), &pinned.join(file))?;
                }
                Ok(manifest.clone())
            },
        )?;
        let Some((file, bytes)) = manifest else { return Ok(()) };
        detach(&pinned.join(&file), bytes)?;
        fs::write(pinned.join("CURRENT"), format!("{file}\n")).map_err(at(&pinned))
    }

    /// Copies a small file, which the node may overwrite in place.
    fn keep_copy(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        if_present(fs::copy(&path, self.root().join(name))).map(drop).map_err(at(&path))
    }

    /// Repeats `attempt` until `version` is the same before and after it.
    fn while_unchanged<V: PartialEq, T>(
        &self,
        version: impl Fn() -> io::Result<V>,
        attempt: impl Fn(&V) -> io::Result<T>,
    ) -> io::Result<T> {
        let began = Instant::now();
        while began.elapsed() < RETRY_FOR {
            let before = version()?;
            let result = attempt(&before);
            if version()? == before {
                return result;
            }
        }
        Err(refusal(&self.path, "changes faster than its files can be listed: try again under less load"))
    }
}

/// The name and length of RocksDB's manifest, or `None` if there is no database.
fn current_manifest(database: &Path) -> io::Result<Option<(String, u64)>> {
    let current = database.join("CURRENT");
    let Some(text) = if_present(fs::read_to_string(&current)).map_err(at(&current))? else { return Ok(None) };
    let name = text.trim_end();
    if !name.starts_with("MANIFEST-") || name.contains('/') {
        return Err(refusal(&current, "is damaged"));
    }
    // It is missing if RocksDB has just begun the next one.
    let manifest = if_present(database.join(name).metadata()).map_err(at(database))?;
    Ok(Some((name.to_owned(), manifest.map_or(0, |manifest| manifest.len()))))
}

/// Replaces a link by a copy of at most `bytes`, which no longer grows with the node's file.
fn detach(link: &Path, bytes: u64) -> io::Result<()> {
    let copy = link.with_extension("tmp");
    File::open(link)
        .and_then(|file| io::copy(&mut file.take(bytes), &mut File::create(&copy)?))
        .and_then(|_| fs::rename(&copy, link))
        .map_err(at(link))
}

fn is_data(file: &Path) -> bool {
    file.extension().is_some_and(|found| inspection::DATA_FILES.iter().any(|data| found == *data))
}

/// Whether a file is of no use to a restored node.
pub fn is_disposable(name: &str) -> bool {
    [LOCK, "LOCK", "LOG", "reserve", "log.open", "lost+found", "quota-probe", "direct.probe"].contains(&name)
        || [".", "LOG.old."].iter().any(|start| name.starts_with(start))
        || [".tmp", ".trash", ".deleted"].iter().any(|end| name.ends_with(end))
}
