//! Followers whose disk is still syncing. The disks run on real threads.

use super::*;
use crate::quorum::types::{CommittedLeader, LogIndexId};

/// Keeps the paused clock from running ahead of the disks' threads: it stands still during a
/// blocking task. Unlike real time, it does not jump past a lease when the machine pauses.
async fn pace_the_clock() {
    const STEP: Duration = Duration::from_millis(5);
    while tokio::task::spawn_blocking(|| std::thread::sleep(STEP)).await.is_ok() {
        tokio::time::sleep(STEP).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_controller_stays_active_while_all_followers_sync() {
    tokio::spawn(pace_the_clock());
    let cluster = OnThreads::start().await;
    let leader = cluster.write(1, None).await;
    let status = leader.status();
    cluster.within("all agree", || cluster.all().iter().all(|v| value_of(&v.image()) == Some(1))).await;
    let followers: Vec<_> = cluster.all().into_iter().filter(|v| v.status().me != status.me).collect();
    cluster.within("their disks are idle", || followers.iter().all(|v| v.disk_stall().is_zero())).await;
    let frozen: Vec<_> = followers.iter().map(|v| cluster.freeze(v.status().me.node_id)).collect();
    let write = tokio::spawn({
        let leader = leader.clone();
        async move { leader.submit(set(2)).await }
    });

    cluster.within("both are syncing", || followers.iter().all(|v| !v.disk_stall().is_zero())).await;
    // Longer than two leases, after which a leader without responses resigns.
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.within("it is active during the sync", || leader.is_active()).await;
    assert!(!write.is_finished(), "a heartbeat acknowledges no entry");
    assert_eq!(value_of(&leader.image()), Some(1));

    // A heartbeat that names the unsynced entry must wait for the disk.
    let vote = types::VoteValue::new_committed(status.leadership.term, status.me);
    let index = leader.status().log_end.0 as u64;
    let previous = Some(LogIndexId { leader_id: CommittedLeader::new(status.leadership.term), index });
    let target = followers[0].status().me;
    let envelope = Envelope { cluster_id: status.cluster_id.expect("formed"), target, sender: status.me };
    let request = Request::Append { vote, previous, entries: Vec::new(), commit: None };
    let lineage = leader.run().service.guard.lineage();
    let heartbeat = tokio::spawn(followers[0].handle(envelope.seal(&request, Some(&lineage))));

    cluster.within("both stalls are reported", || leader.replication_stalls().len() == 2).await;
    assert!(leader.replication_stalls().iter().all(|stall| stall.cause.contains("timed out")));
    assert!(!heartbeat.is_finished());

    drop(frozen);
    assert_eq!(Reply::open(heartbeat.await.expect("no panic")), Ok(Reply::Append(wire::AppendReply::Success)));
    write.await.expect("no panic").expect("committed");
    cluster.within("the stalls end", || leader.replication_stalls().is_empty()).await;
    assert_eq!(leader.status().leadership.term, status.leadership.term);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_does_not_wait_for_the_disk() {
    use openraft::storage::RaftLogStorage as _;
    let disk = MemoryDisk::new();
    let opened = log_store::LogStore::open(Box::new(disk.open()), StorageExecution::Thread, Default::default());
    let mut log: log_store::LogStore<TokioRuntime> = opened.await.expect("opens").0;
    let (thaw, frozen) = std::sync::mpsc::channel::<()>();
    disk.set_fault(Some(Box::new(move |_, _| {
        let _ = frozen.recv();
        Ok(())
    })));
    let purge = log.purge(LogIndexId { leader_id: CommittedLeader::new(1), index: 5 });
    tokio::time::timeout(WAIT_TIMEOUT, purge).await.expect("openraft can go on").expect("queued");
    drop(thaw);
    log.close().await;
    disk.crash();
    assert!(disk.open().load().expect("loads").meta.contains_key(&MetaKey::Purged));
}
