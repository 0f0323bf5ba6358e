//! Applies the reports of the leaders of mirrored partitions: the source cluster's leader epochs,
//! an error that stops the copying, or a fully committed log, which may then become writable.
//!
//! A topic is `Switching` while it changes from copying to writable. Each leader then *seals* its
//! partition by reporting that the whole log is committed, and the last report completes the
//! switch.

use super::edit::TopicEdit;
use super::invalid;
use crate::controller::cluster_control::ClusterControl;
use crate::controller::mirror_control::command::{LeaderEvent, LeaderReport, Refusals};
use crate::controller::{Batch, ControllerError};
use crate::ids::{NodeId, TopicId};
use crate::record::Cause;
use crate::record::mirror::{MirrorHistory, TopicState};
use std::collections::BTreeMap;

pub(super) fn apply(cluster: &ClusterControl, batch: &mut Batch, broker: NodeId, reports: &[LeaderReport]) -> Refusals {
    let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (index, report) in reports.iter().enumerate() {
        by_topic.entry(report.partition.topic_id).or_default().push(index);
    }
    let mut refusals = BTreeMap::new();
    for (id, indices) in by_topic {
        // Read the image again: topics that are promoted together are also cancelled together, so
        // an earlier topic's report may have changed this one.
        let image = batch.image().clone();
        let pushed = TopicEdit::of(&image, id).and_then(|mut edit| {
            for &index in &indices {
                if let Err(error) = apply_report(&mut edit, broker, &reports[index]) {
                    refusals.insert(index, error.to_string());
                }
            }
            if let TopicState::Switching(kind) = edit.mirrored.state
                && !edit.topic.iter().any(|(partition, _)| is_open(&edit, partition))
            {
                edit.mirrored.state = TopicState::Switched(kind);
            }
            edit.push(cluster, batch, Cause::MirrorLeader)
        });
        if let Err(error) = pushed {
            refusals.extend(indices.into_iter().map(|index| (index, error.to_string())));
        }
    }
    refusals.into_iter().collect()
}

/// Whether the partition's range of mirrored leader epochs has not ended yet.
fn is_open(edit: &TopicEdit<'_>, partition: i32) -> bool {
    edit.history(partition).is_some_and(MirrorHistory::is_open)
}

fn apply_report(edit: &mut TopicEdit<'_>, broker: NodeId, report: &LeaderReport) -> Result<(), ControllerError> {
    let topic = edit.topic;
    let partition = report.partition.partition;
    let registration = topic.partition(partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
    if !registration.has_leader() || registration.leader != broker || registration.leader_epoch != report.leader_epoch {
        return Err(ControllerError::FencedLeaderEpoch);
    }
    edit.check_revision(report.revision)?;
    let is_fetching = edit.mirrored.state.is_fetching();
    let is_switching = matches!(edit.mirrored.state, TopicState::Switching(_)) && is_open(edit, partition);
    match report.event {
        LeaderEvent::SourceEpochs(ref epochs) if is_fetching => {
            edit.history_mut(partition).add_source_epochs(epochs).map_err(invalid)?;
        }
        LeaderEvent::SourceLeaderEpoch { epoch, log_end } if is_fetching => {
            edit.reserve_epochs(partition, registration, epoch, log_end);
        }
        LeaderEvent::Stop { cause, ref message } if is_fetching || edit.mirrored.state == TopicState::Resyncing => {
            edit.mirrored.stop(cause, message);
        }
        LeaderEvent::Sealed { log_end, source_end, open_transactions } if is_switching && log_end >= 0 => {
            let end = (open_transactions == 0).then(|| edit.start_epoch(partition, registration));
            let history = edit.history_mut(partition);
            history.seal(log_end, source_end, open_transactions);
            if let Some(range) = history.mirrored_epochs.last_mut() {
                range.end = end;
            }
        }
        _ => return Err(edit.refusal("the report does not apply")),
    }
    Ok(())
}
