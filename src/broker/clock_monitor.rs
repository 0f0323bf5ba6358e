//! Compares this node's wall clock with those of its peers, for its
//! [`ClockGuard`](rookery_base::clock_guard::ClockGuard), and reports while that distrusts the
//! clock and so pauses expiry by time.
//!
//! The peers that it compares with (*witnesses*) are the next `WITNESSES_MAX` unfenced members by
//! node id, so the traffic per node does not grow with the cluster.

use crate::{Metadata, MetadataCell};
use futures_util::future::join_all;
use rookery_base::clock;
use rookery_base::clock_guard::{Doubt, Witnesses};
use rookery_base::stalls::{Kind, Work};
use rookery_peer::rpc::{NO_BODY, Raw, Rpc};
use rookery_peer::{Lane, PeerPool, PeerServices, kind};
use rookery_raft::control_runtime::until_tick;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Returns the responder's uncorrected time, in milliseconds since 1970.
const WALL_CLOCK: Rpc<Raw, i64> = Rpc::new(Lane::Probe, kind::WALL_CLOCK);
const WITNESSES_MAX: usize = 6;
/// Far below the guard's tolerance, so the round trip needs no correction.
const TIMEOUT: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_secs(1);
/// Between the comparisons of a trusted clock. Any other is compared on every tick.
const INTERVAL: Duration = Duration::from_secs(30);

/// Serves this node's time to the other nodes.
pub fn service() -> PeerServices {
    WALL_CLOCK.serve((), |(), _, _| async { Ok(clock::unix_ms()) })
}

/// Runs until it is dropped. Start it once the metadata is current: an old image may lack peers.
pub async fn run(me: NodeId, metadata: MetadataCell, pool: PeerPool) {
    let pool = pool.dedicated("clock");
    let guard = pool.stalls().clock();
    let mut stall = pool.stalls().guard(Work::new(Kind::Storage, "expire data by time"));
    let mut has_warned = false;
    loop {
        let nodes = choose_witnesses(&metadata.image(), me);
        let reads: Vec<_> = nodes.iter().flatten().map(|node| read_offset(&pool, *node)).collect();
        let doubt = guard.observe(&Witnesses { is_alone: nodes.is_none(), offsets: join_all(reads).await });
        if let Some(doubt) = doubt {
            // A starting node is often unconfirmed for a moment.
            if doubt != Doubt::Unconfirmed && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("this node has paused expiry by time: {doubt}");
            }
            stall.failed(doubt);
        } else {
            if std::mem::take(&mut has_warned) {
                tracing::info!("the clock is trusted again; expiry by time resumes");
            }
            stall.succeeded();
        }
        let compared = Instant::now();
        sleep(until_tick(TICK)).await;
        while doubt.is_none() && compared.elapsed() < INTERVAL && guard.trusts(clock::unix_ms()) {
            sleep(until_tick(TICK)).await;
        }
    }
}

async fn read_offset(pool: &PeerPool, node: NodeId) -> Option<i64> {
    let unix_ms = WALL_CLOCK.call(pool, node, &NO_BODY, TIMEOUT).await.ok()?;
    Some(pool.stalls().clock().offset_of(unix_ms))
}

/// The nodes to compare clocks with; `None` if the cluster has no other member, fenced or not.
fn choose_witnesses(image: &MetadataImage, me: NodeId) -> Option<Vec<NodeId>> {
    let cluster = &image.cluster;
    let members = cluster.brokers().map(|broker| broker.id()).chain(cluster.voters().iter().map(|it| it.id.node_id));
    let peers: BTreeSet<NodeId> = members.filter(|id| *id != me).collect();
    let ring = peers.range(me..).chain(peers.range(..me)).copied();
    let unfenced = ring.filter(|id| cluster.broker(*id).is_none_or(|broker| !broker.fenced));
    (!peers.is_empty()).then(|| unfenced.take(WITNESSES_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_peer::rpc::Body;

    fn response_bytes<R: Body>(_: Rpc<Raw, R>, response: &R) -> Vec<u8> {
        response.encode().concat()
    }

    #[test]
    fn the_response_keeps_its_bytes() {
        assert_eq!(response_bytes(WALL_CLOCK, &(1 << 40)), [0xcf, 0, 0, 1, 0, 0, 0, 0, 0]);
    }
}
