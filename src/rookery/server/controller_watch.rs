//! Polls the active controller, so that every node notices and logs the loss of the quorum.
//!
//! Local state is not enough: a voter still names the last leader after the majority is gone, and a
//! broker-only node only guesses who the controller is. A response to DescribeQuorum proves that a
//! controller holds its lease. The result is used for status output, and to detect when a starting
//! node has applied all metadata that was committed before it started.

use super::metadata_stalls::MetadataStalls;
use parking_lot::Mutex;
use rookery_broker::{ChannelError, ControllerChannel, Metadata, MetadataCell, QuorumAdmin, VoterState};
use rookery_raft::control_runtime::until_tick;
use rookery_raft::controller::{ControllerRequest, ControllerResponse, LogProgress, QuorumDescription};
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Every node polls, and each response lists every broker, so a large cluster polls less often.
const POLL_INTERVAL_PER_BROKER: Duration = Duration::from_millis(20);
/// How often to check whether the node has formed or joined a cluster.
const FORMATION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Longer than an election, including the time spent waiting for a controller that hangs.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// A handle to the result of the last poll.
#[derive(Clone, Default)]
pub struct ControllerWatch {
    last: Arc<Mutex<LastPoll>>,
    /// The commit offset in the first response since this node started.
    first_committed: Arc<Mutex<Option<MetadataOffset>>>,
}

#[derive(Default)]
struct LastPoll {
    responded: bool,
    lagging_voters: Vec<NodeId>,
}

impl ControllerWatch {
    /// Whether an active controller responded to the last poll.
    pub fn controller_responds(&self) -> bool {
        self.last.lock().responded
    }

    /// The voters that do not keep up with the active controller's log.
    pub fn lagging_voters(&self) -> Vec<NodeId> {
        self.last.lock().lagging_voters.clone()
    }

    /// Whether `image` has everything that was committed before this node started.
    pub fn has_caught_up(&self, image: &MetadataImage) -> bool {
        self.first_committed.lock().is_some_and(|committed| image.offset >= committed)
    }

    /// Polls until the future is dropped.
    pub async fn run(self, metadata: MetadataCell, channel: ControllerChannel, admin: QuorumAdmin) {
        while metadata.cluster_id().is_none() {
            sleep(FORMATION_POLL_INTERVAL).await;
        }
        let mut last_response = Instant::now();
        let mut last_warning: Option<Instant> = None;
        let mut committed = MetadataOffset(-1);
        let mut stalls = MetadataStalls::default();
        loop {
            stalls.update(&metadata, channel.stalls());
            let response = channel.send(ControllerRequest::DescribeQuorum, RESPONSE_TIMEOUT).await;
            if let Err(ChannelError::TimedOut(_)) = response {
                *self.last.lock() = LastPoll::default();
                if last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                    warn_of_outage(&admin, last_response.elapsed()).await;
                    last_warning = Some(Instant::now());
                }
                continue;
            }
            // A refusal, such as a full queue, also comes from an active controller.
            self.last.lock().responded = true;
            if let Ok(ControllerResponse::DescribeQuorum(quorum)) = response {
                self.last.lock().lagging_voters = lagging_voters(&quorum, committed);
                committed = quorum.committed;
                // The offset falls if the quorum returns with another history.
                let mut first = self.first_committed.lock();
                *first = Some(first.map_or(committed, |first| first.min(committed)));
            }
            if last_warning.take().is_some() {
                let seconds = last_response.elapsed().as_secs();
                tracing::info!("the metadata quorum is available again after {seconds} s");
            }
            last_response = Instant::now();
            let interval = POLL_INTERVAL.max(POLL_INTERVAL_PER_BROKER * metadata.image().cluster.len() as u32);
            sleep(until_tick(interval)).await;
        }
    }
}

async fn warn_of_outage(admin: &QuorumAdmin, duration: Duration) {
    let voters = admin.voters().await;
    let in_state = |expected: VoterState| -> Vec<i32> {
        voters.iter().filter(|(_, state)| **state == expected).map(|(id, _)| id.0).collect()
    };
    tracing::warn!(
        voters = voters.len(),
        unreachable = ?in_state(VoterState::Unreachable),
        without_vote = ?in_state(VoterState::NoVote),
        "the metadata quorum is unavailable: no active controller has responded for {} s; leader elections and \
         metadata changes need a majority of the voters (`rookery quorum status`)",
        duration.as_secs()
    );
}

/// The voters that are silent or behind. Compares with the commit offset of the previous poll, so
/// that entries in flight are not lag.
fn lagging_voters(quorum: &QuorumDescription, committed_before: MetadataOffset) -> Vec<NodeId> {
    let lags = |voter: &&LogProgress| {
        voter.log_end < committed_before || voter.heard.is_some_and(|age| age > RESPONSE_TIMEOUT)
    };
    quorum.voters.iter().filter(lags).map(|voter| voter.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::DirectoryId;

    #[test]
    fn a_voter_lags_if_it_is_silent_or_lacks_what_was_committed_a_poll_ago() {
        let voter = |id, log_end, silent_seconds| LogProgress {
            id: NodeId(id),
            directory: DirectoryId::NONE,
            address: None,
            log_end: MetadataOffset(log_end),
            heard: Some(Duration::from_secs(silent_seconds)),
            caught_up: None,
        };
        let voters = vec![voter(1, 9, 0), voter(2, 7, 0), voter(3, 6, 0), voter(4, 9, 6)];
        let quorum = QuorumDescription { committed: MetadataOffset(9), voters, ..Default::default() };
        assert_eq!(lagging_voters(&quorum, MetadataOffset(7)), [NodeId(3), NodeId(4)]);
    }
}
