//! The HTTP routes for partition reassignments and for brokers that leave.
//!
//! A route turns its request into a plan and passes it to the [`Executor`], which acts through the
//! caller's Kafka client. Running reassignments are in the metadata, so any node lists them, and
//! they continue after the caller disconnects.
//!
//! A plan that the caller supplies is validated before anything changes, and is rolled back if the
//! controller still refuses a part. A computed plan (balance, replication factor, drain) keeps what
//! has started: repeating the request does the rest.
//!
//! | file | job |
//! |---|---|
//! | `routes` | list, start, throttle and cancel reassignments |
//! | `brokers` | drain, restore and unregister a broker |
//! | `leftovers` | what a drained broker still has on its disks |
//! | `requests` | request bodies, their validation and their plans |
//! | `responses` | response bodies, and the status of each executor error |
//! | `losses` | what a plan loses by lowering replication factors |
//! | `previews` | what a drain, an unregistration or a cancellation would lose |
//! | `copies` | the bytes that new replicas have copied |
//! | `cluster_admin` | the executor's requests in Kafka's protocol |
//!
//! [`Executor`]: rookery_client::reassignment::Executor

mod brokers;
mod cluster_admin;
mod copies;
mod leftovers;
mod losses;
mod previews;
mod requests;
mod responses;
mod routes;
#[cfg(test)]
mod tests;

pub(super) use previews::{preview_cancellation, preview_drain, preview_unregistration};

use super::Api;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    routes::routes().merge(brokers::routes())
}
