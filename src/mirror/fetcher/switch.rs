//! The leader's part in making a mirrored partition writable (the state `Switching`): commit the
//! log, report its end, abort the open transactions, and report again. It needs no source, and a
//! new leader can start over at any point.

use super::LeaderPartition;
use super::pacing::{BACKOFF, committed};
use super::reporter::Reporter;
use rookery_raft::mirror::{LeaderEvent, WriteMode};

pub(super) async fn run(leader_partition: LeaderPartition, reporter: Reporter) {
    leader_partition.tracker.lock().error = None;
    let mut backoff = BACKOFF;
    while let Err(why) = seal(&leader_partition, &reporter).await {
        leader_partition.tracker.lock().error = Some(why);
        backoff.wait().await;
    }
}

/// *Seals* the log: reports its final end to the controller, until no transaction is open.
async fn seal(leader_partition: &LeaderPartition, reporter: &Reporter) -> Result<(), String> {
    let mut backoff = BACKOFF;
    loop {
        // The log end is final only once the replica has applied the write mode.
        let position = leader_partition
            .replica
            .mirror_position()
            .filter(|position| position.leader_epoch == leader_partition.leader_epoch);
        let Some(position) = position.filter(|position| position.write_mode == WriteMode::Switching) else {
            backoff.wait().await;
            continue;
        };
        if position.high_watermark < position.log_end {
            // A log that has restarted empty is replicated without a change of the watched offset.
            if position.log_start == position.log_end {
                backoff.wait().await;
            }
            committed(leader_partition.replica.clone(), leader_partition.leader_epoch, position.log_end).await?;
            continue;
        }
        let source_end = leader_partition.tracker.lock().source_end;
        let open_transactions = position.open_transactions;
        reporter
            .report(leader_partition.report(LeaderEvent::Sealed {
                log_end: position.log_end,
                source_end,
                open_transactions,
            }))
            .await?;
        if open_transactions == 0 {
            return Ok(());
        }
        let aborted = leader_partition.replica.abort_mirrored_transactions(leader_partition.leader_epoch);
        aborted.map_err(|error| format!("cannot abort the open transactions: {error}"))?;
    }
}
