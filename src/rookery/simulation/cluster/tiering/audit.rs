//! Reads the bucket without faults, and compares it with the metadata and the committed batches.
//!
//! | violation | meaning |
//! |---|---|
//! | `missing_object` | a pointer or a kept restore point names an object that cannot be read |
//! | `remote_records` | a segment or a fetch response differs from the committed batches |
//! | `local_start` | a local start is above both the log start and the remote end |
//! | `bucket_wins` | a leader's log ends below the remote end |
//! | `short_point` | a point lacks earlier stable records, or ones below its own group offsets |
//!
//! A point does not record when its round began. One controller runs its rounds in turn, so the
//! time of its previous point is a lower bound. For a requested point, the request's time is.
//!
//! A *round* is the controller's work for one restore point. The parent module defines the other
//! terms.

use super::committed::CommittedLog;
use super::{RESTORE_KEY, tiered_partitions};
use crate::simulation::cluster::{START_UNIX_MS, Seen, Violation};
use bytes::Bytes;
use rookery_base::config::Secret;
use rookery_coordinator::group::saved::SavedPage;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::seeded_runtime::paused_runtime;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_remote::manifest::Manifest;
use rookery_remote::point::{self, PointKeys, PointName, RestorePoint};
use rookery_remote::segment::{self, SegmentEntry};
use rookery_remote::testing::FaultyBucket;
use rookery_remote::{Bucket, RemoteError, keys};
use std::collections::{BTreeMap, BTreeSet};
use tokio::runtime::Runtime;

type Object = (TopicIdPartition, ObjectId);

pub(super) struct Audit {
    runtime: Runtime,
    pub bucket: Bucket,
    pub logs: BTreeMap<TopicIdPartition, CommittedLog>,
    /// By topic name and partition, the batches that a restore may bring back.
    lost: BTreeMap<(String, i32), BTreeMap<i64, Bytes>>,
    /// The objects that each manifest names, including itself.
    named: BTreeMap<Object, BTreeSet<ObjectId>>,
    verified_segments: BTreeSet<Object>,
    points: BTreeMap<PointName, RestorePoint>,
    /// All objects of partitions, as of the last check.
    pub stored: BTreeSet<Object>,
    /// The stored objects that the sweep must delete once the present restore points have expired.
    pub unused: Vec<Object>,
}

impl Audit {
    pub fn new(bucket: FaultyBucket) -> Self {
        Self {
            runtime: paused_runtime(),
            bucket: bucket.bucket(),
            logs: BTreeMap::new(),
            lost: BTreeMap::new(),
            named: BTreeMap::new(),
            verified_segments: BTreeSet::new(),
            points: BTreeMap::new(),
            stored: BTreeSet::new(),
            unused: Vec::new(),
        }
    }

    /// Runs requests to the bucket outside of the simulated time.
    pub fn run<T>(&self, requests: impl Future<Output = Result<T, RemoteError>>) -> Result<T, Violation> {
        self.runtime.block_on(requests).map_err(|error| Violation::new("missing_object", error.to_string()))
    }

    /// All tiered topics are gone. Each may return under its name, with a prefix of its batches.
    pub fn expect_restore(&mut self) {
        let logs = std::mem::take(&mut self.logs).into_iter();
        self.lost = logs.map(|(id, log)| ((log.topic, id.partition), log.batches)).collect();
    }

    /// Verifies the partition's pointer and its segments, if they are new.
    pub fn check_pointer(
        &mut self,
        image: &MetadataImage,
        id: TopicIdPartition,
        seen: &mut Seen,
    ) -> Result<(), Violation> {
        let log = self.logs.entry(id).or_insert_with(|| {
            let mut log = CommittedLog::new(image, id);
            log.batches = self.lost.remove(&(log.topic.clone(), id.partition)).unwrap_or_default();
            log
        });
        let old = log.pointer;
        let replacement = if log.is_compacted { "replaced_segments" } else { "merges" };
        let Some(&pointer) = image.remote_pointer(id).filter(|new| new.manifest > old.manifest) else { return Ok(()) };
        let segments = self.segments(id, &pointer)?;
        let covered = segments.first().zip(segments.last()).map(|(first, last)| first.start..last.end);
        // The segments must span the log from its start to the remote end, unless that is empty.
        if pointer.log_start < pointer.end
            && covered.as_ref().is_none_or(|covered| covered.start > pointer.log_start || covered.end != pointer.end)
        {
            return Err(Violation::new("remote_records", format!("{pointer:?} of {id} has segments for {covered:?}")));
        }
        for entry in segments {
            if self.verified_segments.insert((id, entry.id)) {
                self.logs[&id].compare("a segment", entry.start..entry.end, &self.batches(id, &entry)?)?;
                seen.add(if entry.start < old.end { replacement } else { "segments" });
            }
        }
        if pointer.log_start > old.log_start {
            seen.add("trims");
        }
        self.logs.get_mut(&id).expect("it was added").set_pointer(pointer);
        Ok(())
    }

