//! Mutations: deliberate bugs that show whether the tests would notice them. As in
//! `rookery_raft::mutation`, production code checks `mutation!(Name)`, which is `false` in
//! releases. A test *plants* a mutation to switch it on. The module that checks one explains its
//! terms.

/// `true` while the named [`Mutation`](crate::mutation::Mutation) is planted on this thread.
#[cfg(any(test, feature = "testing"))]
#[macro_export]
macro_rules! mutation {
    ($mutation:ident) => {
        $crate::mutation::is($crate::mutation::Mutation::$mutation)
    };
}
#[cfg(not(any(test, feature = "testing")))]
#[macro_export]
macro_rules! mutation {
    ($mutation:ident) => {
        false
    };
}
pub use mutation;

#[cfg(any(test, feature = "testing"))]
pub use switch::*;

#[cfg(any(test, feature = "testing"))]
mod switch {
    rookery_raft::mutations! {
        /// The leader counts its own log end instead of its synced end.
        AckBeforeFsync,
        /// A process with a voter's identity is served without a probe of the voter's address.
        CloneIsAdmitted,
        /// A follower's fetch offset counts as its synced offset.
        CountUnsynced,
        /// The high watermark moves although the ISR is too small.
        HighWatermarkBelowMinIsr,
        /// A leader whose store was reopened continues in its old leader epoch.
        LeadAgainAfterLostTail,
        /// A follower's position from one leader epoch counts in another.
        RememberAnotherTerm,
        /// A follower truncates committed records without an unclean election.
        TruncateCommitted,
        /// A follower outside the ISR truncates without saving its tail.
        TruncateUnsaved,
        /// A replica leads although it lacks the bucket's records.
        LeadWithoutRemoteEnd,
        /// A replica leads without the markers that the bucket records.
        LeadWithoutRemoteMarkers,
        /// Local retention deletes records that differ from the bucket's.
        OffloadDivergedLog,
        /// The cleaner uses records that are not uploaded.
        CleanAboveRemoteEnd,
        /// Local retention deletes records that are not uploaded.
        OffloadBeforeUpload,
        /// The sweep keeps only the objects that the partitions currently refer to.
        SweepIgnoresFloor,
        /// A restore point is published without waiting for its uploads.
        PointBeforeUploads,
        /// A checkpoint stores the lower high watermark of a new leader.
        LowerStoredHighWatermark,
        /// A rewrite replaces batches that were edited after it read them.
        SwapEditedBatches,
        /// A census of live bytes forgets the part of a run that lies outside the edited range.
        CountOnlyEditedRange,
        /// A segment is removed before a checkpoint follows its last reference.
        RemoveBeforeCheckpoint,
        /// The cleaner passes the last stable offset.
        CleanOpenTransaction,
        /// An aborted record supersedes a committed one.
        MapAbortedRecords,
        /// The cleaner treats aborted records as committed.
        KeepAbortedRecords,
        /// A cleaned batch still depends on its marker.
        KeepTransactionalFlag,
        /// An aborted index entry outlives its marker.
        KeepEntryOfRemovedMarker,
        /// The clean offset passes keys that did not fit the offset map.
        SkipUnmappedKeys,
        /// The clean offset advances before the last write of a pass.
        AdvanceCleanOffsetEarly,
        /// Tombstones and markers are removed before delete.retention.ms.
        IgnoreDeleteRetention,
        /// Tombstones and markers expire although a replica may still need them.
        ExpireAboveHorizon,
        /// delete.retention.ms counts from a replica's own pass, while others serve old values.
        RetainFromOwnPass,
        /// A replica that is assigned again keeps values whose tombstones are expiring elsewhere.
        KeepDeletedValues,
        /// The cleaner removes the last record of a log.
        DropLastRecord,
        /// The cleaner deletes the first batch of a leader epoch.
        DropFirstBatchOfEpoch,
        /// The cleaner deletes the last batch of a pass.
        DropLastCleanedBatch,
        /// The cleaner deletes batches that the producer state remembers.
        DropRememberedBatch,
        /// A cleaner step reads the log while the previous step is in flight.
        CleanDuringOwnWrite,
        /// The tail cache keeps batches that the cleaner has changed.
        ServeCleanedFromTail,
        /// A log keeps its cleaned prefix after losing the records that superseded it.
        TruncateCleanedLog,
        /// The planner heals although over a third of the brokers are down.
        PlanDuringOutage,
        /// A planned move would end below min.insync.replicas.
        PlanBelowMinIsr,
        /// The planner puts replicas into one rack.
        PlanIgnoresRacks,
        /// The planner copies to a disk without space.
        PlanIgnoresDiskSpace,
        /// The planner moves replicas to a cordoned broker.
        PlanFillsCordonedBroker,
        /// The planner moves a partition that was just reassigned.
        PlanMovesHeldPartition,
        /// A balancing step worsens an earlier metric.
        BalanceBreaksEarlierGoal,
        /// A balancing step is taken for any gain.
        BalanceWithoutMargin,
        /// A load spike starts balancing at once.
        BalanceWithoutDelay,
        /// An idle cluster is balanced.
        BalanceIdleCluster,
        /// A member receives a partition that another member holds.
        AssignHeldPartition,
        /// An assignment is not repeated after its response was lost.
        SendPartitionsOnlyOnce,
        /// A member loses a partition that it is about to take.
        RevokeBeforeAcknowledgement,
        /// A partition is released before its member confirms the revocation.
        ReleaseBeforeRevocation,
        /// A heartbeat returns an assignment that is not committed.
        AssignBeforeCommit,
        /// A member that repeats its previous epoch is fenced.
        FenceAfterLostResponse,
        /// An old member epoch may commit a partition that has moved since.
        CommitMovedPartition,
        /// A loaded member no longer holds the partitions that it is revoking.
        LoadWithoutRevocations,
        /// A loaded consumer group has no session or revocation deadlines.
        LoadGroupWithoutTimers,
        /// A change of the subscribed topics starts no group epoch.
        IgnoreTopicChanges,
        /// An upgrade frees the partitions that classic members are still revoking.
        UpgradeWithoutRevocations,
        /// An accepted record is stored as unfinished.
        AcceptNotStored,
        /// A rejected record is finished without a dead letter.
        ArchiveWithoutDeadLetter,
        /// A record that awaits its dead letter is stored as finished.
        ArchivingStoredAsFinished,
        /// A batch that was read ahead moves the end offset over unread records.
        SkipUnreadRecords,
        /// The end offset rises again before its truncation is written.
        TruncationNotStored,
        /// A released record is available before the release is committed.
        RedeliverBeforeCommit,
        /// A delay or backoff is lost in a failover.
        DueTimeNotStored,
        /// A share group's delivery delay has no effect.
        IgnoreGroupDelay,
        /// A consumer can acknowledge another consumer's record.
        IgnoreLockOwner,
        /// Several records of one key are available at once.
        IgnoreKeyOrder,
        /// Loaded records are delivered before their keys are read.
        SkipKeyRebuild,
        /// A key is unblocked before its acknowledgement is committed.
        UnblockKeyBeforeCommit,
        /// A diverged follower keeps its tail.
        SkipTruncation,
        /// The leader counts the position of a diverged follower.
        SkipDivergenceCheck,
        /// A fetch or a progress message of another leader epoch counts.
        SkipEpochOfFollower,
        /// The leader keeps and accepts positions from a follower's earlier broker epoch.
        CountEarlierLifeOfFollower,
        /// A follower is proposed for the ISR as soon as it fetches.
        ExpandBeforeCaughtUp,
        /// A retried ISR proposal names a later broker epoch than the one that caught up.
        ProposeLaterLife,
        /// The high watermark does not wait for a follower that is proposed for the ISR.
        IgnoreProposedMember,
        /// The high watermark does not wait for a member whose removal is only proposed.
        IgnoreLeavingMember,
        /// A stale-epoch error rolls back a proposal that an earlier attempt may have committed.
        TakeBackStaleProposal,
        /// A follower appends a response for an outdated position, which leaves a gap.
        AppendBeyondLogEnd,
        /// A late truncation is applied although the log end has changed.
        CutMovedEnd,
        /// A follower reports a log start that is not on its disk yet.
        ReportUnsyncedLogStart,
        /// A follower can rejoin the ISR before it has applied its leader's log start.
        RejoinBeforeLogStart,
        /// A new log start uses reads from before the log was truncated or cleaned.
        UseStaleLogStartReads,
        /// A follower applies a copy response for a position that it has left.
        ApplyCancelledCopy,
        /// A follower does not fetch a partition again after its copy request has failed.
        ForgetFailedCopy,
        /// A copied log counts as clean above its source's clean offset.
        InheritBeyondSource,
        /// A copied log still counts as clean after a truncation or a repair.
        InheritAfterChange,
        /// A duplicate is acknowledged without waiting as the original does.
        AckDuplicateAtOnce,
        /// A coordinator's batch ends in the middle of an event.
        SplitEvent,
        /// A coordinator's log start passes an open transaction.
        RewriteOpenTransaction,
        /// A rewrite copies an offset that a transaction is replacing.
        CopyOverridesPendingOffset,
        /// Of two transactional offsets, the one with the later marker wins.
        LastMarkerWins,
        /// A marker that is sent to another broker loses its result and aborts.
        RemoteMarkersAbort,
        /// A committed transaction gets abort markers.
        CommitWritesAbortMarkers,
        /// An abandoned transaction is never aborted.
        IgnoreTransactionTimeout,
        /// A read_committed fetch reads up to the high watermark.
        ReadCommittedToHighWatermark,
        /// A transaction completes although one of its markers has failed.
        MarkerNotRetried,
        /// A coordinator's effect starts before its records are committed.
        EffectBeforeCommit,
        /// A coordinator responds before its records are committed.
        RespondBeforeCommit,
        /// A stable OffsetFetch ignores the offsets of open transactions.
        StableFetchIgnoresPending,
        /// An abort marker commits the offsets of its transaction.
        AbortCommitsOffsets,
        /// TxnOffsetCommit does not check the group member.
        FencedMemberCommitsOffsets,
        /// Waiting produces survive the end of a leadership, and the next one acknowledges them.
        KeepWaitersOfEndedTerm,
        /// A batch pipelined behind a rejected one gets a sequence error.
        ForgetRefused,
        /// A new leader accepts any sequence from an unknown producer at the first attempt.
        BeginAtAnySequence,
        /// A log remembers only as many batches of a producer as one connection has in flight.
        RememberOneConnection,
        /// The last stable offset passes a transaction whose marker is not replicated.
        StableBeforeMarkerIsReplicated,
        /// A producer snapshot loses the transactions whose markers are not replicated.
        SnapshotOmitsUnreplicated,
        /// A producer expires although its transaction is open.
        ExpireOpenTransaction,
        /// An index entry ends a scan although an older transaction is open.
        AbortIgnoresOpenTransactions,
        /// A follower reads neither the result nor the coordinator epoch of a marker.
        FollowerIgnoresMarkerContent,
        /// A log remembers the sequences and epochs of another cluster's producers.
        KeepForeignProducers,
        /// A mirrored partition becomes writable without aborting its open transactions.
        SkipMirrorAbortMarkers,
        /// An export passes the last stable offset.
        ExportUnstable,
        /// A checkpoint records a commit for a transaction that aborts after its end.
        ExportAbortAsCommit,
        /// A log that restarts at a checkpoint keeps its producers only in memory.
        RestartWithoutSnapshot,
        /// A read takes the offsets below the local start for a gap.
        ReadBelowLocalStart,
        /// A truncation below the local start raises the log start.
        TruncationRaisesLogStart,
        /// A truncation leaves the index entries of its markers in the store.
        TruncationKeepsAbortedEntries,
        /// A reader does not check that the index still covers its batches.
        ServeBatchesOfDeletedEntries,
        /// Under durability=os a marker counts as written before its fsync.
        MarkerWithoutFsync,
        /// A verification stays valid after a marker has ended its transaction.
        GuardOutlivesMarker,
        /// A verification stays valid in the next leader epoch.
        GuardOutlivesLeaderEpoch,
        /// A verification counts although a newer coordinator has written a marker.
        TrustDeposedCoordinator,
        /// Background I/O keeps its rate although it delays commits.
        IgnoreForegroundLatency,
        /// Background I/O stays at its floor on a disk that has become slower.
        KeepOldNormalLatency,
        /// A marker with an old coordinator epoch is appended.
        AcceptMarkerOfOldCoordinator,
        /// A repeated marker of transaction version 2 ends the next transaction.
        LateMarkerEndsNextTransaction,
        /// A leader reports a sequence gap although it may have been deposed.
        TrustOwnGap,
        /// A member receives an active task that another member holds.
        AssignHeldTask,
        /// A member receives a task that another thread of its process holds.
        ShareTaskInProcess,
        /// A static member keeps its tasks when it returns in another process.
        CarryTasksToOtherProcess,
        /// A loaded member no longer holds the tasks that it is revoking.
        ForgetRevokingTasks,
        /// An old member epoch may commit a task that has moved away and back.
        IgnoreTaskEpoch,
        /// A task assignment is not repeated after a lost response.
        SendTasksOnlyOnce,
        /// Every coordinator counts endpoint epochs from the same number.
        ReuseEndpointEpoch,
        /// A task assignment computed for an earlier group epoch is stored.
        StoreOutdatedTasks,
        /// A streams group ignores topic changes made during a failover.
        TrustLoadedTasks,
        /// A share-partition accepts a write with an old fencing token.
        SkipShareFencingToken,
        /// A delayed copy of a share-partition write is applied again.
        ReplayOldShareWrite,
        /// Fencing tokens count from 1 again after a reset or a deletion.
        ReuseShareToken,
        /// An offset reset does not fence the share-partition's leader.
        ResetKeepsShareToken,
        /// A new coordinator forgets which share-partition writes were applied.
        ForgetShareSequence,
        /// The pages and the head of one write may commit separately.
        SplitShareWrite,
        /// A reset or a deletion writes no tombstones for pages.
        KeepDeletedSharePages,
        /// A leader with an old leader epoch may load a share-partition.
        DeposedLeaderLoadsShareState,
        /// A share group's assignment is not repeated after a lost response.
        SendSharedPartitionsOnlyOnce,
        /// A loaded share group has no session deadlines.
        LoadShareGroupWithoutTimers,
        /// The coordinator aborts a transaction without fencing its producer.
        AbortWithoutEpochBump,
        /// A write is verified although its transaction is ending.
        VerifyPreparedTransaction,
        /// A retried EndTxn is confirmed from memory, also by a deposed coordinator.
        ConfirmEndTxnWithoutWrite,
        /// After a timeout, a producer receives the epoch that is reserved for markers.
        ReturnExhaustedEpoch,
        /// Prepare does not store the producer id that replaces an exhausted one.
        ForgetNextProducerId,
        /// An EndTxn is accepted from a connection that the producer has replaced.
        AcceptDelayedEndTxn,
        /// A marker is written after its sender has abandoned and repeated it.
        AcceptDelayedMarker,
        /// A new coordinator starts no timers or markers for the transactions that it loads.
        ForgetLoadedTransactions,
        /// A new coordinator sends markers before it has committed Prepare in its own epoch.
        TrustLoadedPrepare,
        /// A version 1 commit is finished although later records of its transactional id are lost.
        CommitBeforeHole,
        /// An idle transactional id keeps its producer although later records of it are lost.
        TrustIdleBeforeHole,
        /// The transaction coordinator responds from state that is not committed.
        ConfirmUncommittedTransactionState,
        /// An acknowledgement is confirmed before its state write commits.
        ConfirmBeforeShareCommit,
        /// A share fetch acquires records without proof that no new leader has taken over.
        SkipShareBarrier,
        /// A share fetch uses loaded state without checking for a reset of the group.
        SkipShareResetCheck,
        /// The records of a batch that does not fit the response are acquired.
        AcquireBeforeTrimming,
        /// A record is archived before its dead letter is durable.
        ArchiveBeforeDeadLetterWrite,
        /// Offsets that a truncated log reuses stay finished.
        KeepShareStateAfterTruncation,
        /// A `read_committed` share group gets aborted records.
        DeliverAbortedRecords,
        /// A leader keeps serving after its lease has expired.
        IgnoreLease,
        /// A damaged batch is repaired with one from another leader epoch.
        RepairFromAnotherEpoch,
        /// The leader raises the horizon, below which tombstones may expire, to its own clean
        /// offset.
        HorizonIgnoresFollowers,
        /// A replica that the horizon has passed continues with its old log.
        KeepLeftOutLog,
        /// A follower keeps a log that was compacted under records that the leader lacks.
        KeepLogWithoutBasis,
        /// A follower copies compacted batches without the leader's basis.
        CopyWithoutBasis,
        /// Followers keep their logs although an incomplete copy was elected.
        KeepLineage,
        /// The position of a follower that must restart its log counts.
        CountRestartingFollower,
        /// A replica compacts above its high watermark.
        CleanUncommitted,
        /// A clean batch is repaired from a replica that has cleaned less.
        RepairFromLessCleaned,
        /// A compacted batch is repaired with one that still needs its marker.
        RepairWithTransactionalBatch,
        /// A batch is repaired from a replica whose basis this log lacks.
        RepairWithoutBasis,
        /// A pass continues after a repair has restored records behind it.
        ContinuePassAfterRepair,
        /// A broker keeps its epoch after its store was reopened without some synced data.
        LossyReopenKeepsEpoch,
        /// Produces keep waiting on an isolated leader.
        KeepWaitersWithoutLease,
        /// The balancer replaces a broker as soon as it is down.
        HealWithoutDelay,
        /// The balancer ignores `balancer.copies.per.broker`.
        UnlimitedCopies,
        /// The balancer keeps its copy rate although produce latency rises.
        NoBackOff,
        /// The balancer never cancels a copy that makes no progress.
        KeepStuckCopy,
        /// The planner skips a partition whose reassignment waits for a dead broker.
        ReassignmentBlocksHealing,
        /// The balancer slows the copy of the last in-sync replica of a partition.
        SlowUrgentRepair,
        /// The balancer starts moves from a plan that predates a broker's change of state.
        KeepPlanAfterBrokerChange,
        /// A follower does not throttle the balancer's copies.
        UnthrottledMove,
        /// An isolated broker names itself as leader.
        AdvertiseStaleLeader,
        /// An isolated broker stays in its own broker list.
        ListIsolatedBroker,
        /// A broker ignores a peer that reports its fencing.
        IgnoreReportedFencing,
        /// An unreachable follower stays in the ISR until it lags.
        KeepUnreachableFollower,
        /// A dropped follower keeps its fetch session.
        KeepSessionOfDroppedFollower,
        /// A leader without a controller drops followers.
        ShrinkWhileUnconfirmed,
        /// A broker is isolated although its peers respond.
        IsolateWithoutQuorum,
        /// A follower serves consumers up to its log end.
        FollowerServesLogEnd,
        /// A follower serves consumers after it has left the ISR.
        ServeOutsideIsr,
        /// A `read_committed` read from the bucket omits the aborted transactions.
        RemoteReadOmitsAborts,
        /// A follower does not report its consumers to the leader.
        DelayHighWatermarkOfFollower,
        /// A fetch session continues although its client switches between topic names and ids.
        SessionSwitchesToTopicIds,
        /// An empty follower refuses the batch that contains its log start.
        RefuseBatchAcrossLogStart,
        /// A broker applies metadata that predates its own registration.
        ActOnEarlierLifesMetadata,
        /// A duplicate log is deleted although the replica lacks its committed records.
        DeleteUncoveredDuplicate,
        /// A rebuilt replica is reported as moved, so it stays eligible.
        RebuildCountsAsMove,
        /// A mirror stores the source's leader epoch with a group's offset.
        KeepCommittedEpochs,
        /// A restore point gets an offset that is not committed.
        CaptureUncommittedOffsets,
        /// A restored coordinator serves clients before its import.
        ServeGroupsBeforeImport,
        /// A coordinator below min ISR applies writes and expires sessions.
        CoordinateBelowMinIsr,
        /// A read-only coordinator accepts a heartbeat whose change it does not store.
        DropHeartbeatChange,
        /// The offsets of a running group move while its members still have their partitions.
        MoveBeforeRelease,
        /// Any JoinGroup counts as evidence that its member has dropped its positions.
        TrustEagerRejoin,
        /// A late commit may change a moved offset before its new owner has fetched it.
        CommitUndoesMove,
        /// A new coordinator forgets a group's pause and its move of offsets.
        ForgetPause,
        /// A coordinator imports groups after it has begun to serve clients.
        ImportGroupsLate,
        /// Restored positions are not lowered to the remote end.
        RestoreOffsetsAboveTheEnd,
        /// The schema registry does not skip ids after it may have lost records.
        ReuseLostSchemaIds,
        /// The schema registry forgets its highest id when that schema is hard-deleted.
        ForgetHighestSchemaId,
        /// The schema registry responds before the commit.
        RegisterBeforeCommit,
        /// The log of a removed replica is deleted without a comparison with its leader.
        DeleteRemovedUncompared,
        /// A damaged log goes offline although no other replica is in sync.
        LastCopyGivesUp,
        /// The log of a removed replica is deleted although the leader has not read its own.
        TrustUnreadLeader,
        /// A log that an added replica has kept from an earlier assignment counts as a new copy.
        TrustKeptLog,
        /// A leader adopts objects of another history that have its offsets and leader epochs.
        AdoptByOffsetAndEpoch,
        /// The sweep does not notice that an uploaded object is missing.
        TrustUploadedObjects,
        /// A node expires data by a clock that has jumped or that its peers contradict.
        TrustOwnClock,
        /// Retention does not wait for a named group whose offset is missing or unknown.
        MissingOffsetReleasesHold,
        /// A cached read stays valid after a truncation.
        KeepCachedReadAfterTruncation,
        /// A cached read stays valid after a step of the cleaner.
        KeepCachedReadAfterCleaning,
    }
}
