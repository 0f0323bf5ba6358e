//! Rewinds the consumer group while a promoted topic is being copied back to its source.
//!
//! That copying is a *return*. It covers the records from the *switch offset* on, at which the
//! topic became writable on the target.

use super::PARTITIONS;
use super::applications::{CommittedOffset, commit, committed_offsets, read_log};
use super::pair::ClusterPair;
use crate::simulation::cluster::Violation;

impl ClusterPair<'_> {
    /// Waits until records have returned that the stopped consumer has not read. Then it rewinds
    /// the group to random offsets, at which it must resume on the source.
    pub fn rewind_behind_return(&mut self) -> Result<(), Violation> {
        let client = self.client(self.target, "observer");
        let source = self.client(1 - self.target, "observer");
        let offsets = self.complete("the group's offsets", committed_offsets(&client))?;
        let consumed = self.journal.borrow().consumed[0].len();
        self.complete("records that return past the idle group", async {
            let mut end = 0;
            loop {
                let log = read_log(&source, 0, end).await?;
                if log.len() > consumed {
                    return Ok(());
                }
                end = end.max(log.keys().last().map_or(0, |last| last + 1)) + 1;
            }
        })?;
        for (partition, committed) in (0..PARTITIONS).zip(offsets) {
            let since_switch = committed.offset - self.switch_offset(partition);
            if since_switch <= 0 {
                continue;
            }
            let offset = committed.offset - client.random(0..since_switch as u64) as i64;
            let log = self.complete("the consumed records", read_log(&client, partition, offset))?;
            self.complete("the rewind", commit(&client, partition, CommittedOffset { offset, leader_epoch: -1 }))?;
            self.journal.borrow_mut().consumed[partition as usize].truncate(log.range(..offset).count());
        }
        Ok(())
    }
}
