//! An image as a file: binary, streamed both ways, versioned, checksummed.
//!
//! ```text
//! snapshot := magic:"RKSN"  version:u8  chunk*
//! chunk    := length:u32be  crc32c:u32be  payload
//! payload  := item*                     a chunk holds whole items
//! item     := tag:varint  fields…       a topic is followed by its partitions
//! ```
//!
//! The last item is `END` with the number of items before it, so that a file cut between two chunks
//! is noticed. The writer holds one chunk (256 KiB) at a time, the reader one chunk and the image
//! it builds. Same primitives as the records; an unknown version or tag is an error, for the reason
//! given in [`crate::record`].

use super::events::Event;
use super::{BrokerRegistration, Logouts, MetadataImage, TopicImage};
use crate::history::History;
use crate::ids::{LeaderEpoch, MetadataOffset, NodeId, TopicId, TopicIdPartition, TopicName};
use crate::image::schemas::RegistryImage;
use crate::record::mirror::MirrorRecord;
use crate::record::tiering::TieringRecord;
use crate::record::{
    AccessControlEntry, ConfigResource, ConfigResourceType, DeadLetterOwner, Decoder, Encoder, FeatureLevel,
    METADATA_VERSION_FEATURE, MetadataRecord, NodePolicy, PartitionRegistration, QuotaEntity, RecordError,
    RegisterBroker, UserGroups, UserScramCredential, decode_records, encode_records,
};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

const MAGIC: &[u8; 4] = b"RKSN";
/// The format version that is written until `metadata.version` 2 is finalized.
const FIRST_VERSION: u8 = 1;
/// The format version from then on, with the same layout. The first release does not check the
/// `metadata.version` in a snapshot, so only this byte stops it once the finalizing record has been
/// purged from the log.
const VERSION: u8 = 2;
/// A chunk is written once it has this many bytes; the last item may go beyond.
const CHUNK_BYTES: usize = 256 << 10;
/// No chunk is longer: [`CHUNK_BYTES`] and the largest item a log entry can bring.
const MAX_CHUNK_BYTES: u32 = 72 << 20;

mod tag {
    pub(super) const END: u64 = 0;
    pub(super) const OFFSET: u64 = 1;
    pub(super) const FORMATION: u64 = 2;
    pub(super) const BROKER: u64 = 3;
    pub(super) const TOPIC: u64 = 4;
    pub(super) const CONFIG: u64 = 5;
    pub(super) const FEATURE: u64 = 6;
    pub(super) const PRODUCER_IDS: u64 = 7;
    pub(super) const QUOTA: u64 = 8;
    pub(super) const ACL: u64 = 9;
    pub(super) const SCRAM: u64 = 10;
    pub(super) const PARTITION: u64 = 11;
    pub(super) const EVENT: u64 = 12;
    pub(super) const VOTERS: u64 = 13;
    /// From `metadata.version` 6.
    pub(super) const EPOCH_FLOOR: u64 = 14;
    /// From `metadata.version` 7, like those below.
    pub(super) const HISTORY: u64 = 15;
    pub(super) const UNCLEAN_EPOCH: u64 = 16;
    pub(super) const DEDICATED_CONTROLLER: u64 = 17;
    pub(super) const POLICY: u64 = 18;
    pub(super) const DEAD_LETTER_OWNER: u64 = 19;
    pub(super) const LOGOUTS: u64 = 20;
    pub(super) const SLOW_DISK: u64 = 21;
    pub(super) const MIRROR: u64 = 22;
    pub(super) const SCHEMA_REGISTRY: u64 = 23;
    pub(super) const TIERING: u64 = 24;
    /// From `metadata.version` 8, like those below.
    pub(super) const MEMBERSHIPS: u64 = 25;
    pub(super) const DEAD_LETTER_OWNER_IN_GROUPS: u64 = 26;
}

