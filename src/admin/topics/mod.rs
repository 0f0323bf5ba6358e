//! `/admin/v1/topics`: summaries of topics, and the partitions of one.
//!
//! | file | job |
//! |---|---|
//! | `list` | the route that searches, sorts and pages all topics |
//! | `details` | the route for one topic and its partitions |
//! | `summary` | a topic's health and counts, from this node's metadata |
//! | `sizes` | log sizes, from the brokers |
//!
//! # Invariants
//!
//! 1. A failed broker or a partition without a leader fails no request. What it hides is null, and
//!    a sum over partitions is null unless every partition is known.
//! 2. A caller sees only topics that it may describe, and their configs only with DescribeConfigs.

mod details;
mod list;
mod sizes;
mod summary;

use super::Api;
use crate::routing::routes;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list: list_topic_summaries)).routes(routes!(details: get_topic_details))
}
