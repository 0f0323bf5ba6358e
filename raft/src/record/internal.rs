//! The metadata records of `metadata.version` 7 and later.
//!
//! [`MetadataRecord`] was released as an exhaustive enum, so new records go into
//! [`InternalRecord`]. Both share the frame format and the type numbers. To add one, give it the
//! next type number and a new level, replay it in `MetadataDelta::replay_internal`, and store its
//! result in the snapshot.

use super::{DeadLetterOwner, Decoder, Encoder, FeatureLevel, MetadataRecord, NodePolicy, RecordError, UserGroups};
use crate::history::TermId;
use crate::ids::{DirectoryId, MetadataOffset, NodeId, TopicId};
use crate::mirror::MirrorRecord;
use crate::tiering::TieringRecord;

const TERM_STARTED: u64 = 23;
const RECOVERY_FINISHED: u64 = 24;
const STAMP_SYNCED: u64 = 25;
const DEDICATED_CONTROLLER: u64 = 26;
const POLICY: u64 = 27;
const DEAD_LETTER_OWNER: u64 = 28;
const SESSIONS_ENDED: u64 = 29;
const SLOW_DISK: u64 = 30;
const MIRROR: u64 = 31;
const SCHEMA_REGISTRY: u64 = 32;
const TIERING: u64 = 33;
const MEMBERSHIPS: u64 = 34;
const DEAD_LETTER_OWNER_IN_GROUPS: u64 = 35;
const RECOVERY_RESUMED: u64 = 36;
/// The highest type number that this build knows.
pub(super) const LAST_KIND: u64 = RECOVERY_RESUMED;

/// Any record of the metadata log.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant)] // nearly all records are of the large variant
pub(crate) enum LogRecord {
    Released(MetadataRecord),
    Internal(InternalRecord),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InternalRecord {
    /// A new controller writes its first decision.
    TermStarted(TermId),
    /// The operator ended the current recovery.
    RecoveryFinished,
    /// A log directory that the finished recovery never listed has returned.
    RecoveryResumed,
    /// A broker has synced a stamp with this offset to its directory.
    StampSynced { broker: NodeId, directory: DirectoryId, offset: MetadataOffset },
    /// A voter has no broker role.
    DedicatedController(NodeId),
    /// What a node demands of its clients, if anything.
    Policy { node: NodeId, settings: Option<NodePolicy> },
    /// The dead letters of a share group have this owner, or none.
    DeadLetterOwner { group: String, owner: Option<DeadLetterOwner> },
    /// The HTTP sessions that a user was issued up to this time have ended. See `Logouts`.
    SessionsEnded { user: u64, until_ms: i64 },
    /// A broker's disk is marked as slow, or no longer. A registration also clears the mark.
    SlowDisk { broker: NodeId, is_slow: bool },
    /// A change of a mirror, or of one of its topics or partitions.
    Mirror(Box<MirrorRecord>),
    /// The schema registry claims this topic, or none. `skips_ids` replaces its id epoch.
    SchemaRegistry { topic: Option<TopicId>, skips_ids: bool },
    /// A change of the bucket claim, or of a pointer.
    Tiering(TieringRecord),
    /// These are all stored groups of a user.
    Memberships { user: String, groups: UserGroups },
}

impl From<MirrorRecord> for InternalRecord {
    fn from(record: MirrorRecord) -> Self {
        Self::Mirror(Box::new(record))
    }
}

impl InternalRecord {
    /// The level that must be finalized before the record is written.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::Mirror(record) => record.level(),
            Self::RecoveryResumed => FeatureLevel::METADATA_9,
            Self::Memberships { .. } => FeatureLevel::METADATA_8,
            Self::DeadLetterOwner { owner: Some(owner), .. } if !owner.groups.is_empty() => FeatureLevel::METADATA_8,
            Self::TermStarted(_)
            | Self::RecoveryFinished
            | Self::SessionsEnded { .. }
            | Self::SlowDisk { .. }
            | Self::Tiering(_)
            | Self::SchemaRegistry { .. }
            | Self::StampSynced { .. }
            | Self::DedicatedController(_)
            | Self::Policy { .. }
            | Self::DeadLetterOwner { .. } => FeatureLevel::METADATA_7,
        }
    }

    /// Writes type, version and fields.
    pub(crate) fn encode(&self, out: &mut Encoder) {
        let mut header = |kind: u64| {
            out.u64(kind);
            out.u64(0);
        };
        match self {
            Self::TermStarted(id) => {
                header(TERM_STARTED);
                out.u64(id.0);
            }
            Self::RecoveryFinished => header(RECOVERY_FINISHED),
            Self::RecoveryResumed => header(RECOVERY_RESUMED),
            Self::StampSynced { broker, directory, offset } => {
                header(STAMP_SYNCED);
                out.i32(broker.0);
                out.uuid(directory.0);
                out.i64(offset.0);
            }
            Self::Policy { node, settings } => {
                header(POLICY);
                out.i32(node.0);
                out.option(settings.as_ref(), |out, settings| settings.encode(out));
            }
            Self::Memberships { user, groups } => {
                header(MEMBERSHIPS);
                out.string(user);
                groups.encode(out);
            }
            Self::DeadLetterOwner { group, owner: Some(owner) } if !owner.groups.is_empty() => {
                header(DEAD_LETTER_OWNER_IN_GROUPS);
                out.string(group);
                owner.encode(out);
                owner.groups.encode(out);
            }
            Self::DeadLetterOwner { group, owner } => {
                header(DEAD_LETTER_OWNER);
                out.string(group);
                out.option(owner.as_ref(), |out, owner| owner.encode(out));
            }
            Self::SessionsEnded { user, until_ms } => {
                header(SESSIONS_ENDED);
                out.u64(*user);
                out.i64(*until_ms);
            }
            Self::SlowDisk { broker, is_slow } => {
                header(SLOW_DISK);
                out.i32(broker.0);
                out.bool(*is_slow);
            }
            Self::Mirror(record) => {
                header(MIRROR);
                record.encode(out);
            }
            Self::SchemaRegistry { topic, skips_ids } => {
                header(SCHEMA_REGISTRY);
                out.option(topic.as_ref(), |out, topic| out.uuid(topic.0));
                out.bool(*skips_ids);
            }
            Self::Tiering(record) => {
                header(TIERING);
                record.encode(out);
            }
            Self::DedicatedController(node) => {
                header(DEDICATED_CONTROLLER);
                out.i32(node.0);
            }
        }
    }

    /// Reads the fields of a record of type `kind`.
    pub(super) fn decode(kind: u64, input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(match kind {
            TERM_STARTED => Self::TermStarted(TermId(input.u64()?)),
            RECOVERY_FINISHED => Self::RecoveryFinished,
            RECOVERY_RESUMED => Self::RecoveryResumed,
            STAMP_SYNCED => Self::StampSynced {
                broker: NodeId(input.i32()?),
                directory: DirectoryId(input.uuid()?),
                offset: MetadataOffset(input.i64()?),
            },
            DEDICATED_CONTROLLER => Self::DedicatedController(NodeId(input.i32()?)),
            POLICY => Self::Policy { node: NodeId(input.i32()?), settings: input.option(NodePolicy::decode)? },
            DEAD_LETTER_OWNER => {
                Self::DeadLetterOwner { group: input.string()?, owner: input.option(DeadLetterOwner::decode)? }
            }
            DEAD_LETTER_OWNER_IN_GROUPS => Self::DeadLetterOwner {
                group: input.string()?,
                owner: Some(DeadLetterOwner::decode(input)?.in_groups(UserGroups::decode(input)?)),
            },
            MEMBERSHIPS => Self::Memberships { user: input.string()?, groups: UserGroups::decode(input)? },
            SESSIONS_ENDED => Self::SessionsEnded { user: input.u64()?, until_ms: input.i64()? },
            SLOW_DISK => Self::SlowDisk { broker: NodeId(input.i32()?), is_slow: input.bool()? },
            MIRROR => MirrorRecord::decode(input)?.into(),
            SCHEMA_REGISTRY => {
                let topic = input.option(|input| input.uuid())?.map(TopicId);
                Self::SchemaRegistry { topic, skips_ids: input.bool()? }
            }
            TIERING => Self::Tiering(TieringRecord::decode(input)?),
            unknown => return Err(RecordError::UnknownType(unknown)),
        })
    }
}

