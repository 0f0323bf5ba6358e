//! Reads Strimzi's `KafkaTopic` and `KafkaUser`, alone or in the lists that `kubectl get` prints.
//!
//! Only `spec` is checked for unknown keys, because Kubernetes adds to `metadata` and `status`.

use crate::Problem;
use crate::fields::{Field, Fields, nearest, quoted};
use crate::model::{Grant, Located, Password};
use crate::read::Reader;
use crate::resources::topic_size;
use rookery_api::AclBinding;
use rookery_client::quotas::Entity;
use rookery_raft::controller::security_control::{CLUSTER_RESOURCE_NAME, ENTITY_USER, QuotaKind};
use std::path::{Component, Path};

const API_GROUP: &str = "kafka.strimzi.io/";
const KINDS: [&str; 2] = ["KafkaTopic", "KafkaUser"];
const QUOTAS: [(&str, QuotaKind); 4] = [
    ("producerByteRate", QuotaKind::Produce),
    ("consumerByteRate", QuotaKind::Fetch),
    ("requestPercentage", QuotaKind::Request),
    ("controllerMutationRate", QuotaKind::Mutation),
];

pub fn document(reader: &mut Reader, document: Field<'_>) -> Result<(), Problem> {
    let fields = document.entries()?;
    let is_foreign = fields.get("apiVersion").is_some_and(|it| it.text().is_ok_and(|it| !it.starts_with(API_GROUP)));
    if is_foreign && fields.get("kind").is_none() {
        reader.found.warnings.push(format!("{}: skipped a document without a kind", fields.place));
        return Ok(());
    }
    let kind = fields.required("kind")?;
    let name = kind.name()?;
    if name == "List" || name.strip_suffix("List").is_some_and(|item| KINDS.contains(&item)) {
        let items = fields.all().find(|field| field.key == "items");
        reader.each(items.map_or_else(|| fields.required("items"), Ok)?, Reader::document);
        return Ok(());
    }
    if !KINDS.contains(&name) {
        // Skipping a misspelt kind would let `--prune` delete its resource.
        if let Some(meant) = nearest(name, KINDS.into_iter()).filter(|_| !is_foreign) {
            return Err(kind.problem(format_args!("{} is unknown; did you mean `{meant}`?", quoted(name))));
        }
        reader.found.warnings.push(format!("{}: skipped a resource of kind {}", kind.place(), quoted(name)));
        return Ok(());
    }
    let version = fields.required("apiVersion")?;
    if !version.text()?.starts_with(API_GROUP) {
        return Err(version.problem("expected kafka.strimzi.io/v1 or an earlier version"));
    }
    let metadata = fields.required("metadata")?.entries()?;
    if let Some(state) = suspension(metadata, name == "KafkaTopic")? {
        return leave_alone(reader, metadata, fields.get("spec"), name == "KafkaTopic", state);
    }
    document.fields(&["apiVersion", "kind", "metadata", "spec", "status"])?;
    if let Some(label) = metadata.optional("labels", Field::entries)?.and_then(|all| all.get("strimzi.io/cluster")) {
        let cluster = label.text()?;
        let Located { place, value } =
            reader.strimzi_cluster.get_or_insert(Located { place: label.place().clone(), value: cluster.to_owned() });
        if value != cluster {
            return Err(label.problem(format_args!("{place} names another cluster; apply one cluster's resources")));
        }
    }
    let spec = fields.get("spec");
    if name == "KafkaTopic" { topic(reader, metadata, spec) } else { user(reader, metadata, spec) }
}

