//! Opens the metadata log at startup, and rebuilds a damaged one as `rookery quorum rebuild` does.
//!
//! | the other controllers | a node with a damaged log |
//! |---|---|
//! | confirm a healthy majority without it | keeps the log as `quorum.old-<id>` and starts with an empty one |
//! | respond, but have no majority | waits, live but not ready |
//! | are silent for [`SILENCE_MAX`], or too few, or below `metadata.version` 7 | exits |
//!
//! Invariant: the log stays in place unless a majority exists without it. Damage is found before
//! Raft starts, so a diverged history is never taken for it. Nor is an I/O error, a full disk or a
//! newer format: the log may be intact.

use super::address_exchange::controller_addresses;
use super::context::NodeContext;
use super::disk::{Disk, cannot_open};
use super::error::StartError;
use super::voter_healing::{MAY_REBUILD, MayRebuild};
use futures_util::future::join_all;
use rookery_base::stalls::{Kind, Work};
use rookery_peer::rpc::NO_BODY;
use rookery_raft::ids::NodeId;
use rookery_raft::quorum::{QuorumStorageError, SnapshotFiles, check_log};
use rookery_storage::{DataDirectory, QuorumLog, quorum_rebuild};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

/// How long to wait for a response. The other controllers may be starting too.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const IDENTIFY_MAX: Duration = Duration::from_secs(1);
/// Includes the responder's request to the active controller.
const RESPONSE_MAX: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);

/// Opens the log, or rebuilds a damaged one. After a rebuild, the node has a new voter identity.
pub async fn open_log(node: &NodeContext, disk: &Disk, directory: &mut DataDirectory) -> Result<QuorumLog, StartError> {
    let error = match open_checked(disk, directory).await {
        Ok(log) => return Ok(log),
        Err(error) => error,
    };
    let is_alone = node.config.voters.iter().map(|voter| voter.node_id).eq([node.config.node_id]);
    let may_heal = is_damage(&error) && !is_alone && !block_in_place(|| quorum_rebuild::is_impossible(directory));
    let voters = if may_heal { wait_for_majority(node, disk, &error).await } else { None };
    if voters.is_none() {
        return Err(cannot_open(directory, &error.into()));
    }
    // Evidence: the other voters have a majority without this one, and the old log is kept.
    let rebuilt = block_in_place(|| quorum_rebuild::rebuild_locked(directory, voters))
        .map_err(|cause| StartError::Metadata(format!("{error}; cannot rebuild it: {cause}")))?;
    tracing::warn!(
        kept = ?rebuilt.old_logs,
        "rebuilding the damaged metadata log from the other voters; check the disk, and delete the kept logs once \
         this node is ready"
    );
    node.identity.set_directory_id(rebuilt.voter.directory_id);
    open_checked(disk, directory).await.map_err(|error| cannot_open(directory, &error.into()))
}

async fn open_checked(disk: &Disk, directory: &mut DataDirectory) -> Result<QuorumLog, QuorumStorageError> {
    let mut log = disk.open_quorum_log(directory).await?;
    let path = directory.path().join("quorum").join("snapshots");
    block_in_place(|| {
        let snapshots =
            SnapshotFiles::open(&path).map_err(|e| QuorumStorageError::Io(format!("{}: {e}", path.display())))?;
        check_log(&mut log, &snapshots).map(|()| log)
    })
}

fn is_damage(error: &QuorumStorageError) -> bool {
    match error {
        QuorumStorageError::Lost(_) => true,
        // RocksDB reports some failed reads as corruption.
        QuorumStorageError::Corrupt(cause) => !cause.contains("IO error") || cause.contains("No such file"),
        _ => false,
    }
}

/// Returns the voters, or `None` if no controller supports the rebuild.
async fn wait_for_majority(node: &NodeContext, disk: &Disk, error: &QuorumStorageError) -> Option<BTreeSet<NodeId>> {
    let reason = format!(
        "this node rebuilds its metadata log once the other voters have a majority: start them, or run `rookery \
         quorum recover` on an intact voter if they are lost; {error}"
    );
    tracing::error!("{reason}");
    disk.obstacle.send_replace(Some(reason.clone()));
    let mut stall = node.pool.stalls().guard(Work::new(Kind::Metadata, "open the metadata log"));
    let addresses = controller_addresses(&node.config);
    let mut last_response = Instant::now();
    while last_response.elapsed() < SILENCE_MAX {
        for response in join_all(addresses.iter().map(|address| may_rebuild(node, address))).await {
            match response {
                Some(MayRebuild::Yes(voters)) => return Some(voters.into_iter().collect()),
                Some(MayRebuild::NoMajority) => last_response = Instant::now(),
                Some(MayRebuild::Unsupported) | None => {}
            }
        }
        stall.failed(&reason);
        sleep(RETRY).await;
    }
    None
}

async fn may_rebuild(node: &NodeContext, address: &str) -> Option<MayRebuild> {
    let peer = node.pool.identify(address, IDENTIFY_MAX).await.filter(|peer| peer.node_id != node.config.node_id)?;
    node.pool.book().set(peer.node_id, address, None);
    MAY_REBUILD.call(&node.pool, peer.node_id, &NO_BODY, RESPONSE_MAX).await.ok()
}
