//! The controller, time and cause of a *decision*: the metadata records of one operation.
//!
//! A [`Provenance`] applies to the records after it, up to the next one or the end of the entry.
//! Its fields feed only the event log ([`crate::image::EventsImage`]), which no decision reads. Its
//! time is one node's wall clock, so it is displayed but never compared.

use super::MoveReason;
use super::codec::{Decoder, Encoder, RecordError};
use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Who decided, when, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// The active controller.
    pub controller: NodeId,
    /// The Raft term of the decision (the controller epoch).
    pub term: u64,
    /// Its wall clock, in milliseconds since 1970.
    pub unix_ms: i64,
    /// The reason for the decision.
    pub cause: Cause,
}

impl Provenance {
    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.i32(self.controller.0);
        out.u64(self.term);
        out.i64(self.unix_ms);
        self.cause.encode(out);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self {
            controller: NodeId(input.i32()?),
            term: input.u64()?,
            unix_ms: input.i64()?,
            cause: Cause::decode(input)?,
        })
    }
}

/// Why something was decided. Its words ([`fmt::Display`]) follow "because".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The cluster was formed.
    Formation,
    /// A process registered as the broker.
    Registration,
    /// The broker has applied its registration.
    CaughtUp,
    /// The broker asked to be fenced.
    FenceRequested,
    /// The broker began a controlled shutdown.
    ShutdownRequested,
    /// All active brokers know that the broker leads nothing, so it may exit.
    ShutdownCompleted,
    /// The failure watcher found the broker dead.
    DeclaredDead(FenceReason),
    /// No heartbeat within the session timeout.
    SessionExpired,
    /// An operator unregistered the broker.
    UnregistrationRequested,
    /// The broker reported its directories.
    DirectoriesReported {
        /// The broker.
        broker: NodeId,
        /// Whether a store was closed and opened again.
        reopened: bool,
    },
    /// The disk of the broker changed.
    DiskReported {
        /// The broker.
        broker: NodeId,
        /// The disk's new condition.
        disk: DiskReport,
    },
    /// Disks of some brokers hang or are short of space.
    DisksImpaired,
    /// The leader asked for another ISR.
    IsrProposed {
        /// The broker.
        leader: NodeId,
    },
    /// Leadership goes back to preferred leaders, a few at a time.
    LeaderBalance,
    /// An operator asked for an election.
    ElectionRequested {
        /// Whether a replica outside the ISR and the ELR may be elected.
        unclean: bool,
    },
    /// A client asked to create topics.
    TopicCreationRequested,
    /// A client asked to delete topics.
    TopicDeletionRequested,
    /// A client asked for more partitions.
    PartitionsRequested,
    /// The cluster needs an internal topic.
    InternalTopicNeeded,
    /// A client asked to change configs, or to finalize features.
    ConfigsRequested,
    /// A broker asked for producer ids.
    ProducerIdsRequested,
    /// The records are observations, not a decision.
    Observed,
    /// An operator asked to move replicas.
    ReassignmentRequested,
    /// The balancer started a reassignment.
    BalancerMove(MoveReason),
    /// An operator applied a plan of the balancer.
    PlanApplied,
    /// The balancer cancelled its reassignment.
    BalancerCancellation,
    /// A broker entered or left maintenance mode.
    Maintenance,
    /// A broker's disk was marked as slow, or has recovered.
    SlowDisk,
    /// An operator changed a mirror.
    MirrorOperator,
    /// A mirror found a new topic in its source.
    MirrorNewTopic,
    /// A mirror's coordinator checked the source.
    MirrorCoordinator,
    /// The leader of a mirrored partition reported its log.
    MirrorLeader,
    /// An operator changed the schema registry's ownership of `_schemas`, or made it skip ids.
    RegistryChanged,
    /// The part of a log that is in the bucket changed, or records were restored. The former alone
    /// creates no event.
    TieringChanged,
    /// The cluster took or gave up the ownership of its tiered storage bucket.
    BucketClaimChanged,
}