/// Why Strimzi's operators do not apply the resource's `spec`, if they do not.
fn suspension(metadata: Fields<'_>, is_topic: bool) -> Result<Option<&'static str>, Problem> {
    let annotations = metadata.optional("annotations", Field::entries)?;
    let flag = |key: &str| annotations.and_then(|all| all.get(key)).map(Field::flag).transpose();
    Ok(match () {
        () if metadata.get("deletionTimestamp").is_some() => Some("terminating"),
        () if flag("strimzi.io/pause-reconciliation")? == Some(true) => Some("paused"),
        () if is_topic && flag("strimzi.io/managed")? == Some(false) => Some("not managed"),
        () => None,
    })
}

/// Records a suspended topic or user, so that it is neither changed nor pruned.
fn leave_alone(
    reader: &mut Reader,
    metadata: Fields<'_>,
    spec: Option<Field<'_>>,
    is_topic: bool,
    state: &str,
) -> Result<(), Problem> {
    let topic_name = spec.filter(|_| is_topic).map(Field::entries).transpose()?.and_then(|spec| spec.get("topicName"));
    let named = topic_name.map_or_else(|| metadata.required("name"), Ok)?;
    let name = named.name()?;
    let found = &mut reader.found;
    if is_topic {
        found.unmanaged.insert(name.to_owned());
    } else {
        // The `spec` need not show how the user logs in now.
        found.paused_users.extend([name.to_owned(), format!("CN={name}")]);
    }
    let kind = if is_topic { "topic" } else { "user" };
    found.warnings.push(format!("{}: skipped {kind} {name}, which is {state}", named.place()));
    Ok(())
}

fn topic(reader: &mut Reader, metadata: Fields<'_>, spec: Option<Field<'_>>) -> Result<(), Problem> {
    let spec = spec.map(|spec| spec.fields(&["topicName", "partitions", "replicas", "config"])).transpose()?;
    let name = spec.and_then(|spec| spec.get("topicName")).map_or_else(|| metadata.required("name"), Ok)?;
    let size = spec.map(topic_size).transpose()?.unwrap_or_default();
    reader.found.add_topic(name, size, spec.and_then(|spec| spec.get("config")))
}

fn user(reader: &mut Reader, metadata: Fields<'_>, spec: Option<Field<'_>>) -> Result<(), Problem> {
    let named = metadata.required("name")?;
    let mut name = named.name()?.to_owned();
    let Some(spec) = spec else { return Ok(()) };
    let spec = spec.fields(&["authentication", "authorization", "quotas", "template"])?;
    if let Some(login) = spec.get("authentication") {
        let login = login.fields(&["type", "password", "validityDays", "renewalDays"])?;
        if login.required("type")?.word(&["scram-sha-512", "tls", "tls-external"])? == "scram-sha-512" {
            let password = password(reader, named, login.get("password"))?;
            reader.found.add_user(&name, named.place(), password)?;
        } else {
            name = format!("CN={name}");
        }
    }
    if let Some(authorization) = spec.get("authorization") {
        let authorization = authorization.fields(&["type", "acls"])?;
        authorization.required("type")?.word(&["simple"])?;
        for item in authorization.get("acls").into_iter().flat_map(Field::items) {
            reader.attempt(|reader| acl(reader, &name, item));
        }
    }
    if let Some(quotas) = spec.optional("quotas", |quotas| quotas.fields(&QUOTAS.map(|(key, _)| key)))? {
        let entity = Entity::from([(ENTITY_USER.to_owned(), Some(name))]);
        for (key, kind) in QUOTAS {
            quotas.optional(key, |limit| reader.found.add_quota(&entity, kind.key(), limit))?;
        }
    }
    Ok(())
}

/// The file with a user's password. Without a reference, Strimzi generates a secret that has the
/// user's name and the key `password`.
fn password(reader: &Reader, user: Field<'_>, reference: Option<Field<'_>>) -> Result<Option<Password>, Problem> {
    let [secret, key] = match reference {
        Some(reference) => {
            let source = reference.fields(&["valueFrom"])?.required("valueFrom")?.fields(&["secretKeyRef"])?;
            let source = source.required("secretKeyRef")?.fields(&["name", "key", "optional"])?;
            [source.required("name")?.name()?, source.required("key")?.name()?]
        }
        None => [user.name()?, "password"],
    };
    let path = Path::new(secret).join(key);
    if !path.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(reference.unwrap_or(user).problem("the name and the key of a secret cannot be paths"));
    }
    Ok(reader.secrets.as_ref().map(|directory| Password::File(directory.join(path))))
}

fn acl(reader: &mut Reader, user: &str, item: Field<'_>) -> Result<(), Problem> {
    let fields = item.fields(&["resource", "operations", "operation", "host", "type"])?;
    let resource = fields.required("resource")?.fields(&["type", "name", "patternType"])?;
    let kind = resource.required("type")?.word(&["topic", "group", "cluster", "transactionalId"])?;
    let is_prefix = resource.optional("patternType", |field| field.word(&["literal", "prefix"]))? == Some("prefix");
    let permission = fields.optional("type", |field| field.word(&["allow", "deny"]))?.unwrap_or("allow");
    let acl = AclBinding {
        resource_type: if kind == "transactionalId" {
            "TRANSACTIONAL_ID".to_owned()
        } else {
            kind.to_ascii_uppercase()
        },
        resource_name: String::new(),
        pattern_type: if is_prefix && kind != "cluster" { "PREFIXED" } else { "LITERAL" }.to_owned(),
        principal: format!("User:{user}"),
        host: fields.optional("host", Field::name)?.unwrap_or("*").to_owned(),
        operation: String::new(),
        permission: permission.to_ascii_uppercase(),
    };
    let name =
        if kind == "cluster" { CLUSTER_RESOURCE_NAME.into() } else { resource.required("name")?.shared_name()? };
    reader.add_grant(Grant::new(acl, vec![name], fields.one_of(&["operations", "operation"])?)?, fields.place)
}
