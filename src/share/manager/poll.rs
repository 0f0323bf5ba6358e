//! A request's wait until one of its partitions has records and has passed the *barrier*: the proof
//! that its loaded state (its *slot*) is still current. A *receiver* is an HTTP consumer, which is
//! not a member of the group.

use super::checks::Unchecked;
use super::context::Arrival;
use super::load::Purpose;
use super::slot::{Active, Phase, Slot, State};
use super::table::Table;
use super::waiters::Waiter;
use crate::partition::Holder;
use crate::rpc::RpcError;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a request waits for a load or the barrier, even if it does not wait for records.
const COORDINATOR_WAIT: Duration = Duration::from_secs(2);
/// How long a receiver waits for a download from the bucket, even if it does not wait for records.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(2);
/// Delays an error after which clients fetch again at once.
const ERROR_WAIT: Duration = Duration::from_millis(100);
/// The longest wait of a member that holds locks. A client that prefetches (franz-go) cannot
/// acknowledge until its fetch returns. This is a quarter of the shortest lock.
const HOLDER_WAIT: Duration = Duration::from_millis(250);
/// The same, while other records may depend on those acknowledgements.
const BLOCKING_HOLDER_WAIT: Duration = Duration::from_millis(10);
/// The time that a woken HTTP receiver has to fetch, before the next request is woken.
const HANDOVER_WAIT: Duration = Duration::from_millis(20);
/// How often a fetch that has fewer than its `min_bytes` checks again.
const LINGER: Duration = Duration::from_millis(20);
/// The most times that one request reloads a partition.
const RELOADS_MAX: u8 = 2;

#[derive(Clone, Copy)]
pub(super) enum Requester<'a> {
    Fetch(&'a Holder),
    /// An HTTP receiver that waits on several brokers, and then fetches from one.
    Readiness,
    Administration,
}

impl<'a> Requester<'a> {
    fn purpose(self) -> Purpose {
        match self {
            Self::Fetch(Holder::Member(_)) => Purpose::Member,
            Self::Fetch(Holder::Receiver(_)) | Self::Readiness => Purpose::Receiver,
            Self::Administration => Purpose::Administration,
        }
    }

    fn member(self) -> Option<&'a Arc<str>> {
        if let Self::Fetch(Holder::Member(member)) = self { Some(member) } else { None }
    }
}

pub(super) struct LongPoll<'a> {
    table: &'a Arc<Table>,
    group: &'a str,
    requester: Requester<'a>,
    waiter: Waiter,
    targets: Vec<Target>,
    started: Instant,
    max_wait: Duration,
}

struct Target {
    id: TopicIdPartition,
    slot: Result<Arc<Slot>, RpcError>,
    /// The log end when this request first saw the slot.
    first_log_end: Option<i64>,
    reloads: u8,
}

/// One partition's available records, and what the request must wait for there.
#[derive(Default)]
struct Offer {
    backlog: usize,
    needs_coordinator: bool,
    max_wait: Option<Duration>,
    /// During a download: until when a receiver waits for it.
    download_deadline: Option<Instant>,
}

/// The combined [`Offer`]s of a request's partitions.
#[derive(Default)]
struct CombinedOffer {
    ready: Vec<Arc<Slot>>,
    awaiting_coordinator: Vec<TopicIdPartition>,
    /// A partition with records waits for the barrier. To go on without it would starve it, because
    /// the partitions that a member acknowledges always pass first.
    has_records_at_barrier: bool,
    leader_moved: bool,
    downloading: Vec<(TopicIdPartition, Instant)>,
}

impl<'a> LongPoll<'a> {
    /// Starts to load the partitions that are not loaded.
    pub fn begin(
        table: &'a Arc<Table>,
        group: &'a str,
        requester: Requester<'a>,
        partitions: &[TopicIdPartition],
        arrived: Arrival,
        max_wait: Duration,
    ) -> Self {
        let purpose = requester.purpose();
        let target = |&id| Target { id, slot: table.open(group, id, purpose), first_log_end: None, reloads: 0 };
        let mut targets: Vec<Target> = partitions.iter().map(target).collect();
        targets.rotate_left(arrived.scattered() % partitions.len().max(1));
        // Empty partitions go last, because `combined_offer` stops once it has enough records.
        let (empty, mut targets): (Vec<_>, Vec<_>) = targets.into_iter().partition(Target::touch_is_empty);
        targets.extend(empty);
        let waiter = Waiter { arrived, wake: Arc::default() };
        Self { table, group, requester, waiter, targets, started: Instant::now(), max_wait }
    }

