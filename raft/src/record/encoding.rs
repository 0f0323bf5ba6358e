//! Records to bytes and back: a Raft entry is a list of *frames*, each with one record's type,
//! version and fields. The parent module has the layout.

use super::broker::{decode_directories, encode_directories};
use super::{
    AccessControlEntry, ConfigResource, ConfigResourceType, DeadLetterOwner, Decoder, Encoder, Formation,
    MetadataRecord, NodePolicy, Observation, PartitionChange, PartitionRegistration, Provenance, QuotaEntity,
    RecordError, RegisterBroker, ScramMechanism, UserGroups, UserScramCredential, Voter,
};
use crate::ids::{BrokerEpoch, ClusterId, DirectoryId, MetadataOffset, NodeId, QuorumNodeId, TermId, TopicId};
use crate::limits::MAX_ENTRY_BYTES;
use crate::record::mirror::MirrorRecord;
use crate::record::tiering::TieringRecord;
use bytes::Bytes;

/// The first byte of every entry.
const ENTRY_FORMAT: u8 = 1;
/// The only version of every record type.
const RECORD_VERSION: u64 = 0;

mod kind {
    pub(super) const FORMATION: u64 = 1;
    pub(super) const REGISTER_BROKER: u64 = 2;
    pub(super) const FENCE_BROKER: u64 = 3;
    pub(super) const UNFENCE_BROKER: u64 = 4;
    pub(super) const BROKER_SHUTTING_DOWN: u64 = 5;
    pub(super) const BROKER_DIRECTORIES: u64 = 6;
    pub(super) const UNREGISTER_BROKER: u64 = 7;
    pub(super) const TOPIC: u64 = 8;
    pub(super) const PARTITION: u64 = 9;
    pub(super) const PARTITION_CHANGE: u64 = 10;
    pub(super) const REMOVE_TOPIC: u64 = 11;
    pub(super) const CONFIG: u64 = 12;
    pub(super) const PRODUCER_IDS: u64 = 13;
    pub(super) const CLIENT_QUOTA: u64 = 14;
    pub(super) const ACCESS_CONTROL_ENTRY: u64 = 15;
    pub(super) const REMOVE_ACCESS_CONTROL_ENTRY: u64 = 16;
    pub(super) const USER_SCRAM_CREDENTIAL: u64 = 17;
    pub(super) const REMOVE_USER_SCRAM_CREDENTIAL: u64 = 18;
    pub(super) const FEATURE_LEVEL: u64 = 19;
    pub(super) const PROVENANCE: u64 = 20;
    pub(super) const OBSERVATION: u64 = 21;
    pub(super) const VOTERS: u64 = 22;
    pub(super) const TERM_STARTED: u64 = 23;
    pub(super) const RECOVERY_FINISHED: u64 = 24;
    pub(super) const STAMP_SYNCED: u64 = 25;
    pub(super) const DEDICATED_CONTROLLER: u64 = 26;
    pub(super) const POLICY: u64 = 27;
    pub(super) const DEAD_LETTER_OWNER: u64 = 28;
    pub(super) const SESSIONS_ENDED: u64 = 29;
    pub(super) const SLOW_DISK: u64 = 30;
    pub(super) const MIRROR: u64 = 31;
    pub(super) const SCHEMA_REGISTRY: u64 = 32;
    pub(super) const TIERING: u64 = 33;
    pub(super) const MEMBERSHIPS: u64 = 34;
    pub(super) const DEAD_LETTER_OWNER_IN_GROUPS: u64 = 35;
    pub(super) const RECOVERY_RESUMED: u64 = 36;
    /// The highest type number that this build knows.
    pub(super) const LAST: u64 = RECOVERY_RESUMED;
}

/// The bytes of one Raft entry.
pub fn encode_records(records: &[MetadataRecord]) -> Bytes {
    let mut out = Encoder::new();
    let mut frame = Encoder::new();
    out.u8(ENTRY_FORMAT);
    out.count(records.len());
    for record in records {
        frame.clear();
        encode_frame(record, &mut frame);
        out.bytes(frame.as_slice());
    }
    Bytes::from(out.into_inner())
}

