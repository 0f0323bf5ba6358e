//! Replaces a pointer whose manifest is gone, or that ends below the local start. Both follow a
//! rollback, after which the folder also has the uploads of the abandoned history.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket. To *adopt* records is to take them over from another manifest in the
//! partition's folder. An object's *generation* is a number in its key that rises with each new
//! pointer. The *sweep* deletes unused objects. A *witness* is anything that the replica still
//! knows of the records.
//!
//! # Invariants
//!
//! 1. **Only offsets that this history has uploaded are adopted**: those below the local start or
//!    the old pointer's end. A record that was acknowledged after a rollback is above both. A
//!    segment that continues beyond them is written again without the rest.
//! 2. **No witness refutes them** (see `lineage`). Unless one confirms them, all other manifests
//!    that remain must agree.
//! 3. The log start rises only past records that a later manifest shows as deleted, and never past
//!    one on this replica's disk.
//! 4. New objects have a generation above all in the folder, so the sweep removes the rest.

use super::lineage::{Evidence, Lineage, Prefix};
use super::on_disk;
use super::survey::Survey;
use super::transfer::Transfer;
use crate::error::TieringError;
use rookery_base::mutation::mutation;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_remote::intact;
use rookery_remote::keys::{self, ObjectKind};
use rookery_remote::manifest::Manifest;
use rookery_remote::segment;
use rookery_storage::PartitionLog;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A search of a partition's folder for a manifest that has this log's records.
pub struct Adoption<'a> {
    transfer: &'a Transfer,
    log: &'a Arc<PartitionLog>,
    survey: Survey,
    manifests: BTreeSet<ObjectId>,
    /// The segments and manifest pages in the partition's folder.
    objects: BTreeSet<ObjectId>,
}

/// What to adopt. It has not changed the bucket yet.
pub struct Choice {
    manifest: Manifest,
    /// The manifest's generation.
    written: u64,
    pub log_start: i64,
    pub end: i64,
}

impl<'a> Adoption<'a> {
    /// Lists the partition's folder.
    pub async fn begin(
        transfer: &'a Transfer,
        log: &'a Arc<PartitionLog>,
        survey: Survey,
    ) -> Result<Self, TieringError> {
        let mut this = Self { transfer, log, survey, manifests: BTreeSet::new(), objects: BTreeSet::new() };
        for listed in transfer.bucket.list(&keys::folder(this.id())).await? {
            let Some((id, kind)) = keys::parse_object(&listed.key) else { continue };
            this.survey.generation = this.survey.generation.max(id.generation.saturating_add(1));
            let ids = if kind == ObjectKind::Manifest { &mut this.manifests } else { &mut this.objects };
            ids.insert(id);
        }
        Ok(this)
    }

    /// The generation of the new manifest and its objects.
    pub fn generation(&self) -> u64 {
        self.survey.generation
    }

    fn id(&self) -> TopicIdPartition {
        self.log.topic_id_partition()
    }

    /// Finds the records from the log start up to at least `needed_end`.
    pub async fn choose(&self, needed_end: i64) -> Result<Choice, TieringError> {
        let Survey { pointer, log_start, local_start, log_end, compacted, .. } = self.survey;
        let bucket = &self.transfer.bucket;
        // The highest log start that invariant 3 allows.
        let start_max = if local_start < log_end { local_start.max(log_start) } else { needed_end };
        let mut lineage = Lineage::new(self.transfer, self.log, pointer, compacted);
        let mut best = None;
        let mut last_batches = Vec::new();
        let mut oldest = None;
        for &id in self.manifests.iter().rev() {
            let Some(whole) = intact(Manifest::read(bucket, self.id(), id).await)? else { continue };
            let found = whole.pointer(id);
            let start = found.log_start.max(log_start);
            let choice = |manifest, end| Choice { manifest, written: id.generation, log_start: start, end };
            if mutation!(AdoptByOffsetAndEpoch) {
                let has_epoch = self.log.epoch_of(found.end - 1) == Some(found.last_epoch);
                if has_epoch && (local_start..=log_end).contains(&found.end) {
                    return Ok(choice(whole, found.end));
                }
                continue;
            }
            if start <= start_max
                && let Some(prefix) = self.own_prefix(&mut lineage, &whole, &found, needed_end).await?
            {
                let named = intact(prefix.manifest.objects(bucket).await)?;
                // One lost object must not make the others unreadable.
                let is_complete = named.is_some_and(|named| named.is_subset(&self.objects));
                let rank = (prefix.evidence, is_complete, Reverse(start));
                last_batches.push(prefix.last_batch);
                if best.as_ref().is_none_or(|(other, _)| rank > *other) {
                    best = Some((rank, choice(prefix.manifest, prefix.end)));
                }
                if rank == (Evidence::Confirmed, true, Reverse(log_start)) {
                    break;
                }
            }
            oldest = Some((found, whole));
        }
        last_batches.dedup();
        let problem = match (best, oldest) {
            // Evidence: invariants 1 and 2.
            (Some(((evidence, ..), choice)), _) if evidence == Evidence::Confirmed || last_batches.len() == 1 => {
                return Ok(choice);
            }
            (Some(_), _) => "the bucket has several histories, and the log does not show which has its offsets",
            (None, Some((found, oldest)))
                if needed_end <= start_max.min(found.log_start) && self.is_swept(&found, &oldest).await? =>
            {
                // Evidence: the oldest manifest starts above the records, and their objects are
                // gone. So retention or DeleteRecords has removed them since the backup.
                let manifest = Manifest::new(self.id(), needed_end);
                return Ok(Choice { manifest, written: 0, log_start: needed_end, end: needed_end });
            }
            (None, _) => "no intact manifest in the bucket has this log's offsets",
        };
        Err(TieringError::Unavailable(format!(
            "{problem} from {log_start} to {needed_end}; put lost objects back, restore from the bucket, or delete \
             the records before offset {needed_end}"
        )))
    }

