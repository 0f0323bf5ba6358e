//! Tests when an upgrade may be finalized in a cluster whose voters are not brokers.

use super::*;
use crate::controller::{FeatureDirection, FeatureUpdate, UpdateFeaturesRequest};
use crate::record::FeatureLevel;

fn finalization(validate_only: bool) -> ControllerRequest {
    let FeatureLevel { name, level, .. } = FeatureLevel::METADATA_2;
    let updates = vec![FeatureUpdate { feature: name.into(), level, direction: FeatureDirection::Upgrade }];
    ControllerRequest::UpdateFeatures(UpdateFeaturesRequest { updates, validate_only })
}

impl Cluster {
    /// Three voters, of which node 3 is outdated, and node 4 without a vote. Node 1 leads.
    async fn mixed() -> Self {
        let cluster = Self { listed: 3, ..Self::new(4) };
        cluster.set_outdated(&[3]);
        for i in 1..=4 {
            cluster.start(i).await;
        }
        cluster.write(1).await;
        cluster.agree(1).await;
        assert_eq!(cluster.active().await, 1);
        cluster
    }

    fn set_outdated(&self, nodes: &[i32]) {
        *self.network.outdated.lock() = nodes.iter().copied().map(NodeId).collect();
    }

    fn is_finalized(&self) -> bool {
        self.voter(1).image().features.is_finalized(FeatureLevel::METADATA_2)
    }

    async fn assert_blocked_by(&self, blockers: &str) {
        let error = self.voter(1).submit(finalization(false)).await.expect_err("blocked");
        assert!(error.to_string().ends_with(&format!("Blocked by {blockers}.")), "{error}");
        assert!(!self.is_finalized());
    }
}

#[test]
fn a_new_cluster_is_finalized_unless_a_voter_is_outdated() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        assert_eq!(cluster.voter(1).image().features.pending().next(), None);
        assert!(!Cluster::mixed().await.is_finalized());
    });
}

#[test]
fn before_finalization_nodes_send_only_released_requests() {
    simulate(|| async {
        let cluster = Cluster::mixed().await;
        for i in 1..=4 {
            cluster.kill(i).await;
            cluster.start(i).await;
            cluster.write(10 + i as u64).await;
        }
        cluster.agree(14).await;
        assert_eq!(cluster.network.level_7_requests.load(Ordering::Relaxed), 0);

        cluster.set_outdated(&[]);
        let FeatureLevel { name, level, .. } = FeatureLevel::METADATA_7;
        let updates = vec![FeatureUpdate { feature: name.into(), level, direction: FeatureDirection::Upgrade }];
        cluster
            .request(ControllerRequest::UpdateFeatures(UpdateFeaturesRequest { updates, validate_only: false }))
            .await;
        assert_eq!(cluster.watch(5).await.inactive_ms, 0);
        cluster.write(2).await;
        cluster.agree(2).await;
        assert_ne!(cluster.network.level_7_requests.load(Ordering::Relaxed), 0);
    });
}

#[test]
fn outdated_unreachable_and_wiped_voters_block_finalization() {
    simulate(|| async {
        let mut cluster = Cluster::mixed().await;
        cluster.cut_off(2);
        cluster.assert_blocked_by("nodes on an older version: 3; unreachable voters: 2").await;
        cluster.set_outdated(&[]);
        cluster.kill(2).await;
        cluster.wipe(2);
        cluster.network.cut.lock().clear();
        cluster.start(2).await;
        cluster.assert_blocked_by("unreachable voters: 2").await;
        cluster.add_voter(cluster.id(2)).await;
        cluster.request(finalization(false)).await;
        assert!(cluster.is_finalized());

        cluster.kill(3).await;
        assert_eq!(cluster.request(finalization(false)).await, ControllerResponse::Done, "a repeat needs no reports");
    });
}

#[test]
fn a_report_from_before_a_rollback_does_not_count() {
    simulate(|| async {
        let cluster = Cluster::mixed().await;
        cluster.set_outdated(&[]);
        cluster.request(finalization(true)).await;
        cluster.set_outdated(&[2, 3]);
        cluster.assert_blocked_by("nodes on an older version: 2, 3").await;
    });
}

#[test]
fn of_a_finalization_and_an_outdated_new_voter_exactly_one_succeeds() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..60 {
        simulate_seed(seed, async {
            let cluster = Cluster::mixed().await;
            cluster.set_outdated(&[4]);
            cluster.set_latency((0, 8), 0);
            let leader = cluster.voter(1);
            let finalize = async {
                Rt::sleep(Duration::from_millis(seed * 2)).await;
                leader.submit(finalization(false)).await
            };
            let (finalized, added) = tokio::join!(finalize, leader.add_voter(cluster.id(4), Cluster::node(4)));
            assert_ne!(finalized.is_ok(), added.is_ok(), "seed {seed}: {finalized:?}, {added:?}");
            outcomes.insert(added.is_ok());
            if let Err(error) = added {
                assert!(error.to_string().ends_with("runs metadata.version 2, node 4 supports 1 to 1"), "{error}");
                let members = leader.raft().metrics().borrow_watched().membership_config.nodes().count();
                assert_eq!(members, 3, "no learner is left behind");
            }
        });
    }
    assert_eq!(outcomes.len(), 2, "each side wins some races");
}
