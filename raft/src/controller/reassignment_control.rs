//! Decides an operator's AlterPartitionReassignments. It overrides the automatic reassignments: the
//! balancer's, and those that raise a topic's replication factor as brokers join.

use super::balancer_control::overrides;
use super::capped_topics::end_growth;
use super::internal_growth::suspension_change;
use super::partition_control::PartitionControl;
use super::reassignment::REASSIGNMENTS_MAX;
use super::{
    AlterPartitionReassignmentsRequest, Batch, ControllerError, ControllerResponse, ControllerResult,
    PartitionReassignment,
};
use crate::record::{Cause, MetadataRecord};
use std::collections::BTreeSet;

impl PartitionControl<'_> {
    pub(super) fn reassign(&self, batch: &mut Batch, request: &AlterPartitionReassignmentsRequest) -> ControllerResult {
        let image = batch.image().clone();
        let (mut seen, mut changes) = (BTreeSet::new(), Vec::new());
        let mut reassign = |requested: &PartitionReassignment| {
            if !seen.insert(requested.partition.clone()) {
                return Err(ControllerError::InvalidRequest(format!("{} is named twice.", requested.partition)));
            }
            if changes.len() >= REASSIGNMENTS_MAX {
                let why = format!("a request can reassign at most {REASSIGNMENTS_MAX} partitions");
                return Err(ControllerError::NotReady(why));
            }
            let change = self.reassign_one(&image, requested, request.allow_replication_factor_change)?;
            changes.extend(change.map(MetadataRecord::PartitionChange));
            Ok(())
        };
        let results: Vec<_> = request.partitions.iter().map(&mut reassign).collect();
        // An operator's reassignment can suspend or resume the growth of an internal topic, end
        // that of a topic whose default factor was capped, and take a partition from the balancer.
        let accepted = request.partitions.iter().zip(&results).filter(|(_, result)| result.is_ok());
        let claimed = image.schema_registry().map(|_| crate::image::schemas::SCHEMAS_TOPIC);
        for topic in crate::image::COORDINATOR_TOPICS.into_iter().chain(claimed) {
            changes.extend(suspension_change(&image, topic, accepted.clone().map(|(reassignment, _)| reassignment)));
        }
        changes.extend(end_growth(&image, accepted.clone().map(|(reassignment, _)| reassignment)));
        changes.extend(overrides(&image, accepted.map(|(reassignment, _)| reassignment)));
        batch.push(Cause::ReassignmentRequested, changes)?;
        Ok(ControllerResponse::AlterPartitionReassignments(results))
    }
}