    /// The part of `whole` that belongs to this log, if it reaches `needed_end`. Prefers to end
    /// with the old pointer, so that fewer records are uploaded again.
    async fn own_prefix(
        &self,
        lineage: &mut Lineage<'_>,
        whole: &Manifest,
        found: &RemotePointer,
        needed_end: i64,
    ) -> Result<Option<Prefix>, TieringError> {
        let uploaded_end = self.survey.pointer.map_or(0, |pointer| pointer.end).min(found.end);
        if uploaded_end > needed_end.max(found.log_start)
            && let Some(prefix) = lineage.prefix(whole, uploaded_end).await?
            && prefix.evidence == Evidence::Confirmed
        {
            return Ok(Some(prefix));
        }
        if !(found.log_start..found.end).contains(&(needed_end - 1)) {
            return Ok(None);
        }
        lineage.prefix(whole, needed_end).await
    }

    /// Whether a sweep has passed the old pointer, and left only the objects of `oldest`.
    async fn is_swept(&self, found: &RemotePointer, oldest: &Manifest) -> Result<bool, TieringError> {
        let floor = found.manifest.generation;
        let named = oldest.objects(&self.transfer.bucket).await?;
        Ok(self.survey.pointer.is_some_and(|old| old.manifest.generation < floor)
            && self.objects.iter().all(|id| id.generation > floor || named.contains(id)))
    }

    /// Writes the objects that `choice` needs. The caller writes and commits the manifest.
    pub async fn apply(&self, choice: Choice) -> Result<Manifest, TieringError> {
        let Choice { mut manifest, written, log_start, end } = choice;
        let bucket = &self.transfer.bucket;
        let deleted = log_start - self.survey.log_start;
        tracing::warn!(partition = %self.id(), log_start, end, deleted, "adopting this log's records in the bucket");
        self.cut(&mut manifest, end).await?;
        if let Some(old) = self.survey.pointer {
            manifest.trim(bucket, log_start).await?;
            let may_be_swept = |id: &ObjectId| id.generation <= old.manifest.generation && self.objects.contains(id);
            manifest.copy_tail(bucket, written, may_be_swept, self.generation()).await?;
        }
        Ok(manifest)
    }

    /// Writes the manifest's last segment again without its records from `end` on, if it has any.
    async fn cut(&self, manifest: &mut Manifest, end: i64) -> Result<(), TieringError> {
        let Some(last) = manifest.recent().last().copied().filter(|last| last.end > end) else { return Ok(()) };
        let bucket = &self.transfer.bucket;
        let mut previous = None;
        if last.start > manifest.pointer(last.id).log_start
            && let Some(entry) = intact(manifest.segment_at(bucket, last.start - 1).await)?
        {
            previous = intact(segment::read_checkpoint(bucket, self.id(), &entry).await)?;
        }
        let memory = self.transfer.reserve(last.bytes as usize).await;
        let range = segment::read(bucket, self.id(), &last).await?;
        let log = self.log.clone();
        let range = on_disk(move || log.export_prefix(range, end, previous)).await??;
        let mut entry = self.transfer.put(self.id(), self.generation(), range, memory).finish().await?;
        if entry.max_timestamp < 0 {
            entry.max_timestamp = last.max_timestamp;
        }
        Ok(manifest.shorten_last(entry)?)
    }
}
