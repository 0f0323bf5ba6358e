//! Stops a node whose metadata was replaced by `rookery quorum recover` on another node.
//!
//! | this node | why it stops | it returns by |
//! |---|---|---|
//! | has a metadata log from before the recovery | old voters could elect a second controller | `--join` |
//! | was recovered too, and has the shorter log | each would be a controller | `--join` |
//! | has run replicas on metadata from before it | the new image does not continue the old one | a restart |
//!
//! Every log of a recovered quorum begins at the recovery's offset, so one that ends below it is
//! old. A controller polls the other voters before its broker starts, and then periodically. Old
//! voters that reach no recovered node cannot be detected.

use super::context::NodeContext;
use super::error::StartError;
use futures_util::future::join_all;
use rookery_base::config::ServerConfig;
use rookery_broker::{LocalMetadata, Metadata, MetadataQuorum};
use rookery_client::recovery::{self, MetadataState};
use rookery_peer::PeerPool;
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::shell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

const POLL_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Checks the metadata log once, and spawns the tasks that keep checking.
pub async fn start(node: &NodeContext) -> Result<(), StartError> {
    watch_replicas(node);
    let Some(LocalMetadata::Voter { quorum, .. }) = node.metadata.get() else { return Ok(()) };
    check_log(&node.config, quorum, &node.pool).await?;
    let config = node.config.clone();
    let quorum = quorum.clone();
    let pool = node.pool.clone();
    let vital = node.tasks.vital.clone();
    node.tasks.spawn(async move {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Err(error) = check_log(&config, &quorum, &pool).await {
                return vital.end(error);
            }
        }
    });
    Ok(())
}

async fn check_log(config: &ServerConfig, quorum: &MetadataQuorum, pool: &PeerPool) -> Result<(), StartError> {
    let log_end = quorum.status().log_end;
    // An empty log has no history that could conflict.
    if log_end.0 < 0 {
        return Ok(());
    }
    let image = quorum.image();
    let mut others: BTreeSet<NodeId> = config.voters.iter().map(|voter| voter.node_id).collect();
    others.extend(image.cluster.voters().iter().map(|voter| voter.id.node_id));
    others.remove(&config.node_id);
    let states = join_all(others.into_iter().map(|id| recovery::state(pool, id, POLL_TIMEOUT))).await;
    let states: Vec<MetadataState> = states.into_iter().flatten().collect();
    let own = MetadataState::of(&image);
    let newest = states.iter().map(|state| state.recovered_at).fold(own.recovered_at, Ord::max);
    if !predates(log_end, newest) && !states.iter().any(|other| yields_to(&own, other)) {
        return Ok(());
    }
    Err(StartError::Refused(format!(
        "the metadata quorum was recovered on another node; `{}` moves its old metadata log aside and keeps its \
         partition data",
        shell::command("rookery quorum recover --join --data-dir {}", &[&config.data_dir.display()])
    )))
}

/// Whether two nodes were recovered separately, and the other one has the longer log.
fn yields_to(own: &MetadataState, other: &MetadataState) -> bool {
    own.recovered_at.is_some()
        && own.recovered_at == other.recovered_at
        && own.first_voters != other.first_voters
        && (own.offset, &own.first_voters) < (other.offset, &other.first_voters)
}

/// Stops the node if its replicas run on metadata from before a recovery.
fn watch_replicas(node: &NodeContext) {
    let mut images = node.metadata.images();
    let replicas = node.replica_lane.clone();
    let vital = node.tasks.vital.clone();
    node.tasks.spawn(async move {
        while images.changed().await.is_ok() {
            let recovery = recovered_at(&images.borrow_and_update());
            if replicas.manager().is_some_and(|replicas| predates(replicas.image().offset, recovery)) {
                let why = "the metadata quorum was recovered while this node was running; start it again";
                return vital.end(StartError::Vital { task: "the replica manager", why: why.to_owned() });
            }
        }
    });
}

fn recovered_at(image: &MetadataImage) -> Option<MetadataOffset> {
    image.cluster.history().recovery().map(|recovery| recovery.offset)
}

/// Whether a log or image that ends at `offset` is from before the recovery. An empty one is not.
fn predates(offset: MetadataOffset, recovery: Option<MetadataOffset>) -> bool {
    offset.0 >= 0 && Some(offset) < recovery
}
