//! Tests quorum voters that are *rolled back*: they return with an older copy of their disk.
//!
//! A restarted voter first *polls* the others for their terms and logs, since it may have forgotten
//! votes and entries. If a majority still commits without such entries, the log *forks*. Nodes
//! detect that by their *stamps*, which identify a controller decision and the log before it, and
//! `exclusion` reports why a node stays out.

use super::*;
use crate::history::Ancestry;
use crate::ids::TermId;
use crate::mutation::Mutation;
use crate::quorum::recovery::{Rewrite, StoredMetadata};
use crate::quorum::types::VoteValue;
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::time::Instant;

/// Runs `scenario`, and checks that with `mutation` it fails with the message `expected`.
fn simulate_and_mutate<F: Future<Output = ()>>(mutation: Mutation, expected: &str, scenario: impl Fn() -> F) {
    simulate(&scenario);
    let _planted = crate::mutation::plant(mutation);
    let panic = catch_unwind(AssertUnwindSafe(|| simulate(&scenario))).expect_err("the mutation is caught");
    let message = panic.downcast_ref::<String>().expect("a formatted message");
    assert!(message.contains(expected), "{message}");
}

async fn sleep_seconds(seconds: u64) {
    Rt::sleep(Duration::from_secs(seconds)).await;
}

fn frequent_snapshots(config: &mut QuorumConfig) {
    config.snapshot_after = 8;
    config.keep_entries = 2;
}

impl Machine {
    fn copy(&self) -> Self {
        let snapshots = MemorySnapshots::default();
        if let Some(blob) = self.snapshots.current().expect("in memory") {
            snapshots.promote(&blob).expect("in memory");
        }
        Self { directory: self.directory, disk: self.disk.durable_copy(), snapshots }
    }
}

impl Cluster {
    /// Three idle voters with equal logs and the value 1.
    async fn settled(tune: fn(&mut QuorumConfig)) -> Self {
        let cluster = Self::formed_with(3, tune).await;
        cluster.write(1).await;
        sleep_seconds(2).await;
        cluster
    }

    fn copy(&self, i: i32) -> Machine {
        self.machines[&NodeId(i)].copy()
    }

    async fn roll_back(&mut self, i: i32, copy: &Machine) {
        self.kill(i).await;
        self.machines.insert(NodeId(i), copy.copy());
    }

    async fn start_all(&self, nodes: &[i32]) {
        for i in nodes {
            self.start(*i).await;
        }
    }

    async fn kill_all(&self) {
        for id in self.machines.keys() {
            self.kill(id.0).await;
        }
    }

    fn drop_requests(&self, filter: impl Fn(i32, i32, &Request) -> bool + Send + 'static) {
        *self.network.drops.lock() = Some(Box::new(filter));
    }

    /// Starts node 2 and `other`, and lets node 2 win the next term and write `values`.
    async fn run_pair(&self, other: i32, values: impl IntoIterator<Item = u64>) {
        self.drop_requests(|from, _, request| from != 2 && matches!(request, Request::Vote { .. }));
        self.start_all(&[2, other]).await;
        for value in values {
            self.write(value).await;
        }
        self.drop_requests(|_, _, _| false);
        sleep_seconds(1).await;
    }

    /// Nodes 1 and 2 commit `values` without node 3. Then all stop, and node 2 is rolled back.
    async fn commit_and_forget(&mut self, values: impl IntoIterator<Item = u64>) {
        self.kill_all().await;
        let older = self.copy(2);
        self.run_pair(1, values).await;
        self.kill_all().await;
        self.roll_back(2, &older).await;
    }

    async fn assert_leader_has(&self, value: u64) {
        let leader = self.voter(self.active().await);
        assert_eq!(value_of(&leader.image()), Some(value), "the leader lacks committed entries");
    }

