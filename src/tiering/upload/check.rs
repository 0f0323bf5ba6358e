//! Finds the objects that the bucket has lost: compares the folder of each led partition with its
//! pointer.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket. An object's *generation* is a number in its key that rises with each
//! new pointer.
//!
//! A leader checks after its election, at every [listing interval](crate::sweep::listing_interval),
//! and sooner while an object is lost. It does so itself because it has the records for a repair.

use super::Uploader;
use super::survey::Survey;
use futures_util::{StreamExt, stream};
use rookery_base::backoff::Backoff;
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Work};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_remote::keys::{self, ObjectKind};
use rookery_remote::manifest::{Manifest, object_sizes};
use rookery_remote::segment::SegmentEntry;
use rookery_remote::{Bucket, RemoteError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CONCURRENT_FOLDERS: usize = 8;
const FOLDERS_PER_ROUND: usize = 256;
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const RECHECK_MIN: Duration = Duration::from_secs(2);
const RECHECK_MAX: Duration = Duration::from_secs(60);
/// No cluster reaches this generation. Following a key above it could exhaust the numbers.
const GENERATION_MAX: u64 = 1 << 62;

/// How a folder differs from its pointer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Findings {
    pub lost_manifest: Option<ObjectId>,
    /// Segments and pages, in offset order.
    pub lost: Vec<SegmentEntry>,
    /// The highest generation in the folder.
    pub generation: u64,
}

impl Findings {
    /// Compares a partition's folder with its pointer. `pointer` returns the current one, which an
    /// upload may replace meanwhile.
    pub async fn collect(
        bucket: &Bucket,
        partition: TopicIdPartition,
        pointer: impl Fn() -> Option<RemotePointer>,
    ) -> Result<Self, RemoteError> {
        let committed = pointer().unwrap_or_default().manifest.generation;
        let listed = object_sizes(bucket, partition).await?;
        let generation = listed.keys().map(|id| id.generation).rfind(|it| *it < GENERATION_MAX).unwrap_or(0);
        let mut findings = Self { generation, ..Self::default() };
        let Some(pointer) = pointer().filter(|_| !mutation!(TrustUploadedObjects)) else { return Ok(findings) };
        match Manifest::read(bucket, partition, pointer.manifest).await {
            Ok(manifest) => findings.lost = manifest.lost(bucket, &listed).await?,
            Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => {
                findings.lost_manifest = Some(pointer.manifest);
            }
            Err(error) => return Err(error),
        }
        // The list may have missed the objects of a later commit.
        findings.lost.retain(|entry| entry.id.generation <= committed && entry.end > pointer.log_start);
        Ok(findings)
    }

    fn has_losses(&self) -> bool {
        self.lost_manifest.is_some() || !self.lost.is_empty()
    }

    /// Each lost object that the partition still needs, with a text for the operator.
    fn losses(&self, partition: TopicIdPartition, survey: &Survey) -> Vec<(ObjectId, String)> {
        let manifest = self.lost_manifest.filter(|id| survey.pointer.is_some_and(|pointer| pointer.manifest == *id));
        let key = |id| keys::object(partition, id, ObjectKind::Manifest);
        let manifest = manifest.map(|id| (id, format!("object {} is missing or damaged", key(id))));
        let needed = self.lost.iter().filter(|entry| entry.end > survey.log_start);
        manifest.into_iter().chain(needed.map(|entry| (entry.id, entry.describe_loss(partition)))).collect()
    }
}

/// The checks of one partition in one leader epoch.
pub struct Checks {
    pub findings: Findings,
    /// A failed repair waits for the next check, so that it does not hold up new uploads.
    pub has_failed_repair: bool,
    last: Instant,
    pause: Duration,
    /// Paces the checks while they find losses.
    backoff: Backoff,
}

impl Checks {
    pub fn new() -> Self {
        Self {
            findings: Findings::default(),
            has_failed_repair: false,
            last: Instant::now(),
            pause: Duration::ZERO,
            backoff: Backoff::new(RECHECK_MIN, RECHECK_MAX),
        }
    }

    fn due(&self, is_loss_suspected: bool) -> Instant {
        let limit = if is_loss_suspected && !self.findings.has_losses() {
            RECHECK_MIN
        } else if self.has_failed_repair {
            RECHECK_MAX
        } else {
            Duration::MAX
        };
        self.last + self.pause.min(limit)
    }

    fn record(&mut self, findings: Findings, interval: Duration) {
        if !self.findings.has_losses() {
            self.backoff.reset();
        }
        let pause = if findings.has_losses() { self.backoff.next_delay() } else { interval };
        *self = Self { findings, pause, backoff: self.backoff, ..Self::new() };
    }

    /// Records the start of a repair, which counts as failed until it has been committed.
    pub fn begin_repair(&mut self) {
        self.has_failed_repair = true;
    }

    pub fn finish_repair(&mut self, is_replaced: impl Fn(&SegmentEntry) -> bool) {
        self.has_failed_repair = false;
        self.findings.lost.retain(|entry| !is_replaced(entry));
    }
}

impl Uploader {
    /// Checks the folders that are due. Never returns.
    pub(super) async fn check_folders(&self) {
        let mut stall = self.replicas.stalls().guard(Work::new(Kind::Storage, "check the objects in the bucket"));
        loop {
            sleep(ROUND_PAUSE).await;
            let due = if self.may_write() { self.due_folders() } else { Vec::new() };
            let checks = stream::iter(due).map(|id| self.check_folder(id)).buffer_unordered(CONCURRENT_FOLDERS).boxed();
            let results: Vec<Result<(), RemoteError>> = checks.collect().await;
            match results.into_iter().find_map(Result::err) {
                Some(error) => stall.failed(error),
                None => stall.succeeded(),
            }
        }
    }

    fn due_folders(&self) -> Vec<TopicIdPartition> {
        // These partitions keep local records, because a replica has found an object missing.
        let held = self.replicas.held_by_lost_objects();
        let now = Instant::now();
        let led = self.led.lock();
        let all = led.iter().map(|(id, led)| (led.checks.due(held.contains_key(id)), *id));
        let mut due: Vec<_> = all.filter(|(due, _)| *due <= now).collect();
        drop(led);
        due.sort_unstable();
        due.into_iter().take(FOLDERS_PER_ROUND).map(|(_, id)| id).collect()
    }

    async fn check_folder(&self, id: TopicIdPartition) -> Result<(), RemoteError> {
        let result = Findings::collect(&self.tiering.bucket, id, || self.image().remote_pointer(id).copied()).await;
        let mut all = self.led.lock();
        let Some(led) = all.get_mut(&id) else { return Ok(()) };
        let findings = result.inspect_err(|_| {
            // The folder stays due, but behind the others.
            led.checks.last = Instant::now();
            led.checks.pause = Duration::ZERO;
            led.checks.backoff.reset();
        })?;
        if !led.checks.findings.has_losses()
            && let Some((_, cause)) = findings.losses(id, &led.survey).first()
        {
            tracing::warn!(partition = %id, %cause, "the bucket has lost uploaded objects");
        }
        led.checks.record(findings, crate::sweep::listing_interval(&self.tiering));
        Ok(())
    }

    /// Visits the lost objects of the led partitions, as of their last checks.
    pub fn report_losses(&self, mut visit: impl FnMut(TopicIdPartition, ObjectId, String)) {
        for (id, led) in self.led.lock().iter() {
            for (object, cause) in led.checks.findings.losses(*id, &led.survey) {
                visit(*id, object, cause);
            }
        }
    }
}