/// The bytes that `records` add to an entry.
pub(crate) fn encoded_len(records: &[MetadataRecord]) -> usize {
    let mut frame = Encoder::new();
    let len = |record| {
        frame.clear();
        encode_frame(record, &mut frame);
        frame.count(frame.len());
        frame.len()
    };
    records.iter().map(len).sum()
}

/// The records of one Raft entry. After any error, this build must not go on replaying the log.
pub fn decode_records(bytes: &[u8]) -> Result<Vec<MetadataRecord>, RecordError> {
    if bytes.len() > MAX_ENTRY_BYTES {
        return Err(RecordError::TooLong(bytes.len() as u64));
    }
    let mut input = Decoder::new(bytes);
    let format = input.u8()?;
    if format != ENTRY_FORMAT {
        return Err(RecordError::UnknownFormat(format));
    }
    let records = input.list(|input| decode_frame(input.slice()?))?;
    match input.remaining() {
        0 => Ok(records),
        count => Err(RecordError::TrailingEntryBytes(count)),
    }
}

/// The random id of a controller's term, if this log entry introduces one, found without decoding
/// its other records. `None` also for a malformed entry, which replay reports.
pub(crate) fn term_started(entry: &[u8]) -> Option<TermId> {
    let mut input = Decoder::new(entry);
    let _format = input.u8().ok()?;
    for _ in 0..input.count(1).ok()? {
        let mut frame = Decoder::new(input.slice().ok()?);
        if (frame.u64().ok()?, frame.u64().ok()?) == (kind::TERM_STARTED, RECORD_VERSION) {
            return frame.u64().ok().map(TermId);
        }
    }
    None
}

