//! Detects that this broker's disk is much slower than its peers', and reports it.
//!
//! `detector` decides, `probe` measures, and [`SlowDiskMonitor`] connects them to the node. The
//! controller moves leadership and changes ISRs; safety depends on nothing in this module.

mod detector;
mod probe;
#[cfg(test)]
mod tests;

pub use probe::service;

use crate::{ControllerChannel, Metadata, MetadataCell, QuorumAdmin};
use detector::{Comparison, Host};
use futures_util::future::{BoxFuture, join_all};
use probe::{DISK_PROBE, DiskProbe, PEER_TIMEOUT};
use rookery_base::config::ServerConfig;
use rookery_peer::PeerPool;
use rookery_peer::rpc::NO_BODY;
use rookery_raft::controller::ControllerCommand;
use rookery_raft::image::config_def::SLOW_DISK_THRESHOLD;
use rookery_raft::record::FeatureLevel;
use rookery_storage::LogStore;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of brokers to compare with: the next ones by id.
const PEERS: usize = 3;
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The task that watches the speed of a broker's disk.
pub struct SlowDiskMonitor {
    config: Arc<ServerConfig>,
    metadata: MetadataCell,
    quorum: QuorumAdmin,
    channel: ControllerChannel,
    peers: PeerPool,
    /// The slowest log directory stands for the broker.
    stores: Vec<Arc<dyn LogStore>>,
    probes: Vec<DiskProbe>,
}

impl SlowDiskMonitor {
    pub fn new(
        config: Arc<ServerConfig>,
        metadata: MetadataCell,
        quorum: QuorumAdmin,
        pool: &PeerPool,
        directories: Vec<(PathBuf, Arc<dyn LogStore>)>,
    ) -> Self {
        let (probes, stores) = directories.into_iter().map(|(path, store)| (DiskProbe::new(&path), store)).unzip();
        Self {
            channel: ControllerChannel::new(config.node_id, Arc::new(metadata.clone()), pool.clone()),
            peers: pool.dedicated("disk probes"),
            probes,
            config,
            metadata,
            quorum,
            stores,
        }
    }

    /// Runs until the future is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            metrics::gauge!("rookery_broker_slow_disk").set(0);
            let mut images = self.metadata.images();
            let _ = images
                .wait_for(|image| image.cluster.len() > 1 && image.features.is_finalized(FeatureLevel::METADATA_7))
                .await;
            // The first probe creates its file, which takes a slow disk many operations.
            join_all(self.probes.iter().map(DiskProbe::sync)).await;
            detector::watch(&self).await;
        })
    }
}

impl Host for SlowDiskMonitor {
    fn threshold(&self) -> Option<Duration> {
        let millis = self.config.broker_configs.number(&self.metadata.image(), SLOW_DISK_THRESHOLD);
        (millis > 0).then(|| Duration::from_millis(millis as u64))
    }

    fn is_marked(&self) -> bool {
        self.metadata.image().cluster.has_slow_disk(self.config.node_id)
    }

    fn commit_age(&self) -> Option<Duration> {
        self.stores.iter().filter_map(|store| store.oldest_unfinished_commit_age()).max()
    }

    async fn compare(&self) -> Comparison {
        let me = self.config.node_id;
        let image = self.metadata.image();
        let mut ids: Vec<_> = image.cluster.brokers().map(|broker| broker.id()).collect();
        ids.retain(|id| *id != me && image.cluster.is_active(*id) && !image.cluster.has_slow_disk(*id));
        // Higher ids first, then wrap around to the lowest.
        ids.sort_by_key(|id| *id < me);
        let start = Instant::now();
        let peers = join_all(ids.into_iter().take(PEERS).map(|id| async move {
            let synced = DISK_PROBE.call(&self.peers, id, &NO_BODY, PEER_TIMEOUT).await;
            if matches!(synced, Ok(true)) { start.elapsed() } else { Duration::MAX }
        }));
        let own = join_all(self.probes.iter().map(|probe| async move { probe.sync().await.then(|| start.elapsed()) }));
        let (own, peers) = tokio::join!(own, peers);
        let own = own.into_iter().flatten().max().unwrap_or_default();
        tracing::debug!(?own, ?peers, "compared sync times");
        Comparison::new(own, peers)
    }

    async fn report(&self, is_slow: bool) {
        let broker = self.config.node_id;
        let Some(epoch) = self.metadata.image().cluster.broker(broker).map(|known| known.epoch()) else { return };
        let command = ControllerCommand::SlowDisk { broker, epoch, is_slow };
        if let Err(error) = self.channel.command(command, REPORT_TIMEOUT).await {
            tracing::warn!(%error, is_slow, "cannot report the speed of this broker's disk");
        }
    }

    async fn resign_as_controller(&self) -> bool {
        self.quorum.transfer_here().await.is_ok()
    }
}
