//! The `unclean` invariant: an unclean election loses no record that the new leader has on disk.

use super::acked_durable::value_at;
use super::{AckedDurable, OneValue, PartitionInvariants, Record, Violation};
use rookery_raft::ids::{LeaderEpoch, NodeId};

/// The histories of a partition. An unclean election ends one history and starts the next.
///
/// Whatever the new leader has on disk when it takes over carries into the new history, where the
/// usual invariants apply to it. Other committed records may be lost, as may records that leaders
/// of old epochs commit before they learn of the election. Each history is still consistent in
/// itself: no offset has two values.
#[derive(Default)]
pub struct Histories {
    /// The first leader epoch of the current history.
    since: LeaderEpoch,
    /// The earlier histories, each with its first leader epoch.
    earlier: Vec<(LeaderEpoch, OneValue)>,
    /// Records from before the election. Those that the new leader holds carry over.
    carry_over: Option<(AckedDurable, OneValue)>,
}

impl PartitionInvariants {
    /// Starts a new history at `epoch`, which began with an unclean election.
    pub fn elected_uncleanly(&mut self, epoch: LeaderEpoch) {
        if epoch <= self.histories.since {
            return;
        }
        let (acked, committed) = (std::mem::take(&mut self.acked), std::mem::take(&mut self.committed));
        self.histories.earlier.push((self.histories.since, committed.clone()));
        self.histories.since = epoch;
        self.histories.carry_over.get_or_insert((acked, committed));
    }

    /// Whether there was an unclean election.
    pub fn had_unclean_elections(&self) -> bool {
        !self.histories.earlier.is_empty()
    }

    /// Records that `node` leads in `epoch`. After an unclean election, the records on its `disk`
    /// decide what carries over.
    pub fn leads(&mut self, node: NodeId, epoch: LeaderEpoch, disk: &[Record]) -> Result<(), Violation> {
        self.single_leader.leads(node, epoch)?;
        if epoch >= self.histories.since
            && let Some((acked, committed)) = self.histories.carry_over.take()
        {
            let holds = |offset: i64, value: u64| value_at(disk, offset) == Some(value);
            (self.acked, self.committed) = (acked.retained(holds), committed.retained(holds));
        }
        Ok(())
    }

    /// Adds records from below the high watermark of a leader in `epoch` to that epoch's history.
    pub fn visible(&mut self, node: NodeId, epoch: LeaderEpoch, below: &[Record]) -> Result<(), Violation> {
        let earlier = self.histories.earlier.iter_mut().rev();
        match earlier.filter(|_| epoch < self.histories.since).find(|(since, _)| *since <= epoch) {
            Some((_, history)) => history.visible(node, below),
            None => self.committed.visible(node, below),
        }
    }

    /// Records that a leader of `epoch` acknowledged `value` as committed at `offset`, and that
    /// `copies` disks hold it.
    pub fn acknowledged(
        &mut self,
        epoch: LeaderEpoch,
        (value, offset): (u64, i64),
        copies: usize,
        min: usize,
    ) -> Result<(), Violation> {
        // A record of an earlier history may be lost, so only its number of copies is checked.
        match epoch >= self.histories.since {
            true => self.acked.acknowledged(value, offset, copies, min),
            false => AckedDurable::default().acknowledged(value, offset, copies, min),
        }
    }
}
