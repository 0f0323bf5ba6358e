//! The configs of all topics, and those of all brokers, in one list.
//!
//! Topics or brokers are described one at a time until the page is full, so the cost of a page does
//! not depend on the number of topics.

use super::super::resource::{List, Page};
use super::super::scope::Scope;
use super::{ConfigData, Owner};
use crate::routing::routes;
use crate::{Api, Problem};
use axum::Json;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use rookery_raft::record::AclOperation;
use std::fmt;
use std::str::FromStr;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_configs_of_all_topics)).routes(routes!(list_configs_of_all_brokers))
}

/// A config as the key of such a list: `orders:retention.ms`, `3:log.dirs`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ConfigKey<O> {
    owner: O,
    name: String,
}

impl<O: fmt::Display> fmt::Display for ConfigKey<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.owner, self.name)
    }
}

impl<O: FromStr> FromStr for ConfigKey<O> {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (owner, name) = text.split_once(':').ok_or(())?;
        Ok(Self { owner: owner.parse().map_err(drop)?, name: name.to_owned() })
    }
}

/// `owners` come in their order, from the one on with which the page begins.
async fn list<O: Clone + Ord + fmt::Display + FromStr>(
    scope: &Scope,
    page: &Page,
    of: (&str, &str),
    owners: Vec<O>,
    owner: fn(&O) -> Owner,
) -> Result<Json<List<ConfigData>>, Problem> {
    let after = page.after::<ConfigKey<O>>()?;
    let mut found = Vec::new();
    for id in owners {
        // One entry beyond the page size shows that there is a next page.
        if found.len() > page.size() {
            break;
        }
        let owner = owner(&id);
        let mut configs = match owner.describe(scope, None).await {
            // A topic may be deleted meanwhile.
            Err(error) if error.kafka() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            described => described?,
        };
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        for config in configs {
            let key = ConfigKey { owner: id.clone(), name: config.name.to_string() };
            if after.as_ref().is_none_or(|after| key > *after) {
                found.push((key, owner.shown(scope, config)));
            }
        }
    }
    page.list(scope, of, found, |(key, _)| key.clone(), |(_, config)| config).map(Json)
}

/// List the configs of all topics
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/-/configs",
    params(Page),
    responses((status = 200, body = List<ConfigData>))
)]
async fn list_configs_of_all_topics(scope: Scope, page: Page) -> Result<Json<List<ConfigData>>, Problem> {
    let from = page.after::<ConfigKey<String>>()?.map(|key| key.owner).unwrap_or_default();
    // Every topic has configs, and only the first topic's may have been on the previous page. So a
    // page needs no more topics than this.
    let topics = scope.topics_from(&from, AclOperation::DescribeConfigs).take(page.size() + 1);
    let names: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
    list(&scope, &page, ("KafkaTopicConfig", "topics/-/configs"), names, |name| Owner::topic(name)).await
}

/// List the configs of all brokers
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/brokers/-/configs",
    params(Page),
    responses((status = 200, body = List<ConfigData>))
)]
async fn list_configs_of_all_brokers(scope: Scope, page: Page) -> Result<Json<List<ConfigData>>, Problem> {
    let from = page.after::<ConfigKey<i32>>()?.map_or(i32::MIN, |key| key.owner);
    let ids: Vec<i32> = scope.brokers().map(|broker| broker.id().0).filter(|id| *id >= from).collect();
    list(&scope, &page, ("KafkaBrokerConfig", "brokers/-/configs"), ids, |id| Owner::broker(NodeId(*id))).await
}
