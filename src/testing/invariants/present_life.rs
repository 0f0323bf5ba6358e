use super::Violation;
use rookery_raft::ids::{BrokerEpoch, NodeId};

/// What the controller acts on names the newest registration of a broker, not an earlier one (KIP-380, KIP-903).
pub fn present_life(node: NodeId, named: BrokerEpoch, present: BrokerEpoch) -> Result<(), Violation> {
    if named == present {
        return Ok(());
    }
    Err(Violation::new("present_life", format!("{named:?} of {node} was believed, which is in {present:?}")))
}
