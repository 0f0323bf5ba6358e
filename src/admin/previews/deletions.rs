//! Previews the deletion of a topic, or of its oldest records.

use super::extent::{self, Cutoff};
use super::words::counted;
use crate::{Api, Caller, Problem, named};
use rookery_api::{ChangePreview, ProposedOffset};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC, is_internal};
use rookery_raft::controller::check_deletable;
use rookery_raft::controller::topic_rules::is_protected;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation::{Delete, Describe};
use rookery_replica::ReplicaError;
use rookery_security::acl::Action;
use std::collections::BTreeMap;

const UNKNOWN_AMOUNT: &str = "an unknown number of records";

pub async fn of_topic(api: &Api, caller: &Caller, name: &str, brief: bool) -> Result<ChangePreview, Problem> {
    caller.authorize(Action::topic(Describe, name))?;
    let image = caller.image();
    let topic = named::topic(&image, name)?;
    let mut preview = ChangePreview::default();
    if caller.may(Action::topic(Delete, name)) || caller.may(Action::cluster(Delete)) {
        preview.obstacles.extend(check_deletable(&image, topic).err().map(|error| error.to_string()));
        preview.is_protected = is_protected(&image, name);
    } else {
        preview.obstacles.push(lacks_delete(caller, name));
    }
    let affected: BTreeMap<_, _> = extent::whole(topic, Cutoff::Before(i64::MAX)).collect();
    if !brief {
        extent::measure(api, caller, &affected, &mut preview).await?;
    }
    let records = match preview.records {
        Some(count) => counted(count, "record"),
        None if brief => "all records".to_owned(),
        None => UNKNOWN_AMOUNT.to_owned(),
    };
    let loss = format!("deleting topic {name} removes {records} in {}", counted(affected.len(), "partition"));
    let consequence = match name {
        GROUP_METADATA_TOPIC => {
            "every consumer group loses all its committed offsets, and skips or rereads records according to \
             auto.offset.reset"
        }
        TRANSACTION_STATE_TOPIC => "every open transaction hangs, and transactional producers fail",
        _ => "the brokers lose the state that they store in it",
    };
    preview.losses = match is_internal(name) {
        true => vec![loss, format!("{name} is an internal topic: {consequence}")],
        false => vec![format!("{loss}, its configs and every group's offsets for it")],
    };
    Ok(preview)
}

pub async fn of_records(
    api: &Api,
    caller: &Caller,
    name: &str,
    offsets: &[ProposedOffset],
) -> Result<ChangePreview, Problem> {
    caller.authorize(Action::topic(Describe, name))?;
    let image = caller.image();
    let topic = named::topic(&image, name)?;
    let mut affected = BTreeMap::new();
    for &ProposedOffset { partition, offset } in offsets {
        named::partition(topic, partition)?;
        let cutoff = Cutoff::Before(named::in_range("offset", offset, 0..=i64::MAX)?);
        affected.insert(TopicPartition { topic: topic.name.clone(), partition }, cutoff);
    }
    if affected.is_empty() {
        return Err(Problem::bad_request("offsets: expected at least one partition"));
    }
    let mut preview = ChangePreview::default();
    if !caller.may(Action::topic(Delete, name)) {
        preview.obstacles.push(lacks_delete(caller, name));
    } else if image.is_only_compacted(name) {
        preview.obstacles.push(ReplicaError::OnlyCompacted.to_string());
    }
    extent::measure(api, caller, &affected, &mut preview).await?;
    let records = match preview.records {
        Some(0) => return Ok(preview),
        Some(count) => format!("up to {}", counted(count, "record")),
        None => UNKNOWN_AMOUNT.to_owned(),
    };
    preview.losses.push(format!("this permanently deletes {records} of topic {name}"));
    Ok(preview)
}

fn lacks_delete(caller: &Caller, topic: &str) -> String {
    format!("{} lacks Delete on topic `{topic}`", caller.identity().principal)
}
