//! Exports a cluster's resources as a document. Applying it to the same cluster changes nothing.
//!
//! It has the configs that are set, not the inherited ones, and no owner and no passwords.

use crate::admin::{Admin, Method, unless};
use crate::model::{definitions, is_internal};
use crate::plan_topics::QUEUE_DEFAULTS;
use crate::resources::ENTITIES;
use crate::state::{self, Metadata};
use crate::{Error, members, schemas};
use rookery_api::{AclBinding, MirrorList};
use rookery_base::text::escape;
use rookery_client::configs::of_group;
use rookery_client::queue_setup::DescribedConfigs;
use rookery_client::share_groups::CURSOR_PREFIX;
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::config_def::{APPLY_GROUP_PREFIX, ConfigDef, ConfigType};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The keys of a document that hold resources, in the order of an export.
pub const SECTIONS: [&str; 8] = ["cluster", "topics", "queues", "groups", "users", "acls", "quotas", "schemas"];
/// These keys come first in YAML, and the others follow in the order of their names.
const LEADING_KEYS: [&str; 12] = [
    "name",
    "subject",
    "principal",
    "allow",
    "deny",
    "topic",
    "user",
    "client_id",
    "ip",
    "partitions",
    "replicas",
    "type",
];

#[derive(Default)]
pub struct Export {
    /// Without empty sections.
    pub document: Map<String, Value>,
    pub warnings: Vec<String>,
}

/// Exports those of [`SECTIONS`] that `wants` selects.
pub async fn export(admin: &mut impl Admin, wants: impl Fn(&str) -> bool) -> Result<Export, Error> {
    let mut export = Export::default();
    let metadata = state::metadata(admin).await?;
    if wants("cluster") {
        let cluster = ConfigResource::cluster();
        let live = state::configs(admin, None, &[(cluster.clone(), Vec::new())]).await?;
        export.add("cluster", with_config(json!({}), &cluster, &live, &definitions(cluster.kind), &[]));
    }
    if wants("topics") {
        export.topics(admin, &metadata).await?;
    }
    if wants("queues") || wants("groups") {
        export.groups(admin, &metadata).await?;
    }
    if wants("users") {
        export.users(admin).await?;
    }
    if wants("acls") {
        export.add("acls", acls(state::acls(admin).await?.unwrap_or_default()));
    }
    if wants("quotas") {
        let quotas = state::quotas(admin).await?.into_iter().map(|(entity, limits)| {
            let mut item = Map::from_iter(limits.into_iter().map(|(name, limit)| (name, number(&limit.to_string()))));
            for [kind, key, default_key] in ENTITIES {
                item.extend(entity.get(kind).map(|name| match name {
                    Some(name) => (key.to_owned(), json!(name)),
                    None => (default_key.to_owned(), json!(true)),
                }));
            }
            Value::Object(item)
        });
        export.add("quotas", quotas.collect());
    }
    if wants("schemas") {
        export.schemas(admin).await?;
    }
    export.document.retain(|section, _| wants(section));
    // An empty file is not valid.
    if export.document.is_empty() {
        export.document.insert("topics".to_owned(), json!([]));
    }
    Ok(export)
}

impl Export {
    fn add(&mut self, section: &str, content: Value) {
        if content != json!([]) && content != json!({}) {
            self.document.insert(section.to_owned(), content);
        }
    }

    async fn users(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let names = state::users(admin).await?.into_keys();
        let mut users: BTreeMap<_, _> = names.map(|name| (name.clone(), json!({ "name": name }))).collect();
        // A cluster without the route has no groups.
        match unless(ErrorCode::ResourceNotFound, members::read(admin).await) {
            Ok(members) => {
                for (name, groups) in members.unwrap_or_default() {
                    users.insert(name.clone(), json!({ "name": name, "groups": groups }));
                }
            }
            Err(why) => self.warnings.push(format!("the export lacks the groups of users; cannot list them: {why}")),
        }
        self.add("users", users.into_values().collect());
        Ok(())
    }

