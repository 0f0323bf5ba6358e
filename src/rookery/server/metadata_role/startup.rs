//! Starts the metadata role from a data directory: opens the log, discovers the voters, and spawns
//! the tasks that keep the directory and the quorum's membership consistent.

use super::{MetadataRole, VoterParts, addresses, candidates, publishers};
use crate::server::context::NodeContext;
use crate::server::discovery::Discovery;
use crate::server::disk::{Disk, MARK_INTERVAL, cannot_open};
use crate::server::error::StartError;
use crate::server::identity_check::IdentityCheck;
use crate::server::log_repair::open_log;
use crate::server::quorum_keeper::QuorumSupervisor;
use crate::server::quorum_membership::{finish_restore, keep_voters_recorded};
use crate::server::settings;
use rookery_broker::{LocalMetadata, MetadataObserver, QuorumLane};
use rookery_peer::PeerEvent;
use rookery_raft::ids::ClusterId;
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::{ObserverConfig, QuorumStorage, SnapshotFiles};
use rookery_storage::restore_marker::RestoreMarker;
use rookery_storage::{DataDirectory, QuorumLog};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc};

impl MetadataRole {
    /// Starts a voter if the node is a controller, and an observer otherwise. Records discovered
    /// voters in the node's config. May wait for disk space or for the bootstrap servers.
    pub async fn start(
        node: &mut NodeContext,
        disk: &Disk,
        directory: &mut DataDirectory,
        connections: broadcast::Receiver<PeerEvent>,
        is_ephemeral: bool,
    ) -> Result<Self, StartError> {
        let mut log = if node.config.is_controller { Some(open_log(node, disk, directory).await?) } else { None };
        node.former_ids = directory.former_ids().to_vec();
        if node.config.voters.is_empty() {
            discover_voters(node, disk, directory, log.as_mut()).await?;
        }
        let role = match log {
            Some(log) => open_voter(node, disk, directory, log, connections, is_ephemeral).await?,
            None => open_observer(node, directory)?,
        };
        spawn_identity_check(node, directory);
        Ok(role)
    }
}

async fn discover_voters(
    node: &mut NodeContext,
    disk: &Disk,
    directory: &DataDirectory,
    log: Option<&mut QuorumLog>,
) -> Result<(), StartError> {
    let saved = tokio::task::block_in_place(|| log.map(QuorumStorage::load).transpose());
    let saved = saved.map_err(|error| cannot_open(directory, &error.into()))?;
    let discovery = Discovery {
        me: *node.identity.current(),
        is_controller: node.config.is_controller,
        is_voter: saved.is_some_and(|saved| saved.is_of_voter()),
        servers: node.config.bootstrap_servers(),
    };
    let voters = discovery.run(&node.pool, &disk.obstacle).await.map_err(StartError::Refused)?;
    Arc::make_mut(&mut node.config).voters = voters;
    node.quorum_admin.set_listed(settings::listed_voters(&node.config));
    Ok(())
}

async fn open_voter(
    node: &NodeContext,
    disk: &Disk,
    directory: &DataDirectory,
    log: QuorumLog,
    connections: broadcast::Receiver<PeerEvent>,
    is_ephemeral: bool,
) -> Result<MetadataRole, StartError> {
    let NodeContext { config, tasks, .. } = node;
    let synced = log.synced_commit();
    let mut quorum_config = settings::quorum(config, node.quorum_id(), ClusterId::random());
    if is_ephemeral {
        // The wait before forming a new cluster protects a voter that has lost its disk. This node
        // has no earlier cluster.
        quorum_config.formation_patience = Duration::ZERO;
    }
    let parts = VoterParts {
        config: quorum_config,
        storage: Box::new(log),
        snapshots: snapshots(directory)?,
        controller_seed: rand::random(),
        connections,
    };
    let role = MetadataRole::start_voter(node, parts).await.map_err(|error| cannot_open(directory, &error))?;
    let quorum = role.quorum().expect("the role was started as a voter");
    // `rookery restore` leaves the marker: this log is from a backup, and may lack commits.
    if let Some(restore_marker) = RestoreMarker::find(&config.data_dir) {
        quorum.note_rollback();
        if !config.is_broker {
            tasks.spawn(finish_restore(restore_marker, node.controller_channel(), quorum.images()));
        }
    }
    let supervisor = QuorumSupervisor {
        quorum: quorum.clone(),
        path: config.data_dir.clone(),
        mark_interval: MARK_INTERVAL,
        synced,
        controller: settings::controller(config),
        bucket: node.bucket_settings(),
        space: disk.space.clone(),
    };
    tasks.control.spawn(tasks.vital.failure("the metadata quorum", supervisor.run(tasks.stop_token())));
    tasks.spawn(keep_voters_recorded(config.data_dir.clone(), quorum.images(), node.pool.stalls().clone()));
    Ok(role)
}

fn open_observer(node: &NodeContext, directory: &DataDirectory) -> Result<MetadataRole, StartError> {
    let addresses = addresses(node);
    let gossip_seeds = addresses.seeds();
    let observer = {
        let _control = node.tasks.control.enter();
        MetadataObserver::start(
            ObserverConfig::new(node.quorum_id(), settings::listed_voters(&node.config), directory.cluster_id()),
            Arc::new(QuorumLane::new(node.pool.clone())),
            snapshots(directory)?,
            MetadataImage::empty(),
            publishers(node, addresses),
        )
    };
    let mut status = observer.status();
    tokio::spawn(node.tasks.vital.failure("the metadata observer", async move {
        let failed = status.wait_for(|s| s.failure.is_some()).await;
        failed.ok().and_then(|s| s.failure.clone()).unwrap_or_else(|| "its task has ended".to_owned())
    }));
    node.metadata.open(LocalMetadata::Observer { observer, candidates: candidates(&node.config) });
    let (gossip_events, _) = mpsc::channel(1);
    Ok(MetadataRole { metadata: node.metadata.clone(), gossip_seeds, gossip_events })
}

fn snapshots(directory: &DataDirectory) -> Result<Arc<SnapshotFiles>, StartError> {
    let path = directory.path().join("quorum").join("snapshots");
    SnapshotFiles::open(&path).map(Arc::new).map_err(|e| StartError::Directory(format!("{}: {e}", path.display())))
}

/// Stops the node if the listed voters refuse its identity.
fn spawn_identity_check(node: &NodeContext, directory: &DataDirectory) {
    let check = IdentityCheck {
        me: node.config.node_id,
        incarnation: node.identity.current().incarnation,
        cluster_id: directory.cluster_id(),
        data_dir: directory.path().display().to_string(),
        voters: node.config.voters.clone(),
        metadata: node.metadata.clone(),
        pool: node.pool.clone(),
    };
    let vital = node.tasks.vital.clone();
    node.tasks.spawn(async move {
        if let Some(why) = check.run().await {
            vital.end(StartError::Refused(why));
        }
    });
}