/// Writes one record with its type and version.
fn encode_frame(record: &MetadataRecord, out: &mut Encoder) {
    let header = |out: &mut Encoder, kind: u64| {
        out.u64(kind);
        out.u64(RECORD_VERSION);
    };
    let broker = |out: &mut Encoder, id: &NodeId, epoch: &BrokerEpoch| {
        out.i32(id.0);
        out.i64(epoch.0);
    };
    match record {
        MetadataRecord::Formation(formation) => {
            header(out, kind::FORMATION);
            encode_formation(formation, out);
        }
        MetadataRecord::RegisterBroker(registration) => {
            header(out, kind::REGISTER_BROKER);
            registration.encode(out);
        }
        MetadataRecord::FenceBroker { id, epoch } => {
            header(out, kind::FENCE_BROKER);
            broker(out, id, epoch);
        }
        MetadataRecord::UnfenceBroker { id, epoch } => {
            header(out, kind::UNFENCE_BROKER);
            broker(out, id, epoch);
        }
        MetadataRecord::BrokerShuttingDown { id, epoch } => {
            header(out, kind::BROKER_SHUTTING_DOWN);
            broker(out, id, epoch);
        }
        MetadataRecord::BrokerDirectories { id, epoch, directories } => {
            header(out, kind::BROKER_DIRECTORIES);
            broker(out, id, epoch);
            encode_directories(out, directories);
        }
        MetadataRecord::UnregisterBroker { id, epoch } => {
            header(out, kind::UNREGISTER_BROKER);
            broker(out, id, epoch);
        }
        MetadataRecord::Topic { name, id } => {
            header(out, kind::TOPIC);
            out.string(name);
            out.uuid(id.0);
        }
        MetadataRecord::Partition { topic_id, partition, registration } => {
            header(out, kind::PARTITION);
            out.uuid(topic_id.0);
            out.i32(*partition);
            registration.encode(out);
        }
        MetadataRecord::PartitionChange(change) => {
            header(out, kind::PARTITION_CHANGE);
            change.encode(out);
        }
        MetadataRecord::RemoveTopic { topic_id } => {
            header(out, kind::REMOVE_TOPIC);
            out.uuid(topic_id.0);
        }
        MetadataRecord::Config { resource, name, value } => {
            header(out, kind::CONFIG);
            encode_config(resource, name, value.as_deref(), out);
        }
        MetadataRecord::ProducerIds { next } => {
            header(out, kind::PRODUCER_IDS);
            out.i64(*next);
        }
        MetadataRecord::ClientQuota { entity, key, value } => {
            header(out, kind::CLIENT_QUOTA);
            out.list(entity, |out, part| part.encode(out));
            out.string(key);
            out.option(*value, Encoder::f64);
        }
        MetadataRecord::AccessControlEntry(entry) => {
            header(out, kind::ACCESS_CONTROL_ENTRY);
            entry.encode(out);
        }
        MetadataRecord::RemoveAccessControlEntry { id } => {
            header(out, kind::REMOVE_ACCESS_CONTROL_ENTRY);
            out.uuid(*id);
        }
        MetadataRecord::UserScramCredential(credential) => {
            header(out, kind::USER_SCRAM_CREDENTIAL);
            credential.encode(out);
        }
        MetadataRecord::RemoveUserScramCredential { user, mechanism } => {
            header(out, kind::REMOVE_USER_SCRAM_CREDENTIAL);
            out.string(user);
            out.u8(mechanism.id());
        }
        MetadataRecord::FeatureLevel { name, level } => {
            header(out, kind::FEATURE_LEVEL);
            out.string(name);
            out.i16(*level);
        }
        MetadataRecord::Provenance(provenance) => {
            header(out, kind::PROVENANCE);
            provenance.encode(out);
        }
        MetadataRecord::Observation(observation) => {
            header(out, kind::OBSERVATION);
            observation.encode(out);
        }
        MetadataRecord::Voters(voters) => {
            header(out, kind::VOTERS);
            out.list(voters, |out, voter| {
                encode_voter(&voter.id, out);
                out.string(&voter.address);
            });
        }
        MetadataRecord::TermStarted(id) => {
            header(out, kind::TERM_STARTED);
            out.u64(id.0);
        }
        MetadataRecord::RecoveryFinished => header(out, kind::RECOVERY_FINISHED),
        MetadataRecord::RecoveryResumed => header(out, kind::RECOVERY_RESUMED),
        MetadataRecord::StampSynced { broker, directory, offset } => {
            header(out, kind::STAMP_SYNCED);
            out.i32(broker.0);
            out.uuid(directory.0);
            out.i64(offset.0);
        }
        MetadataRecord::Policy { node, settings } => {
            header(out, kind::POLICY);
            out.i32(node.0);
            out.option(settings.as_ref(), |out, settings| settings.encode(out));
        }
        MetadataRecord::Memberships { user, groups } => {
            header(out, kind::MEMBERSHIPS);
            out.string(user);
            groups.encode(out);
        }
        MetadataRecord::DeadLetterOwner { group, owner: Some(owner) } if !owner.groups.is_empty() => {
            header(out, kind::DEAD_LETTER_OWNER_IN_GROUPS);
            out.string(group);
            owner.encode(out);
            owner.groups.encode(out);
        }
        MetadataRecord::DeadLetterOwner { group, owner } => {
            header(out, kind::DEAD_LETTER_OWNER);
            out.string(group);
            out.option(owner.as_ref(), |out, owner| owner.encode(out));
        }
        MetadataRecord::SessionsEnded { user, until_ms } => {
            header(out, kind::SESSIONS_ENDED);
            out.u64(*user);
            out.i64(*until_ms);
        }
        MetadataRecord::SlowDisk { broker, is_slow } => {
            header(out, kind::SLOW_DISK);
            out.i32(broker.0);
            out.bool(*is_slow);
        }
        MetadataRecord::Mirror(record) => {
            header(out, kind::MIRROR);
            record.encode(out);
        }
        MetadataRecord::SchemaRegistry { topic, skips_ids } => {
            header(out, kind::SCHEMA_REGISTRY);
            out.option(topic.as_ref(), |out, topic| out.uuid(topic.0));
            out.bool(*skips_ids);
        }
        MetadataRecord::Tiering(record) => {
            header(out, kind::TIERING);
            record.encode(out);
        }
        MetadataRecord::DedicatedController(node) => {
            header(out, kind::DEDICATED_CONTROLLER);
            out.i32(node.0);
        }
    }
}

