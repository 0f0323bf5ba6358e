//! What the balancer stores at `metadata.version` 5. These values must never change.
//!
//! A *mark* identifies a reassignment as one that the balancer started.

use super::*;
use crate::controller::balancer_control::{MarkState, MoveReason, maintenance_deadline, marks};
use crate::record::StateTable;

#[test]
fn stored_marks_and_maintenance_flags_keep_their_meaning() {
    let mut cluster = Cluster::formed(1);
    for (stored, state, reason) in [
        ("queued repair", MarkState::Queued, MoveReason::Repair),
        ("applied racks", MarkState::Applied, MoveReason::Racks),
        ("started disk", MarkState::Started, MoveReason::Disk),
        ("overridden leader_traffic", MarkState::Overridden, MoveReason::LeaderTraffic),
        ("started bytes", MarkState::Started, MoveReason::Bytes),
        ("started counts", MarkState::Started, MoveReason::Counts),
    ] {
        cluster.commit(vec![StateTable::AutomaticMoves.put("AAAAAAAAAAAAAAAAAAAAAQ:7", format!("{stored} 1,2 3,1"))]);
        let (id, mark) = marks(&cluster.image).next().expect("it parses");
        assert_eq!((id.topic_id.0.as_u128(), id.partition), (1, 7));
        assert_eq!((mark.state, mark.reason, mark.from, mark.to), (state, reason, list(&[1, 2]), list(&[3, 1])));
    }
    cluster.commit(vec![StateTable::Maintenance.put("2", "1800000000000")]);
    assert_eq!(maintenance_deadline(&cluster.image, NodeId(2)), Some(1_800_000_000_000));
}