    /// Starts node 1, whose history differs from that of the running nodes 2 and 3.
    async fn assert_first_stays_out(&self) {
        let stored = || {
            let saved = self.copy(1).disk.open().load().expect("loads");
            (saved.log.map(|(_, last)| last), saved.meta[&MetaKey::Vote].clone())
        };
        let before = stored();
        let leader = self.voter(self.active().await);
        let term = leader.status().leadership.term;
        let first = self.start(1).await;
        let offset = first.image().offset;
        let samples = self.watch(10).await;
        assert_eq!((stored(), first.image().offset), (before, offset), "the forked voter changed");
        assert_eq!(samples, ControllerSamples { terms: [term].into(), inactive_ms: 0 });
        assert_eq!(leader.status().replicated[&self.id(1)], MetadataOffset(-1));
        assert_eq!((first.failure(), self.voter(2).exclusion(), self.voter(3).exclusion()), (None, None, None));
        let positions = [&first, &leader].map(|voter| voter.run().service.guard.lineage().position().expect("has one"));
        for report in [first.exclusion().expect("reported"), leader.replication_stalls()[0].to_string()] {
            assert!(positions.iter().all(|position| report.contains(&position.to_string())), "{report}");
            assert!(report.contains("`rookery quorum recover`"), "{report}");
        }
    }
}

#[test]
fn a_rolled_back_and_a_lagging_voter_wait_for_the_complete_one() {
    simulate_and_mutate(Mutation::VoteDuringPoll, "the leader lacks committed entries", || async {
        let mut cluster = Cluster::settled(|_| ()).await;
        cluster.commit_and_forget([2]).await;
        cluster.start(2).await;
        sleep_seconds(20).await;
        cluster.start(3).await;
        sleep_seconds(4).await;
        cluster.start(1).await;
        cluster.assert_leader_has(2).await;
        cluster.agree(2).await;
    });
}

#[test]
fn a_restarted_voter_supports_no_candidate_that_lacks_a_reported_log() {
    simulate_and_mutate(Mutation::PollIgnoresLogs, "the leader lacks committed entries", || async {
        let mut cluster = Cluster::settled(|_| ()).await;
        cluster.commit_and_forget([2]).await;
        cluster.drop_requests(|from, to, request| [from, to].contains(&1) && !matches!(request, Request::Poll(..)));
        cluster.start_all(&[1, 2, 3]).await;
        sleep_seconds(20).await;
        let report = cluster.voter(2).exclusion();
        cluster.drop_requests(|_, _, _| false);
        cluster.assert_leader_has(2).await;
        assert!(report.expect("reported").contains("the newer metadata log of voter 1"));
        cluster.agree(2).await;
    });
}

#[test]
fn a_rolled_back_voter_neither_follows_a_deposed_leader_nor_votes_twice() {
    simulate_and_mutate(Mutation::PollIgnoresTerms, "the deposed leader is active again", || async {
        let mut cluster = Cluster::settled(|_| ()).await;
        let old = cluster.active().await;
        let copies = [1, 2, 3].map(|i| cluster.copy(i));
        cluster.cut_off(old);
        let new = cluster.next_active(old, 0).await;
        cluster.write(2).await;
        let restored = 6 - old - new; // the third voter
        cluster.roll_back(restored, &copies[restored as usize - 1]).await;
        sleep_seconds(1).await;
        cluster
            .drop_requests(move |from, to, request| [from, to].contains(&new) && !matches!(request, Request::Poll(..)));
        cluster.restore_links();
        cluster.start(restored).await;
        assert_eq!(cluster.watch(10).await.terms, [].into(), "the deposed leader is active again");

        let status = cluster.voter(new).status();
        let guard = cluster.voter(new).run().service.guard.clone();
        let cluster_id = status.cluster_id.expect("formed");
        let envelope = Envelope { cluster_id, target: cluster.id(restored), sender: status.me };
        for (term, expected) in [(status.leadership.term, false), (status.leadership.term + 1, true)] {
            let vote = VoteValue::new(term, status.me);
            let request = Request::Vote { vote, last: guard.log.last(), transfer: false, pre: false };
            let reply = cluster.voter(restored).handle(envelope.seal(&request, Some(&guard.lineage()))).await;
            assert!(matches!(Reply::open(reply), Ok(Reply::Vote { granted, .. }) if granted == expected), "{term}");
        }
        cluster.drop_requests(|_, _, _| false);
        cluster.assert_leader_has(2).await;
    });
}

