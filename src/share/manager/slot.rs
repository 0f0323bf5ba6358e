//! [`Slot`]: one loaded share-partition on its leader. It holds the state, and starts the writes,
//! timers and wakeups that each change needs.

use super::admin::count_records;
use super::barrier::Barrier;
use super::checks::Unchecked;
use super::context::{Arrival, Context, PolicyCache};
use super::load::Purpose;
use super::reader::Reader;
use super::waiters::Waiters;
use crate::partition::{Now, SharePartition, Ticket};
use crate::policy::SharePolicy;
use crate::rpc::RpcError;
use parking_lot::Mutex;
use rookery_base::state_budget::{Holder, StateAccount, StateUsage};
use rookery_coordinator::group::share::{FencingToken, SharePartitionKey, StateMemory};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::LeaderEpoch;
use rookery_replica::{Download, IsolationLevel, Partition, ReplicaError, Role, VisibleOffsets};
use rookery_storage::PartitionLog;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The memory of a slot and its task, without records.
pub(super) const SLOT_BYTES: usize = 6 << 10;

pub(super) struct Slot {
    pub context: Arc<Context>,
    pub key: SharePartitionKey,
    /// The group, as the memory budget knows it.
    pub holder: Holder,
    pub replica: Arc<Partition>,
    /// The leader epoch in which the slot was loaded. See [`Slot::current_epoch`].
    pub leader_epoch: LeaderEpoch,
    leadership: Leadership,
    /// The purpose of the request that started the load.
    pub purpose: Purpose,
    pub state: Mutex<State>,
    pub reader: Reader,
    pub signals: Signals,
    policy: Arc<PolicyCache>,
}

/// The latest of this broker's consecutive leader epochs, and the log that it has led in them.
struct Leadership {
    epoch: AtomicI32,
    log: Weak<PartitionLog>,
}

/// Each wakes one loop of the slot's task.
#[derive(Default)]
pub(super) struct Signals {
    pub write: Notify,
    pub timer: Notify,
    pub dead_letter: Notify,
    pub download: Notify,
}

pub(super) struct State {
    pub phase: Phase,
    pub waiters: Waiters,
    pub account: StateAccount,
}

pub(super) enum Phase {
    Loading,
    Active(Box<Active>),
    Closed(RpcError),
}

pub(super) struct Active {
    pub records: SharePartition,
    pub token: FencingToken,
    /// As of the last [`Slot::refresh`].
    pub offsets: VisibleOffsets,
    pub barrier: Barrier,
    /// As of the last write or check.
    pub coordinator_memory: StateMemory,
    /// The requests that wait for a commit, each with the ticket that names its state write.
    pub commits: Vec<(Ticket, oneshot::Sender<()>)>,
    /// When the write in flight began.
    pub writing_since: Option<Instant>,
    /// When the task next runs the timers.
    pub timer_at: Instant,
    pub used_at: Instant,
    pub dead_letter_error: Option<String>,
    pub read_error: Option<String>,
    /// The download of the next records, and when it began.
    pub download: Option<(Download, Instant)>,
}

impl Phase {
    pub fn active(&mut self) -> Result<&mut Active, RpcError> {
        match self {
            Self::Loading => Err(ErrorCode::CoordinatorLoadInProgress.into()),
            Self::Active(active) => Ok(active),
            Self::Closed(error) => Err(error.clone()),
        }
    }
}

impl Active {
    /// `loaded` is the start of the load request.
    pub fn new(records: SharePartition, token: FencingToken, loaded: Arrival) -> Self {
        let now = Instant::now();
        Self {
            records,
            token,
            offsets: VisibleOffsets::default(),
            barrier: Barrier::new(loaded),
            coordinator_memory: StateMemory::Available,
            commits: Vec::new(),
            writing_since: None,
            timer_at: now,
            used_at: now,
            dead_letter_error: None,
            read_error: None,
            download: None,
        }
    }

    /// An upper bound of the number of records that a fetch could acquire.
    pub fn backlog(&self) -> usize {
        if self.download.is_some() {
            return 0;
        }
        let offsets = self.records.next_offset().map_or(0, |next| self.offsets.upper_bound - next);
        usize::try_from(offsets).unwrap_or(0)
    }
}

pub(super) fn isolation(policy: &SharePolicy) -> IsolationLevel {
    if policy.read_committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted }
}

impl Slot {
    pub fn new(
        context: Arc<Context>,
        key: SharePartitionKey,
        replica: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        policy: Arc<PolicyCache>,
        purpose: Purpose,
    ) -> Self {
        let holder = Holder::named(&key.group_id);
        let mut account = context.parts.budget.account_of(holder.clone());
        account.set(usage(&key, 0));
        let state = Mutex::new(State { phase: Phase::Loading, waiters: Waiters::default(), account });
        let reader = Reader::default();
        let leadership = Leadership { epoch: leader_epoch.0.into(), log: Arc::downgrade(&replica.log()) };
        Self {
            context,
            key,
            holder,
            replica,
            leader_epoch,
            leadership,
            purpose,
            state,
            reader,
            signals: Signals::default(),
            policy,
        }
    }