fn decode_frame(frame: &[u8]) -> Result<MetadataRecord, RecordError> {
    let mut input = Decoder::new(frame);
    let input = &mut input;
    let kind = input.u64()?;
    let version = input.u64()?;
    if (kind::FORMATION..=kind::LAST).contains(&kind) && version != RECORD_VERSION {
        return Err(RecordError::UnknownVersion { kind, version });
    }
    let record = decode_fields(kind, input)?;
    match input.remaining() {
        0 => Ok(record),
        count => Err(RecordError::TrailingBytes { kind, version, count }),
    }
}

fn decode_fields(kind: u64, input: &mut Decoder<'_>) -> Result<MetadataRecord, RecordError> {
    Ok(match kind {
        kind::FORMATION => MetadataRecord::Formation(decode_formation(input)?),
        kind::REGISTER_BROKER => MetadataRecord::RegisterBroker(RegisterBroker::decode(input)?),
        kind::FENCE_BROKER => MetadataRecord::FenceBroker { id: node(input)?, epoch: epoch(input)? },
        kind::UNFENCE_BROKER => MetadataRecord::UnfenceBroker { id: node(input)?, epoch: epoch(input)? },
        kind::BROKER_SHUTTING_DOWN => MetadataRecord::BrokerShuttingDown { id: node(input)?, epoch: epoch(input)? },
        kind::BROKER_DIRECTORIES => MetadataRecord::BrokerDirectories {
            id: node(input)?,
            epoch: epoch(input)?,
            directories: decode_directories(input)?,
        },
        kind::UNREGISTER_BROKER => MetadataRecord::UnregisterBroker { id: node(input)?, epoch: epoch(input)? },
        kind::TOPIC => MetadataRecord::Topic { name: input.str()?.into(), id: TopicId(input.uuid()?) },
        kind::PARTITION => MetadataRecord::Partition {
            topic_id: TopicId(input.uuid()?),
            partition: input.i32()?,
            registration: PartitionRegistration::decode(input)?,
        },
        kind::PARTITION_CHANGE => MetadataRecord::PartitionChange(PartitionChange::decode(input)?),
        kind::REMOVE_TOPIC => MetadataRecord::RemoveTopic { topic_id: TopicId(input.uuid()?) },
        kind::CONFIG => decode_config(input)?,
        kind::PRODUCER_IDS => MetadataRecord::ProducerIds { next: input.i64()? },
        kind::CLIENT_QUOTA => MetadataRecord::ClientQuota {
            entity: input.list(QuotaEntity::decode)?,
            key: input.string()?,
            value: input.option(Decoder::f64)?,
        },
        kind::ACCESS_CONTROL_ENTRY => MetadataRecord::AccessControlEntry(AccessControlEntry::decode(input)?),
        kind::REMOVE_ACCESS_CONTROL_ENTRY => MetadataRecord::RemoveAccessControlEntry { id: input.uuid()? },
        kind::USER_SCRAM_CREDENTIAL => MetadataRecord::UserScramCredential(UserScramCredential::decode(input)?),
        kind::REMOVE_USER_SCRAM_CREDENTIAL => MetadataRecord::RemoveUserScramCredential {
            user: input.string()?,
            mechanism: input.known("SCRAM mechanism", ScramMechanism::from_id)?,
        },
        kind::FEATURE_LEVEL => MetadataRecord::FeatureLevel { name: input.string()?, level: input.i16()? },
        kind::PROVENANCE => MetadataRecord::Provenance(Provenance::decode(input)?),
        kind::OBSERVATION => MetadataRecord::Observation(Observation::decode(input)?),
        kind::VOTERS => MetadataRecord::Voters(
            input.list(|input| Ok(Voter { id: decode_voter(input)?, address: input.string()? }))?,
        ),
        kind::TERM_STARTED => MetadataRecord::TermStarted(TermId(input.u64()?)),
        kind::RECOVERY_FINISHED => MetadataRecord::RecoveryFinished,
        kind::RECOVERY_RESUMED => MetadataRecord::RecoveryResumed,
        kind::STAMP_SYNCED => MetadataRecord::StampSynced {
            broker: node(input)?,
            directory: DirectoryId(input.uuid()?),
            offset: MetadataOffset(input.i64()?),
        },
        kind::DEDICATED_CONTROLLER => MetadataRecord::DedicatedController(node(input)?),
        kind::POLICY => MetadataRecord::Policy { node: node(input)?, settings: input.option(NodePolicy::decode)? },
        kind::DEAD_LETTER_OWNER => {
            MetadataRecord::DeadLetterOwner { group: input.string()?, owner: input.option(DeadLetterOwner::decode)? }
        }
        kind::DEAD_LETTER_OWNER_IN_GROUPS => MetadataRecord::DeadLetterOwner {
            group: input.string()?,
            owner: Some(DeadLetterOwner::decode(input)?.in_groups(UserGroups::decode(input)?)),
        },
        kind::MEMBERSHIPS => MetadataRecord::Memberships { user: input.string()?, groups: UserGroups::decode(input)? },
        kind::SESSIONS_ENDED => MetadataRecord::SessionsEnded { user: input.u64()?, until_ms: input.i64()? },
        kind::SLOW_DISK => MetadataRecord::SlowDisk { broker: node(input)?, is_slow: input.bool()? },
        kind::MIRROR => MirrorRecord::decode(input)?.into(),
        kind::SCHEMA_REGISTRY => {
            let topic = input.option(|input| input.uuid())?.map(TopicId);
            MetadataRecord::SchemaRegistry { topic, skips_ids: input.bool()? }
        }
        kind::TIERING => MetadataRecord::Tiering(TieringRecord::decode(input)?),
        unknown => return Err(RecordError::UnknownType(unknown)),
    })
}

