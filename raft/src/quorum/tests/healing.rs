//! Tests the membership change by which a voter with an empty log regains its vote.

use super::*;

#[test]
fn a_replacement_never_undoes_a_removal() {
    for delay_ms in [0, 1, 2, 4, 8, 16, 32, 1000] {
        simulate(move || async move {
            let mut cluster = Cluster::formed(3).await;
            cluster.write(1).await;
            let leader = cluster.active().await;
            let wiped = leader % 3 + 1;
            cluster.kill(wiped).await;
            cluster.wipe(wiped);
            cluster.start(wiped).await;
            cluster.until("it knows the cluster", || cluster.voter(wiped).status().cluster_id).await;
            let new = cluster.id(wiped);
            let active = cluster.voter(leader);
            let removal = async {
                Rt::sleep(Duration::from_millis(delay_ms)).await;
                active.remove_voter(QuorumNodeId { directory_id: DirectoryId::NONE, ..new }).await
            };
            let replacement = active.replace_voter(new, Cluster::node(wiped));
            let (replaced, removed) = futures_util::future::join(replacement, removal).await;
            assert_eq!(removed, Ok(true));
            assert!(delay_ms < 1000 || replaced == Ok(true), "{replaced:?}");
            assert!(active.replace_voter(new, Cluster::node(wiped)).await.is_err());
            cluster.write(2).await;
            assert_eq!(active.image().cluster.voters().len(), 2, "removed after {delay_ms} ms");
        });
    }
}