#[test]
fn a_voter_that_followed_another_leader_of_the_same_term_catches_up() {
    simulate(|| async {
        let cluster = Cluster::settled(|_| ()).await;
        let leader = cluster.active().await;
        let follower = leader % 3 + 1;
        let term = cluster.voter(leader).status().leadership.term;
        cluster.kill(follower).await;
        let value = VoteValue::new_committed(term, cluster.id(6 - leader - follower)).to_sealed();
        let other_leader = [LogWrite::Put { key: MetaKey::Vote, value }];
        cluster.machines[&NodeId(follower)].disk.open().write(&other_leader, Durability::Synced).expect("writes");
        cluster.write(2).await;
        let offset = cluster.voter(leader).status().applied;
        let voter = cluster.start(follower).await;
        cluster.until("its own log catches up", || (voter.status().applied >= offset).then_some(())).await;
    });
}

#[test]
fn the_report_of_a_voter_that_fails_again_expires() {
    simulate(|| async {
        let cluster = Cluster::settled(|_| ()).await;
        let old = cluster.active().await;
        cluster.cut_off(old);
        let _ = Rt::timeout(Duration::from_millis(10), cluster.voter(old).submit(set(2))).await;
        cluster.kill_all().await;
        cluster.restore_links();
        cluster.start_all(&[1, 2, 3]).await;
        Rt::sleep(Duration::from_millis(100)).await;
        cluster.kill(old).await;
        assert!((4500..6500).contains(&cluster.watch(10).await.inactive_ms));
        cluster.agree(1).await;
    });
}

#[test]
fn a_voter_that_knows_of_its_rollback_waits_until_the_missing_voter_returns_or_is_wiped() {
    for is_wiped in [false, true] {
        simulate(|| async move {
            let mut cluster = Cluster::settled(|_| ()).await;
            cluster.commit_and_forget([2]).await;
            cluster.start(2).await.note_rollback();
            cluster.start(3).await;
            assert_eq!(cluster.watch(20).await.terms, [].into());
            assert!(cluster.voter(2).exclusion().expect("reported").contains("until voter 1 responds"));
            if is_wiped {
                cluster.wipe(1);
            }
            cluster.start(1).await;
            cluster.assert_leader_has(if is_wiped { 1 } else { 2 }).await;
            assert_eq!(cluster.voter(2).exclusion(), None);
        });
    }
}

#[test]
fn a_restored_voter_polls_the_voters_that_replaced_those_in_its_log() {
    simulate(|| async {
        let cluster = Cluster::formed_of(3, 5).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        cluster.kill(3).await;
        for i in [4, 5] {
            let new = cluster.start(i).await;
            cluster.until("it has joined", || new.no_vote()).await;
            cluster.add_voter(cluster.id(i)).await;
            cluster.remove(i - 3).await;
        }
        cluster.until_voters(&[3, 4, 5]).await;
        cluster.kill(1).await;
        let restored = cluster.start(3).await;
        restored.note_rollback();
        let offset = cluster.voter(4).status().applied;
        cluster.until("its own log catches up", || (restored.status().applied >= offset).then_some(())).await;
    });
}

