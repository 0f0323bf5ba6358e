//! The thread that moves audit entries from the queue to the files, and the calls that control it.

use super::chain::Chain;
use super::entry::{self, ANCHOR_MISSING};
use super::{AuditEntry, AuditEvent, AuditLog, AuditOutcome, files};
use crate::secret::Purpose;
use rookery_raft::controller::security_control::AuditAnchor;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

struct Batch {
    entries: VecDeque<AuditEntry>,
    waiters: Vec<oneshot::Sender<()>>,
    is_last: bool,
}

impl AuditLog {
    /// Opens the directory, which blocks, and starts the writer.
    pub fn start(self: &Arc<Self>) -> Result<(), String> {
        let failed = |error| format!("cannot open the audit log in {}: {error}", self.config.directory.display());
        let chain = Chain::open(self.config.clone()).map_err(failed)?;
        self.update(|queue| queue.push(AuditEvent::of_log("start", AuditOutcome::Success)));
        let log = self.clone();
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || log.run(chain)).map_err(failed)?;
        self.has_writer.store(true, Ordering::Release);
        Ok(())
    }

    /// Writes the remaining entries and ends the writer, if it was started. Never returns while the
    /// disk fails.
    pub async fn stop(&self) {
        if !self.has_writer.load(Ordering::Acquire) {
            return;
        }
        let (done, written) = oneshot::channel();
        self.update(|queue| {
            queue.end_window();
            queue.push(AuditEvent::of_log("stop", AuditOutcome::Success));
            queue.waiters.push(done);
            queue.is_closed = true;
        });
        let _ = written.await;
    }

    /// Waits until the queued entries are on disk. Never returns while the disk fails.
    pub async fn flush(&self) {
        let (done, written) = oneshot::channel();
        self.update(|queue| {
            queue.waiters.retain(|waiter| !waiter.is_closed());
            queue.waiters.push(done);
        });
        let _ = written.await;
    }

    /// The last entry on disk, once this process has written one.
    pub fn heads(&self) -> watch::Receiver<Option<AuditAnchor>> {
        self.head.subscribe()
    }

    /// Adds an entry whenever the signing key changes, so the log verifies without the old key.
    pub fn follow_secret(self: Arc<Self>) -> impl Future<Output = ()> {
        let mut tag = self.config.secret.sign(Purpose::Audit, &[]);
        async move {
            loop {
                self.config.secret.superseded(Purpose::Audit, &[], &tag).await;
                tag = self.config.secret.sign(Purpose::Audit, &[]);
                self.update(|queue| queue.push(AuditEvent::of_log("new_key", AuditOutcome::Success)));
            }
        }
    }

    /// Checks that the files have the entry whose hash the metadata log stores (the `anchor`), and
    /// durably records it if they do not. After that, the caller may replace the anchor.
    pub async fn reconcile(self: &Arc<Self>, anchor: &AuditAnchor) -> io::Result<()> {
        let AuditAnchor { file, sequence, hash } = anchor.clone();
        let is_intact = self.read(move |log| {
            let directory = &log.config.directory;
            let Some(opened) = files::open(directory, file)? else {
                return Ok(files::numbers(directory)?.last().is_some_and(|last| file < log.config.oldest_kept(*last)));
            };
            let mut is_found = false;
            files::for_each_line(opened, |line| is_found = is_found || entry::hash(line) == hash)?;
            Ok(is_found)
        });
        if !is_intact.await? {
            tracing::error!(sequence, file, "the audit log has lost the entry that is anchored in the metadata log");
            let finding = AuditEvent::of_log(ANCHOR_MISSING, AuditOutcome::Failure);
            self.update(|queue| queue.push(finding.on(&files::name(file), &format!("entry {sequence}"))));
            self.flush().await;
        }
        Ok(())
    }

    /// Runs `work` on a thread that may block.
    pub(super) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.readers.clone().try_acquire_owned();
        let permit = permit.map_err(|_| io::Error::other("other requests are reading the audit log; try again"))?;
        let log = self.clone();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&log)
        })
        .await?
    }

    fn run(&self, mut chain: Chain) {
        let notify = |batch: Batch| batch.waiters.into_iter().for_each(|waiter| _ = waiter.send(()));
        loop {
            let mut batch = self.next_batch();
            while let Err(error) = self.store_secret().and_then(|()| chain.append(&mut batch.entries)) {
                metrics::counter!("rookery_audit_write_errors_total").increment(1);
                if self.write_error.lock().replace(error.to_string()).is_none() {
                    tracing::error!(%error, "cannot write the audit log; retrying");
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            *self.write_error.lock() = None;
            self.head.send_replace(Some(chain.head().clone()));
            if batch.is_last {
                drop(chain);
                return notify(batch);
            }
            notify(batch);
        }
    }

    /// Retries a generated secret that the node could not store. No entry is written before that,
    /// because the next start would generate another secret and take the entries for tampering.
    fn store_secret(&self) -> io::Result<()> {
        if self.config.secret.is_stored() {
            return Ok(());
        }
        let failed = |error| io::Error::other(format!("the generated cluster secret cannot be stored: {error}"));
        self.config.secret.store().map_err(failed)
    }

    fn next_batch(&self) -> Batch {
        let mut queue = self.queue.lock();
        loop {
            if queue.window_end().is_some_and(|end| end <= Instant::now()) {
                queue.end_window();
            }
            let entries = VecDeque::from(queue.take());
            if !entries.is_empty() || !queue.waiters.is_empty() {
                return Batch { entries, waiters: std::mem::take(&mut queue.waiters), is_last: queue.is_closed };
            }
            match queue.window_end() {
                Some(end) => _ = self.queue_changed.wait_until(&mut queue, end),
                None => self.queue_changed.wait(&mut queue),
            }
        }
    }
}
