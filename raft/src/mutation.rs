//! Mutations: deliberate bugs that check whether the simulations detect them.
//!
//! A test *plants* (enables) a mutation and expects a failure. Production code evaluates
//! `mutation!(Name)` on the line that the mutation changes. In a release build the macro expands to
//! `false`: the mutations and their switch exist only in tests and with the feature `testing`. The
//! binary that integration tests run contains the checks, but never enables a mutation.
//!
//! The switch is thread-local. A simulated cluster runs on one thread, so no type has to carry the
//! switch, and concurrent tests do not affect each other.

/// `true` while the named [`Mutation`] is enabled on this thread.
#[cfg(any(test, feature = "testing"))]
macro_rules! mutation {
    ($mutation:ident) => {
        $crate::mutation::is($crate::mutation::Mutation::$mutation)
    };
}
#[cfg(not(any(test, feature = "testing")))]
macro_rules! mutation {
    ($mutation:ident) => {
        false
    };
}
pub(crate) use mutation;

/// Declares a crate's `Mutation` enum and its switch. The broker's mutations use it too.
#[macro_export]
macro_rules! mutations {
    ($($(#[$doc:meta])* $mutation:ident,)*) => {
        /// A deliberate bug that a test can plant.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutation { $($(#[$doc])* $mutation,)* }

        impl Mutation {
            /// Every mutation.
            pub const ALL: &[Mutation] = &[$(Mutation::$mutation,)*];
        }

        std::thread_local! {
            static PLANTED: [std::cell::Cell<bool>; Mutation::ALL.len()] =
                const { [const { std::cell::Cell::new(false) }; Mutation::ALL.len()] };
        }

        /// Whether this mutation is planted on this thread.
        pub fn is(mutation: Mutation) -> bool {
            PLANTED.with(|planted| planted[mutation as usize].get())
        }

        /// Plants a mutation on this thread, in addition to any others, until the guard is dropped.
        #[must_use]
        pub fn plant(mutation: Mutation) -> Planted {
            PLANTED.with(|planted| planted[mutation as usize].set(true));
            Planted(mutation)
        }

        /// Removes the mutation when dropped.
        pub struct Planted(Mutation);

        impl Drop for Planted {
            fn drop(&mut self) {
                PLANTED.with(|planted| planted[self.0 as usize].set(false));
            }
        }
    };
}

#[cfg(any(test, feature = "testing"))]
pub use switch::*;

#[cfg(any(test, feature = "testing"))]
mod switch {
    mutations! {
        /// AlterPartition is accepted with a stale leader epoch or partition epoch.
        SkipEpochsOfIsrChange,
        /// AlterPartition is accepted with a stale partition epoch.
        SkipPartitionEpochOfIsrChange,
        /// A replica joins the ISR with a stale broker epoch (KIP-903).
        SkipBrokerEpochOfMember,
        /// A request is accepted with any broker epoch.
        SkipBrokerEpochCheck,
        /// A fenced broker may join an ISR.
        FencedBrokerJoinsIsr,
        /// An election without a clean candidate picks any running replica.
        ElectOutsideIsr,
        /// Fencing leaves the broker in its ISRs.
        FenceKeepsIsr,
        /// A registration leaves the broker in its ISRs.
        RegistrationKeepsIsr,
        /// A leader elected from the ELR joins the previous ISR instead of replacing it.
        ElrWinnerJoinsOldIsr,
        /// A replica that leaves the ISR enters the ELR although commits continue without it.
        ElrAboveMinIsr,
        /// A replica that lost synced data stays eligible.
        LogLostCounts,
        /// A replica that may have lost acknowledged, unsynced records stays eligible.
        UnsyncedCounts,
        /// A replica whose damaged log is marked failed can be elected.
        GivenUpCanLead,
        /// A replica on a wiped directory stays eligible.
        WipedDirectoryCounts,
        /// A new leader keeps the previous leader epoch.
        LeaderWithoutNewEpoch,
        /// A leader whose store was reopened keeps its leader epoch.
        ReopenedLeaderKeepsEpoch,
        /// A broker is unfenced before it has caught up with its own registration.
        UnfenceBeforeCaughtUp,
        /// A reassignment completes before the new replicas are in sync.
        MoveBeforeCaughtUp,
        /// Removing a replica does not bump the leader epoch, so its old fetch position counts if
        /// it is added again.
        RemovedReplicaIsBelieved,
        /// The controller responds without a lease if the decision wrote no records.
        AnswerWithoutLease,
        /// A voter accepts a request for another directory id, so a wiped voter votes.
        WipedVoterVotes,
        /// The first ELR member that reports its log is elected.
        ElectionDoesNotWait,
        /// A replica that lacks records below another's high watermark can win.
        ElectionIgnoresHighWatermarks,
        /// The first ELR member wins, however short its log is.
        ElectionIgnoresLogEnds,
        /// Records from before an unclean election count in later elections.
        DiscardedHistoryCounts,
        /// A clean election ranks all replicas by last epoch and log end.
        ElectionRanksAllReplicas,
        /// A restarted voter votes and accepts entries before its poll has ended.
        VoteDuringPoll,
        /// A restarted voter does not adopt the terms that the others report.
        PollIgnoresTerms,
        /// A restarted voter supports candidates that lack a reported log.
        PollIgnoresLogs,
        /// A voter accepts Raft requests of any history.
        SkipLineageCheck,
        /// A voter compares only the entries that it knows to be committed.
        SkipTermIdsOfTail,
        /// An observer fetches without its stamp, the id of the last decision that it has applied.
        FetchWithoutStamp,
        /// Every metadata history claims to contain every stamp.
        IgnoreStamps,
        /// The balancer's move is accepted at any partition epoch.
        SkipPartitionEpochOfMove,
        /// An operator's reassignment leaves the balancer's mark unchanged.
        OperatorDoesNotOverride,
        /// The stop check counts on other brokers that are in maintenance.
        StopCheckIgnoresMaintenance,
        /// A mirrored topic switches or is cancelled without the others of its promotion.
        SplitPromotion,
        /// A broker in maintenance is elected like any other.
        MaintenanceKeepsLeaders,
        /// A replica on a slow disk stays outside an ISR that is below min ISR.
        ExcludeNeededSlowReplica,
        /// A tiered partition's pointer into the bucket is committed with a stale leader epoch.
        PointerFromDeposedLeader,
        /// A commit replaces a pointer that its sender has not read.
        PointerReplacesUnread,
        /// A commit from before tiering was switched off and on again succeeds.
        PointerFromEarlierTiering,
        /// A commit lowers a pointer's log start, end or generation.
        PointerMovesBack,
        /// Recovered leader epochs may be below the epochs in the bucket.
        RewriteIgnoresRemoteEpochs,
    }

    #[test]
    fn each_mutation_stays_planted_until_its_own_guard_is_dropped() {
        let planted = || [Mutation::FenceKeepsIsr, Mutation::IgnoreStamps].map(is);
        let _first = plant(Mutation::FenceKeepsIsr);
        let second = plant(Mutation::IgnoreStamps);
        assert_eq!(planted(), [true, true]);
        drop(second);
        assert_eq!(planted(), [true, false]);
    }
}