    pub fn segments(&self, id: TopicIdPartition, pointer: &RemotePointer) -> Result<Vec<SegmentEntry>, Violation> {
        let manifest = self.run(Manifest::read(&self.bucket, id, pointer.manifest))?;
        self.run(manifest.segments(&self.bucket))
    }

    pub fn batches(&self, id: TopicIdPartition, entry: &SegmentEntry) -> Result<Vec<Bytes>, Violation> {
        Ok(self.run(segment::read(&self.bucket, id, entry))?.batches)
    }

    pub fn read_point(&self, name: &PointName) -> Result<RestorePoint, Violation> {
        self.run(point::read(&self.bucket, &PointKeys::new(&[Secret::from(RESTORE_KEY)]), name))
    }

    /// Checks new restore points, and that every needed object exists.
    pub fn check_objects(&mut self, image: &MetadataImage, seen: &mut Seen) -> Result<(), Violation> {
        let listed = self.run(self.bucket.list(keys::TOPICS))?;
        let stored = listed.iter().map(|object| parse_key(&object.key).expect("the key is valid")).collect();
        self.stored.difference(&stored).for_each(|_| seen.add("deleted_objects"));
        self.stored = stored;
        for name in self.run(point::kept(&self.bucket))? {
            if !self.points.contains_key(&name) {
                self.add_point(name, seen)?;
            }
            let saved = self.points[&name].image.clone();
            for (id, pointer) in saved.remote_pointers() {
                self.require(id, pointer.manifest, &name)?;
            }
        }
        let mut current = BTreeMap::new();
        for (id, pointer) in image.remote_pointers() {
            // A rolled-back pointer may name deleted objects, until its leader replaces it.
            if self.logs[&id].pointer == *pointer {
                self.require(id, pointer.manifest, &"the metadata")?;
                current.insert(id, pointer.manifest);
            }
        }
        // An orphan above the pointer's generation stays until the partition's next upload.
        let is_unused = |(id, object): &Object| match current.get(id) {
            Some(root) => object.generation <= root.generation && !self.named[&(*id, *root)].contains(object),
            None => !image.is_tiered(id.topic_id),
        };
        self.unused = self.stored.iter().copied().filter(is_unused).collect();
        Ok(())
    }

    /// Fails unless the manifest `root` and all that it names are stored. `by` is who needs them.
    fn require(&mut self, id: TopicIdPartition, root: ObjectId, by: &dyn std::fmt::Display) -> Result<(), Violation> {
        if !self.named.contains_key(&(id, root)) {
            let manifest = self.run(Manifest::read(&self.bucket, id, root))?;
            let mut objects = self.run(manifest.objects(&self.bucket))?;
            objects.insert(root);
            self.named.insert((id, root), objects);
        }
        match self.named[&(id, root)].iter().find(|object| !self.stored.contains(&(id, **object))) {
            Some(object) => Err(Violation::new("missing_object", format!("{by} needs {object:?} of {id}"))),
            None => Ok(()),
        }
    }

    fn add_point(&mut self, name: PointName, seen: &mut Seen) -> Result<(), Violation> {
        let point = self.read_point(&name)?;
        seen.add(if point.incomplete.is_empty() { "complete_points" } else { "incomplete_points" });
        if let Some((previous, _)) = self.points.range(..name).next_back()
            && previous.term_id == name.term_id
        {
            self.check_coverage(&point, (previous.time_ms - START_UNIX_MS) as u64)?;
        }
        for page in point.groups.values().flat_map(|saved| &saved.pages) {
            let page: SavedPage = rmp_serde::from_slice(page).expect("the page decodes");
            let offsets =
                page.offsets.iter().flat_map(|s| s.partitions.iter().map(move |p| (s.topic_id, p.partition, p.offset)));
            let queues =
                page.queues.iter().flat_map(|s| s.spans.iter().map(move |p| (s.topic_id, p.partition, p.end.offset)));
            for (topic_id, partition, offset) in offsets.chain(queues) {
                seen.add("saved_offsets");
                covers(&point, TopicIdPartition { topic_id, partition }, offset, "a group's offset")?;
            }
        }
        self.points.insert(name, point);
        Ok(())
    }

    /// The point's round began at or after the simulation's millisecond `began`.
    pub fn check_coverage(&self, point: &RestorePoint, began: u64) -> Result<(), Violation> {
        tiered_partitions(&point.image).into_iter().try_for_each(|id| {
            covers(point, id, self.logs.get(&id).map_or(0, |log| log.stable_before(began)), "the stable offset")
        })
    }
}

/// Fails unless the point reaches `offset`, or lists the partition as incomplete.
fn covers(point: &RestorePoint, id: TopicIdPartition, offset: i64, what: &str) -> Result<(), Violation> {
    let end = point.image.remote_pointer(id).map_or(0, |pointer| pointer.end.max(pointer.log_start));
    if end >= offset || point.incomplete.contains(&id) {
        return Ok(());
    }
    Err(Violation::new("short_point", format!("{id} ends at {end} in {point:?}, below {what} {offset}")))
}

fn parse_key(key: &str) -> Option<Object> {
    Some((keys::parse_folder(key.rsplit_once('/')?.0)?, keys::parse_object(key)?.0))
}
