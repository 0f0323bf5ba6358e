//! Applies the leader's new log start offsets to a group of partitions, while the stream continues
//! to fetch.

use super::{LeaderLogStart, Stream};
use crate::error::ReplicaError;
use crate::partition::log_starts::advance_in_groups;
use rookery_base::stalls::{Kind, Work};
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::{self as storage, StorageError};

pub(super) fn work(id: TopicIdPartition) -> Work {
    Work::new(Kind::Storage, "advance the log start of").on(id)
}

impl Stream {
    /// Completes when the group is on disk, and the fetcher has the results.
    pub(super) async fn advance_log_starts(&self, group: Vec<LeaderLogStart>) {
        let replicas = self.context.replicas.clone();
        let queue_writes = move || {
            advance_in_groups(
                group,
                |start| Some(replicas.replica(start.id)?.log().read_for_log_start(start.offset)),
                |start, reads| {
                    let partition = replicas.replica(start.id).ok_or(ReplicaError::NotLeaderOrFollower);
                    (
                        start,
                        partition.and_then(|replica| replica.follow_log_start(start.leader_epoch, start.offset, reads)),
                    )
                },
            )
        };
        for (start, write) in
            storage::blocking(|| storage::in_background(false, queue_writes)).await.unwrap_or_default()
        {
            let result = match write {
                Ok(written) => written.await.unwrap_or(Err(StorageError::Deleted)).map_err(ReplicaError::from),
                Err(error) => Err(error),
            };
            self.report_log_start(start, result);
        }
    }

    fn report_log_start(&self, start: LeaderLogStart, result: Result<(), ReplicaError>) {
        let now = self.context.clock.now();
        let partition = self.context.replicas.replica(start.id);
        let error = match (result, &partition) {
            (Ok(()), Some(partition)) => {
                self.stalls().clear(work(start.id));
                let log_start = partition.log().written_log_start();
                return self.fetcher.lock().log_start_applied(start, log_start, now);
            }
            (Ok(()), None) => ReplicaError::NotLeaderOrFollower,
            (Err(error), _) => error,
        };
        let failing_for = self.fetcher.lock().log_start_failed(start, now);
        let Some(failing_for) = failing_for.filter(|_| error != ReplicaError::NotLeaderOrFollower) else { return };
        self.stalls().failed(work(start.id), &error);
        if partition.is_some_and(|partition| partition.fail_if_unreadable(&error, failing_for)) {
            // An offline log must not report a position.
            self.fetcher.lock().stop(start.id);
        } else if failing_for.is_zero() {
            tracing::warn!(partition = %start.id, %error, "failed to advance the log start; retrying");
        }
    }
}
