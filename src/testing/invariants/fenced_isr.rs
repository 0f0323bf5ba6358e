use super::Violation;
use rookery_raft::ids::NodeId;

/// No ISR contains a broker that is fenced or shutting down (KIP-841).
pub fn fenced_isr<'n>(
    isr: impl IntoIterator<Item = &'n NodeId>,
    is_active: impl Fn(NodeId) -> bool,
) -> Result<(), Violation> {
    match isr.into_iter().find(|id| !is_active(**id)) {
        Some(id) => Err(Violation::new("fenced_isr", format!("{id} is fenced, or leaves, and is in an ISR"))),
        None => Ok(()),
    }
}
