//! What the files of `rookery apply` declare, and the checks that Rookery's and Strimzi's formats
//! share.

use crate::fields::{Field, boolean, nearest, plain_number, quoted};
use crate::{Place, Problem};
use rookery_api::AclBinding;
use rookery_base::config::{Secret, read_text};
use rookery_client::acls::OPERATIONS;
use rookery_client::quotas::Entity;
use rookery_client::unmatchable;
use rookery_protocol::topics::{is_legal_topic_name, is_reserved};
use rookery_raft::controller::security_control::NAME_BYTES_MAX;
use rookery_raft::image::config_def::{self, ConfigDef, ConfigType, units};
use rookery_raft::record::{ConfigResource, ConfigResourceType, UserGroups};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_security::acl::parse_host;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;
use std::rc::Rc;

/// What an ACL counts against the limit on expanded bytes, beside its names.
const ACL_BYTES: usize = 32;

/// A value with the file and line that declare it.
#[derive(Clone)]
pub(crate) struct Located<T> {
    pub place: Place,
    pub value: T,
}

/// Normalized values by config name.
pub(crate) type Configs = BTreeMap<&'static str, Located<String>>;

#[derive(Clone, Default)]
pub struct Declarations {
    pub(crate) owner: Option<Located<String>>,
    pub(crate) topics: BTreeMap<String, Located<Topic>>,
    /// Topics that the files name, but leave to others.
    pub(crate) unmanaged: BTreeSet<String>,
    /// Topics that only a queue names.
    pub(crate) implied_topics: BTreeSet<String>,
    /// The topic of each queue.
    pub(crate) queues: BTreeMap<String, Located<String>>,
    /// The configs of topics, groups and the cluster.
    pub(crate) configs: BTreeMap<ConfigResource, Configs>,
    pub(crate) users: BTreeMap<String, Located<Option<Password>>>,
    /// Users whose credentials, ACLs, quotas and groups stay as they are.
    pub(crate) paused_users: BTreeSet<String>,
    /// Users that get their password only if they are new.
    pub(crate) kept_passwords: BTreeSet<String>,
    pub(crate) members: BTreeMap<String, Located<UserGroups>>,
    pub(crate) acls: BTreeMap<AclBinding, Place>,
    pub(crate) quotas: BTreeMap<Entity, BTreeMap<&'static str, Located<f64>>>,
    pub(crate) schemas: BTreeMap<String, Located<Schema>>,
    pub(crate) warnings: Vec<String>,
}

/// The ACLs of one item, before they are multiplied out.
pub(crate) struct Grant {
    /// Without a resource name and an operation.
    acl: AclBinding,
    names: Vec<Rc<str>>,
    operations: Vec<String>,
    place: Place,
}

/// `None` is the cluster's default for a new topic, and any value for an existing one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Topic {
    pub partitions: Option<i32>,
    pub replicas: Option<i32>,
}

#[derive(Clone)]
pub(crate) enum Password {
    File(PathBuf),
    Variable(String),
}

#[derive(Clone)]
pub(crate) struct Schema {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub format: &'static str,
    pub text: String,
    pub references: Vec<Reference>,
    pub compatibility: Option<&'static str>,
}

#[derive(Clone)]
pub(crate) struct Reference {
    pub name: String,
    pub subject: String,
    pub version: Option<i32>,
}

impl Password {
    pub fn read(&self) -> Result<Secret, String> {
        let text: Secret = match self {
            Self::File(path) => {
                read_text(path).map_err(|why| format!("cannot read the password in {}: {why}", path.display()))?
            }
            Self::Variable(name) => std::env::var(name).map_err(|_| format!("the variable {name} is not set"))?,
        }
        .into();
        Ok(text.expose().trim_end_matches(['\r', '\n']).into())
    }
}

/// Whether the brokers manage the topic.
pub fn is_internal(topic: &str) -> bool {
    is_reserved(topic) || topic == SCHEMAS_TOPIC
}

/// Topic configs of Kafka 3 that only concern the old record formats.
const OBSOLETE_CONFIGS: [&str; 2] = ["message.format.version", "message.downconversion.enable"];

/// The configs that files may set on this kind of resource.
pub fn definitions(kind: ConfigResourceType) -> Vec<&'static ConfigDef> {
    let all: Vec<_> = match kind {
        ConfigResourceType::Topic => config_def::TOPIC_CONFIGS.iter().collect(),
        ConfigResourceType::Group => config_def::GROUP_CONFIGS.iter().collect(),
        _ => config_def::broker_configs().collect(),
    };
    all.into_iter().filter(|def| is_declarable(def)).collect()
}

fn is_declarable(def: &ConfigDef) -> bool {
    def.is_dynamic && def.kind != ConfigType::Password && !config_def::INTERNAL_GROUP_CONFIGS.contains(&def.name)
}

/// Adds a declaration, unless there is one with this key.
pub(crate) fn declare<K: Ord, T>(
    all: &mut BTreeMap<K, Located<T>>,
    key: K,
    place: &Place,
    value: T,
    what: impl Display,
) -> Result<(), Problem> {
    match all.entry(key) {
        Entry::Occupied(first) => {
            Err(place.problem(format_args!("{what} is already declared at {}; keep only one", first.get().place)))
        }
        Entry::Vacant(entry) => {
            entry.insert(Located { place: place.clone(), value });
            Ok(())
        }
    }
}

pub(crate) fn topic_name(field: Field<'_>) -> Result<&str, Problem> {
    let name = field.name()?;
    let rule = "use up to 249 letters, digits, `.`, `_` and `-`";
    let illegal = || field.problem(format_args!("{} is not a valid topic name: {rule}", quoted(name)));
    is_legal_topic_name(name).then_some(name).ok_or_else(illegal)
}

