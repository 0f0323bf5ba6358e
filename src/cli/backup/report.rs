//! The report of `rookery restore --from URL`: what the chosen restore point (a backup of the
//! cluster in the tiered storage bucket) contains, and what is missing or damaged.

use super::damage::DamagedPartition;
use crate::confirm::abridged;
use crate::output::{counted, row, table};
use crate::tiering::time_and_age;
use anyhow::{Result, ensure};
use indicatif::BinaryBytes;
use rookery_raft::ids::NodeId;
use rookery_remote::plan::{RestorePlan, plan};
use rookery_remote::point::{PointName, RestorePoint};
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Serialize)]
pub struct RestoreReport {
    point: String,
    source_cluster_id: String,
    /// The brokers that get the replicas.
    pub brokers: BTreeSet<NodeId>,
    #[serde(flatten)]
    plan: RestorePlan,
    pub damaged: Vec<DamagedPartition>,
}

impl RestoreReport {
    pub fn new(
        name: &PointName,
        point: &RestorePoint,
        brokers: BTreeSet<NodeId>,
        damaged: Vec<DamagedPartition>,
    ) -> Self {
        let source_cluster_id = name.cluster_id.to_string();
        Self { point: name.to_string(), source_cluster_id, brokers, plan: plan(point), damaged }
    }

    pub fn expect_intact(&self) -> Result<()> {
        ensure!(
            self.damaged.is_empty(),
            "{} cannot be read in full: put the objects back, choose an earlier point with --at, or accept the loss \
             with --allow-damage",
            counted(self.damaged.len(), "partition")
        );
        Ok(())
    }

    /// Each partition, then the summary.
    pub fn describe(&self) -> String {
        let mut table = table(["topic", "partition", "start", "end", "size", ""]);
        for topic in &self.plan.topics {
            for it in &topic.partitions {
                let note = if it.incomplete { "incomplete" } else { "" };
                table.add_row(row(&[
                    &topic.name,
                    &it.partition,
                    &it.log_start,
                    &it.end,
                    &BinaryBytes(it.bytes),
                    &note,
                ]));
            }
        }
        format!("{table}\n\n{}", self.summary().join("\n"))
    }

    pub fn summary(&self) -> Vec<String> {
        let plan = &self.plan;
        let partitions = || plan.topics.iter().flat_map(|topic| &topic.partitions);
        let counts = [
            counted(plan.topics.len(), "tiered topic"),
            counted(partitions().count(), "partition"),
            BinaryBytes(partitions().map(|partition| partition.bytes).sum()).to_string(),
            counted(plan.group_offsets, "group offset"),
            counted(plan.queue_partitions, "queue partition"),
            counted(plan.users, "user"),
            counted(plan.acls, "ACL"),
            counted(self.brokers.len(), "broker"),
        ];
        let mut lines = vec![
            format!("restore point of cluster {} at {}", self.source_cluster_id, time_and_age(plan.time_ms)),
            counts.join(", "),
        ];
        if !plan.untiered_topics.is_empty() {
            let topics = abridged(plan.untiered_topics.iter().cloned()).join(", ");
            lines.push(format!("not tiered, and so restored empty: {topics}"));
        }
        if plan.incomplete_partitions > 0 {
            let partitions = counted(plan.incomplete_partitions, "partition");
            lines.push(format!("incomplete: the uploads of {partitions} had not reached that time"));
        }
        if !plan.stale_coordinators.is_empty() {
            let partitions = counted(plan.stale_coordinators.len(), "partition");
            lines.push(format!("the groups in {partitions} of __consumer_offsets have older offsets, or none"));
        }
        lines.extend(abridged(self.damaged.iter().map(DamagedPartition::describe)));
        lines
    }
}
