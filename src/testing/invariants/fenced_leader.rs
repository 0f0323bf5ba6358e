//! The `fenced_leader` invariant: a fenced broker accepts no record after its lease has expired.

use super::Violation;
use rookery_raft::ids::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// For each broker, its broker epoch and, if it is fenced in that epoch, since when.
#[derive(Default)]
pub struct FencedLeader(BTreeMap<NodeId, (BrokerEpoch, Option<Duration>)>);

impl FencedLeader {
    /// Records a broker's epoch, and whether it is fenced at `now`.
    pub fn broker(&mut self, id: NodeId, epoch: BrokerEpoch, fenced: bool, now: Duration) {
        let entry = self.0.entry(id).or_insert((epoch, None));
        if entry.0 != epoch {
            *entry = (epoch, None);
        }
        entry.1 = if fenced { entry.1.or(Some(now)) } else { None };
    }

    /// Checks a broker that has just accepted an acks=all produce request under broker epoch
    /// `epoch`. Its process has been running since `running`: a resumed process finds queued
    /// requests, which confirm it for one more lease.
    pub fn took_a_record(
        &self,
        id: NodeId,
        epoch: BrokerEpoch,
        (running, now): (Duration, Duration),
        lease: Duration,
    ) -> Result<(), Violation> {
        match self.0.get(&id) {
            Some((current, Some(since))) if *current == epoch && now.saturating_sub(running.max(*since)) > lease => {
                let what = format!("{id} took a record {:?} after it was fenced", now.saturating_sub(*since));
                Err(Violation::new("fenced_leader", what))
            }
            _ => Ok(()),
        }
    }
}
