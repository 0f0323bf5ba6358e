//! Configs of a topic, a group, a broker or the cluster, each with the same five operations.
//! [`all`] lists those of all topics and of all brokers.

pub mod all;

use super::super::{Problem, named, segment};
use super::resource::{List, Metadata, Page};
use super::scope::Scope;
use crate::extract::JsonBody;
use crate::groups::GroupProtocol;
use axum::Json;
use axum::http::StatusCode;
use rookery_client::{ClientError, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::describe_configs::DescribeConfigsResourceResult as Config;
use rookery_raft::ids::NodeId;
use rookery_raft::image::config_def::{self, ConfigDef, INTERNAL_GROUP_CONFIGS, words};
use rookery_raft::record::ConfigResource;
use rookery_raft::schemas::{PINNED_CONFIGS, SCHEMAS_TOPIC};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A config with its value and source.
#[derive(Serialize, ToSchema)]
struct ConfigData {
    kind: String,
    metadata: Metadata,
    cluster_id: String,
    /// The topic name, for a topic config.
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_name: Option<String>,
    /// The group id, for a group config.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_id: Option<String>,
    /// The broker id, for a per-broker config.
    #[serde(skip_serializing_if = "Option::is_none")]
    broker_id: Option<i32>,
    /// `BROKER`, for a cluster-wide broker config.
    #[serde(skip_serializing_if = "Option::is_none")]
    config_type: Option<&'static str>,
    name: String,
    /// The value; null if the config is sensitive.
    value: Option<String>,
    is_default: bool,
    is_read_only: bool,
    is_sensitive: bool,
    source: &'static str,
    /// The values from all sources, in order of precedence.
    synonyms: Vec<ConfigSynonymData>,
    /// A Rookery extension: what the config does. Starts with `No effect` if it is only accepted.
    documentation: Option<String>,
    /// A Rookery extension: a duration, size or rate in words, such as `7 days`.
    #[serde(skip_serializing_if = "Option::is_none")]
    meaning: Option<String>,
    /// A Rookery extension: how to write a duration or size.
    #[serde(skip_serializing_if = "Option::is_none")]
    syntax: Option<String>,
    /// A Rookery extension: the valid values, if they are few.
    #[serde(skip_serializing_if = "Option::is_none")]
    choices: Option<Vec<String>>,
    /// A Rookery extension: the types of group that a group config affects.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_types: Option<Vec<GroupProtocol>>,
    /// A Rookery extension: whether Rookery keeps its own records in this group config.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_internal: Option<bool>,
}

/// The value of a config from one source.
#[derive(Serialize, ToSchema)]
struct ConfigSynonymData {
    name: String,
    value: Option<String>,
    source: &'static str,
    /// A Rookery extension: a duration, size or rate in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    meaning: Option<String>,
}

/// The new value of a config.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateConfigRequestData {
    value: Option<String>,
}

/// Config changes to apply atomically.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AlterConfigBatchRequestData {
    data: Vec<ConfigChange>,
    /// Validate the changes without applying them.
    validate_only: Option<bool>,
}

/// One config change.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ConfigChange {
    name: String,
    value: Option<String>,
    /// The operation (default `SET`).
    operation: Option<ConfigOperation>,
}

/// An operation on a config.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
enum ConfigOperation {
    Set,
    /// Reset the config to its default.
    Delete,
}

/// The topic, group, broker or cluster whose configs a request addresses.
struct Owner {
    /// The middle of the resource kind, as in `KafkaTopicConfig`: `Topic`, `Group`, `Broker` or
    /// `Cluster`.
    family: &'static str,
    resource: ConfigResource,
    /// The path of the config list, relative to the cluster.
    path: String,
    /// The part of a config's resource name (CRN) that precedes `=NAME`.
    crn_prefix: String,
}

impl Owner {
    fn of(scope: &Scope) -> Result<Owner, Problem> {
        Ok(if scope.has("topic_name") {
            Owner::topic(&scope.topic()?.name)
        } else if scope.has("group_id") {
            Owner::group(named::group_id(scope.text("group_id"))?)
        } else if scope.has("broker_id") {
            Owner::broker(scope.broker()?.id())
        } else {
            Owner {
                family: "Cluster",
                resource: ConfigResource::cluster(),
                path: "broker-configs".to_owned(),
                crn_prefix: "broker-config".to_owned(),
            }
        })
    }

    fn topic(name: &str) -> Owner {
        Owner {
            family: "Topic",
            resource: ConfigResource::topic(name),
            path: format!("topics/{name}/configs"),
            crn_prefix: format!("topic={name}/config"),
        }
    }