    /// The leader epoch, if this broker has led the same log ever since the load. Removing a
    /// follower raises the epoch. After a gap, another broker may have led and truncated the log.
    pub fn current_epoch(&self) -> Result<LeaderEpoch, ReplicaError> {
        let (role, epoch) = self.replica.role();
        let known = self.leadership.epoch.load(Ordering::SeqCst);
        let is_next = || epoch.0 - 1 == known && self.leadership.log.ptr_eq(&Arc::downgrade(&self.replica.log()));
        if role != Role::Leader || (epoch.0 > known && !is_next()) {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        self.leadership.epoch.fetch_max(epoch.0, Ordering::SeqCst);
        Ok(epoch)
    }

    pub fn policy(&self) -> Arc<SharePolicy> {
        self.policy.get(&self.context, &self.key.group_id)
    }

    pub fn activate(&self, mut active: Active) {
        let mut state = self.state.lock();
        state.account.set(usage(&self.key, active.records.memory_bytes()));
        self.limit_memory(&mut active.records, active.coordinator_memory);
        state.phase = Phase::Active(Box::new(active));
        state.waiters.wake_all();
    }

    /// Drops the state, which fails every request that waits for a commit. The first cause stays.
    pub fn close(&self, cause: RpcError) {
        let mut state = self.state.lock();
        match &mut state.phase {
            Phase::Closed(_) => return,
            Phase::Active(active) => count_records(self, &mut active.records),
            Phase::Loading => {}
        }
        state.phase = Phase::Closed(cause);
        // Ends the task.
        self.signals.timer.notify_one();
        state.account.set(StateUsage::default());
        state.waiters.wake_all();
    }

    pub fn is_closed(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Closed(_))
    }

    /// Runs `access` on the state. If it changes records, an [`update`](Self::update) must follow.
    pub fn with<T>(&self, access: impl FnOnce(&mut Active) -> T) -> Result<T, RpcError> {
        self.state.lock().phase.active().map(access)
    }

    /// Runs `change`, and then starts what it has made necessary: a write, a timer or a fetch.
    pub fn update<T>(&self, change: impl FnOnce(&mut Active, Now) -> T) -> Result<T, RpcError> {
        let State { phase, waiters, account } = &mut *self.state.lock();
        let active = phase.active()?;
        let now = self.context.now();
        let result = change(active, now);
        let used = usage(&self.key, active.records.memory_bytes() + active.barrier.memory_bytes());
        // Key hashes that are read again after a load count as loaded state, so that they do not
        // use up the reserves of other queues.
        if active.records.take_key_overdraft() {
            account.set_loaded(used);
        } else {
            account.set(used);
        }
        self.limit_memory(&mut active.records, active.coordinator_memory);
        if active.writing_since.is_none() {
            self.signals.write.notify_one();
        }
        if let Some(delay) = active.records.next_timer(now) {
            self.set_timer(active, delay);
        }
        if active.backlog() > 0 {
            waiters.wake_one();
        }
        Ok(result)
    }

    /// Applies the current time, configs and log offsets. Fails while this broker may not act as
    /// the leader. The task does the same every second, so no update has to follow.
    pub fn refresh(&self, active: &mut Active, now: Now) -> Result<(), RpcError> {
        let policy = self.policy();
        if *active.records.policy() != *policy {
            active.records.set_policy(SharePolicy::clone(&policy), now);
        }
        active.records.tick(now);
        active.offsets = self.replica.visible_offsets(self.current_epoch()?, isolation(&policy))?;
        active.records.set_log_start(active.offsets.log_start);
        Ok(())
    }

    /// Has the task run an update after `delay` at the latest.
    pub fn set_timer(&self, active: &mut Active, delay: Duration) {
        if let Some(at) = Instant::now().checked_add(delay).filter(|at| *at < active.timer_at) {
            active.timer_at = at;
            self.signals.timer.notify_one();
        }
    }

    /// Adds this slot to `unchecked`, whose fencing tokens the coordinator will confirm, unless a
    /// check that covers a request at `arrived` is on its way.
    pub fn request_check(self: &Arc<Self>, active: &mut Active, arrived: Arrival, unchecked: &mut Unchecked) {
        if active.barrier.request_check(arrived) {
            unchecked.insert((self.key.partition, active.token), Arc::downgrade(self));
        }
    }

    /// Has the task commit a write, even an empty one, that begins after a request `arrived`.
    pub fn request_write(&self, active: &mut Active, arrived: Arrival) {
        if active.barrier.needs_write(arrived) {
            active.records.request_write();
            self.signals.write.notify_one();
        }
    }
}

fn usage(key: &SharePartitionKey, bytes: usize) -> StateUsage {
    StateUsage::new(SLOT_BYTES + key.group_id.len() + bytes, 1, 0)
}
