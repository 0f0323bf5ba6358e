//! Replicas that move between brokers, and brokers that are emptied before they leave.
//!
//! Where they should go is [`reassignment_plan`]'s to say, or that of who asks; here are the steps, each asked of a broker as any Kafka client asks it. A
//! broker that is drained is cordoned first (`cordoned.log.dirs`, KIP-1066), so that nothing new comes while the old goes. Every step can be done again:
//! what is done already stays so. Which replicas move stands in the metadata, so any node tells it, and they go on whoever asked for it.
//!
//! A plan of one's own ([`MovesToBegin::partitions`]) begins as a whole or not at all. What is wrong with it is found before anything is changed; if the
//! cluster has changed meanwhile and refuses a part, the others are cancelled (but for what only gives replicas up, which is done at once). A rate
//! ([`throttle`]) stays until somebody takes it away, as in Kafka. It goes on if whoever asked for it goes away in the middle.

mod brokers;
mod copies;
mod executor;
mod requests;
mod responses;
mod routes;
#[cfg(test)]
mod tests;
mod throttle;

#[cfg(feature = "rocksdb")]
pub(crate) use requests::PartitionToMove;

use super::Api;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    routes::routes().merge(brokers::routes())
}
