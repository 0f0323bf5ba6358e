//! The cluster in the resource model of Confluent's REST API v3, with its field names, kinds and
//! links.
//!
//! | resources below `/v3/clusters/{id}` | source of the data |
//! |---|---|
//! | itself, `brokers`, `topics`, `partitions`, `replicas`, `reassignment` ([`clusters`], [`topics`], [`partitions`], [`reassignments`]) | this node's metadata |
//! | `configs` of a topic or a broker, or of all of them, `broker-configs` ([`configs`]) | brokers |
//! | `consumer-groups`, `consumers`, `assignments`, `lags`, `lag-summary` ([`groups`], [`lags`]) | the coordinator, leaders |
//! | `share-groups` ([`share_groups`]), and the `configs` of `groups` | the coordinator, leaders |
//! | `records`: written ([`produce`], [`produce_batch`]) and, unlike in Confluent's API, read ([`records`]) | leaders |
//! | `acls` ([`acls`]) | brokers |
//!
//! Changes also go to brokers, which forward them to the controller. Unlike in Confluent's API,
//! lists have pages ([`resource::Page`]). [`v2`] adapts the older produce API to this one, and
//! [`schemas`] converts records to and from JSON.

mod acls;
mod clusters;
mod configs;
mod groups;
mod lags;
mod objects;
mod operations;
mod partitions;
mod produce;
mod produce_batch;
mod reassignments;
mod records;
mod resource;
mod schemas;
mod scope;
mod share_groups;
#[cfg(test)]
mod tests;
mod topics;
mod v2;
mod writer;

pub(super) use groups::screaming;
pub(super) use share_groups::{KnownGroups, NewQueues, Steps};

use super::{Api, Problem};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use std::time::Duration;
use tokio::time::timeout;
use utoipa_axum::router::OpenApiRouter;

/// Time limit until a response begins. It covers several consecutive requests to brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .merge(clusters::routes())
        .merge(topics::routes())
        .merge(partitions::routes())
        .merge(reassignments::routes())
        .merge(configs::topic::routes())
        .merge(configs::broker::routes())
        .merge(configs::cluster::routes())
        .merge(configs::group::routes())
        .merge(configs::all::routes())
        .merge(groups::routes())
        .merge(lags::routes())
        .merge(share_groups::routes())
        .merge(produce::routes())
        .merge(produce_batch::routes())
        .merge(records::routes())
        .merge(acls::routes())
        .merge(v2::routes())
        .layer(from_fn(limit_response_time))
}

async fn limit_response_time(request: Request, next: Next) -> Response {
    let detail = || {
        format!(
            "the cluster did not respond within {} s; a requested change may still have been applied",
            RESPONSE_TIMEOUT.as_secs()
        )
    };
    let response = timeout(RESPONSE_TIMEOUT, next.run(request)).await;
    response.unwrap_or_else(|_| Problem::new(StatusCode::GATEWAY_TIMEOUT, detail()).into_response())
}
