//! Holds a promotion while `_schemas` is not copied: consumers could not decode the other topics.

use super::MirrorRun;
use super::readiness::nearly_caught_up;
use super::run::Progress;
use rookery_raft::schemas::SCHEMAS_TOPIC;

/// Passes if the mirror does not copy that topic. The error completes the phrase "waiting for".
pub(super) fn check_copy(run: &MirrorRun, progress: &Progress) -> Result<(), String> {
    // With a local topic of that name, this cluster has its own schemas.
    let is_missing = run.ctx.image().topics.id_of(SCHEMAS_TOPIC).is_none();
    if is_missing && run.selection.topic(SCHEMAS_TOPIC) && !run.observations.lock().are_schemas_settled {
        return Err("the creation of topic _schemas; see its status, or leave it out with --exclude-topics".to_owned());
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
