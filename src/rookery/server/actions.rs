//! The changes that the HTTP API makes directly on a node, without a Kafka request.

use super::view::View;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_admin::{NodeActions, Problem};
use rookery_broker::{QuorumChangeError, VoterChange, VoterChangeOutcome};
use rookery_protocol::error::ErrorCode;

impl NodeActions for View {
    fn scrub_now(&self) -> Result<bool, Problem> {
        let replicas = self
            .replicas
            .get()
            .ok_or_else(|| Problem::unavailable("no partition logs are open on this node".to_owned()))?;
        Ok(replicas.scrub_now())
    }

    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<bool, Problem>> {
        let admin = self.admin.clone();
        async move {
            let changed = admin.change_voters(change).await;
            changed.map(|changed| changed == VoterChangeOutcome::Done).map_err(|error| problem(&error))
        }
        .boxed()
    }

    fn transfer_controller(&self) -> BoxFuture<'static, Result<i32, Problem>> {
        let admin = self.admin.clone();
        async move { admin.transfer_controller().await.map(|node| node.0).map_err(|error| problem(&error)) }.boxed()
    }
}

fn problem(error: &QuorumChangeError) -> Problem {
    let detail = error.to_string();
    match error {
        QuorumChangeError::NoVoter(_) => Problem::not_found(detail).kafka(ErrorCode::VoterNotFound),
        QuorumChangeError::NoController(_) => Problem::unavailable(detail).kafka(ErrorCode::NotController),
        QuorumChangeError::Interrupted(_) => Problem::unavailable(detail).kafka(ErrorCode::RequestTimedOut),
        QuorumChangeError::Failed(_) => Problem::conflict(detail).kafka(ErrorCode::InvalidRequest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::NodeId;

    #[test]
    fn an_error_includes_its_kafka_name() {
        let name = |error: QuorumChangeError| problem(&error).kafka_error;
        assert_eq!(name(QuorumChangeError::NoVoter(NodeId(9))), Some("VOTER_NOT_FOUND"));
        assert_eq!(name(QuorumChangeError::NoController("none is known".into())), Some("NOT_CONTROLLER"));
        assert_eq!(name(QuorumChangeError::Failed("it does not catch up".into())), Some("INVALID_REQUEST"));
    }
}
