//! The image of the built-in schema registry's *claim*: its exclusive ownership of `_schemas`.

use crate::history::Stamp;
use crate::ids::{TopicId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::{Decoder, Encoder, RecordError};
use uuid::Uuid;

pub const SCHEMAS_TOPIC: &str = "_schemas";

/// The built-in registry's ownership of `_schemas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistryClaim {
    pub topic: TopicId,
    /// A value that changes whenever clients may know schema ids that the log lacks, so that the
    /// registry skips those ids.
    pub id_epoch: Uuid,
}

impl RegistryClaim {
    pub fn partition(&self) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.topic, partition: 0 }
    }
}

/// The claim as the image stores it. Without a claim, the topic is [`TopicId::NONE`] and the id
/// epoch is kept for the next claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegistryImage(RegistryClaim);

impl Default for RegistryImage {
    fn default() -> Self {
        Self(RegistryClaim { topic: TopicId::NONE, id_epoch: Uuid::nil() })
    }
}

impl RegistryImage {
    pub(crate) fn claim(&self) -> Option<&RegistryClaim> {
        (self.0.topic != TopicId::NONE).then_some(&self.0)
    }

    pub(crate) fn owns(&self, topic: TopicId) -> bool {
        self.claim().is_some_and(|claim| claim.topic == topic)
    }

    pub(crate) fn set_claim(&mut self, topic: Option<TopicId>) {
        self.0.topic = topic.unwrap_or(TopicId::NONE);
    }

    /// Derives a new id epoch from `stamp`, the unique id of a controller decision.
    pub(crate) fn renew_id_epoch(&mut self, stamp: Stamp) {
        self.0.id_epoch = Uuid::from_u64_pair(stamp.term_id.0, stamp.offset.0.cast_unsigned());
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.uuid(self.0.topic.0);
        out.uuid(self.0.id_epoch);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self(RegistryClaim { topic: TopicId(input.uuid()?), id_epoch: input.uuid()? }))
    }
}

impl MetadataImage {
    /// The registry's claim. `None` if `_schemas` does not exist, or is an ordinary topic.
    pub fn schema_registry(&self) -> Option<&RegistryClaim> {
        self.topics.registry.claim()
    }
}
