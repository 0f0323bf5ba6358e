//! Faults between the nodes and the bucket. They begin with a run's workload or its first other
//! fault, and end when the cluster is healed.

use crate::simulation::cluster::World;
use rand::RngExt;
use rookery_raft::ids::NodeId;
use rookery_remote::Bucket;
use rookery_remote::testing::FaultyBucket;
use std::collections::BTreeMap;
use std::time::Duration;

const FAST: Duration = Duration::from_millis(10);
pub(super) const SLOW: Duration = Duration::from_millis(300);

pub(in crate::simulation::cluster) struct BucketFaults {
    /// The same objects, with separate faults for each node.
    views: BTreeMap<NodeId, FaultyBucket>,
    /// When the next fault replaces the present one.
    next: Option<u64>,
}

impl BucketFaults {
    pub fn new(views: BTreeMap<NodeId, FaultyBucket>) -> Self {
        views.values().for_each(repair);
        Self { views, next: None }
    }

    /// The handle for a new process.
    pub fn connect(&self, node: NodeId) -> Bucket {
        self.views[&node].bucket()
    }

    pub fn begin(&mut self) {
        self.next.get_or_insert(0);
    }

    pub fn end(&mut self) {
        self.next = None;
        self.views.values().for_each(repair);
    }
}

fn repair(view: &FaultyBucket) {
    view.set_down(false);
    view.set_loss(0.0);
    view.set_latency(FAST);
    view.freeze_after(None);
}

impl World {
    pub(super) fn bucket_of(&self, at: usize) -> &FaultyBucket {
        &self.tiered.as_ref().expect("the run has a bucket").faults.views[&self.machines[at].id]
    }

    pub(super) fn inject_bucket_faults(&mut self) {
        for at in 0..self.machines.len() {
            if self.bucket_of(at).take_frozen() {
                self.seen.add("crashes_at_requests");
                let down_for = self.rng.random_range(10..400);
                self.crash(at, down_for);
            }
        }
        if self.tiered_mut().faults.next.is_none_or(|next| self.now < next) {
            return;
        }
        let until = self.now + self.rng.random_range(200..1_200);
        self.tiered_mut().faults.end();
        self.tiered_mut().faults.next = Some(until);
        let one = self.rng.random_range(0..self.machines.len());
        let victims = if self.chance(50) { one..one + 1 } else { 0..self.machines.len() };
        let kind = self.rng.random_range(0..6);
        self.network.trace.note(|| format!("{} bucket fault {kind} at {victims:?} until {until}", self.now));
        match kind {
            0 => {
                self.seen.add("bucket_outages");
                victims.for_each(|at| self.bucket_of(at).set_down(true));
            }
            1 => {
                self.seen.add("lossy_buckets");
                let loss = self.rng.random_range(0.2..1.0);
                victims.for_each(|at| self.bucket_of(at).set_loss(loss));
            }
            2 => victims.for_each(|at| self.bucket_of(at).set_latency(SLOW)),
            3 => self.delete_uploaded_records(),
            _ => self.crash_at_request(one),
        }
    }

    /// Kills the machine just before or after the bucket applies one of its next requests.
    pub(super) fn crash_at_request(&mut self, at: usize) {
        let messages = self.rng.random_range(0..30);
        self.bucket_of(at).freeze_after(Some(messages));
    }
}