/// The term id that a log entry introduces, found without decoding its other records. `None` also
/// for a malformed entry, which replay reports.
pub(crate) fn term_started(entry: &[u8]) -> Option<TermId> {
    let mut input = Decoder::new(entry);
    let _format = input.u8().ok()?;
    for _ in 0..input.count(1).ok()? {
        let mut frame = Decoder::new(input.slice().ok()?);
        if (frame.u64().ok()?, frame.u64().ok()?) == (TERM_STARTED, 0) {
            return frame.u64().ok().map(TermId);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{decode_entry, decode_records, encode_entry};

    #[test]
    fn internal_records_keep_their_bytes_and_their_place() {
        let released = MetadataRecord::ProducerIds { next: 1 };
        let started = InternalRecord::TermStarted(TermId(5));
        let synced =
            InternalRecord::StampSynced { broker: NodeId(2), directory: DirectoryId::NONE, offset: MetadataOffset(3) };
        let internal = [(0, &started), (1, &InternalRecord::RecoveryFinished), (1, &synced)];
        let bytes = encode_entry(std::slice::from_ref(&released), &internal);
        let expected = [&[1, 4, 3, 23, 0, 5, 3, 13, 0, 2, 2, 24, 0, 20, 25, 0, 4][..], &[0; 16], &[6]].concat();
        assert_eq!(bytes, expected);

        let mut all = internal.map(|(_, record)| LogRecord::Internal(record.clone())).to_vec();
        all.insert(1, LogRecord::Released(released.clone()));
        assert_eq!(decode_entry(&bytes), Ok(all));
        assert_eq!(decode_records(&bytes), Ok(vec![released]));
        assert_eq!(decode_entry(&[1, 1, 2, 24, 1]), Err(RecordError::UnknownVersion { kind: 24, version: 1 }));
    }

    #[test]
    fn a_resumed_recovery_keeps_its_bytes() {
        let stored = [1, 1, 2, 36, 0];
        assert_eq!(encode_entry(&[], &[(0, &InternalRecord::RecoveryResumed)])[..], stored);
        assert_eq!(decode_entry(&stored), Ok(vec![LogRecord::Internal(InternalRecord::RecoveryResumed)]));
    }
}