    fn group(id: &str) -> Owner {
        Owner {
            family: "Group",
            resource: configs::of_group(id),
            path: format!("groups/{}/configs", segment(id)),
            crn_prefix: format!("group={id}/config"),
        }
    }

    fn broker(id: NodeId) -> Owner {
        Owner {
            family: "Broker",
            resource: ConfigResource::broker(id),
            path: format!("brokers/{id}/configs"),
            crn_prefix: format!("broker={id}/config"),
        }
    }

    /// Fetches all configs, or the named one, with DescribeConfigs.
    async fn describe(&self, scope: &Scope, name: Option<&str>) -> Result<Vec<Config>, ClientError> {
        scope.caller.kafka().describe_configs(&self.resource, name).await
    }

    async fn alter(
        &self,
        scope: &Scope,
        changes: impl IntoIterator<Item = (SmolStr, Option<SmolStr>)>,
        validate_only: bool,
    ) -> Result<StatusCode, Problem> {
        let request = configs::alter(&self.resource, changes, validate_only);
        scope.caller.kafka().alter_configs(&self.resource, &request).await?;
        Ok(StatusCode::NO_CONTENT)
    }

    fn shown(&self, scope: &Scope, config: Config) -> ConfigData {
        let (path, crn_prefix, name) = (&self.path, &self.crn_prefix, &config.name);
        let source = source(config.config_source);
        let synonym = |s: rookery_protocol::messages::describe_configs::DescribeConfigsSynonym| ConfigSynonymData {
            meaning: s.value.as_deref().and_then(|value| words::meaning(&s.name, value)),
            name: s.name.into(),
            value: s.value.map(Into::into),
            source: self::source(s.source),
        };
        let def = config_def::definition(self.resource.kind, name);
        // Some configs of `_schemas` are fixed while this cluster runs the schema registry.
        let is_pinned = self.family == "Topic"
            && self.resource.name == SCHEMAS_TOPIC
            && scope.image.schema_registry().is_some()
            && PINNED_CONFIGS.iter().any(|(pinned, _)| *pinned == name.as_str());
        ConfigData {
            kind: format!("Kafka{}Config", self.family),
            metadata: scope.metadata(format_args!("{path}/{name}"), format_args!("{crn_prefix}={name}")),
            cluster_id: scope.cluster.clone(),
            topic_name: (self.family == "Topic").then(|| self.resource.name.clone()),
            group_id: (self.family == "Group").then(|| self.resource.name.clone()),
            broker_id: configs::broker_of(&self.resource).map(|id| id.0),
            config_type: (self.family == "Cluster").then_some("BROKER"),
            name: name.to_string(),
            meaning: config.value.as_deref().and_then(|value| words::meaning(name, value)),
            syntax: def.and_then(ConfigDef::syntax),
            choices: def.map(|def| def.kind.choices()).filter(|choices| !choices.is_empty()),
            group_types: (self.family == "Group").then(|| GroupProtocol::affected_by(name)),
            is_internal: (self.family == "Group").then(|| INTERNAL_GROUP_CONFIGS.contains(&name.as_str())),
            value: config.value.map(Into::into),
            is_default: source == DEFAULT,
            is_read_only: config.read_only || is_pinned,
            is_sensitive: config.is_sensitive,
            source,
            synonyms: config.synonyms.into_iter().map(synonym).collect(),
            documentation: config.documentation.map(Into::into),
        }
    }
}

const DEFAULT: &str = "DEFAULT_CONFIG";

/// The name of Kafka's `ConfigEntry.ConfigSource`.
fn source(number: i8) -> &'static str {
    match number {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => DEFAULT,
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}

async fn list(scope: &Scope, page: &Page) -> Result<Json<List<ConfigData>>, Problem> {
    let owner = Owner::of(scope)?;
    let mut configs = owner.describe(scope, None).await?;
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    let kind = format!("Kafka{}Config", owner.family);
    page.list(scope, (&kind, &owner.path), configs, |c| c.name.to_string(), |c| owner.shown(scope, c)).map(Json)
}

async fn get(scope: &Scope) -> Result<Json<ConfigData>, Problem> {
    let (owner, name) = (Owner::of(scope)?, scope.text("name"));
    let found = owner.describe(scope, Some(name)).await?.into_iter().find(|config| config.name == name);
    let found = found.ok_or_else(|| Problem::not_found(format!("{} has no config `{name}`", owner.path)))?;
    Ok(Json(owner.shown(scope, found)))
}

async fn update(
    scope: &Scope,
    body: Result<JsonBody<UpdateConfigRequestData>, Problem>,
) -> Result<StatusCode, Problem> {
    let (owner, JsonBody(request)) = (Owner::of(scope)?, body?);
    let value = request.value.ok_or_else(|| Problem::bad_request("value is missing; DELETE resets a config"))?;
    let name = SmolStr::new(scope.text("name"));
    let validate_only = false;
    owner.alter(scope, [(name, Some(value.into()))], validate_only).await
}

