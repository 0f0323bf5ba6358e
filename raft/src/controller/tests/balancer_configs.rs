//! Where and when the `balancer.*` configs can be set.

use super::*;

#[test]
fn balancer_configs_need_metadata_version_5_and_apply_to_all_brokers() {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_4, 1);
    let full = || ConfigOp::Set("full".into());
    for is_finalized in [false, true] {
        if is_finalized {
            cluster.commit(FeatureLevel::METADATA_5.as_newest());
        }
        let configs = BTreeMap::from([("balancer.enable".into(), Some("false".into()))]);
        assert_eq!(cluster.create(NewTopic { configs, ..named("t", 1, 1) }).is_ok(), is_finalized);
        assert_eq!(cluster.set_config(ConfigResource::cluster(), "balancer.mode", full()).is_ok(), is_finalized);
        assert!(cluster.set_config(ConfigResource::broker(NodeId(1)), "balancer.mode", full()).is_err());
    }
}
