//! Restores the vote of a node whose metadata log is empty. `storage::quorum_rebuild` explains why
//! that is safe, and `voter_healing` is the controller's side.

use super::context::NodeContext;
use super::voter_healing::{REPLACE_VOTER, ReplaceVoter};
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_broker::{ControllerChannel, Metadata, MetadataCell, QuorumAdmin, VoterChange};
use rookery_peer::PeerPool;
use rookery_raft::controller::{ControllerRequest, ControllerResponse, QuorumDescription};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use rookery_raft::shell;
use rookery_storage::quorum_rebuild::{record_voters, recorded_voters};
use rookery_storage::restore_marker::RestoreMarker;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The delay between attempts to change a file in the data directory.
const WRITE_RETRY: Duration = Duration::from_secs(10);
const REJOIN_RETRY: Duration = Duration::from_secs(1);
/// The first attempts to rejoin normally fail, because the node is still starting.
const REJOIN_QUIET: Duration = Duration::from_secs(5);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than the controller waits for a new voter to catch up.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(75);

/// The advice at the end of an error about a metadata log that cannot be read.
pub fn rebuild_advice(data_dir: &Path) -> String {
    if recorded_voters(data_dir).is_some_and(|voters| voters.len() == 1) {
        return format!(
            "if the metadata log is damaged or missing, `{}` keeps all that is readable of it, and the partition data",
            shell::command("rookery quorum recover --data-dir {}", &[&data_dir.display()])
        );
    }
    format!(
        "if the metadata log is damaged or missing, `{}` rebuilds it from the other voters and keeps the \
         partition data",
        shell::command("rookery quorum rebuild --data-dir {}", &[&data_dir.display()])
    )
}

/// Why a rebuilt node is not ready while the voters still list its former identity.
pub fn waiting_to_rejoin(node: NodeId) -> String {
    format!(
        "node {node} has no vote yet: its metadata log was rebuilt, and it waits for the other voters to form a \
         majority and add it again; if they are lost, run `rookery quorum recover` on an intact voter"
    )
}

/// Keeps the list of voters in the data directory up to date.
pub async fn keep_voters_recorded(data_dir: PathBuf, mut images: watch::Receiver<Arc<MetadataImage>>, stalls: Stalls) {
    let mut stall = stalls.guard(Work::new(Kind::Storage, "record the voters in the data directory"));
    let mut recorded = BTreeSet::new();
    loop {
        let voters: BTreeSet<NodeId> =
            images.borrow_and_update().cluster.voters().iter().map(|voter| voter.id.node_id).collect();
        if voters != recorded {
            let (path, written) = (data_dir.clone(), voters.clone());
            if let Some(Err(error)) = rookery_storage::blocking(move || record_voters(&path, &written)).await {
                tracing::warn!(%error, "cannot record the voters in the data directory; retrying");
                stall.failed(error);
                sleep(WRITE_RETRY).await;
                continue;
            }
            recorded = voters;
        }
        stall.succeeded();
        if images.changed().await.is_err() {
            return;
        }
    }
}