fn node(input: &mut Decoder<'_>) -> Result<NodeId, RecordError> {
    input.i32().map(NodeId)
}

fn epoch(input: &mut Decoder<'_>) -> Result<BrokerEpoch, RecordError> {
    input.i64().map(BrokerEpoch)
}

fn encode_formation(formation: &Formation, out: &mut Encoder) {
    out.uuid(formation.cluster_id.0);
    out.list(&formation.voters, |out, voter| encode_voter(voter, out));
}

fn decode_formation(input: &mut Decoder<'_>) -> Result<Formation, RecordError> {
    Ok(Formation { cluster_id: ClusterId(input.uuid()?), voters: input.list(decode_voter)? })
}

fn encode_voter(voter: &QuorumNodeId, out: &mut Encoder) {
    out.i32(voter.node_id.0);
    out.uuid(voter.directory_id.0);
}

fn decode_voter(input: &mut Decoder<'_>) -> Result<QuorumNodeId, RecordError> {
    Ok(QuorumNodeId { node_id: NodeId(input.i32()?), directory_id: DirectoryId(input.uuid()?) })
}

fn encode_config(resource: &ConfigResource, name: &str, value: Option<&str>, out: &mut Encoder) {
    out.u8(resource.kind as u8);
    out.string(&resource.name);
    out.string(name);
    out.option(value, Encoder::string);
}