/// The evidence on which the failure watcher declared a broker dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum FenceReason {
    /// Its connections ended without an orderly close, and its host refuses new ones.
    ConnectionClosedAndRefused = 1,
    /// It sends no heartbeats, and its host refuses connections.
    SilentAndRefused = 2,
    /// It sends no heartbeats and answers no pings.
    SilentAndPingsUnanswered = 3,
    /// Another process answers in its place.
    OtherIncarnationAnswered = 4,
}

impl FenceReason {
    /// Every variant.
    pub const ALL: [Self; 4] = [
        Self::ConnectionClosedAndRefused,
        Self::SilentAndRefused,
        Self::SilentAndPingsUnanswered,
        Self::OtherIncarnationAnswered,
    ];

    fn from_id(id: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason as u8 == id)
    }

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::ConnectionClosedAndRefused => "connection_closed_and_refused",
            Self::SilentAndRefused => "silent_and_refused",
            Self::SilentAndPingsUnanswered => "silent_and_pings_unanswered",
            Self::OtherIncarnationAnswered => "other_incarnation_answered",
        }
    }
}

impl fmt::Display for FenceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ConnectionClosedAndRefused => "its connection closed and its port refuses connections",
            Self::SilentAndRefused => "its heartbeats stopped and its port refuses connections",
            Self::SilentAndPingsUnanswered => "its heartbeats stopped and it does not respond to pings",
            Self::OtherIncarnationAnswered => "a different process responds at its address",
        })
    }
}

/// The most severe condition that a broker reports for its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum DiskReport {
    /// Healthy.
    InOrder = 1,
    /// Short of space: it takes no clients' records.
    Low = 2,
    /// Full: it takes no records at all.
    Full = 3,
    /// It hangs: commits do not finish.
    Stalled = 4,
}

impl DiskReport {
    /// Every variant.
    pub const ALL: [Self; 4] = [Self::InOrder, Self::Low, Self::Full, Self::Stalled];

    fn from_id(id: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|report| *report as u8 == id)
    }
}

impl fmt::Display for DiskReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InOrder => "is healthy",
            Self::Low => "is low on space",
            Self::Full => "is full",
            Self::Stalled => "is stalled: writes do not complete",
        })
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Formation => "the cluster was formed",
            Self::Registration => "a process registered as this broker",
            Self::CaughtUp => "it is sending heartbeats and has caught up with the metadata log",
            Self::FenceRequested => "it requested fencing",
            Self::ShutdownRequested => "it began a controlled shutdown",
            Self::ShutdownCompleted => "it completed a controlled shutdown",
            Self::DeclaredDead(reason) => return reason.fmt(f),
            Self::SessionExpired => "its session expired without a heartbeat",
            Self::UnregistrationRequested => "an operator unregistered it",
            Self::DirectoriesReported { broker, reopened: true } => {
                return write!(f, "broker {broker} reopened its data directory");
            }
            Self::DirectoriesReported { broker, reopened: false } => {
                return write!(f, "broker {broker} reported its data directories");
            }
            Self::DiskReported { broker, disk } => return write!(f, "the disk of broker {broker} {disk}"),
            Self::DisksImpaired => "some brokers' disks are stalled, slow or low on space",
            Self::IsrProposed { leader } => return write!(f, "leader {leader} requested it"),
            Self::LeaderBalance => "the controller rebalanced leadership to preferred replicas",
            Self::ElectionRequested { unclean: true } => "an operator requested an UNCLEAN election",
            Self::ElectionRequested { unclean: false } => "an operator requested a preferred leader election",
            Self::TopicCreationRequested => "a client requested its creation",
            Self::TopicDeletionRequested => "a client requested its deletion",
            Self::PartitionsRequested => "a client requested more partitions",
            Self::InternalTopicNeeded => "the cluster needs this internal topic",
            Self::ConfigsRequested => "a client requested a config change",
            Self::ProducerIdsRequested => "a broker requested producer ids",
            Self::Observed => "the controller observed it",
            Self::ReassignmentRequested => "an operator requested a reassignment",
            Self::BalancerMove(MoveReason::Repair) => "the balancer is replacing the replicas of a failed broker",
            Self::BalancerMove(MoveReason::Racks) => "the balancer is spreading replicas over racks",
            Self::BalancerMove(MoveReason::Disk) => "the balancer is relieving a disk that is filling up",
            Self::BalancerMove(MoveReason::LeaderTraffic) => "the balancer is evening out leader traffic",
            Self::BalancerMove(MoveReason::Bytes) => "the balancer is evening out stored and written bytes",
            Self::BalancerMove(MoveReason::Counts) => "the balancer is evening out replica and leader counts",
            Self::PlanApplied => "an operator applied a balancer plan",
            Self::BalancerCancellation => "the balancer cancelled its reassignment",
            Self::Maintenance => "a broker entered or left maintenance mode",
            Self::SlowDisk => "a broker's disk became much slower than the others, or recovered",
            Self::MirrorOperator => "an operator changed a mirror",
            Self::MirrorNewTopic => "a mirror found the topic in its source",
            Self::MirrorCoordinator => "a mirror's coordinator checked the source",
            Self::MirrorLeader => "the leader of a mirrored partition reported the state of its log",
            Self::RegistryChanged => "an operator ran `rookery schema adopt`, `release` or `skip-ids`",
            Self::TieringChanged => "records were restored from the bucket",
            Self::BucketClaimChanged => {
                "the bucket was unused, or an operator ran `rookery tiering take-over` or `release`"
            }
        };
        f.write_str(text)
    }
}

