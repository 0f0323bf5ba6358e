//! Starts a broker's mirror tasks, which copy topics from another cluster, when the first mirror
//! appears in the metadata. Until then they have no timer and watch no image, so they change
//! nothing in a simulation without mirrors.

use super::broker_role::BrokerRole;
use super::context::NodeContext;
use rookery_broker::Broker;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use tokio::sync::Notify;

pub struct MirrorStarter {
    broker: Arc<Broker>,
    first: Arc<FirstMirror>,
}

#[derive(Default)]
struct FirstMirror(Notify);

impl MirrorStarter {
    pub fn new(broker: Arc<Broker>) -> Self {
        Self { broker, first: Arc::default() }
    }

    pub fn publisher(&self) -> Arc<dyn MetadataPublisher> {
        self.first.clone()
    }

    pub fn spawn(&self, node: &NodeContext, role: &BrokerRole) {
        let first = self.first.clone();
        let service = node.mirrors.clone();
        let broker = self.broker.clone();
        let replicas = role.replicas.clone();
        let groups = role.groups.clone();
        let stop = node.tasks.stop_token();
        node.tasks.spawn_vital("the mirror task", async move {
            if stop.run_until_cancelled(first.0.notified()).await.is_some() {
                service.run(broker, replicas, groups, stop).await;
            }
        });
    }
}

impl MetadataPublisher for FirstMirror {
    fn name(&self) -> &str {
        "mirrors"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        if image.mirrors().iter().next().is_some() {
            self.0.notify_one();
        }
    }
}
