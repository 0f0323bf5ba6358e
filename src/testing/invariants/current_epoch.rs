use super::Violation;
use rookery_raft::ids::{BrokerEpoch, NodeId};

/// The controller acts only on requests that name a broker's latest registration (KIP-380,
/// KIP-903).
pub fn current_epoch(node: NodeId, named: BrokerEpoch, current: BrokerEpoch) -> Result<(), Violation> {
    if named == current {
        return Ok(());
    }
    Err(Violation::new("current_epoch", format!("accepted {named:?} of {node}, which is in {current:?}")))
}