    async fn topics(&mut self, admin: &mut impl Admin, metadata: &Metadata) -> Result<(), Error> {
        let mut mirrored = BTreeSet::new();
        let listed = admin.http(Method::Get, "/admin/v1/mirrors").await.map_err(|error| error.to_string());
        match listed.and_then(|list| serde_json::from_value::<MirrorList>(list).map_err(|error| error.to_string())) {
            Ok(list) => {
                let topics = list.mirrors.into_iter().flat_map(|mirror| mirror.topics);
                mirrored
                    .extend(topics.filter(|topic| topic.is_created() && !topic.has_switched()).map(|topic| topic.name));
            }
            Err(why) => {
                self.warnings.push(format!("the export may have mirrored topics; cannot list the mirrors: {why}"))
            }
        }
        let names = metadata.topics.keys().filter(|name| !is_internal(name) && !mirrored.contains(*name));
        let requested: Vec<_> = names.map(|name| (ConfigResource::topic(name), Vec::new())).collect();
        let live = state::own_configs(admin, &requested).await?;
        let defs = definitions(ConfigResourceType::Topic);
        let topics = live.keys().filter_map(|resource| {
            let topic = metadata.topics.get(&resource.name)?;
            let item = json!({ "name": resource.name, "partitions": topic.partitions, "replicas": topic.replicas });
            Some(with_config(item, resource, &live, &defs, &[]))
        });
        self.add("topics", topics.collect());
        Ok(())
    }

    async fn groups(&mut self, admin: &mut impl Admin, metadata: &Metadata) -> Result<(), Error> {
        let types = state::groups(admin, metadata).await?;
        let mut ids =
            state::configured_groups(admin).await.map_err(Error::cannot("list the groups that have configs"))?;
        ids.extend(types.iter().filter(|(_, kind)| state::is_queue(kind)).map(|(id, _)| id.clone()));
        ids.retain(|id| !id.starts_with(CURSOR_PREFIX) && !id.starts_with(APPLY_GROUP_PREFIX) && !id.trim().is_empty());
        let requested: Vec<_> = ids.iter().map(|id| (of_group(id), Vec::new())).collect();
        let live = state::configs(admin, None, &requested).await?;
        let defs = definitions(ConfigResourceType::Group);
        let mut queues = Vec::new();
        let mut groups = Vec::new();
        for id in &ids {
            let is_queue = types.get(id).is_some_and(state::is_queue);
            let topics = if is_queue { state::queue_topics(admin, id).await?.unwrap_or_default() } else { Vec::new() };
            if topics.len() > 1 {
                self.warnings.push(format!("queue {id} consumes several topics, and only the first is exported"));
            }
            // A plain share group must not get the defaults of a queue in another cluster.
            match topics.first() {
                Some(topic) => {
                    let item = json!({ "name": id, "topic": topic });
                    queues.push(with_config(item, &of_group(id), &live, &defs, &QUEUE_DEFAULTS));
                }
                None => groups.push(with_config(json!({ "name": id }), &of_group(id), &live, &defs, &[])),
            }
        }
        groups.retain(|group| group.get("config").is_some());
        self.add("queues", queues.into());
        self.add("groups", groups.into());
        Ok(())
    }

    async fn schemas(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let latest = schemas::latest(admin).await?;
        let levels = schemas::own_levels(admin).await.map_err(Error::cannot("list the configs of subjects"))?;
        let mut items = Vec::new();
        for (subject, body) in &latest {
            admin.progress("schemas read", items.len(), latest.len());
            let format = body.schema_type.as_deref().unwrap_or("AVRO").to_lowercase();
            let mut item = json!({ "subject": subject, "type": format, "schema": body.schema });
            let level = match &levels {
                Some(levels) => Ok(levels.get(subject).cloned()),
                None => schemas::level(admin, subject, false).await,
            };
            if let Some(level) = level.map_err(Error::cannot(format!("read the config of subject {subject}")))? {
                item["compatibility"] = level.into();
            }
            // Versions have other numbers in another cluster, so a reference to the latest one
            // omits the number.
            let references = body.references.iter().map(|to| {
                let mut reference = json!({ "name": to.name, "subject": to.subject });
                if latest.get(&schemas::beside(subject, &to.subject)).and_then(|body| body.version) != Some(to.version)
                {
                    reference["version"] = to.version.into();
                }
                reference
            });
            if !body.references.is_empty() {
                item["references"] = references.collect();
            }
            if body.metadata.is_some() || body.rule_set.is_some() {
                self.warnings.push(format!("the metadata and rules of subject {subject} are not exported"));
            }
            items.push(item);
        }
        self.add("schemas", items.into());
        Ok(())
    }

    pub fn yaml(&self) -> String {
        let mut out = String::new();
        for (section, content) in SECTIONS.iter().filter_map(|name| Some((name, self.document.get(*name)?))) {
            write_entry(&mut out, section, content, 0);
        }
        out
    }
}