async fn reset(scope: &Scope) -> Result<StatusCode, Problem> {
    // Returns 404 for an unknown config. Kafka itself would accept the reset.
    let Json(_) = get(scope).await?;
    let name = SmolStr::new(scope.text("name"));
    let validate_only = false;
    Owner::of(scope)?.alter(scope, [(name, None)], validate_only).await
}

async fn alter(
    scope: &Scope,
    body: Result<JsonBody<AlterConfigBatchRequestData>, Problem>,
) -> Result<StatusCode, Problem> {
    let (owner, JsonBody(request)) = (Owner::of(scope)?, body?);
    let change = |change: ConfigChange| {
        let (name, value) = (SmolStr::from(change.name), change.value.map(SmolStr::from));
        match change.operation.unwrap_or(ConfigOperation::Set) {
            ConfigOperation::Delete => Ok((name, None)),
            ConfigOperation::Set if value.is_some() => Ok((name, value)),
            ConfigOperation::Set => Err(Problem::bad_request(format!("data: the value of `{name}` is missing"))),
        }
    };
    let changes = request.data.into_iter().map(change).collect::<Result<Vec<_>, _>>()?;
    owner.alter(scope, changes, request.validate_only.unwrap_or_default()).await
}

/// The operations on the configs at `$path`.
macro_rules! configs_at {
    ($(#[$doc:meta])* $owner:ident, $path:tt) => {
        $(#[$doc])*
        pub mod $owner {
            use super::super::super::Api;
            use super::*;
            use utoipa_axum::router::OpenApiRouter;
            use crate::routing::routes;

            pub fn routes() -> OpenApiRouter<Api> {
                OpenApiRouter::default()
                    .routes(routes!(list))
                    .routes(routes!(get, update, reset))
                    .routes(routes!(alter))
            }

            /// List configs
            #[utoipa::path(
                get,
                path = $path,
                operation_id = concat!("list_configs_of_", stringify!($owner)),
                params(Page),
                responses((status = 200, body = List<ConfigData>))
            )]
            async fn list(scope: Scope, page: Page) -> Result<Json<List<ConfigData>>, Problem> {
                super::list(&scope, &page).await
            }

            /// Get a config
            #[utoipa::path(
                get,
                path = concat!($path, "/{name}"),
                operation_id = concat!("get_config_of_", stringify!($owner)),
                responses((status = 200, body = ConfigData))
            )]
            async fn get(scope: Scope) -> Result<Json<ConfigData>, Problem> {
                super::get(&scope).await
            }

            /// Set a config
            #[utoipa::path(
                put,
                path = concat!($path, "/{name}"),
                operation_id = concat!("update_config_of_", stringify!($owner)),
                request_body = UpdateConfigRequestData,
                responses((status = 204, description = "The config is set"))
            )]
            async fn update(
                scope: Scope,
                body: Result<JsonBody<UpdateConfigRequestData>, Problem>,
            ) -> Result<StatusCode, Problem> {
                super::update(&scope, body).await
            }

            /// Reset a config to its default
            #[utoipa::path(
                delete,
                path = concat!($path, "/{name}"),
                operation_id = concat!("reset_config_of_", stringify!($owner)),
                responses((status = 204, description = "The config is reset"))
            )]
            async fn reset(scope: Scope) -> Result<StatusCode, Problem> {
                super::reset(&scope).await
            }

            /// Set and reset several configs at once
            #[utoipa::path(
                post,
                path = concat!($path, ":alter"),
                operation_id = concat!("alter_configs_of_", stringify!($owner)),
                request_body = AlterConfigBatchRequestData,
                responses((status = 204, description = "The changes are applied or, with `validate_only`, valid"))
            )]
            async fn alter(
                scope: Scope,
                body: Result<JsonBody<AlterConfigBatchRequestData>, Problem>,
            ) -> Result<StatusCode, Problem> {
                super::alter(&scope, body).await
            }
        }
    };
}

configs_at!(
    /// Configs of a topic.
    topic,
    "/v3/clusters/{cluster_id}/topics/{topic_name}/configs"
);
configs_at!(
    /// Configs of a group of any type, which need not exist yet.
    group,
    "/v3/clusters/{cluster_id}/groups/{group_id}/configs"
);
configs_at!(
    /// Configs of a single broker.
    broker,
    "/v3/clusters/{cluster_id}/brokers/{broker_id}/configs"
);
configs_at!(
    /// Configs that all brokers share.
    cluster,
    "/v3/clusters/{cluster_id}/broker-configs"
);
