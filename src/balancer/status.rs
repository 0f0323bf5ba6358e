//! What the balancer is doing, and why.

use super::Mode;
use super::planner::Obstacle;
use rookery_raft::controller::balancer_control::MoveReason;
use rookery_raft::ids::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Idle,
    Moving,
    /// A goal is not reached, and no move can start.
    Stalled,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Moving => "moving",
            Self::Stalled => "stalled",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    pub controller: NodeId,
    pub mode: Mode,
    pub state: State,
    pub reason: String,
    /// The first 1,000 running moves.
    pub moves: Vec<RunningMove>,
    pub running: usize,
    /// Moves that are planned or applied, and have not started.
    pub pending: usize,
    /// In mode `advise`, the moves that mode `full` would make.
    pub advised: usize,
    pub problems: Vec<Obstacle>,
    /// The lowest copy rate of a receiving broker, after back-off.
    pub bytes_per_second: u64,
    /// Moves completed under this controller, including changes of the preferred leader.
    pub completed: u64,
    /// The size of the replicas that those moves created.
    pub copied_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunningMove {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    pub reason: MoveReason,
    pub bytes: u64,
    pub copied_bytes: u64,
}

/// Sets the gauges. They are 0 on a node that is not the active controller.
pub(super) fn publish_metrics(status: Option<&Status>) {
    let value = |of: fn(&Status) -> f64| status.map_or(0.0, of);
    metrics::gauge!("rookery_balancer_running_moves").set(value(|status| status.running as f64));
    metrics::gauge!("rookery_balancer_pending_moves").set(value(|status| status.pending as f64));
    metrics::gauge!("rookery_balancer_stalled").set(value(|status| f64::from(status.state == State::Stalled)));
    metrics::gauge!("rookery_balancer_throttle_bytes").set(value(|status| status.bytes_per_second as f64));
}
