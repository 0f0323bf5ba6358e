//! Builds the DescribeQuorum response. `heard` is the time since a node's last message, and
//! `caught_up` the time since it last had the whole log.

use super::status::QuorumStatus;
use crate::controller::{LogProgress, QuorumDescription};
use crate::ids::MetadataOffset;
use crate::record::Address;
use std::time::Duration;

/// Merges the leader's Raft state with the controller's view of the brokers. A voter that is also a
/// broker appears once. Raft knows only whether it is caught up now; its broker heartbeats show
/// when it last was.
pub(super) fn complete(brokers: QuorumDescription, status: &QuorumStatus) -> QuorumDescription {
    let leadership = &status.leadership;
    let voters = leadership.voters.iter().map(|voter| {
        let broker = brokers.observers.iter().find(|broker| broker.id == voter.id.node_id);
        let leads = voter.id == status.me;
        let log_end = match status.replicated.get(&voter.id) {
            _ if leads => status.log_end,
            known => known.copied().unwrap_or(MetadataOffset(-1)),
        };
        let heard = if leads { Some(Duration::ZERO) } else { status.acknowledged.get(&voter.id).copied() };
        // A broker with a new disk fetches the log, although the voter that it replaces is gone.
        let as_broker = broker.and_then(|broker| Some(broker.caught_up?.max(heard?)));
        LogProgress {
            id: voter.id.node_id,
            directory: voter.id.directory_id,
            address: address(&voter.node.address),
            log_end,
            heard,
            caught_up: if log_end >= status.log_end { heard } else { as_broker },
        }
    });
    let votes = |broker: &LogProgress| leadership.voters.iter().any(|voter| voter.id.node_id == broker.id);
    QuorumDescription {
        leader: status.me.node_id,
        term: leadership.term,
        // Applied entries are committed, even if Raft's metrics lag.
        committed: status.committed.max(status.applied),
        voters: voters.collect(),
        observers: brokers.observers.into_iter().filter(|broker| !votes(broker)).collect(),
    }
}

fn address(text: &str) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    Some(Address { host, port: port.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DirectoryId, NodeId, QuorumNodeId};
    use crate::quorum::{FormationStatus, LeaderHint, Leadership, QuorumNode, Report, Standing};
    use std::collections::BTreeMap;

    #[test]
    fn a_voter_that_is_a_broker_is_told_of_once() {
        let voter = |id| QuorumNodeId { node_id: NodeId(id), directory_id: DirectoryId::random() };
        let voters = [1, 2, 3].map(voter);
        let hint =
            |id: &QuorumNodeId| LeaderHint { id: *id, node: QuorumNode { address: format!("[::1]:{}", id.node_id) } };
        let second = Duration::from_secs(1);
        let mut status = QuorumStatus {
            me: voters[0],
            cluster_id: None,
            formation: FormationStatus {
                report: Report { id: voters[0], standing: Standing::Empty },
                why: String::new(),
            },
            leadership: Leadership { term: 7, voters: voters.iter().map(hint).collect(), ..Default::default() },
            log_end: MetadataOffset(9),
            committed: MetadataOffset(8),
            applied: MetadataOffset(8),
            snapshot: MetadataOffset(-1),
            replicated: BTreeMap::from([(voters[1], MetadataOffset(9)), (voters[2], MetadataOffset(5))]),
            acknowledged: BTreeMap::from([(voters[1], second), (voters[2], second)]),
            observers: BTreeMap::new(),
            queued_for_controller: 0,
            queued_for_disk: 0,
        };
        let broker = |id| LogProgress {
            id: NodeId(id),
            directory: DirectoryId::NONE,
            address: None,
            log_end: MetadataOffset(4),
            heard: Some(second),
            caught_up: Some(second * 3),
        };
        let brokers = QuorumDescription { observers: vec![broker(3), broker(4)], ..Default::default() };
        let described = complete(brokers.clone(), &status);
        assert_eq!((described.leader, described.term, described.committed), (NodeId(1), 7, MetadataOffset(8)));
        let shown = |p: &LogProgress| (p.id.0, p.log_end.0, p.caught_up.map(|age| age.as_secs()));
        assert_eq!(
            described.voters.iter().map(shown).collect::<Vec<_>>(),
            [(1, 9, Some(0)), (2, 9, Some(1)), (3, 5, Some(3))]
        );
        assert_eq!(described.voters[1].address.as_ref().map(|a| (a.host.as_str(), a.port)), Some(("::1", 2)));
        assert_eq!(described.observers.iter().map(shown).collect::<Vec<_>>(), [(4, 4, Some(3))]);

        status.acknowledged.insert(voters[2], second * 60);
        let wiped = complete(brokers, &status).voters.remove(2);
        assert_eq!(wiped.caught_up, Some(second * 60), "not after the voter's last response");
    }
}
