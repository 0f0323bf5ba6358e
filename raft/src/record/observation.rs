//! The active controller's observations, for the event log.

use super::codec::{Decoder, Encoder, RecordError};
use crate::ids::{BrokerEpoch, NodeId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// An observation, with its count since it was last written. No decision reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The observed node.
    pub broker: NodeId,
    /// Its broker epoch, or [`BrokerEpoch::UNKNOWN`].
    pub epoch: BrokerEpoch,
    /// The kind of observation.
    pub finding: Finding,
    /// The number of occurrences; at least 1.
    pub count: u32,
}

/// What the controller observed about a node. In the variants, "it" is that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Finding {
    /// Gossip reports it as suspect or down.
    SuspectedByGossip = 1,
    /// Its last connection ended without an orderly close.
    ConnectionClosed = 2,
    /// No heartbeat for three intervals.
    Silent = 3,
    /// The suspicion was refuted: it answered a ping, or its heartbeat came.
    Acquitted = 4,
    /// It was silent, but so were most: the controller itself may be the one cut off.
    HeldBackLonely = 5,
    /// It was silent again soon after a fencing for silence, so only the session timeout applies.
    HeldBackAgain = 6,
    /// The controller's failure watcher did not run for a while, so it discarded every suspicion.
    WatcherLagged = 7,
    /// Its disk is healthy again.
    DiskInOrder = 8,
    /// Its disk is short of space.
    DiskLow = 9,
    /// Its disk is full.
    DiskFull = 10,
    /// Its disk hangs.
    DiskStalled = 11,
    /// It is the active controller from now on.
    ControllerActivated = 12,
    /// It led the quorum until another node was elected.
    Deposed = 13,
    /// It votes in the metadata quorum from now on.
    VoterAdded = 14,
    /// It votes in the metadata quorum no longer.
    VoterRemoved = 15,
}

impl Finding {
    /// Every variant.
    pub const ALL: [Self; 15] = [
        Self::SuspectedByGossip,
        Self::ConnectionClosed,
        Self::Silent,
        Self::Acquitted,
        Self::HeldBackLonely,
        Self::HeldBackAgain,
        Self::WatcherLagged,
        Self::DiskInOrder,
        Self::DiskLow,
        Self::DiskFull,
        Self::DiskStalled,
        Self::ControllerActivated,
        Self::Deposed,
        Self::VoterAdded,
        Self::VoterRemoved,
    ];

    fn from_id(id: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|finding| *finding as u8 == id)
    }

    /// The name in metrics and filters.
    pub fn name(self) -> &'static str {
        match self {
            Self::SuspectedByGossip => "suspected_by_gossip",
            Self::ConnectionClosed => "connection_closed",
            Self::Silent => "silent",
            Self::Acquitted => "acquitted",
            Self::HeldBackLonely => "held_back_lonely",
            Self::HeldBackAgain => "held_back_again",
            Self::WatcherLagged => "watcher_lagged",
            Self::DiskInOrder => "disk_in_order",
            Self::DiskLow => "disk_low",
            Self::DiskFull => "disk_full",
            Self::DiskStalled => "disk_stalled",
            Self::ControllerActivated => "controller_activated",
            Self::Deposed => "deposed",
            Self::VoterAdded => "voter_added",
            Self::VoterRemoved => "voter_removed",
        }
    }
}

/// The words follow "broker N".
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SuspectedByGossip => "is suspected by gossip",
            Self::ConnectionClosed => "has lost all connections to the controller",
            Self::Silent => "has sent no heartbeat for three intervals",
            Self::Acquitted => "is alive: the suspicion is refuted",
            Self::HeldBackLonely => {
                "is unresponsive, but so are most brokers: the controller may be isolated, so it does not fence them \
                 early"
            }
            Self::HeldBackAgain => {
                "is unresponsive again soon after rejoining: it is fenced only if its session expires"
            }
            Self::WatcherLagged => "was paused or overloaded as controller and discarded its suspicions",
            Self::DiskInOrder => "has a healthy disk again",
            Self::DiskLow => "is low on disk space and rejects produce requests",
            Self::DiskFull => "has a full disk and accepts no records",
            Self::DiskStalled => "has a stalled disk: writes do not complete",
            Self::ControllerActivated => "is the active controller",
            Self::Deposed => "led the quorum until another node was elected",
            Self::VoterAdded => "became a voter of the metadata quorum",
            Self::VoterRemoved => "is no longer a voter of the metadata quorum",
        })
    }
}

impl Observation {
    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.i32(self.broker.0);
        out.i64(self.epoch.0);
        out.u8(self.finding as u8);
        out.u64(u64::from(self.count));
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self {
            broker: NodeId(input.i32()?),
            epoch: BrokerEpoch(input.i64()?),
            finding: input.known("finding", Finding::from_id)?,
            count: u32::try_from(input.u64()?).map_err(|_| RecordError::BadNumber)?,
        })
    }
}