#[test]
fn only_a_restart_without_a_leader_and_with_a_missing_voter_waits() {
    for (voters, started, limit_ms) in
        [(1, &[1][..], 500), (3, &[1, 2, 3], 1500), (3, &[2, 3], 6500), (5, &[1, 3, 5], 6500)]
    {
        simulate(|| async move {
            let cluster = Cluster::formed(voters).await;
            cluster.write(1).await;
            cluster.kill_all().await;
            let began = Instant::now();
            cluster.start_all(started).await;
            cluster.write(2).await;
            assert!(began.elapsed().as_millis() < limit_ms, "{started:?} of {voters}: {:?}", began.elapsed());
        });
    }
}

#[test]
fn a_leader_repairs_a_rolled_back_follower_at_once_although_a_voter_is_down() {
    for tune in [|_: &mut QuorumConfig| (), frequent_snapshots] {
        simulate(|| async move {
            let mut cluster = Cluster::formed_with(5, tune).await;
            cluster.write(1).await;
            cluster.agree(1).await;
            let copies = [1, 2, 3, 4, 5].map(|i| cluster.copy(i));
            for value in 2..12 {
                assert!(cluster.voter(cluster.active().await).transfer_leadership().await);
                cluster.write(value).await;
                cluster.agree(value).await;
            }
            let active = cluster.active().await;
            let restored = active % 5 + 1;
            cluster.kill(restored % 5 + 1).await;
            cluster.roll_back(restored, &copies[restored as usize - 1]).await;
            cluster.start(restored).await;
            assert_eq!(cluster.watch(1).await.inactive_ms, 0);
            assert_eq!(cluster.voter(restored).status().applied, cluster.voter(active).status().applied);
        });
    }
}

#[test]
fn a_voter_whose_committed_entries_the_leader_lacks_stays_out_until_they_return() {
    for tune in [|_: &mut QuorumConfig| (), frequent_snapshots] {
        simulate_and_mutate(Mutation::SkipLineageCheck, "the forked voter changed", || async move {
            let mut cluster = Cluster::settled(tune).await;
            cluster.commit_and_forget(2..=4).await;
            let copies = [2, 3].map(|i| (i, cluster.copy(i)));
            cluster.run_pair(3, 10..=30).await;
            cluster.assert_first_stays_out().await;

            let observer = cluster.observer(None);
            cluster
                .until("a new observer follows the quorum", || value_of(&observer.image()).filter(|v| *v == 30))
                .await;

            for (i, copy) in &copies {
                cluster.roll_back(*i, copy).await;
            }
            cluster.start_all(&[2, 3]).await;
            cluster.assert_leader_has(4).await;
            cluster.agree(4).await;
            assert_eq!(cluster.voter(1).exclusion(), None);
        });
    }
}

#[test]
fn an_uncommitted_tail_with_another_term_id_does_not_match() {
    simulate_and_mutate(Mutation::SkipTermIdsOfTail, "the forked voter changed", || async {
        let mut cluster = Cluster::settled(|_| ()).await;
        let value = cluster.copy(1).disk.open().load().expect("loads").meta[&MetaKey::Committed].clone();
        cluster.commit_and_forget(2..=4).await;
        let forget_commit = [LogWrite::Put { key: MetaKey::Committed, value }];
        cluster.machines[&NodeId(1)].disk.open().write(&forget_commit, Durability::Synced).expect("writes");
        cluster.run_pair(3, 10..=20).await;
        cluster.assert_first_stays_out().await;
    });
}

#[test]
fn an_intact_voter_with_a_higher_term_and_a_longer_log_wins_no_vote_of_a_forked_pair() {
    simulate(|| async {
        let mut cluster = Cluster::settled(|_| ()).await;
        let older = cluster.copy(2);
        for _ in 0..5 {
            cluster.kill_all().await;
            cluster.run_pair(1, 2..=4).await;
        }
        cluster.kill_all().await;
        cluster.roll_back(2, &older).await;
        cluster.run_pair(3, 10..=12).await;
        cluster.assert_first_stays_out().await;

        cluster.kill(2).await;
        assert_eq!(cluster.watch(10).await.terms, [].into());
        cluster.kill_all().await;
        cluster.start_all(&[1, 2, 3]).await;
        cluster.assert_leader_has(12).await;
    });
}

