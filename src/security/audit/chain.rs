//! Appends entries to the audit files, starts new files and deletes the oldest. The lines form a
//! *chain*, because each holds the hash of the one before. All calls block.

use super::entry::{self, AuditEntry, AuditEvent, AuditOutcome, FileHeader, Link, UNVERIFIED_HISTORY};
use super::files::{self, ReverseLines};
use crate::secret::ClusterSecret;
use rookery_raft::controller::security_control::AuditAnchor;
use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;

const WRITE_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone)]
pub(super) struct ChainConfig {
    pub node: i32,
    pub directory: PathBuf,
    /// The size after which a new file starts.
    pub file_bytes: u64,
    /// How many files to keep.
    pub files: u64,
    pub secret: Arc<ClusterSecret>,
}

pub(super) struct Chain {
    config: ChainConfig,
    /// Locked, so that two nodes cannot share it.
    directory: File,
    /// The last line. File 0 means that there is none.
    head: AuditAnchor,
    file_bytes: u64,
    /// The length to restore before the next write, after a failed or interrupted one.
    truncate_to: Option<u64>,
    /// Whether the next entry must report that the line before it has no valid HMAC.
    is_unverified: bool,
}

impl Chain {
    /// Finds the end of the chain. Writes no file, so a node can start on a full disk.
    pub fn open(config: ChainConfig) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&config.directory)?;
        let directory = File::open(&config.directory)?;
        directory.try_lock().map_err(|error| io::Error::other(format!("another process may be using it: {error}")))?;
        File::open(config.directory.join("..")).map_or(Ok(()), |parent| parent.sync_all())?;
        let head = AuditAnchor { file: 0, sequence: 0, hash: String::new() };
        let mut chain = Self { config, directory, head, file_bytes: 0, truncate_to: None, is_unverified: false };
        if let Some(&file) = files::numbers(&chain.config.directory)?.last() {
            chain.resume(file)?;
        }
        Ok(chain)
    }

    fn resume(&mut self, file: u64) -> io::Result<()> {
        let mut lines = ReverseLines::new(File::open(files::path(&self.config.directory, file))?)?;
        let last = lines.previous()?.unwrap_or_default();
        let mut link = Link::parse(&last);
        while link.is_none()
            && let Some(line) = lines.previous()?
        {
            link = Link::parse(&line);
        }
        self.head = AuditAnchor { file, sequence: link.map_or(0, |link| link.sequence), hash: entry::hash(&last) };
        self.is_unverified = !entry::is_signed(&last, &self.config.secret);
        self.file_bytes = lines.complete_bytes;
        self.truncate_to = Some(lines.complete_bytes);
        Ok(())
    }

    pub fn head(&self) -> &AuditAnchor {
        &self.head
    }

    /// Writes, fsyncs and removes the entries. After an error, the unwritten ones remain.
    pub fn append(&mut self, entries: &mut VecDeque<AuditEntry>) -> io::Result<()> {
        if self.is_unverified {
            let finding = AuditEvent::of_log(UNVERIFIED_HISTORY, AuditOutcome::Failure);
            self.write_some(&mut [AuditEntry::now(finding)].into())?;
            self.is_unverified = false;
            tracing::error!("the audit log's last entry was modified, or signed with another cluster secret");
        }
        while !entries.is_empty() {
            // The write that repairs a file also fsyncs what an earlier process left in it.
            let is_full = self.file_bytes >= self.config.file_bytes && self.truncate_to.is_none();
            if self.head.file == 0 || is_full {
                self.start_file()?;
            }
            self.write_some(entries)?;
        }
        Ok(())
    }

    /// Writes at least one entry to the current file.
    fn write_some(&mut self, entries: &mut VecDeque<AuditEntry>) -> io::Result<()> {
        let space = self.config.file_bytes.saturating_sub(self.file_bytes).clamp(1, WRITE_BYTES_MAX);
        let mut head = self.head.clone();
        let mut text = String::new();
        let mut count = 0;
        while count < entries.len() && (text.len() as u64) < space {
            text += &self.link(&mut head, &mut entries[count], None);
            count += 1;
        }
        // Opened each time, so that replacing the file does not hide all later entries.
        let path = files::path(&self.config.directory, head.file);
        let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
        let length = file.metadata()?.len();
        let valid_bytes = *self.truncate_to.get_or_insert(length);
        if valid_bytes < length {
            file.set_len(valid_bytes)?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_data()?;
        self.truncate_to = None;
        self.head = head;
        self.file_bytes += text.len() as u64;
        entries.drain(..count);
        metrics::counter!("rookery_audit_entries_total").increment(count as u64);
        Ok(())
    }

    /// Starts the next file and deletes the oldest. A file appears together with its header, and
    /// old files go only once that is durable.
    fn start_file(&mut self) -> io::Result<()> {
        let number = self.head.file + 1;
        let oldest_kept = self.config.oldest_kept(number);
        let mut head = AuditAnchor { file: number, ..self.head.clone() };
        let mut entry = AuditEntry::now(AuditEvent::of_log("new_file", AuditOutcome::Success));
        let line = self.link(&mut head, &mut entry, Some(FileHeader { number, oldest_kept }));
        let directory = &self.config.directory;
        let temporary = directory.join("next.tmp");
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(line.as_bytes())?;
        file.sync_data()?;
        fs::rename(temporary, files::path(directory, number))?;
        self.directory.sync_all()?;
        self.head = head;
        self.file_bytes = line.len() as u64;
        let mut expired = files::numbers(directory)?.into_iter().take_while(|old| *old < oldest_kept);
        expired.try_for_each(|old| fs::remove_file(files::path(directory, old)))
    }

    /// Returns the line that puts `entry` after `head`, and advances `head`.
    fn link(&self, head: &mut AuditAnchor, entry: &mut AuditEntry, file: Option<FileHeader>) -> String {
        head.sequence = head.sequence.wrapping_add(1);
        entry.node = self.config.node;
        entry.sequence = head.sequence;
        let line = entry.to_line(file, &head.hash, &self.config.secret);
        head.hash = entry::hash(line.as_bytes());
        line + "\n"
    }
}

impl ChainConfig {
    pub fn oldest_kept(&self, newest: u64) -> u64 {
        newest.saturating_sub(self.files) + 1
    }
}
