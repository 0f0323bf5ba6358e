use super::Violation;
use rookery_raft::ids::NodeId;

/// A broker is unfenced only after it has applied its own registration (KIP-631). Until then it
/// acts on nothing.
pub fn unfenced(id: NodeId, knows_its_registration: bool) -> Result<(), Violation> {
    match knows_its_registration {
        true => Ok(()),
        false => Err(Violation::new("unfenced", format!("{id} is unfenced and has not applied its registration"))),
    }
}