/// The active controller's view of the quorum.
pub async fn describe_quorum(channel: &ControllerChannel) -> Result<QuorumDescription, String> {
    match channel.send(ControllerRequest::DescribeQuorum, DESCRIBE_TIMEOUT).await {
        Ok(ControllerResponse::DescribeQuorum(quorum)) => Ok(quorum),
        Ok(_) => Err("unexpected response to DescribeQuorum".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Removes `marker`, the file that marks a restored backup, once this voter has all that an active
/// controller has committed. On a broker, `broker::log_reports` removes it instead.
pub async fn finish_restore(
    marker: RestoreMarker,
    channel: ControllerChannel,
    mut images: watch::Receiver<Arc<MetadataImage>>,
) {
    let committed = loop {
        match describe_quorum(&channel).await {
            Ok(quorum) => break quorum.committed,
            // Readiness reports that there is no controller.
            Err(_) => sleep(REJOIN_RETRY).await,
        }
    };
    if images.wait_for(|image| image.offset >= committed).await.is_err() {
        return;
    }
    while !marker.remove(channel.stalls()).await {
        sleep(WRITE_RETRY).await;
    }
}

/// Replaces the voter that has this node's id and another directory id. Before `metadata.version`
/// 7, it does so only after a rebuild.
pub struct Rejoin {
    me: QuorumNodeId,
    former_ids: Vec<DirectoryId>,
    metadata: MetadataCell,
    channel: ControllerChannel,
    admin: QuorumAdmin,
    pool: PeerPool,
}

impl Rejoin {
    pub fn new(node: &NodeContext) -> Self {
        Self {
            me: node.quorum_id(),
            former_ids: node.former_ids.clone(),
            metadata: node.metadata.clone(),
            channel: node.controller_channel(),
            admin: node.quorum_admin.clone(),
            pool: node.pool.clone(),
        }
    }

    pub async fn run(self) {
        if !self.former_ids.is_empty() {
            self.rejoin().await;
        }
        let mut images = self.metadata.images();
        while images.wait_for(|image| self.needs_rejoin(image)).await.is_ok() {
            self.rejoin().await;
            sleep(REJOIN_RETRY).await;
        }
    }

    /// Whether the voters list this node's id with another directory id, and the cluster can
    /// replace that voter.
    fn needs_rejoin(&self, image: &MetadataImage) -> bool {
        image.cluster.voters().iter().any(|voter| voter.id.node_id == self.me.node_id && voter.id != self.me)
            && image.features.is_finalized(FeatureLevel::METADATA_7)
    }

    async fn rejoin(&self) {
        let (began, mut warnings) = (Instant::now(), RejoinWarnings::default());
        let mut stall = self.channel.stalls().guard(Work::new(Kind::Metadata, "rejoin the metadata quorum"));
        while let Err(error) = self.attempt().await {
            stall.failed(&error);
            if warnings.is_due(&error, began.elapsed()) {
                tracing::warn!(%error, "cannot rejoin the metadata quorum yet; retrying");
            }
            sleep(REJOIN_RETRY).await;
        }
    }

    async fn attempt(&self) -> Result<(), String> {
        // The local image may be old, and a node that an operator has removed must stay removed.
        let quorum = describe_quorum(&self.channel).await?;
        let mine: Vec<_> = quorum.voters.iter().filter(|voter| voter.id == self.me.node_id).collect();
        if mine.is_empty() {
            tracing::info!("this node was removed from the voters and does not rejoin the metadata quorum");
        }
        if mine.iter().all(|voter| voter.directory == self.me.directory_id) {
            return Ok(());
        }
        let caught_up = timeout(DESCRIBE_TIMEOUT, self.metadata.applied(quorum.committed)).await;
        caught_up.map_err(|_| "this node is still fetching the metadata")?;
        if self.metadata.image().features.is_finalized(FeatureLevel::METADATA_7) {
            let request = ReplaceVoter { former_ids: self.former_ids.clone() };
            let response = REPLACE_VOTER.call(&self.pool, quorum.leader, &request, REPLACE_TIMEOUT).await;
            response.map_err(|error| error.to_string())??;
        } else if mine.iter().any(|voter| self.former_ids.contains(&voter.directory)) {
            self.admin.change_voters(VoterChange::Add(self.me, None)).await.map_err(|error| error.to_string())?;
        } else {
            return Ok(());
        }
        tracing::info!(voter = %self.me, "the metadata log is rebuilt; this node is a voter again");
        Ok(())
    }
}

/// Selects the failed attempts to log: none at first, then each change of the error.
#[derive(Default)]
struct RejoinWarnings {
    logged: String,
}

impl RejoinWarnings {
    fn is_due(&mut self, error: &str, waited: Duration) -> bool {
        let is_due = waited >= REJOIN_QUIET && error != self.logged;
        if is_due {
            error.clone_into(&mut self.logged);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_to_rejoin_is_logged_once_and_only_after_the_first_seconds() {
        let mut warnings = RejoinWarnings::default();
        let attempts = [("a", 0), ("a", 4), ("a", 5), ("a", 6), ("b", 7)];
        let due = attempts.map(|(error, seconds)| warnings.is_due(error, Duration::from_secs(seconds)));
        assert_eq!(due, [false, false, true, false, true]);
    }
}
