//! The objects that readers found missing or damaged, for the node's health report.
//!
//! There is one problem per object: the first. It ends when the failed read succeeds, when its
//! offsets are downloaded from any object, or when the partition's pointer (the metadata's
//! reference to its uploaded log) no longer needs it.

use super::{RemoteLog, RemoteLogs};
use crate::RemoteError;
use parking_lot::Mutex;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use std::ops::Range;

const PROBLEMS_MAX: usize = 100;

/// A missing or damaged object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectProblem {
    pub partition: TopicIdPartition,
    pub object: ObjectId,
    /// Offsets that could not be read. For a checkpoint, the empty range at its offset.
    pub offsets: Range<i64>,
    pub error: RemoteError,
    is_manifest: bool,
}

impl ObjectProblem {
    fn affects(&self, pointer: &RemotePointer) -> bool {
        if self.is_manifest {
            return self.object == pointer.manifest;
        }
        self.offsets.end > pointer.log_start && (!self.offsets.is_empty() || self.offsets.end == pointer.end)
    }
}

#[derive(Default)]
pub(super) struct Problems(Mutex<Vec<ObjectProblem>>);

impl Problems {
    /// Records the outcome of a read. An unreachable bucket says nothing about the object.
    pub fn record(&self, log: &RemoteLog, object: ObjectId, offsets: Range<i64>, error: Option<&RemoteError>) {
        let partition = log.partition;
        let mut problems = self.0.lock();
        let known = problems.iter().position(|problem| problem.partition == partition && problem.object == object);
        match (known, error) {
            (Some(known), None) if problems[known].offsets == offsets => {
                problems.remove(known);
            }
            (None, Some(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })))
                if problems.len() < PROBLEMS_MAX =>
            {
                tracing::warn!(%partition, %error, "cannot read an object in the bucket");
                let is_manifest = object == log.pointer.manifest;
                problems.push(ObjectProblem { partition, object, offsets, error: error.clone(), is_manifest });
            }
            _ => {}
        }
    }

    /// Records that `read` was downloaded and verified.
    pub fn clear(&self, partition: TopicIdPartition, read: &Range<i64>) {
        let overlaps = |offsets: &Range<i64>| offsets.start.max(read.start) < offsets.end.min(read.end);
        self.0.lock().retain(|problem| problem.partition != partition || !overlaps(&problem.offsets));
    }
}

impl RemoteLogs {
    /// Up to 100 objects that this node found missing or damaged, oldest first.
    pub fn problems(&self) -> Vec<ObjectProblem> {
        self.0.problems.0.lock().clone()
    }

    /// Forgets the problems that do not affect the current pointers.
    pub fn retain_problems(&self, pointer_of: impl Fn(TopicIdPartition) -> Option<RemotePointer>) {
        let mut problems = self.0.problems.0.lock();
        problems.retain(|problem| pointer_of(problem.partition).is_some_and(|pointer| problem.affects(&pointer)));
    }
}
