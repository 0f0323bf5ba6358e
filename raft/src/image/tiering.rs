//! The image of tiered storage: the *claim* (which bucket this cluster uses), the tiered topics,
//! and each partition's *pointer*, which describes the part of its log that is in the bucket.

use crate::ids::{MetadataOffset, TopicId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::tiering::{BucketClaim, RemotePointer, TieringRecord};
use rpds::RedBlackTreeMapSync;
use uuid::Uuid;

/// The metadata of tiered storage. A clone shares the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TieringImage {
    pub(crate) claim: Option<BucketClaim>,
    /// The id of the bucket that an operator has released. Set only while there is no claim.
    released: Option<Uuid>,
    /// The entry since which each topic is tiered.
    topics: RedBlackTreeMapSync<TopicId, MetadataOffset>,
    pointers: RedBlackTreeMapSync<TopicIdPartition, RemotePointer>,
}

impl TieringImage {
    pub(crate) fn since(&self, id: TopicId) -> Option<MetadataOffset> {
        self.topics.get(&id).copied()
    }

    /// The state of the claim, as the event log names it. A *rehearsal* is a restored cluster that
    /// only reads the bucket.
    pub(crate) fn claim_state(&self) -> &'static str {
        match (&self.claim, self.released) {
            (Some(claim), _) if claim.rehearsal => "rehearsal",
            (Some(_), _) => "claimed",
            (None, Some(_)) => "released",
            (None, None) => "unclaimed",
        }
    }

    pub(crate) fn apply(&mut self, record: TieringRecord) {
        match record {
            TieringRecord::Claim(claim) => (self.claim, self.released) = (Some(claim), None),
            TieringRecord::Released(id) => (self.claim, self.released) = (None, Some(id)),
            TieringRecord::Topic { id, since } => self.topics.insert_mut(id, since),
            TieringRecord::Pointer { id, pointer } => self.pointers.insert_mut(id, pointer),
        }
    }

    /// Ends a topic's tiering, and returns the partitions that had a pointer.
    pub(crate) fn remove_topic(&mut self, topic_id: TopicId) -> Vec<TopicIdPartition> {
        let all = TopicIdPartition { topic_id, partition: 0 }..=TopicIdPartition { topic_id, partition: i32::MAX };
        let removed: Vec<_> = self.pointers.range(all).map(|(id, _)| *id).collect();
        for id in &removed {
            self.pointers.remove_mut(id);
        }
        self.topics.remove_mut(&topic_id);
        removed
    }

    /// The records that rebuild this image.
    pub(crate) fn records(&self) -> impl Iterator<Item = TieringRecord> {
        let bucket = self.claim.clone().map(TieringRecord::Claim).or(self.released.map(TieringRecord::Released));
        let topics = self.topics.iter().map(|(&id, &since)| TieringRecord::Topic { id, since });
        let pointers = self.pointers.iter().map(|(&id, &pointer)| TieringRecord::Pointer { id, pointer });
        bucket.into_iter().chain(topics).chain(pointers)
    }
}

impl MetadataImage {
    pub fn bucket_claim(&self) -> Option<&BucketClaim> {
        self.topics.tiering.claim.as_ref()
    }

    /// The id of the bucket that an operator has released, until the next claim.
    pub fn released_bucket(&self) -> Option<Uuid> {
        self.topics.tiering.released
    }

    pub fn is_tiered(&self, id: TopicId) -> bool {
        self.tiered_since(id).is_some()
    }

    /// The offset from which a topic has been tiered without interruption.
    pub fn tiered_since(&self, id: TopicId) -> Option<MetadataOffset> {
        self.topics.tiering.since(id)
    }

    /// The tiered topics, sorted by id.
    pub fn tiered_topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.tiering.topics.keys().copied()
    }

    pub fn remote_pointer(&self, id: TopicIdPartition) -> Option<&RemotePointer> {
        self.topics.tiering.pointers.get(&id)
    }

    /// All pointers, sorted by partition.
    pub fn remote_pointers(&self) -> impl Iterator<Item = (TopicIdPartition, &RemotePointer)> {
        self.topics.tiering.pointers.iter().map(|(id, pointer)| (*id, pointer))
    }

    /// Sets a tiered partition's pointer in the image of a restore point (a backup in the bucket),
    /// before it is restored.
    pub fn replace_remote_pointer(&mut self, id: TopicIdPartition, pointer: RemotePointer) {
        if self.is_tiered(id.topic_id) {
            self.topics.tiering.apply(TieringRecord::Pointer { id, pointer });
        }
    }

    /// The generation number for new objects, if their writer has read the partition's pointer in
    /// this image. It exceeds both that pointer's generation and the image's offset.
    pub fn next_generation(&self, id: TopicIdPartition) -> u64 {
        let current = self.remote_pointer(id).map_or(0, |pointer| pointer.manifest.generation);
        current.max(self.offset.0.max(0).cast_unsigned()).saturating_add(1)
    }
}
