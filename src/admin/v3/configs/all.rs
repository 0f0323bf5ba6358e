//! The configs of all topics, and those of all brokers, in one list.
//!
//! Topics are described a few at a time, and brokers one at a time, until the page is full. So the
//! cost of a page does not depend on their number.

use super::super::resource::{List, Page};
use super::super::scope::Scope;
use super::{Config, ConfigData, Owner};
use crate::routing::routes;
use crate::{Api, Problem};
use axum::Json;
use rookery_client::configs;
use rookery_raft::ids::NodeId;
use rookery_raft::image::config_def::TOPIC_CONFIGS;
use rookery_raft::record::{AclOperation, ConfigResource};
use std::fmt;
use std::str::FromStr;
use utoipa_axum::router::OpenApiRouter;

/// Keeps a response, which has the documentation of each config, below a megabyte.
const TOPICS_PER_REQUEST: usize = 50;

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

/// The configs of a page, and those of its last owners (topics or brokers) that are beyond it.
struct ConfigCollector<'a, O> {
    scope: &'a Scope,
    page: &'a Page,
    after: Option<ConfigKey<O>>,
    configs: Vec<(ConfigKey<O>, Config)>,
}

impl<'a, O: Clone + Ord + fmt::Display + FromStr> ConfigCollector<'a, O> {
    fn new(scope: &'a Scope, page: &'a Page) -> Result<Self, Problem> {
        Ok(Self { scope, page, after: page.after()?, configs: Vec::new() })
    }

    /// The number of configs still needed. One beyond the page size shows that there is a next
    /// page.
    fn missing(&self) -> usize {
        (self.page.size() + 1).saturating_sub(self.configs.len())
    }

    /// Adds an owner's configs that follow the previous page. Owners must be added in their order.
    fn add(&mut self, owner: &O, mut configs: Vec<Config>) {
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        for config in configs {
            let key = ConfigKey { owner: owner.clone(), name: config.name.to_string() };
            if self.after.as_ref().is_none_or(|after| key > *after) {
                self.configs.push((key, config));
            }
        }
    }

    fn list(self, kind_and_path: (&str, &str), owner: impl Fn(&O) -> Owner) -> Result<Json<List<ConfigData>>, Problem> {
        let Self { scope, page, configs, .. } = self;
        let shown = |(key, config): (ConfigKey<O>, Config)| owner(&key.owner).shown(scope, config);
        page.list(scope, kind_and_path, configs, |(key, _)| key.clone(), shown).map(Json)
    }
}

/// List the configs of all topics
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/-/configs",
    params(Page),
    responses((status = 200, body = List<ConfigData>))
)]
async fn list_configs_of_all_topics(scope: Scope, page: Page) -> Result<Json<List<ConfigData>>, Problem> {
    let mut found = ConfigCollector::<String>::new(&scope, &page)?;
    let mut from = found.after.as_ref().map(|key| key.owner.clone()).unwrap_or_default();
    while found.missing() > 0 {
        let count = found.missing().div_ceil(TOPIC_CONFIGS.len()).min(TOPICS_PER_REQUEST);
        let topics = scope.topics_from(&from, AclOperation::DescribeConfigs).take(count);
        let topics: Vec<_> = topics.map(|topic| ConfigResource::topic(&*topic.name)).collect();
        let Some(last) = topics.last() else { break };
        // The first text that sorts after the name.
        from = format!("{}\0", last.name);
        let request = configs::describe_each(&topics, None);
        let mut described = scope.caller.kafka().send_idempotent(&request, configs::described_topics).await?;
        for topic in &topics {
            found.add(&topic.name, described.remove(&topic.name).unwrap_or_default());
        }
    }
    found.list(("KafkaTopicConfig", "topics/-/configs"), |name| Owner::topic(name))
}

/// List the configs of all brokers
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/brokers/-/configs",
    params(Page),
    responses((status = 200, body = List<ConfigData>))
)]
async fn list_configs_of_all_brokers(scope: Scope, page: Page) -> Result<Json<List<ConfigData>>, Problem> {
    let mut found = ConfigCollector::<i32>::new(&scope, &page)?;
    let from = found.after.as_ref().map_or(i32::MIN, |key| key.owner);
    let ids: Vec<i32> = scope.brokers().map(|broker| broker.id().0).filter(|id| *id >= from).collect();
    for id in ids {
        if found.missing() == 0 {
            break;
        }
        found.add(&id, Owner::broker(NodeId(id)).describe(&scope, None).await?);
    }
    found.list(("KafkaBrokerConfig", "brokers/-/configs"), |id| Owner::broker(NodeId(*id)))
}