    /// Waits for slots to acquire about `max_records` from. Returns none when the wait is over.
    pub async fn next(&mut self, max_records: usize) -> Vec<Arc<Slot>> {
        loop {
            let combined_offer = self.combined_offer(max_records);
            let wait = if combined_offer.awaiting_coordinator.is_empty() {
                self.max_wait
            } else {
                self.max_wait.max(COORDINATOR_WAIT)
            };
            let download_deadline = combined_offer.downloading.iter().map(|(_, deadline)| *deadline).max();
            let wait = wait.max(download_deadline.map_or(Duration::ZERO, |at| at - self.started).min(DOWNLOAD_WAIT));
            let is_over = self.started.elapsed() >= wait;
            if is_over && self.requester.purpose() == Purpose::Receiver {
                // Kafka clients just poll again, but a script would take the queue for empty.
                for id in combined_offer.awaiting_coordinator {
                    self.fail(id, ErrorCode::CoordinatorNotAvailable.into());
                }
                for (id, _) in combined_offer.downloading {
                    self.fail(id, RpcError::new(ErrorCode::KafkaStorageError, "the bucket is slow or unavailable"));
                }
            }
            if is_over
                || combined_offer.leader_moved
                || !(combined_offer.ready.is_empty() || combined_offer.has_records_at_barrier)
            {
                return combined_offer.ready;
            }
            let _ = timeout_at(self.started + wait, self.waiter.wake.notified()).await;
        }
    }

    /// Lets more records arrive on `slots`, and other fetches take them. False if the wait is over.
    pub async fn linger(&self, slots: &[Arc<Slot>]) -> bool {
        let pause = LINGER.min(self.max_wait.saturating_sub(self.started.elapsed()));
        if pause.is_zero() {
            return false;
        }
        for slot in slots {
            slot.state.lock().waiters.wake_one();
        }
        sleep(pause).await;
        true
    }

    /// Whether the request must return although a scan of the log has not found a record yet.
    pub fn is_overdue(&self) -> bool {
        self.started.elapsed() >= self.max_wait.max(COORDINATOR_WAIT)
    }

    /// Leaves a partition out of the rest of this request.
    pub fn fail(&mut self, id: TopicIdPartition, error: RpcError) {
        if let Some(target) = self.targets.iter_mut().find(|target| target.id == id) {
            target.slot = Err(error);
        }
    }

    /// The slot of a poll that has only one partition.
    pub fn only_slot(&self) -> Result<Arc<Slot>, RpcError> {
        self.targets[0].slot.clone()
    }

    pub fn errors(&self) -> impl Iterator<Item = (TopicIdPartition, RpcError)> {
        self.targets.iter().filter_map(|target| Some((target.id, target.slot.as_ref().err()?.clone())))
    }

    fn combined_offer(&mut self, max_records: usize) -> CombinedOffer {
        let mut combined_offer = CombinedOffer::default();
        let mut unchecked = Unchecked::new();
        let mut missing = max_records;
        for target in &mut self.targets {
            match target.visit(self.table, self.group, self.requester, &self.waiter, &mut unchecked) {
                Ok((slot, offer)) => {
                    self.max_wait = self.max_wait.min(offer.max_wait.unwrap_or(Duration::MAX));
                    combined_offer.awaiting_coordinator.extend(offer.needs_coordinator.then_some(target.id));
                    combined_offer.has_records_at_barrier |= offer.needs_coordinator && offer.backlog > 0;
                    combined_offer.ready.extend((!offer.needs_coordinator && offer.backlog > 0).then_some(slot));
                    combined_offer.downloading.extend(offer.download_deadline.map(|deadline| (target.id, deadline)));
                    missing = missing.saturating_sub(offer.backlog);
                }
                Err(ErrorCode::NotLeaderOrFollower) => combined_offer.leader_moved = true,
                Err(_) => self.max_wait = self.max_wait.min(ERROR_WAIT),
            }
            if missing == 0 {
                break;
            }
        }
        self.table.check(self.group, unchecked);
        combined_offer
    }
}

impl Drop for LongPoll<'_> {
    /// Passes on any wakeup that this request has not used.
    fn drop(&mut self) {
        for slot in self.targets.iter().filter_map(|target| target.slot.as_ref().ok()) {
            let State { phase, waiters, .. } = &mut *slot.state.lock();
            waiters.remove(&self.waiter);
            if let Phase::Active(active) = phase
                && active.backlog() > 0
            {
                match self.requester {
                    Requester::Fetch(_) | Requester::Administration => waiters.wake_one(),
                    Requester::Readiness => slot.set_timer(active, HANDOVER_WAIT),
                }
            }
        }
    }
}

