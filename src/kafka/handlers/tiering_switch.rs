//! Refuses to switch a topic's tiering off while a replica lacks records of its local retention.
//!
//! Only the brokers know their logs, so the controller cannot check this. The HTTP API and the
//! commands change configs through these handlers too.
//!
//! Switching tiering off deletes the topic's records in the bucket, so only the local ones remain.

use super::Handlers;
use super::config_changes::Refusal;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::{ConfigChange, ConfigOp};
use rookery_raft::image::config_def::normalize;
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use rookery_raft::tiering::REMOTE_STORAGE_ENABLE;
use std::collections::BTreeMap;

const LOCAL_BYTES: &str = "local.retention.bytes";

/// The changes of one resource, in the form of either API.
pub trait ConfigEdit {
    /// The value that a config has afterwards, unless it is a list.
    fn value_after<'a>(&'a self, name: &str, present: Option<&'a str>) -> Option<&'a str>;
}

impl ConfigEdit for BTreeMap<String, String> {
    fn value_after<'a>(&'a self, name: &str, _: Option<&'a str>) -> Option<&'a str> {
        self.get(name).map(String::as_str)
    }
}

impl ConfigEdit for Vec<ConfigChange> {
    fn value_after<'a>(&'a self, name: &str, present: Option<&'a str>) -> Option<&'a str> {
        match self.iter().find(|change| change.name == name).map(|change| &change.op) {
            Some(ConfigOp::Set(value)) => Some(value.as_str()),
            Some(ConfigOp::Delete) => None,
            _ => present,
        }
    }
}

pub async fn check(handlers: &Handlers, resource: &ConfigResource, edit: &impl ConfigEdit) -> Result<(), Refusal> {
    let image = handlers.broker.image();
    let topic = image.topics.id_of(&resource.name).filter(|_| resource.kind == ConfigResourceType::Topic);
    let Some(topic) = topic.filter(|id| image.is_tiered(*id)) else { return Ok(()) };
    let before = |name: &'static str| image.configs.topic(&resource.name, name);
    let after =
        |name: &'static str| edit.value_after(name, before(name)).map(|value| normalize(resource.kind, name, value));
    let is_on = |name: &'static str| after(name).as_deref() == Some("true");
    // Without `remote.log.delete.on.disable`, the controller refuses the switch itself.
    let switches_off = before(REMOTE_STORAGE_ENABLE) == Some("true")
        && !is_on(REMOTE_STORAGE_ENABLE)
        && is_on("remote.log.delete.on.disable");
    if !switches_off || after(LOCAL_BYTES).as_deref() == Some("0") {
        return Ok(());
    }
    // No replica has applied a retention limit that this same request changes.
    let counts_all = [LOCAL_BYTES, "local.retention.ms"].into_iter().any(|name| after(name).as_deref() != before(name));
    // The switch is safe if every replica reports that it has all records within local retention.
    // The operator has accepted the loss of the rest with `remote.log.delete.on.disable`.
    let Some(loss) = rookery_tiering::switch_off_loss(handlers.tiering.as_ref(), &image, topic, counts_all).await
    else {
        return Ok(());
    };
    let remedy = if counts_all {
        "Change local retention in an earlier request"
    } else if image.cluster.history().is_recovering() {
        "Finish the recovery, and retry once the replicas have filled in their local retention"
    } else {
        "Retry once the replicas have filled in their local retention"
    };
    let why =
        format!("Switching tiering off would delete {loss}. {remedy}, or add `{LOCAL_BYTES}=0` to accept the loss.");
    Err((ErrorCode::InvalidConfig, why))
}
