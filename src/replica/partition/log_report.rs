//! What a replica without a leader reports to the controller, which compares the logs to elect one.

use super::{Partition, Role};
use rookery_raft::controller::log_election::{LogReport, LogSummary};
use rookery_raft::ids::{LeaderEpoch, NodeId};

impl Partition {
    /// Describes this replica's log. `None` unless the applied metadata says that the partition has
    /// no leader.
    pub fn log_report(&self) -> Option<LogReport> {
        let role = self.role.read();
        if role.leader != NodeId::NONE || role.leader_epoch == LeaderEpoch::NONE {
            return None;
        }
        let log = (role.role != Role::Offline).then(|| {
            let outline = role.log.outline();
            let epochs = outline.epochs.iter().map(|entry| (entry.epoch, entry.start_offset));
            let high_watermark = outline.high_watermark.max(self.high_watermark());
            LogSummary::new(outline.log_start..outline.synced_end, high_watermark, epochs)
                .compacted_below(role.log.compaction_state().basis_offset)
        });
        let mut report = LogReport::new(self.id, role.partition_epoch, log);
        report.has_been_in_isr = role.has_been_in_isr;
        Some(report)
    }

    /// Whether this replica has been in the ISR since its store was opened.
    pub fn has_been_in_isr(&self) -> bool {
        self.role.read().has_been_in_isr
    }
}
