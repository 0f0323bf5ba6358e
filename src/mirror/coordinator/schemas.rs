//! Delays a *promotion* (the planned move of mirrored topics to this cluster) while `_schemas` is
//! not copied: consumers could not decode the other topics.

use super::MirrorRun;
use super::readiness::nearly_caught_up;
use super::run::Progress;
use crate::sync::hidden_schemas::describe_schemas;
use rookery_protocol::error::ErrorCode;
use rookery_raft::schemas::SCHEMAS_TOPIC;

const CREATION: &str = "the creation of topic _schemas; see its status, or leave it out with --exclude-topics";
const HIDDEN: &str = "topic _schemas, which the source hides; allow the mirror's user Read and DescribeConfigs on it, \
                      or leave it out with --exclude-topics";

/// Whether the mirror selects `_schemas` and has yet to create it. With a local topic of that name,
/// this cluster has its own schemas.
fn is_missing(run: &MirrorRun) -> bool {
    run.ctx.image().topics.id_of(SCHEMAS_TOPIC).is_none() && run.selection.topic(SCHEMAS_TOPIC)
}

/// Passes unless the source may have a `_schemas` that the last poll has not seen.
pub(super) async fn check_source(run: &MirrorRun) -> Result<(), String> {
    if !is_missing(run) || !run.observations.lock().are_schemas_settled {
        return Ok(());
    }
    match describe_schemas(&run.source).await {
        // The topic does not exist: a source returns this code only to a user who may describe it.
        Ok(Some(ErrorCode::UnknownTopicOrPartition)) => Ok(()),
        Ok(Some(ErrorCode::TopicAuthorizationFailed)) => Err(HIDDEN.to_owned()),
        Ok(_) => Err(CREATION.to_owned()),
        Err(error) => Err(format!("the source's topic _schemas ({error}); if the source is lost, use `failover`")),
    }
}

/// Passes if the mirror does not copy that topic. The error completes the phrase "waiting for".
pub(super) fn check_copy(run: &MirrorRun, progress: &Progress) -> Result<(), String> {
    if is_missing(run) && !run.observations.lock().are_schemas_settled {
        return Err(CREATION.to_owned());
    }
    let topics = run.topics(|state| state.is_mirrored());
    let Some(topic) = topics.iter().find(|topic| topic.name == SCHEMAS_TOPIC) else { return Ok(()) };
    let is_copied = topic.partitions().into_iter().all(|(id, _)| {
        // While fetches fail, the lag is that of the last one that succeeded.
        let local = topic.progress(id, progress).filter(|local| local.error.is_none());
        nearly_caught_up(id.partition, local).is_ok()
    });
    if is_copied && topic.mirrored.state.is_fetching() {
        return Ok(());
    }
    Err("the schemas in topic _schemas; see that topic's status, or continue without the missing ones with \
         `rookery mirror failover NAME _schemas`"
        .to_owned())
}