impl Declarations {
    pub(crate) fn add_topic(
        &mut self,
        name: Field<'_>,
        topic: Topic,
        config: Option<Field<'_>>,
    ) -> Result<(), Problem> {
        let place = name.place();
        let name = topic_name(name)?;
        if is_internal(name) {
            self.warnings.push(format!("{place}: skipped topic {name}, which is internal"));
            return Ok(());
        }
        declare(&mut self.topics, name.to_owned(), place, topic, format_args!("topic {name}"))?;
        self.add_configs(ConfigResource::topic(name), config)
    }

    pub(crate) fn add_configs(&mut self, resource: ConfigResource, config: Option<Field<'_>>) -> Result<(), Problem> {
        let Some(config) = config else { return Ok(()) };
        let configs = self.configs.entry(resource.clone()).or_default();
        for field in config.entries()?.iter() {
            let Some(def) = config_def::definition(resource.kind, field.key) else {
                if resource.kind == ConfigResourceType::Topic && OBSOLETE_CONFIGS.contains(&field.key) {
                    self.warnings.push(format!("{}: skipped {}, which has no effect", field.place(), field.key));
                    continue;
                }
                let hint = nearest(field.key, definitions(resource.kind).into_iter().map(|def| def.name));
                let hint = hint.map(|meant| format!("; did you mean `{meant}`?")).unwrap_or_default();
                return Err(field.place().problem(format_args!("unknown config {}{hint}", quoted(field.key))));
            };
            if !is_declarable(def) {
                return Err(field.problem("files cannot set a secret, an internal config or one that needs a restart"));
            }
            let value = def.normalize(&config_text(def, field)?);
            config_def::validate(&resource, def.name, &value).map_err(|why| field.place().problem(why))?;
            declare(configs, def.name, field.place(), value, def.name)?;
        }
        Ok(())
    }

    pub(crate) fn add_user(&mut self, name: &str, place: &Place, password: Option<Password>) -> Result<(), Problem> {
        declare(&mut self.users, name.to_owned(), place, password, format_args!("user {name}"))
    }

    /// Declaring an ACL twice is harmless.
    pub(crate) fn add_acls(&mut self, Grant { acl, names, operations, place }: Grant) {
        for name in names {
            // Not an error, because a cluster can have such an ACL, and its export must be valid.
            let named = AclBinding { resource_name: name.to_string(), ..acl.clone() };
            let warning = unmatchable::check_acl(&named).err().map(|why| format!("{place}: {why}"));
            if warning.as_ref() != self.warnings.last() {
                self.warnings.extend(warning);
            }
            for operation in &operations {
                let acl = AclBinding { resource_name: name.to_string(), operation: operation.clone(), ..acl.clone() };
                self.acls.entry(acl).or_insert_with(|| place.clone());
            }
        }
    }

    pub(crate) fn add_quota(&mut self, entity: &Entity, name: &'static str, field: Field<'_>) -> Result<(), Problem> {
        let text = plain_number(field.text()?);
        let limit = match name.ends_with("byte_rate") {
            true => units::bytes(text.strip_suffix("/s").unwrap_or(&text)).map(|bytes| bytes as f64),
            false => text.parse().ok(),
        };
        let limit = limit.filter(|limit| limit.is_finite() && *limit > 0.0);
        let limit =
            limit.ok_or_else(|| field.problem(format_args!("expected a positive limit, not {}", quoted(&text))))?;
        declare(self.quotas.entry(entity.clone()).or_default(), name, field.place(), limit, "this quota")
    }
}

impl Grant {
    pub fn new(acl: AclBinding, names: Vec<Rc<str>>, operations: Field<'_>) -> Result<Self, Problem> {
        let place = operations.place();
        if acl.host != "*" && parse_host(&acl.host).is_none() {
            return Err(place.problem(format_args!("the host {} is not `*`, an address or a range", quoted(&acl.host))));
        }
        if acl.principal.len() > NAME_BYTES_MAX || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(place.problem(format_args!("a name in this ACL is longer than {NAME_BYTES_MAX} bytes")));
        }
        let mut ids = BTreeSet::new();
        for operation in operations.items() {
            ids.insert(OPERATIONS.concrete_id(operation.text()?.trim()).map_err(|why| place.problem(why))?);
        }
        if ids.is_empty() {
            return Err(operations.problem("expected at least one operation, such as read"));
        }
        Ok(Self {
            acl,
            names,
            operations: ids.into_iter().map(|id| OPERATIONS.name(id)).collect(),
            place: place.clone(),
        })
    }

    /// The size of its ACLs if each were written out.
    pub fn bytes(&self) -> usize {
        let common = ACL_BYTES + self.acl.principal.len() + self.acl.host.len();
        self.operations.len() * self.names.iter().map(|name| common + name.len()).sum::<usize>()
    }
}

/// Translates YAML's spellings of lists, booleans and numbers into Kafka's.
fn config_text(def: &ConfigDef, field: Field<'_>) -> Result<String, Problem> {
    if def.kind.is_list() && matches!(field.node.value, crate::yaml::Value::List(_)) {
        return Ok(field.items().map(Field::text).collect::<Result<Vec<_>, _>>()?.join(","));
    }
    let text = field.text()?;
    Ok(match def.kind {
        ConfigType::Boolean | ConfigType::Disabled => boolean(text).map_or(text.to_owned(), |flag| flag.to_string()),
        ConfigType::Short(..) | ConfigType::Int(..) | ConfigType::Long(..) => plain_number(text).into_owned(),
        // A tool that rewrites YAML 1.1 turns `off` into `false`.
        ConfigType::OneOf(words) if words.contains(&"off") && boolean(text) == Some(false) => "off".to_owned(),
        _ => text.to_owned(),
    })
}