/// Why a snapshot could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Reading or writing failed; a file that ends early is `UnexpectedEof`.
    #[error("snapshot: {0}")]
    Io(#[from] io::Error),
    /// Not a snapshot of ours.
    #[error("not a metadata snapshot: wrong magic bytes")]
    BadMagic,
    /// Written by a newer build.
    #[error("snapshot version {0} is not supported by this build")]
    UnknownVersion(u8),
    /// A chunk's checksum does not match its bytes.
    #[error("snapshot chunk {0} is corrupt: checksum mismatch")]
    Corrupt(u64),
    /// An item this build cannot read.
    #[error("snapshot: {0}")]
    Item(#[from] RecordError),
    /// Items that do not fit together, or fewer than were written.
    #[error("snapshot is inconsistent: {0}")]
    Inconsistent(&'static str),
}

/// Writes the image. The caller makes the file durable (temporary file, fsync, rename, fsync of the
/// directory).
pub fn write_snapshot(image: &MetadataImage, to: impl Write) -> Result<(), SnapshotError> {
    let mut out = ChunkWriter { to, chunk: Encoder::new(), items: 0 };
    out.to.write_all(MAGIC)?;
    let version = if image.features.is_finalized(FeatureLevel::METADATA_2) { VERSION } else { FIRST_VERSION };
    out.to.write_all(&[version])?;
    out.item(tag::OFFSET, |e| e.i64(image.offset.0))?;
    if let Some(formation) = image.cluster.formation() {
        let record = MetadataRecord::Formation(formation.clone());
        out.item(tag::FORMATION, |e| e.bytes(&encode_records(&[record])))?;
    }
    let voters = MetadataRecord::Voters(image.cluster.voters().to_vec());
    out.item(tag::VOTERS, |e| e.bytes(&encode_records(&[voters])))?;
    for broker in image.cluster.brokers() {
        out.item(tag::BROKER, |e| {
            broker.record.encode(e);
            e.i64(broker.registered_at.0);
            e.bool(broker.fenced);
            e.bool(broker.shutting_down);
        })?;
    }
    for topic in image.topics.iter() {
        out.item(tag::TOPIC, |e| {
            e.string(&topic.name);
            e.uuid(topic.id.0);
            e.count(topic.partitions.len());
        })?;
        for partition in &topic.partitions {
            out.item(tag::PARTITION, |e| partition.encode(e))?;
        }
    }
    write_small_sections(image, &mut out)?;
    let items = out.items;
    out.item(tag::END, |e| e.u64(items))?;
    out.flush_chunk()?;
    out.to.flush()?;
    Ok(())
}

fn write_small_sections<W: Write>(image: &MetadataImage, out: &mut ChunkWriter<W>) -> Result<(), SnapshotError> {
    let mut write_config = |kind: ConfigResourceType, resource: &str, name: &str, value: &str| {
        out.item(tag::CONFIG, |e| {
            e.u8(kind as u8);
            e.string(resource);
            e.string(name);
            e.string(value);
        })
    };
    for (resource, configs) in image.configs.iter() {
        configs.iter().try_for_each(|(name, value)| write_config(resource.kind, &resource.name, name, value))?;
    }
    for (resource, table) in &image.configs.tables {
        table.iter().try_for_each(|(key, value)| write_config(ConfigResourceType::Broker, resource, key, value))?;
    }
    for (name, level) in image.features.iter() {
        out.item(tag::FEATURE, |e| {
            e.string(name);
            e.i16(level);
        })?;
    }
    // After the features, so that an older build names the `metadata.version` as the cause.
    for (slot, floor) in &image.topics.epoch_floors.by_slot {
        out.item(tag::EPOCH_FLOOR, |e| {
            e.u64(*slot);
            e.i32(floor.0);
        })?;
    }
    if image.cluster.history != History::default() {
        out.item(tag::HISTORY, |e| image.cluster.history.encode(e))?;
    }
    for (id, epoch) in &image.topics.unclean_epochs {
        out.item(tag::UNCLEAN_EPOCH, |e| {
            e.uuid(id.topic_id.0);
            e.i32(id.partition);
            e.i32(epoch.0);
        })?;
    }
    for node in &image.cluster.dedicated {
        out.item(tag::DEDICATED_CONTROLLER, |e| e.i32(node.0))?;
    }
    for broker in &image.cluster.slow_disks {
        out.item(tag::SLOW_DISK, |e| e.i32(broker.0))?;
    }
    for (node, settings) in &image.cluster.policies {
        out.item(tag::POLICY, |e| {
            e.i32(node.0);
            settings.encode(e);
        })?;
    }
    for (group, owner) in &image.cluster.dead_letter_owners {
        let has_groups = !owner.groups.is_empty();
        out.item(if has_groups { tag::DEAD_LETTER_OWNER_IN_GROUPS } else { tag::DEAD_LETTER_OWNER }, |e| {
            e.string(group);
            owner.encode(e);
            if has_groups {
                owner.groups.encode(e);
            }
        })?;
    }
    for record in image.mirrors().records() {
        out.item(tag::MIRROR, |e| record.encode(e))?;
    }
    if image.topics.registry != RegistryImage::default() {
        out.item(tag::SCHEMA_REGISTRY, |e| image.topics.registry.encode(e))?;
    }
    for record in image.topics.tiering.records() {
        out.item(tag::TIERING, |e| record.encode(e))?;
    }
    out.item(tag::PRODUCER_IDS, |e| e.i64(image.next_producer_id))?;
    for (entity, quotas) in image.quotas.iter() {
        for (key, value) in quotas {
            out.item(tag::QUOTA, |e| {
                e.list(entity, |e, part| part.encode(e));
                e.string(key);
                e.f64(*value);
            })?;
        }
    }
    for acl in image.acls.iter() {
        out.item(tag::ACL, |e| acl.encode(e))?;
    }
    for (user, groups) in image.acls.members() {
        out.item(tag::MEMBERSHIPS, |e| {
            e.string(user);
            groups.encode(e);
        })?;
    }
    for credential in image.scram.iter() {
        out.item(tag::SCRAM, |e| credential.encode(e))?;
    }
    if image.scram.logouts != Logouts::default() {
        out.item(tag::LOGOUTS, |e| image.scram.logouts.encode(e))?;
    }
    for (number, event) in image.events.iter() {
        out.item(tag::EVENT, |e| {
            e.u64(number);
            event.encode(e);
        })?;
    }
    Ok(())
}

/// Reads an image back. Whatever is wrong with the bytes is an error, never a smaller image.
pub fn read_snapshot(mut from: impl Read) -> Result<MetadataImage, SnapshotError> {
    let mut header = [0u8; 5];
    from.read_exact(&mut header)?;
    if header[..4] != MAGIC[..] {
        return Err(SnapshotError::BadMagic);
    }
    if !(FIRST_VERSION..=VERSION).contains(&header[4]) {
        return Err(SnapshotError::UnknownVersion(header[4]));
    }
    let mut builder = Builder::default();
    let mut payload = Vec::new();
    for number in 0.. {
        read_chunk(&mut from, number, &mut payload)?;
        let mut input = Decoder::new(&payload);
        while input.remaining() > 0 {
            if builder.done {
                return Err(SnapshotError::Inconsistent("items after the end marker"));
            }
            builder.item(&mut input)?;
        }
        if builder.done {
            break;
        }
    }
    if from.read(&mut [0u8; 1])? != 0 {
        return Err(SnapshotError::Inconsistent("bytes after the end marker"));
    }
    Ok(builder.image)
}

fn read_chunk(from: &mut impl Read, number: u64, payload: &mut Vec<u8>) -> Result<(), SnapshotError> {
    let mut header = [0u8; 8];
    from.read_exact(&mut header)?;
    let [a, b, c, d, e, f, g, h] = header;
    let length = u32::from_be_bytes([a, b, c, d]);
    let crc = u32::from_be_bytes([e, f, g, h]);
    if length == 0 || length > MAX_CHUNK_BYTES {
        return Err(SnapshotError::Corrupt(number));
    }
    payload.clear();
    // Grows with what is there, not with what the header claims.
    from.by_ref().take(u64::from(length)).read_to_end(payload)?;
    if payload.len() != length as usize {
        return Err(SnapshotError::Io(io::ErrorKind::UnexpectedEof.into()));
    }
    if crc_fast::crc32_iscsi(payload) != crc {
        return Err(SnapshotError::Corrupt(number));
    }
    Ok(())
}

struct ChunkWriter<W> {
    to: W,
    chunk: Encoder,
    items: u64,
}

impl<W: Write> ChunkWriter<W> {
    fn item(&mut self, tag: u64, encode: impl FnOnce(&mut Encoder)) -> Result<(), SnapshotError> {
        self.chunk.u64(tag);
        encode(&mut self.chunk);
        self.items += 1;
        if self.chunk.len() >= CHUNK_BYTES { self.flush_chunk() } else { Ok(()) }
    }

    fn flush_chunk(&mut self) -> Result<(), SnapshotError> {
        if self.chunk.len() == 0 {
            return Ok(());
        }
        let length = u32::try_from(self.chunk.len()).ok().filter(|length| *length <= MAX_CHUNK_BYTES);
        let length = length.ok_or(SnapshotError::Inconsistent("an item is larger than any log entry"))?;
        self.to.write_all(&length.to_be_bytes())?;
        self.to.write_all(&crc_fast::crc32_iscsi(self.chunk.as_slice()).to_be_bytes())?;
        self.to.write_all(self.chunk.as_slice())?;
        self.chunk.clear();
        Ok(())
    }
}

#[derive(Default)]
struct Builder {
    image: MetadataImage,
    /// The topic whose partitions are being read, and how many are missing.
    topic: Option<(TopicImage, usize)>,
    /// The resource whose configs are being read.
    configs: Option<(ConfigResource, BTreeMap<String, String>)>,
    items: u64,
    done: bool,
}

impl Builder {
    fn item(&mut self, input: &mut Decoder<'_>) -> Result<(), SnapshotError> {
        let tag = input.u64()?;
        if self.topic.is_some() != (tag == tag::PARTITION) {
            return Err(SnapshotError::Inconsistent("a topic is not directly followed by its partitions"));
        }
        if tag != tag::CONFIG {
            self.finish_configs();
        }
        match tag {
            tag::OFFSET => self.image.offset = MetadataOffset(input.i64()?),
            tag::FORMATION => match decode_records(input.slice()?)?.pop() {
                Some(MetadataRecord::Formation(formation)) => {
                    self.image.cluster.formation = Some(Arc::new(formation));
                }
                _ => return Err(SnapshotError::Inconsistent("expected a cluster formation record")),
            },
            tag::VOTERS => match decode_records(input.slice()?)?.pop() {
                Some(MetadataRecord::Voters(voters)) => self.image.cluster.voters = voters.into(),
                _ => return Err(SnapshotError::Inconsistent("expected a voters record")),
            },
            tag::BROKER => self.broker(input)?,
            tag::TOPIC => self.begin_topic(input)?,
            tag::PARTITION => self.partition(input)?,
            tag::CONFIG => self.config(input)?,
            tag::FEATURE => {
                let name = input.string()?;
                let level = input.i16()?;
                if name == METADATA_VERSION_FEATURE && !FeatureLevel::exists(&name, level) {
                    let value = level.cast_unsigned().into();
                    return Err(RecordError::UnknownValue { what: METADATA_VERSION_FEATURE, value }.into());
                }
                self.image.features.levels.insert_mut(name, level);
            }
            tag::EPOCH_FLOOR => {
                self.image.topics.epoch_floors.by_slot.insert_mut(input.u64()?, LeaderEpoch(input.i32()?));
            }
            tag::LOGOUTS => self.image.scram.logouts = Logouts::decode(input)?,
            tag::HISTORY => self.image.cluster.history = History::decode(input)?,
            tag::UNCLEAN_EPOCH => {
                let id = TopicIdPartition { topic_id: TopicId(input.uuid()?), partition: input.i32()? };
                self.image.topics.unclean_epochs.insert_mut(id, LeaderEpoch(input.i32()?));
            }
            tag::DEDICATED_CONTROLLER => self.image.cluster.dedicated.insert_mut(NodeId(input.i32()?)),
            tag::SLOW_DISK => self.image.cluster.slow_disks.insert_mut(NodeId(input.i32()?)),
            tag::POLICY => {
                self.image.cluster.policies.insert_mut(NodeId(input.i32()?), NodePolicy::decode(input)?);
            }
            tag::DEAD_LETTER_OWNER => {
                self.image.cluster.dead_letter_owners.insert_mut(input.string()?, DeadLetterOwner::decode(input)?);
            }
            tag::DEAD_LETTER_OWNER_IN_GROUPS => {
                let group = input.string()?;
                let owner = DeadLetterOwner::decode(input)?.in_groups(UserGroups::decode(input)?);
                self.image.cluster.dead_letter_owners.insert_mut(group, owner);
            }
            tag::MEMBERSHIPS => self.image.acls.set_groups(input.str()?, UserGroups::decode(input)?),
            tag::MIRROR => self.image.topics.mirrors.apply(MirrorRecord::decode(input)?),
            tag::SCHEMA_REGISTRY => self.image.topics.registry = RegistryImage::decode(input)?,
            tag::TIERING => self.image.topics.tiering.apply(TieringRecord::decode(input)?),
            tag::PRODUCER_IDS => self.image.next_producer_id = input.i64()?,
            tag::QUOTA => {
                let entity = input.list(QuotaEntity::decode)?;
                let (key, value) = (input.string()?, input.f64()?);
                let mut quotas =
                    self.image.quotas.entities.get(&entity).map(|q| q.as_ref().clone()).unwrap_or_default();
                quotas.insert(key, value);
                self.image.quotas.entities.insert_mut(entity, Arc::new(quotas));
            }
            tag::ACL => {
                let acl = AccessControlEntry::decode(input)?;
                self.image.acls.insert(acl);
            }
            tag::SCRAM => {
                let credential = UserScramCredential::decode(input)?;
                let key = (credential.user.clone(), credential.mechanism);
                self.image.scram.credentials.insert_mut(key, Arc::new(credential));
            }
            tag::EVENT => {
                let number = input.u64()?;
                if !self.image.events.restore(number, Event::decode(input)?) {
                    return Err(SnapshotError::Inconsistent("events are missing"));
                }
            }
            tag::END => {
                if input.u64()? != self.items {
                    return Err(SnapshotError::Inconsistent("items are missing"));
                }
                self.done = true;
            }
            unknown => return Err(RecordError::UnknownType(unknown).into()),
        }
        self.items += 1;
        Ok(())
    }

    fn broker(&mut self, input: &mut Decoder<'_>) -> Result<(), SnapshotError> {
        let broker = BrokerRegistration {
            record: RegisterBroker::decode(input)?,
            registered_at: MetadataOffset(input.i64()?),
            fenced: input.bool()?,
            shutting_down: input.bool()?,
        };
        self.image.cluster.brokers.insert_mut(broker.id(), Arc::new(broker));
        Ok(())
    }

    fn begin_topic(&mut self, input: &mut Decoder<'_>) -> Result<(), SnapshotError> {
        let name: TopicName = input.str()?.into();
        let id = TopicId(input.uuid()?);
        let count = input.u64()?;
        let missing = usize::try_from(count).map_err(|_| RecordError::TooLong(count))?;
        let topic = TopicImage { name, id, partitions: Default::default() };
        self.advance_topic(topic, missing);
        Ok(())
    }

    fn partition(&mut self, input: &mut Decoder<'_>) -> Result<(), SnapshotError> {
        let (mut topic, missing) = self.topic.take().expect("item() lets a partition through only inside a topic");
        topic.partitions.push_back_mut(Arc::new(PartitionRegistration::decode(input)?));
        self.advance_topic(topic, missing - 1);
        Ok(())
    }

    fn advance_topic(&mut self, topic: TopicImage, missing: usize) {
        if missing == 0 {
            self.image.topics.insert(Arc::new(topic));
        } else {
            self.topic = Some((topic, missing));
        }
    }

    fn config(&mut self, input: &mut Decoder<'_>) -> Result<(), SnapshotError> {
        let kind = input.known("config resource type", ConfigResourceType::from_id)?;
        let resource = ConfigResource { kind, name: input.string()? };
        let (name, value) = (input.string()?, input.string()?);
        if resource.is_state_table() {
            self.image.configs.set_table_entry(&resource.name, &name, Some(&value));
            return Ok(());
        }
        if self.configs.as_ref().is_none_or(|(current, _)| *current != resource) {
            self.finish_configs();
            self.configs = Some((resource, BTreeMap::new()));
        }
        if let Some((_, configs)) = &mut self.configs {
            configs.insert(name, value);
        }
        Ok(())
    }

    fn finish_configs(&mut self) {
        if let Some((resource, configs)) = self.configs.take() {
            self.image.configs.replace(&resource, configs);
        }
    }
}

#[cfg(test)]
mod tests;
