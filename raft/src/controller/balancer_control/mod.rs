//! The controller's part of the balancer: its reassignments, and maintenance mode.
//!
//! The balancer plans *moves* (reassignments) outside the controller, on an image that may be out
//! of date. The controller checks each move against the current image, and writes it in one entry
//! with a [`MoveMark`], which tells it apart from an operator's reassignment.
//!
//! # States of a mark
//!
//! | state | becomes | when |
//! |---|---|---|
//! | none | `Started` | [`BalancerCommand::Start`] begins a copy |
//! | none | `Queued` | an operator applies a plan |
//! | `Queued` | `Applied` | [`BalancerCommand::StartQueued`] begins the copy |
//! | `Queued` | none | the move is no longer valid, or an operator cancels or replaces the plan |
//! | `Started`, `Applied` | `Overridden` | an operator changes or cancels the running move |
//! | `Started`, `Applied` | none | the balancer cancels the move, or forgets it after its end |
//! | `Overridden` | none | the balancer forgets it after `balancer.cooldown.ms` |
//!
//! # Invariants
//!
//! - A move is accepted only at the partition epoch that its plan assumed.
//! - The balancer never cancels an operator's reassignment. A repair may replace brokers that are
//!   down in its target; cancelling that repair restores the target.
//! - The balancer does not restart a move that an operator has overridden.
//! - A move keeps the replication factor, needs a leader, and never elects uncleanly.
//! - Unless one was forced, all brokers in maintenance could stop together when the last of them
//!   entered it, and leave `min.insync.replicas` and a majority of the voters.
//! - The deadline of a maintenance never moves to an earlier time.

mod maintenance;
mod marks;
mod moves;

pub use super::cluster_control::maintenance_deadline;
pub use crate::record::MoveReason;
pub use maintenance::{BlockedPartition, MAINTENANCE_MAX, StopCheck};
pub(super) use marks::overrides;
pub use marks::{MarkState, MoveMark, marks, running_move};

use super::{Batch, Controller, ControllerError};
use crate::ids::{NodeId, PartitionEpoch, TopicIdPartition};
use crate::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The most partitions in one command.
pub const MOVES_MAX: usize = super::reassignment::REASSIGNMENTS_MAX;

/// A new assignment for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposedMove {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The epoch that the plan assumed.
    pub partition_epoch: PartitionEpoch,
    /// The new replicas, with the preferred leader first.
    pub target: Vec<NodeId>,
    /// The goal that the move serves.
    pub reason: MoveReason,
}

/// An operation of the balancer, or of an operator on it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BalancerCommand {
    /// Starts each valid move. Returns `Results`.
    Start(Vec<ProposedMove>),
    /// Replaces the queue with an operator's plan, if every move is valid. Returns `Done`, or fails
    /// with `InvalidReplicaAssignment` if the plan does not fit the cluster's current state.
    Enqueue(Vec<ProposedMove>),
    /// Starts these queued moves, and drops those that are no longer valid. Returns `Results`.
    StartQueued(Vec<TopicIdPartition>),
    /// Restores the assignments from before these marked moves. Returns `Results`.
    Cancel(Vec<TopicIdPartition>),
    /// Removes each mark that is in the given state and whose move is not running. Returns `Done`.
    Forget(Vec<(TopicIdPartition, MarkState)>),
    /// Checks whether a broker can stop. Returns `StopCheck`.
    CanStop {
        /// The broker.
        broker: NodeId,
        /// Voters that do not keep up with the log, which the image does not show.
        lagging_voters: Vec<NodeId>,
    },
    /// Starts or extends maintenance mode if the broker can stop. Returns `StopCheck`.
    BeginMaintenance {
        /// The broker.
        broker: NodeId,
        /// As in `CanStop`.
        lagging_voters: Vec<NodeId>,
        /// The time until the mode ends, unless it already ends later; at most [`MAINTENANCE_MAX`].
        duration: Duration,
        /// Starts it even if the check fails.
        force: bool,
    },
    /// Ends maintenance mode, if the broker is in it. Returns `Done`.
    EndMaintenance(NodeId),
}

/// The result of a [`BalancerCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalancerResponse {
    /// The command took effect.
    Done,
    /// One result per partition, in the order of the command.
    Results(Vec<Result<(), ControllerError>>),
    /// What would break if the broker stopped.
    StopCheck(StopCheck),
}

/// Whether the topic has `balancer.enable=false`.
pub fn is_opted_out(image: &MetadataImage, topic: &str) -> bool {
    image.configs.topic(topic, "balancer.enable") == Some("false")
}

impl Controller {
    pub(super) fn balancer_command(
        &mut self,
        batch: &mut Batch,
        command: BalancerCommand,
        _now: Duration,
    ) -> Result<BalancerResponse, ControllerError> {
        let control = self.partitions();
        match command {
            BalancerCommand::Start(moves) => each(&moves, |proposed| control.start_move(batch, proposed)),
            BalancerCommand::StartQueued(ids) => each(&ids, |id| control.start_queued_move(batch, *id)),
            BalancerCommand::Cancel(ids) => each(&ids, |id| control.cancel_move(batch, *id)),
            BalancerCommand::Enqueue(moves) => {
                control.enqueue_moves(batch, bounded(&moves)?).map(|()| BalancerResponse::Done)
            }
            BalancerCommand::Forget(ended) => marks::forget(batch, bounded(&ended)?).map(|()| BalancerResponse::Done),
            BalancerCommand::CanStop { broker, lagging_voters } => {
                StopCheck::of(batch.image(), broker, &lagging_voters).map(BalancerResponse::StopCheck)
            }
            BalancerCommand::BeginMaintenance { broker, lagging_voters, duration, force } => {
                let deadline = maintenance::deadline_after(batch, duration)?;
                let check = StopCheck::of(batch.image(), broker, &lagging_voters)?;
                if force || check.is_safe() {
                    self.cluster.begin_maintenance(batch, broker, deadline)?;
                }
                Ok(BalancerResponse::StopCheck(check))
            }
            BalancerCommand::EndMaintenance(broker) => {
                batch.image().cluster.broker(broker).ok_or(ControllerError::BrokerIdNotRegistered(broker))?;
                self.cluster.end_maintenance(batch, broker).map(|()| BalancerResponse::Done)
            }
        }
    }
}

fn each<T>(
    items: &[T],
    decide: impl FnMut(&T) -> Result<(), ControllerError>,
) -> Result<BalancerResponse, ControllerError> {
    Ok(BalancerResponse::Results(bounded(items)?.iter().map(decide).collect()))
}

fn bounded<T>(items: &[T]) -> Result<&[T], ControllerError> {
    if items.len() > MOVES_MAX {
        return Err(ControllerError::InvalidRequest(format!("a plan can have at most {MOVES_MAX} moves")));
    }
    Ok(items)
}
