use super::Violation;
use rookery_raft::ids::{BrokerEpoch, NodeId};

/// The controller acts only on requests that name a broker's latest registration (KIP-380,
/// KIP-903).
pub fn present_life(node: NodeId, named: BrokerEpoch, present: BrokerEpoch) -> Result<(), Violation> {
    if named == present {
        return Ok(());
    }
    Err(Violation::new("present_life", format!("{named:?} of {node} was believed, which is in {present:?}")))
}
