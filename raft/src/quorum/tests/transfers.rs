//! Leadership transfers, and the one flag by which a vote request announces one.

use super::*;
use crate::quorum::types::{CommittedLeader, LogIndexId, VoteValue};

#[test]
fn a_transfer_overrides_only_the_lease_of_the_leader_of_the_term_before() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let (candidate, voter) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let status = cluster.voter(leader).status();
        let term = status.leadership.term;
        let last = Some(LogIndexId { leader_id: CommittedLeader::new(term), index: status.log_end.0 as u64 });
        let cluster_id = status.cluster_id.expect("formed");
        let envelope = Envelope { cluster_id, target: cluster.id(voter), sender: cluster.id(candidate) };
        let lineage = cluster.voter(candidate).run().service.guard.lineage();
        for (term, transfer, expected) in [(term + 1, false, false), (term + 2, true, false), (term + 1, true, true)] {
            let request = Request::Vote { vote: VoteValue::new(term, envelope.sender), last, transfer, pre: false };
            let reply = Reply::open(cluster.voter(voter).handle(envelope.seal(&request, Some(&lineage))).await);
            assert!(matches!(reply, Ok(Reply::Vote { granted, .. }) if granted == expected), "{request:?}: {reply:?}");
        }
    });
}

#[test]
fn a_transfer_does_not_wait_for_the_lease() {
    simulate(|| async {
        let cluster = Cluster::formed(5).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        let began = tokio::time::Instant::now();
        assert!(cluster.voter(old).transfer_leadership().await);
        let new = cluster.next_active(old, term).await;
        assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
        assert_eq!(cluster.voter(new).status().leadership.term, term + 1);
    });
}

#[test]
fn a_leader_whose_transfer_fails_is_elected_again_if_only_it_has_the_log() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let old = cluster.active().await;
        let leader = cluster.voter(old);
        // With one follower down, the other needs the vote of the leader, whose log is longer.
        cluster.kill(old % 3 + 1).await;
        cluster.cut_off(old);
        let _ = Rt::timeout(Duration::from_millis(10), leader.submit(set(2))).await;
        assert!(!leader.transfer_leadership().await);
        cluster.restore_links();
        cluster.write(3).await;
        cluster.agree(3).await;
    });
}