/// A JSON number if every JSON parser reads it exactly, and otherwise text.
fn number(text: &str) -> Value {
    let parsed = text.parse::<serde_json::Number>().ok();
    let is_exact = |number: &serde_json::Number| number.as_f64().is_some_and(|number| number.abs() < 1e15);
    parsed.filter(|number| is_exact(number) && number.to_string() == text).map_or_else(|| json!(text), Value::Number)
}

/// Adds the configs that are set on a resource, and those in `always`. Replication throttles
/// belong to the reassignment that has set them.
fn with_config(
    mut item: Value,
    resource: &ConfigResource,
    live: &BTreeMap<ConfigResource, DescribedConfigs>,
    defs: &[&ConfigDef],
    always: &[&str],
) -> Value {
    let configs = live.get(resource).into_iter().flatten();
    for config in configs.filter(|config| state::is_own(resource, config) || always.contains(&config.name.as_str())) {
        let Some(def) = defs.iter().find(|def| def.name == config.name) else { continue };
        let text = def.normalize(config.value.as_deref().unwrap_or_default());
        item["config"][def.name] = match def.kind {
            ConfigType::ThrottledReplicas => continue,
            ConfigType::Boolean | ConfigType::Disabled => json!(text == "true"),
            ConfigType::Short(..) | ConfigType::Int(..) | ConfigType::Long(..) | ConfigType::Double(..) => {
                number(&text)
            }
            _ => json!(text),
        };
    }
    item
}

/// One item for the ACLs that differ only in their operation.
fn acls(all: Vec<AclBinding>) -> Value {
    let mut operations: BTreeMap<(String, AclBinding), Vec<String>> = BTreeMap::new();
    for mut acl in all {
        let operation = std::mem::take(&mut acl.operation).to_lowercase();
        operations.entry((acl.principal.clone(), acl)).or_default().push(operation);
    }
    let items = operations.into_iter().map(|((principal, acl), operations)| {
        let mut item = json!({ "principal": principal });
        item[acl.permission.to_lowercase()] = operations.into();
        let is_cluster = acl.resource_type == "CLUSTER";
        item[acl.resource_type.to_lowercase()] = if is_cluster { true.into() } else { acl.resource_name.into() };
        if acl.pattern_type == "PREFIXED" {
            item["prefixed"] = true.into();
        }
        if acl.host != "*" {
            item["host"] = acl.host.into();
        }
        item
    });
    items.collect()
}

/// Writes `key: value` from the current position, which is at column `indent`.
fn write_entry(out: &mut String, key: &str, value: &Value, indent: usize) {
    let inner = " ".repeat(indent + 2);
    *out += key;
    match value {
        Value::Object(fields) => {
            *out += &format!(":\n{inner}");
            write_fields(out, fields, indent + 2);
        }
        Value::Array(items) if items.first().is_some_and(Value::is_object) => {
            *out += ":\n";
            for fields in items.iter().filter_map(Value::as_object) {
                *out += &format!("{inner}- ");
                write_fields(out, fields, indent + 4);
            }
        }
        Value::Array(items) => *out += &format!(": [{}]\n", items.iter().map(scalar).collect::<Vec<_>>().join(", ")),
        other => *out += &format!(": {}\n", scalar(other)),
    }
}

fn write_fields(out: &mut String, fields: &Map<String, Value>, indent: usize) {
    let mut fields: Vec<_> = fields.iter().collect();
    fields.sort_by_key(|(key, _)| {
        (LEADING_KEYS.iter().position(|first| first == key).unwrap_or(LEADING_KEYS.len()), *key)
    });
    for (index, (key, value)) in fields.into_iter().enumerate() {
        *out += &" ".repeat(if index == 0 { 0 } else { indent });
        write_entry(out, key, value, indent);
    }
}

/// Quotes text that any version of YAML could read as something else.
fn scalar(value: &Value) -> String {
    let Some(text) = value.as_str() else { return value.to_string() };
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && !text.ends_with(':')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:=/".contains(c));
    let is_keyword = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&&*text.to_lowercase());
    let is_printable = escape(text) == text && !text.contains(['\u{feff}', '\u{fffe}', '\u{ffff}']);
    match () {
        () if is_word && !is_keyword => text.to_owned(),
        () if is_printable && text.contains('"') => format!("'{}'", text.replace('\'', "''")),
        () => {
            let quoted = escape(&value.to_string()).into_owned();
            quoted.replace('\u{feff}', "\\ufeff").replace('\u{fffe}', "\\ufffe").replace('\u{ffff}', "\\uffff")
        }
    }
}
