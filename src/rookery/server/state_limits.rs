//! Applies changes of the `*.state.max.bytes` configs to a running broker.

use rookery_base::state_budget::StateBudget;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use std::sync::Arc;

/// Sets each budget's limit from the image. Runs before the publishers that load state, so that a
/// starting broker does not expire state under a limit that the metadata has raised.
pub struct StateLimits {
    pub configs: Arc<BrokerConfigs>,
    pub budgets: [StateBudget; 4],
}

impl MetadataPublisher for StateLimits {
    fn name(&self) -> &str {
        "state limits"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        for budget in &self.budgets {
            let limit = self.configs.number(image, budget.kind().setting());
            budget.set_limit(usize::try_from(limit).unwrap_or(usize::MAX));
        }
    }
}
