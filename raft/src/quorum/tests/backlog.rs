//! The controller's queue while decisions fill whole batches.

use super::*;
use crate::controller::{CreateTopicsRequest, NewTopic};

#[test]
fn a_heartbeat_overtakes_large_decisions_and_other_requests_keep_their_order() {
    simulate_seed(0, async {
        let cluster = Cluster::formed(1).await;
        let id = NodeId(7);
        cluster.write(1).await;
        cluster.start_broker(id, &Arc::default()).await;
        let voter = cluster.voter(1);
        let broker = || voter.image().cluster.broker(id).filter(|broker| broker.is_active()).map(|b| b.epoch());
        let heartbeat = ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
            id,
            epoch: cluster.until("an unfenced broker", broker).await,
            applied_offset: voter.image().offset,
            want_fence: false,
            want_shutdown: false,
            oldest_unfinished_commit: Duration::ZERO,
            disk_space: DiskSpace::Ample,
        });
        let large = |name: &str| {
            let topic = NewTopic { name: name.into(), partitions: 10_000, replication_factor: 1, ..Default::default() };
            ControllerRequest::CreateTopics(CreateTopicsRequest { topics: vec![topic], validate_only: false })
        };
        let order = Mutex::new(Vec::new());
        let requests = [large("a"), large("b"), set(2), set(3), heartbeat].into_iter().enumerate();
        join_all(requests.map(async |(position, request)| {
            voter.submit(request).await.expect("accepted");
            order.lock().push(position);
        }))
        .await;
        // Only the first request, which was already being decided, finishes before the heartbeat.
        assert_eq!(*order.lock(), [0, 4, 1, 2, 3]);
        assert_eq!(value_of(&voter.image()), Some(3));
    });
}
