//! The `fenced_leader` invariant: a fenced broker accepts no record after its lease has expired.
//!
//! A leader needs a lease, which fetches from its whole ISR or heartbeat responses renew.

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
        let (known_epoch, fenced_since) = self.0.entry(id).or_insert((epoch, None));
        if *known_epoch != epoch {
            (*known_epoch, *fenced_since) = (epoch, None);
        }
        *fenced_since = if fenced { fenced_since.or(Some(now)) } else { None };
    }

    /// Checks a broker that has just accepted an acks=all produce request under broker epoch
    /// `epoch`. Its process has been running since `running`: a resumed process finds queued
    /// requests, which confirm it for one more lease.
    pub fn check_append(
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