#[test]
fn a_running_observer_and_standby_keep_their_history_until_it_returns() {
    let scenario = |tune: fn(&mut QuorumConfig), last: u64| async move {
        let mut cluster = Cluster { listed: 1, tune, ..Cluster::new(2) };
        cluster.start_all(&[1, 2]).await;
        let observer = cluster.observer(None);
        let standby = cluster.voter(2);
        let values = || [observer.image(), standby.image()].map(|image| value_of(&image));
        cluster.write(1).await;
        let older = cluster.copy(1);
        for value in 2..=9 {
            cluster.write(value).await;
        }
        cluster.until("both follow", || (values() == [Some(9); 2]).then_some(())).await;
        sleep_seconds(2).await;
        let newer = cluster.copy(1);

        cluster.roll_back(1, &older).await;
        cluster.start(1).await;
        for value in 10..=last {
            cluster.write(value).await;
        }
        sleep_seconds(10).await;
        assert_eq!(values(), [Some(9); 2], "it applied another history");
        let stamp = observer.image().cluster.history().stamp().expect("has one").to_string();
        for report in [observer.exclusion(), standby.exclusion()] {
            assert!(report.expect("reported").contains(&stamp));
        }

        cluster.roll_back(1, &newer).await;
        cluster.start(1).await;
        cluster.write(99).await;
        cluster.until("both follow again", || (values() == [Some(99); 2]).then_some(())).await;
        assert_eq!((observer.exclusion(), standby.exclusion()), (None, None));
    };
    simulate(|| scenario(|_| (), 10));
    for tune in [|_: &mut QuorumConfig| (), frequent_snapshots] {
        simulate_and_mutate(Mutation::FetchWithoutStamp, "it applied another history", || scenario(tune, 40));
    }
}

#[test]
fn an_observer_leaves_a_history_only_if_that_lacks_the_stamp_of_its_store() {
    for tune in [|_: &mut QuorumConfig| (), frequent_snapshots] {
        simulate(|| async move {
            let mut cluster = Cluster::formed_with(1, tune).await;
            let stamp = |cluster: &Cluster| cluster.voter(1).image().cluster.history().stamp().expect("has one");
            cluster.write(1).await;
            let (older, common) = (cluster.copy(1), stamp(&cluster));
            for value in 2..=20 {
                cluster.write(value).await;
            }
            let (newer, lost) = (cluster.copy(1), stamp(&cluster));
            cluster.roll_back(1, &older).await;
            cluster.start(1).await;
            cluster.write(30).await;
            let observers = [common, lost].map(|stored| {
                let observer = cluster.observer(None);
                observer.note_store(stored);
                observer
            });
            let values = || observers.each_ref().map(|observer| value_of(&observer.image()));
            cluster.until("both follow", || (values() == [Some(30); 2]).then_some(())).await;

            cluster.roll_back(1, &newer).await;
            cluster.start(1).await;
            sleep_seconds(5).await;
            assert_eq!(values(), [Some(30), Some(20)]);

            // A recovery supersedes the other history.
            cluster.kill(1).await;
            let stored = StoredMetadata::read(&mut newer.disk.open(), &newer.snapshots).expect("reads");
            cluster.wipe(1);
            let voter = crate::record::Voter { id: cluster.id(1), address: Cluster::node(1).address };
            let machine = &cluster.machines[&NodeId(1)];
            Rewrite::new(vec![voter], TermId(1))
                .write(&stored, &mut machine.disk.open(), &machine.snapshots)
                .expect("writes");
            cluster.start(1).await;
            cluster.write(40).await;
            cluster.until("both follow again", || (values() == [Some(40); 2]).then_some(())).await;
        });
    }
}