impl Target {
    /// Keeps the slot loaded, and returns whether it had no record at its last refresh.
    fn touch_is_empty(&self) -> bool {
        let touch = |active: &mut Active| {
            active.used_at = Instant::now();
            active.backlog() == 0
        };
        self.slot.as_ref().is_ok_and(|slot| slot.with(touch) == Ok(true))
    }

    /// Gets the slot's offer, and replaces a slot that has closed.
    fn visit(
        &mut self,
        table: &Arc<Table>,
        group: &str,
        requester: Requester<'_>,
        waiter: &Waiter,
        unchecked: &mut Unchecked,
    ) -> Result<(Arc<Slot>, Offer), ErrorCode> {
        let purpose = requester.purpose();
        loop {
            let slot = self.slot.as_ref().map_err(|error| error.code)?.clone();
            let error = match self.offer(&slot, requester, waiter, unchecked) {
                Ok(offer) => return Ok((slot, offer)),
                Err(error) => error,
            };
            let is_outdated = error.code == ErrorCode::FencedStateEpoch
                || slot.purpose < purpose
                || !table.leader_replica(self.id).is_ok_and(|(_, epoch)| epoch == slot.leader_epoch);
            // A wait for readiness can outlive its receiver. It must not re-create a deleted group.
            let reloads = is_outdated && !matches!(requester, Requester::Readiness) && self.reloads < RELOADS_MAX;
            self.slot = if reloads { table.open(group, self.id, purpose) } else { Err(error) };
            self.reloads += 1;
            self.first_log_end = None;
        }
    }

    /// Registers the request unless it can acquire now. One lock covers the test and the wait.
    fn offer(
        &mut self,
        slot: &Arc<Slot>,
        requester: Requester<'_>,
        waiter: &Waiter,
        unchecked: &mut Unchecked,
    ) -> Result<Offer, RpcError> {
        let State { phase, waiters, .. } = &mut *slot.state.lock();
        waiters.remove(waiter);
        if matches!(phase, Phase::Loading) {
            waiters.wait_for_coordinator(waiter);
            return Ok(Offer { needs_coordinator: true, ..Offer::default() });
        }
        let active = phase.active()?;
        slot.refresh(active, slot.context.now())?;
        active.used_at = Instant::now();
        let backlog = active.backlog();
        let first_log_end = *self.first_log_end.get_or_insert(active.offsets.log_end);
        let member = requester.member();
        // A record that was appended after this request began and is committed proves that this
        // broker still leads, which saves the barrier's write.
        let has_new_commit = active.offsets.high_watermark > first_log_end;
        let acquires = matches!(requester, Requester::Fetch(_)) && backlog > 0;
        let needs_write = acquires && !has_new_commit && !active.barrier.rules_out_new_leader(waiter.arrived);
        let fetch_follows = matches!(requester, Requester::Readiness) && backlog > 0;
        let needs_check = !fetch_follows && !active.barrier.rules_out_reset(waiter.arrived, member);
        if needs_write {
            slot.request_write(active, waiter.arrived);
        } else if needs_check {
            slot.request_check(active, waiter.arrived, unchecked);
        }
        let needs_coordinator = needs_write || needs_check;
        let mut max_wait = None;
        if needs_coordinator {
            waiters.wait_for_coordinator(waiter);
        } else if backlog == 0 {
            waiters.wait_for_records(waiter);
            max_wait = member.and_then(|member| holder_wait(active, member));
        }
        // A receiver tries the leaders in turn, so it must not wait for a bucket that is failing.
        let download_wait = if active.read_error.is_none() { DOWNLOAD_WAIT } else { Duration::ZERO };
        let download = active.download.as_ref().filter(|_| requester.purpose() == Purpose::Receiver);
        let download_deadline = download.map(|(_, began)| *began + download_wait);
        Ok(Offer { backlog, needs_coordinator, max_wait, download_deadline })
    }
}

/// Limits the wait of a member that holds locks, so that it can acknowledge them soon.
fn holder_wait(active: &Active, member: &str) -> Option<Duration> {
    let counts = active.records.counts();
    let blocks = counts.blocked > 0 || counts.acquired >= active.records.policy().max_locks;
    active.records.holds_locks(member).then_some(if blocks { BLOCKING_HOLDER_WAIT } else { HOLDER_WAIT })
}