impl Cause {
    /// Writes the cause's tag and fields. Released nodes know only the tags up to 23. Further
    /// causes are therefore stored like `IsrProposed`, with a leader id below -1, which no broker
    /// has.
    fn encode(self, out: &mut Encoder) {
        let leader_id = |out: &mut Encoder, id: i32| {
            out.u8(13);
            out.i32(id);
        };
        match self {
            Self::Formation => out.u8(1),
            Self::Registration => out.u8(2),
            Self::CaughtUp => out.u8(3),
            Self::FenceRequested => out.u8(4),
            Self::ShutdownRequested => out.u8(5),
            Self::ShutdownCompleted => out.u8(6),
            Self::DeclaredDead(reason) => {
                out.u8(7);
                out.u8(reason as u8);
            }
            Self::SessionExpired => out.u8(8),
            Self::UnregistrationRequested => out.u8(9),
            Self::DirectoriesReported { broker, reopened } => {
                out.u8(10);
                out.i32(broker.0);
                out.bool(reopened);
            }
            Self::DiskReported { broker, disk } => {
                out.u8(11);
                out.i32(broker.0);
                out.u8(disk as u8);
            }
            Self::DisksImpaired => out.u8(12),
            Self::IsrProposed { leader } => leader_id(out, leader.0),
            Self::LeaderBalance => out.u8(14),
            Self::ElectionRequested { unclean } => {
                out.u8(15);
                out.bool(unclean);
            }
            Self::TopicCreationRequested => out.u8(16),
            Self::TopicDeletionRequested => out.u8(17),
            Self::PartitionsRequested => out.u8(18),
            Self::InternalTopicNeeded => out.u8(19),
            Self::ConfigsRequested => out.u8(20),
            Self::ProducerIdsRequested => out.u8(21),
            Self::Observed => out.u8(22),
            Self::ReassignmentRequested => out.u8(23),
            Self::BalancerMove(reason) => leader_id(out, -16 - reason as i32),
            Self::PlanApplied => leader_id(out, -2),
            Self::BalancerCancellation => leader_id(out, -3),
            Self::Maintenance => leader_id(out, -4),
            Self::SlowDisk => leader_id(out, -5),
            Self::MirrorOperator => leader_id(out, -32),
            Self::MirrorNewTopic => leader_id(out, -33),
            Self::MirrorCoordinator => leader_id(out, -34),
            Self::MirrorLeader => leader_id(out, -35),
            Self::RegistryChanged => leader_id(out, -48),
            Self::TieringChanged => leader_id(out, -64),
            Self::BucketClaimChanged => leader_id(out, -65),
        }
    }

    fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(match input.u8()? {
            1 => Self::Formation,
            2 => Self::Registration,
            3 => Self::CaughtUp,
            4 => Self::FenceRequested,
            5 => Self::ShutdownRequested,
            6 => Self::ShutdownCompleted,
            7 => Self::DeclaredDead(input.known("conviction", FenceReason::from_id)?),
            8 => Self::SessionExpired,
            9 => Self::UnregistrationRequested,
            10 => Self::DirectoriesReported { broker: NodeId(input.i32()?), reopened: input.bool()? },
            11 => Self::DiskReported {
                broker: NodeId(input.i32()?),
                disk: input.known("disk report", DiskReport::from_id)?,
            },
            12 => Self::DisksImpaired,
            // `IsrProposed`, or a later cause that is stored as a negative leader id (see
            // `encode`).
            13 => match input.i32()? {
                id @ -21..=-16 => Self::BalancerMove(MoveReason::ALL[(-16 - id) as usize]),
                -2 => Self::PlanApplied,
                -3 => Self::BalancerCancellation,
                -4 => Self::Maintenance,
                -5 => Self::SlowDisk,
                -32 => Self::MirrorOperator,
                -33 => Self::MirrorNewTopic,
                -34 => Self::MirrorCoordinator,
                -35 => Self::MirrorLeader,
                -48 => Self::RegistryChanged,
                -64 => Self::TieringChanged,
                -65 => Self::BucketClaimChanged,
                id => Self::IsrProposed { leader: NodeId(id) },
            },
            14 => Self::LeaderBalance,
            15 => Self::ElectionRequested { unclean: input.bool()? },
            16 => Self::TopicCreationRequested,
            17 => Self::TopicDeletionRequested,
            18 => Self::PartitionsRequested,
            19 => Self::InternalTopicNeeded,
            20 => Self::ConfigsRequested,
            21 => Self::ProducerIdsRequested,
            22 => Self::Observed,
            23 => Self::ReassignmentRequested,
            unknown => return Err(RecordError::UnknownValue { what: "cause", value: u64::from(unknown) }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_causes_keep_their_ids() {
        for (id, cause) in [
            (3, Cause::IsrProposed { leader: NodeId(3) }),
            (-16, Cause::BalancerMove(MoveReason::Repair)),
            (-17, Cause::BalancerMove(MoveReason::Racks)),
            (-18, Cause::BalancerMove(MoveReason::Disk)),
            (-19, Cause::BalancerMove(MoveReason::LeaderTraffic)),
            (-20, Cause::BalancerMove(MoveReason::Bytes)),
            (-21, Cause::BalancerMove(MoveReason::Counts)),
            (-2, Cause::PlanApplied),
            (-3, Cause::BalancerCancellation),
            (-4, Cause::Maintenance),
            (-5, Cause::SlowDisk),
            (-32, Cause::MirrorOperator),
            (-33, Cause::MirrorNewTopic),
            (-34, Cause::MirrorCoordinator),
            (-35, Cause::MirrorLeader),
            (-48, Cause::RegistryChanged),
            (-64, Cause::TieringChanged),
            (-65, Cause::BucketClaimChanged),
        ] {
            let mut stored = Encoder::new();
            stored.u8(13);
            stored.i32(id);
            let mut written = Encoder::new();
            cause.encode(&mut written);
            assert_eq!(written.as_slice(), stored.as_slice(), "{cause:?}");
            assert_eq!(Cause::decode(&mut Decoder::new(stored.as_slice())), Ok(cause));
        }
    }
}