/// Crashes, cuts, writes and optionally rollbacks, in random order. Checks that each process sees
/// one history, and that equal stamps mean equal metadata. Ends with all voters connected.
async fn random_faults(seed: u64, has_rollbacks: bool) -> Cluster {
    let voters = if seed.is_multiple_of(3) { 5 } else { 3 };
    let mut cluster =
        Cluster::formed_with(voters, if seed.is_multiple_of(2) { frequent_snapshots } else { |_| () }).await;
    cluster.write(1).await;
    cluster.write(2).await;
    cluster.agree(2).await;
    cluster.set_latency((0, 10), 0);
    let observer = cluster.observer(None);
    let mut copies: Vec<Machine> = (1..=voters).map(|i| cluster.copy(i)).collect();
    let mut by_stamp = BTreeMap::new();
    let mut by_node = BTreeMap::new();
    for step in 0..60 {
        let i = Rt::thread_rng().random_range(1..=voters);
        let fault = Rt::thread_rng().random_range(0..9);
        match fault {
            0 => cluster.cut_off(i),
            1 => cluster.restore_links(),
            2 => copies[i as usize - 1] = cluster.copy(i),
            3 => cluster.kill(i).await,
            _ => {
                cluster.kill(i).await;
                if has_rollbacks && fault < 7 {
                    cluster.roll_back(i, &copies[i as usize - 1]).await;
                }
                by_node.remove(&NodeId(i));
                cluster.start(i).await;
            }
        }
        let pause = [10, 300, 1500, 6500][Rt::thread_rng().random_range(0..4)];
        Rt::sleep(Duration::from_millis(pause)).await;
        let mut images = vec![(NodeId(9), observer.image())];
        for voter in cluster.running() {
            let _ = Rt::timeout(Duration::from_millis(15), voter.submit(set(10 + step))).await;
            assert_eq!(voter.failure(), None, "seed {seed}");
            images.push((voter.status().me.node_id, voter.run().service.image.borrow().clone()));
        }
        for (node, image) in images {
            let history = image.cluster.history();
            let Some(stamp) = history.stamp() else { continue };
            let state = (history.clone(), value_of(&image), image.events.clone());
            let known = by_stamp.entry((stamp.term_id, stamp.offset)).or_insert_with(|| state.clone());
            let is_continued =
                by_node.insert(node, stamp).is_none_or(|old| history.ancestry(old) == Ancestry::Contained);
            assert!(*known == state && is_continued, "seed {seed}: node {node} mixes two histories");
        }
    }
    cluster.kill_all().await;
    cluster.restore_links();
    cluster.start_all(&Vec::from_iter(1..=voters)).await;
    cluster
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("ROOKERY_SIM_SEEDS").map_or(12, |seeds| seeds.parse().expect("a number"))
}

#[test]
fn without_a_rollback_no_fork_is_ever_reported() {
    for seed in seeds() {
        simulate_seed(seed, async {
            let cluster = random_faults(seed, false).await;
            cluster.write(3).await;
            cluster.agree(3).await;
            assert_eq!(cluster.network.forks.load(Ordering::Relaxed), 0, "seed {seed}");
        });
    }
}

#[test]
fn after_any_rollbacks_each_voter_follows_the_leader_or_reports_a_fork() {
    let mut forks = 0;
    for seed in seeds() {
        simulate_seed(seed, async {
            let cluster = random_faults(seed, true).await;
            let is_settled = || {
                let voters = cluster.running();
                let leader = voters.iter().find(|voter| voter.is_active()).map(Voter::image);
                voters.iter().all(|voter| Some(voter.image()) == leader || voter.exclusion().is_some()).then_some(())
            };
            cluster.until(&format!("seed {seed} settles"), is_settled).await;
            forks += cluster.network.forks.load(Ordering::Relaxed);
        });
    }
    assert_ne!(forks, 0, "no seed forked the log");
}
