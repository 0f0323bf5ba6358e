//! Applies acknowledgements and confirms them once their state write, which a `Ticket` names, is
//! committed. Also releases a member's records at the end of its session.

use super::ShareManager;
use super::slot::Active;
use crate::partition::{Ack, Claim, Ticket};
use crate::rpc::RpcError;
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::FencingToken;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How long a request waits for its commit. The write continues afterwards.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The sender of an acknowledgement: a group member, or an HTTP client with the receipt of its
/// delivery.
#[derive(Debug, Clone, Copy)]
pub enum Claimant<'a> {
    Member(&'a str),
    Receipt { token: FencingToken, acquisition: u64 },
}

/// The result of a change that is already applied or refused. Dropping it undoes nothing.
pub struct Confirmation(Outcome);

enum Outcome {
    Known(Result<(), RpcError>),
    Pending { committed: oneshot::Receiver<()>, deadline: Instant },
}

impl Confirmation {
    pub(super) fn of(active: &mut Active, ticket: Option<Ticket>) -> Self {
        let ticket = ticket.filter(|ticket| !active.records.is_committed(*ticket));
        let Some(ticket) = ticket.filter(|_| !mutation!(ConfirmBeforeShareCommit)) else {
            return Self(Outcome::Known(Ok(())));
        };
        if active.commits.len() == active.commits.capacity() {
            active.commits.retain(|(_, sender)| !sender.is_closed());
        }
        let (sender, committed) = oneshot::channel();
        active.commits.push((ticket, sender));
        Self(Outcome::Pending { committed, deadline: Instant::now() + COMMIT_TIMEOUT })
    }

    /// Waits for the commit. An unknown outcome is `NotLeaderOrFollower`, after which clients do
    /// not repeat an acknowledgement: the repetition would be refused even if the first applied.
    pub async fn wait(self) -> Result<(), RpcError> {
        let cause = match self.0 {
            Outcome::Known(result) => return result,
            Outcome::Pending { committed, deadline } => match timeout_at(deadline, committed).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(_)) => "the partition's leader changed, or the group's coordinator refused the write",
                Err(_) => "the group's coordinator did not respond in time",
            },
        };
        let message = format!("the change is not confirmed, and may or may not apply: {cause}");
        Err(RpcError::new(ErrorCode::NotLeaderOrFollower, message))
    }
}

impl ShareManager {
    /// Applies all of `acks` or none, before it returns.
    pub fn acknowledge(
        &self,
        group: &str,
        partition: TopicIdPartition,
        by: Claimant<'_>,
        acks: &[Ack],
    ) -> Confirmation {
        self.try_acknowledge(group, partition, by, acks)
            .unwrap_or_else(|error| Confirmation(Outcome::Known(Err(error))))
    }

    fn try_acknowledge(
        &self,
        group: &str,
        partition: TopicIdPartition,
        by: Claimant<'_>,
        acks: &[Ack],
    ) -> Result<Confirmation, RpcError> {
        self.table.leader_replica(partition)?;
        let slot = self.table.get(group, partition).ok_or_else(not_locked)?;
        let applied = slot.update(|active, now| {
            slot.refresh(active, now)?;
            let claim = match by {
                Claimant::Member(member) => Claim::Member(member),
                Claimant::Receipt { token, acquisition } if token == active.token => Claim::Receipt(acquisition),
                Claimant::Receipt { .. } => return Err(not_locked()),
            };
            match active.records.acknowledge(claim, acks, now) {
                Ok(ticket) => Ok(Confirmation::of(active, ticket)),
                Err(refusal) => Err(RpcError { code: refusal.code, message: refusal.message.into() }),
            }
        });
        applied.map_err(|_| not_locked())?
    }

    /// Releases a member's locks on all partitions of this broker. Unless the member closed its
    /// session in an `orderly` way, the records wait for the retry backoff.
    pub fn release(&self, group: &str, member: &str, orderly: bool) {
        for slot in self.table.of_group(group) {
            let _ = slot.update(|active, now| {
                active.barrier.end_session(member);
                active.records.end_session(member, orderly, now)
            });
        }
    }
}

fn not_locked() -> RpcError {
    let message = "the record is not locked; locks end when they expire, the leader changes or the group is reset";
    RpcError::new(ErrorCode::InvalidRecordState, message)
}