fn decode_config(input: &mut Decoder<'_>) -> Result<MetadataRecord, RecordError> {
    let kind = input.known("config resource type", ConfigResourceType::from_id)?;
    Ok(MetadataRecord::Config {
        resource: ConfigResource { kind, name: input.string()? },
        name: input.string()?,
        value: input.option(Decoder::string)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::arbitrary::any_record;
    use crate::record::{Cause, FenceReason};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn records_survive_their_bytes(records in prop::collection::vec(any_record(), 0..8)) {
            let bytes = encode_records(&records);
            prop_assert_eq!(decode_records(&bytes).expect("own bytes"), records);
        }

        #[test]
        fn a_cut_entry_is_an_error(record in any_record(), cut in 1usize..200) {
            let bytes = encode_records(&[record]);
            let cut = bytes.len() - cut.min(bytes.len());
            prop_assert!(decode_records(&bytes[..cut]).is_err());
        }

        #[test]
        fn arbitrary_bytes_are_refused_or_canonical(mut bytes in prop::collection::vec(any::<u8>(), 0..512)) {
            if let Some(first) = bytes.first_mut() { *first = ENTRY_FORMAT; }
            if let Ok(records) = decode_records(&bytes) {
                prop_assert_eq!(&encode_records(&records)[..], &bytes[..]);
            }
        }

        #[test]
        fn a_flipped_byte_never_panics(record in any_record(), at in any::<prop::sample::Index>(), with in any::<u8>()) {
            let mut bytes = encode_records(&[record]).to_vec();
            let at = at.index(bytes.len());
            bytes[at] = with;
            let _ = decode_records(&bytes);
        }
    }

    #[test]
    fn what_is_not_known_is_refused() {
        let entry = |frame: &[u8]| {
            let mut out = Encoder::new();
            out.u8(ENTRY_FORMAT);
            out.count(1);
            out.bytes(frame);
            out.into_inner()
        };
        assert_eq!(decode_records(&entry(&[99, 0])), Err(RecordError::UnknownType(99)));
        assert_eq!(decode_records(&entry(&[13, 1, 0])), Err(RecordError::UnknownVersion { kind: 13, version: 1 }));
        assert_eq!(
            decode_records(&entry(&[13, 0, 0, 7])),
            Err(RecordError::TrailingBytes { kind: 13, version: 0, count: 1 })
        );
        let unknown = |what: &'static str, value: u64| Err(RecordError::UnknownValue { what, value });
        assert_eq!(decode_records(&entry(&[20, 0, 2, 1, 0, 99])), unknown("cause", 99));
        assert_eq!(decode_records(&entry(&[20, 0, 2, 1, 0, 7, 9])), unknown("conviction", 9));
        assert_eq!(decode_records(&entry(&[20, 0, 2, 1, 0, 11, 2, 9])), unknown("disk report", 9));
        assert_eq!(decode_records(&entry(&[21, 0, 2, 2, 99, 1])), unknown("finding", 99));
        assert_eq!(decode_records(&[2, 0]), Err(RecordError::UnknownFormat(2)));
        assert_eq!(decode_records(&[1, 0, 0]), Err(RecordError::TrailingEntryBytes(1)));
    }

    #[test]
    fn a_claimed_count_reserves_nothing() {
        let mut out = Encoder::new();
        out.u8(ENTRY_FORMAT);
        out.u64(u64::MAX);
        assert_eq!(decode_records(out.as_slice()), Err(RecordError::TooLong(u64::MAX)));
    }

    #[test]
    fn records_of_terms_and_recoveries_keep_their_bytes() {
        let records = vec![
            MetadataRecord::TermStarted(TermId(5)),
            MetadataRecord::ProducerIds { next: 1 },
            MetadataRecord::RecoveryFinished,
            MetadataRecord::StampSynced { broker: NodeId(2), directory: DirectoryId::NONE, offset: MetadataOffset(3) },
            MetadataRecord::RecoveryResumed,
        ];
        let before_directory = [1, 5, 3, 23, 0, 5, 3, 13, 0, 2, 2, 24, 0, 20, 25, 0, 4];
        let stored = [&before_directory[..], &[0; 16], &[6, 2, 36, 0]].concat();
        assert_eq!(encode_records(&records), stored);
        assert_eq!(decode_records(&stored), Ok(records));
        assert_eq!(decode_records(&[1, 1, 2, 24, 1]), Err(RecordError::UnknownVersion { kind: 24, version: 1 }));
    }

    #[test]
    fn the_format_of_version_0_stays() {
        // Bytes that a released build may have in its log.
        let record = MetadataRecord::FenceBroker { id: NodeId(3), epoch: BrokerEpoch(300) };
        assert_eq!(&encode_records(&[record])[..], &[1, 1, 5, 3, 0, 6, 0xd8, 0x04]);
        let cause = Cause::DeclaredDead(FenceReason::SilentAndPingsUnanswered);
        let provenance = Provenance { controller: NodeId(1), term: 7, unix_ms: -1, cause };
        let record = MetadataRecord::Provenance(provenance);
        assert_eq!(&encode_records(&[record])[..], &[1, 1, 7, 20, 0, 2, 7, 1, 7, 3]);
    }
}
