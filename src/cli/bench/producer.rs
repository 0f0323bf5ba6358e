//! The producer of `rookery bench`, with many batches in flight and little overhead.
//!
//! One task owns all state and reacts to events: due records, responses and timers. Each connection
//! (*link*) has its own task, which only transfers bytes.
//!
//! ```text
//!  plan ─ due ─▶ open batch ─ full, or lingered ─▶ partition's queue ─▶ request ─▶ recorder
//!                    ▲                                   ▲                 │
//!                    └──── one at a time, partitions     └── failed ───────┘  (partition.rs)
//!                          in turn (sticky, KIP-480)
//! ```
//!
//! - One batch is open at a time; when it closes, the next partition has its turn. It closes when
//!   it is full, or when it has lingered and can be sent at once. Until then more records join it,
//!   so a busy cluster gets larger batches, and an idle one gets small batches without delay.
//! - Each partition uses one connection to its leader. A request has at most one batch per
//!   partition.
//! - Unacknowledged records (`--in-flight`), requests per connection and bytes per request are
//!   bounded.
//! - After a broken connection or a request timeout, the batches are queued again and the leaders
//!   are looked up. Nothing is dropped: records that are neither acknowledged nor refused at the
//!   end are counted as unacknowledged.

use super::client_id;
use super::leaders::{Leaders, Lookup};
use super::pace::{Clock, Nanos, PacerSignal, Schedule, nanos};
use super::partition::{NumberedBatch, Outcome, Partition, RETRY_PAUSE};
use super::payload::{BatchFactory, OpenBatch, Run, SealedBatch};
use super::recorder::{Latencies, Recorder};
use crate::client_properties::ClientProperties;
use crate::output::counted;
use crate::tries::Tries;
use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_client::{Connection, NAMED_TOPICS_VERSION_MAX, frames, produce_request};
use rookery_protocol::codec::{Segments, SmolStr};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ProduceRequest;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// How often timeouts, retry backoffs and the end of the run are checked.
const HOUSEKEEPING: Duration = Duration::from_millis(10);
const LOOKUP_PAUSE: Duration = Duration::from_millis(50);
/// The capacity of the event channel. Its senders wait while it is full.
const EVENTS_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub struct ProducerSettings {
    /// For the client id, TLS and SASL.
    pub client: Arc<ClientProperties>,
    pub topic: SmolStr,
    /// The topic's partition count. The producer writes to all of them.
    pub partitions: usize,
    /// As in Kafka: -1 for all in-sync replicas, 1, 0.
    pub acks: i16,
    /// Connections per broker.
    pub connections: usize,
    /// The limit on in-flight requests per connection, and on in-flight batches per partition.
    pub requests_in_flight: usize,
    /// A request of this many bytes takes no further batch.
    pub request_bytes: usize,
    /// How long a batch that is not full may wait.
    pub linger: Nanos,
    /// The limit on records that are created and not yet acknowledged.
    pub in_flight_records: u64,
    /// The size of a record's key and value together.
    pub record_bytes: u64,
    /// The timeout in a Produce request. The producer itself waits half as long again.
    pub request_timeout: Duration,
    /// The producer gives up if nothing is acknowledged for this long.
    pub patience: Duration,
}

/// When a producer creates records, and when it stops.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// When records are due; `None` in a closed loop, which produces as fast as it can.
    pub schedule: Option<Schedule>,
    /// The end of the warm-up.
    pub measured_from: Nanos,
    /// The number of records to create after the warm-up.
    pub records: Option<u64>,
    /// No record is due at or after this time.
    pub until: Option<Nanos>,
}

impl Plan {
    fn is_past(&self, now: Nanos) -> bool {
        self.until.is_some_and(|until| now >= until)
    }

    /// How many records may have been created by `now`. `created` is the number so far, and
    /// `created_before` the number when the measurement began.
    fn allowed(&self, now: Nanos, created: u64, created_before: Option<u64>) -> u64 {
        match self.schedule {
            Some(schedule) => {
                let due = schedule.count(self.until.map_or(now, |until| now.min(until.saturating_sub(1))));
                let warm_up = self.measured_from.checked_sub(1).map_or(0, |before| schedule.count(before));
                due.min(self.records.map_or(u64::MAX, |records| warm_up.saturating_add(records)))
            }
            None if self.is_past(now) => created,
            None => match (self.records, created_before) {
                (Some(records), Some(before)) => before.saturating_add(records),
                _ => u64::MAX,
            },
        }
    }
}

/// The result of one or more producers.
#[derive(Default)]
pub struct Produced {
    /// Records that were acknowledged, warm-up included.
    pub acknowledged: u64,
    /// Records that were created and never acknowledged.
    pub unacknowledged: u64,
    /// Records that were due and never created.
    pub unsent: u64,
    /// Batches that had to be sent again.
    pub retried_batches: u64,
    /// The count of each error message.
    pub errors: BTreeMap<String, u64>,
    /// The offset after the last acknowledged record of each partition.
    pub ends: BTreeMap<i32, i64>,
    /// How much later than planned records were created.
    pub lateness: Option<Latencies>,
    /// The error that ended the run early.
    pub failure: Option<String>,
}

impl Produced {
    pub fn merge(&mut self, other: Produced) {
        self.acknowledged += other.acknowledged;
        self.unacknowledged += other.unacknowledged;
        self.unsent += other.unsent;
        self.retried_batches += other.retried_batches;
        for (error, count) in other.errors {
            *self.errors.entry(error).or_default() += count;
        }
        for (partition, end) in other.ends {
            let known = self.ends.entry(partition).or_default();
            *known = end.max(*known);
        }
        match (&mut self.lateness, other.lateness) {
            (Some(lateness), Some(more)) => lateness.merge(&more),
            (lateness, more) => *lateness = lateness.take().or(more),
        }
        self.failure = self.failure.take().or(other.failure);
    }
}

enum Event {
    Leaders(Leaders),
    Link { link: usize, generation: u64, what: LinkEvent },
}

enum LinkEvent {
    /// The connection is open, and uses this Produce version.
    Open(i16),
    Response(Bytes),
    /// A request with `acks=0` was written.
    Sent,
    Closed(String),
}

/// A Produce request in flight. Each batch has its position in `Producer::partitions`.
struct Request {
    correlation_id: i32,
    sent: Nanos,
    batches: Vec<(usize, NumberedBatch)>,
}

enum LinkState {
    /// Not connected. The next attempt is at this time or later.
    Closed(Nanos),
    Connecting(mpsc::Sender<Segments>),
    Open(mpsc::Sender<Segments>, i16),
}

/// One connection to one broker.
struct Link {
    node: i32,
    state: LinkState,
    /// Increases when the connection closes, so that its late events are ignored.
    generation: u64,
    correlation_id: i32,
    in_flight: VecDeque<Request>,
    /// Partitions that have something to send, each at most once.
    ready: VecDeque<usize>,
    /// The number of partitions that use this link.
    partitions: usize,
}

/// Where a partition is sent.
#[derive(Clone, Copy, Default)]
struct Route {
    link: Option<usize>,
    /// The link whose `ready` queue holds the partition. Entries in other links' queues predate a
    /// leader change, and are skipped.
    listed: Option<usize>,
}

pub struct Producer {
    settings: ProducerSettings,
    clock: Clock,
    factory: BatchFactory,
    recorder: Arc<Mutex<Recorder>>,
    partitions: Vec<Partition>,
    routes: Vec<Route>,
    /// The position in `partitions` of each partition index.
    by_index: HashMap<i32, usize>,
    links: Vec<Link>,
    by_node: HashMap<(i32, usize), usize>,
    addresses: BTreeMap<i32, String>,
    events: mpsc::Receiver<Event>,
    events_in: mpsc::Sender<Event>,
    look_up: Arc<Notify>,
    /// The batch that takes new records.
    open: Option<OpenBatch>,
    /// The partition that the open batch is for.
    turn: usize,
    created: u64,
    created_before: Option<u64>,
    in_flight_records: u64,
    last_progress: Nanos,
    /// Whether a partition waits for its retry backoff to end.
    paused: bool,
    result: Produced,
}

impl Producer {
    /// Creates a producer, and waits until it is connected to every leader.
    pub async fn connect(
        settings: ProducerSettings,
        clock: Clock,
        factory: BatchFactory,
        recorder: Arc<Mutex<Recorder>>,
        mut lookup: Lookup,
        first_partition: usize,
    ) -> Result<Self> {
        let leaders = every_leader(&settings, &mut lookup).await?;
        let mut indices: Vec<i32> = leaders.of.iter().map(|(partition, _)| *partition).collect();
        indices.sort_unstable();
        let (events_in, events) = mpsc::channel(EVENTS_MAX);
        let look_up = Arc::new(Notify::new());
        tokio::spawn(keep_looking_up(lookup, look_up.clone(), events_in.clone()));
        let mut producer = Self {
            partitions: indices.iter().map(|index| Partition::new(*index, settings.requests_in_flight)).collect(),
            routes: vec![Route::default(); indices.len()],
            by_index: indices.iter().enumerate().map(|(at, index)| (*index, at)).collect(),
            turn: first_partition % indices.len(),
            settings,
            clock,
            factory,
            recorder,
            links: Vec::new(),
            by_node: HashMap::new(),
            addresses: BTreeMap::new(),
            events,
            events_in,
            look_up,
            open: None,
            created: 0,
            created_before: None,
            in_flight_records: 0,
            last_progress: clock.now(),
            paused: false,
            result: Produced::default(),
        };
        producer.route_to_leaders(leaders);
        producer.wait_connected().await?;
        Ok(producer)
    }

    async fn wait_connected(&mut self) -> Result<()> {
        let give_up = self.clock.now() + nanos(self.settings.patience);
        while self.links.iter().any(|link| link.partitions > 0 && !matches!(link.state, LinkState::Open(..))) {
            let now = self.clock.now();
            if now > give_up {
                bail!("cannot connect to all partition leaders: {:?}", self.result.errors);
            }
            self.reconnect(now);
            tokio::select! {
                Some(event) = self.events.recv() => self.on_event(event)?,
                () = sleep(HOUSEKEEPING) => {}
            }
        }
        Ok(())
    }

    /// Runs until all records are created and acknowledged. `stop` ends the creation of records,
    /// and `abandon` ends the run at once.
    pub async fn run(
        mut self,
        plan: Plan,
        pacer: Arc<PacerSignal>,
        stop: CancellationToken,
        abandon: CancellationToken,
    ) -> Result<Produced> {
        let mut housekeeping = interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.result.lateness = plan.schedule.map(|_| Latencies::new());
        self.last_progress = self.clock.now();
        let mut stopped = false;
        loop {
            let now = self.clock.now();
            if self.created_before.is_none() && now >= plan.measured_from {
                self.created_before = Some(self.created);
            }
            let allowed = if stopped { self.created } else { plan.allowed(now, self.created, self.created_before) };
            self.create_records(allowed, &plan, now)?;
            pacer.created.store(self.created, Ordering::Relaxed);
            // Once no further record can become due, the last batch need not linger.
            let complete = stopped
                || plan.is_past(now)
                || plan.allowed(Nanos::MAX - 1, self.created, self.created_before) <= self.created;
            let all_created = complete && self.created >= allowed;
            self.close_lingered(all_created, now)?;
            self.send(now)?;
            if self.result.failure.is_some() || (all_created && self.in_flight_records == 0) {
                break;
            }
            let patience = nanos(self.settings.patience);
            if self.in_flight_records > 0 && now.saturating_sub(self.last_progress) > patience {
                let seconds = self.settings.patience.as_secs();
                self.result.failure = Some(format!("nothing was acknowledged for {seconds} s (--patience)"));
                break;
            }
            let lingers = self.open.as_ref().and_then(OpenBatch::first_due).map(|due| due + self.settings.linger);
            tokio::select! {
                Some(event) = self.events.recv() => {
                    self.on_event(event)?;
                    while let Ok(event) = self.events.try_recv() {
                        self.on_event(event)?;
                    }
                }
                () = pacer.due.notified(), if plan.schedule.is_some() => {}
                // A batch that has lingered and still cannot be sent waits for a response.
                () = sleep_until(self.clock.instant(lingers.unwrap_or(0))), if lingers.is_some_and(|at| at > now) => {}
                _ = housekeeping.tick() => self.run_periodic_checks()?,
                () = stop.cancelled(), if !stopped => {
                    stopped = true;
                    self.count_unsent(&plan);
                }
                () = abandon.cancelled() => break,
            }
        }
        if !stopped {
            self.count_unsent(&plan);
        }
        Ok(self.end())
    }

    /// Counts the records that were due and will never be created, each with its delay so far.
    fn count_unsent(&mut self, plan: &Plan) {
        let Some(schedule) = plan.schedule else { return };
        let now = self.clock.now();
        let due = plan.allowed(now, self.created, self.created_before);
        self.result.unsent = due.saturating_sub(self.created);
        let mut recorder = self.recorder.lock();
        for n in self.created..due {
            recorder.overdue(&[Run { due: schedule.due(n), count: 1 }], now);
        }
    }

    fn end(mut self) -> Produced {
        let now = self.clock.now();
        self.result.unacknowledged = self.in_flight_records;
        let mut recorder = self.recorder.lock();
        let in_flight_batches =
            self.links.iter().flat_map(|link| &link.in_flight).flat_map(|r| &r.batches).map(|(_, sent)| sent);
        let waiting = in_flight_batches.chain(self.partitions.iter().flat_map(Partition::waiting));
        let open = self.open.iter().map(OpenBatch::runs);
        for runs in waiting.map(|waiting| &waiting.batch.runs[..]).chain(open) {
            recorder.overdue(runs, now);
        }
        drop(recorder);
        self.result.ends = self.partitions.iter().map(|p| (p.index, p.end_offset)).collect();
        self.result
    }

    /// Creates records until there are `allowed` in total, or the in-flight limit is reached.
    fn create_records(&mut self, allowed: u64, plan: &Plan, now: Nanos) -> Result<()> {
        loop {
            let left = allowed.saturating_sub(self.created);
            let left = left.min(self.settings.in_flight_records.saturating_sub(self.in_flight_records));
            if left == 0 {
                return Ok(());
            }
            let mut batch = match self.open.take() {
                Some(batch) => batch,
                None => self.factory.open()?,
            };
            let count = left.min(self.factory.free_records(&batch) as u64);
            for n in self.created..self.created + count {
                let due = plan.schedule.map_or(now, |schedule| schedule.due(n));
                if let Some(lateness) = &mut self.result.lateness
                    && due >= plan.measured_from
                {
                    lateness.add(now.saturating_sub(due), 1);
                }
                self.factory.push(&mut batch, due, n);
            }
            if self.in_flight_records == 0 {
                self.last_progress = now;
            }
            self.created += count;
            self.in_flight_records += count;
            if self.factory.free_records(&batch) == 0 {
                self.close(batch, now)?;
            } else {
                self.open = Some(batch);
            }
        }
    }

    fn close_lingered(&mut self, at_once: bool, now: Nanos) -> Result<()> {
        let Some(batch) = self.open.take_if(|batch| !batch.is_empty()) else { return Ok(()) };
        let lingered = batch.first_due().is_none_or(|due| now >= due + self.settings.linger);
        if at_once || (lingered && !self.is_busy(self.turn, now)) {
            return self.close(batch, now);
        }
        self.open = Some(batch);
        Ok(())
    }

    /// Whether a batch for the partition would have to wait for other batches' responses. A
    /// partition without a reachable leader is not busy, so that its batch does not collect records
    /// that other partitions could send.
    fn is_busy(&self, at: usize, now: Nanos) -> bool {
        let partition = &self.partitions[at];
        let connected = |link: &usize| matches!(self.links[*link].state, LinkState::Open(..));
        match self.routes[at].link.filter(connected) {
            Some(link) if !partition.is_resending() => !partition.is_free(now) || !self.has_slot(link),
            _ => false,
        }
    }

    /// Seals and queues the batch, and selects the next partition.
    fn close(&mut self, batch: OpenBatch, now: Nanos) -> Result<()> {
        let at = self.turn;
        let sequence = self.partitions[at].next_sequence();
        let sealed = self.factory.seal(batch, self.clock.unix_ms(now), sequence)?;
        self.partitions[at].push(sealed);
        self.mark_ready(at, now);
        self.turn = (at + 1) % self.partitions.len();
        Ok(())
    }

    fn has_slot(&self, link: usize) -> bool {
        let link = &self.links[link];
        matches!(link.state, LinkState::Open(..)) && link.in_flight.len() < self.settings.requests_in_flight
    }

    /// Adds the partition to its link's `ready` queue if it has a batch to send.
    fn mark_ready(&mut self, at: usize, now: Nanos) {
        let Route { link: Some(link), listed: None } = self.routes[at] else { return };
        if self.partitions[at].is_ready(now) {
            self.routes[at].listed = Some(link);
            self.links[link].ready.push_back(at);
        }
    }

    fn send(&mut self, now: Nanos) -> Result<()> {
        for link in 0..self.links.len() {
            while !self.links[link].ready.is_empty() && self.has_slot(link) {
                let batches = self.gather(link, now);
                if !batches.is_empty() {
                    self.send_request(link, batches, now)?;
                }
            }
        }
        Ok(())
    }

    /// Takes the batches for one request: at most one per ready partition, up to `request_bytes`.
    fn gather(&mut self, link: usize, now: Nanos) -> Vec<(usize, NumberedBatch)> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while bytes < self.settings.request_bytes
            && let Some(at) = self.links[link].ready.pop_front()
        {
            if self.routes[at].listed != Some(link) {
                continue;
            }
            self.routes[at].listed = None;
            if let Some(next) = self.partitions[at].take(now) {
                bytes += next.batch.bytes.len();
                batches.push((at, next));
            }
        }
        for (at, _) in &batches {
            self.mark_ready(*at, now);
        }
        batches
    }

    fn send_request(&mut self, at: usize, batches: Vec<(usize, NumberedBatch)>, now: Nanos) -> Result<()> {
        let data = batches.iter().map(|(at, next)| (self.partitions[*at].index, next.batch.bytes.clone()));
        let timeout_ms = i32::try_from(self.settings.request_timeout.as_millis()).unwrap_or(i32::MAX);
        let request = produce_request(self.settings.topic.clone(), self.settings.acks, timeout_ms, data);
        let link = &mut self.links[at];
        let LinkState::Open(frames, version) = &link.state else {
            bail!("cannot send a request on a closed connection")
        };
        link.correlation_id = link.correlation_id.wrapping_add(1);
        let frame = frames::encode(&request, *version, link.correlation_id, client_id(&self.settings.client))?;
        // The channel has capacity for all requests in flight. An event reports a closed
        // connection.
        let _ = frames.try_send(frame);
        link.in_flight.push_back(Request { correlation_id: link.correlation_id, sent: now, batches });
        Ok(())
    }

    fn on_event(&mut self, event: Event) -> Result<()> {
        let now = self.clock.now();
        match event {
            Event::Leaders(leaders) => self.route_to_leaders(leaders),
            Event::Link { link, generation, .. } if self.links[link].generation != generation => {}
            Event::Link { link, what, .. } => match what {
                LinkEvent::Open(version) => {
                    let state = std::mem::replace(&mut self.links[link].state, LinkState::Closed(0));
                    if let LinkState::Connecting(frames) = state {
                        self.links[link].state = LinkState::Open(frames, version);
                    }
                }
                LinkEvent::Response(frame) => {
                    if let Err(error) = self.on_response(link, frame, now) {
                        self.close_link(link, &format!("{error:#}"), now);
                    }
                }
                LinkEvent::Sent => self.assume_acknowledged(link, now),
                LinkEvent::Closed(why) => self.close_link(link, &why, now),
            },
        }
        Ok(())
    }

    fn on_response(&mut self, link: usize, frame: Bytes, now: Nanos) -> Result<()> {
        let LinkState::Open(_, version) = self.links[link].state else {
            bail!("received a response on a closed connection")
        };
        let in_flight = &mut self.links[link].in_flight;
        let oldest = in_flight.front().context("received a response with no request in flight")?;
        let response = frames::decode::<ProduceRequest>(frame, version, oldest.correlation_id)?;
        let request = in_flight.pop_front().expect("the queue has a front");
        let results: Vec<_> = response.responses.into_iter().flat_map(|topic| topic.partition_responses).collect();
        let mut acknowledged = Vec::with_capacity(request.batches.len());
        for (place, (at, sent)) in request.batches.into_iter().enumerate() {
            let index = self.partitions[at].index;
            // Results are normally in the order of the request.
            let result = results.get(place).filter(|a| a.index == index);
            let result = result.or_else(|| results.iter().find(|a| a.index == index));
            let Some(result) = result else {
                self.retry_batch(at, sent, "the response omits a partition", now);
                continue;
            };
            match self.partitions[at].on_response(sent, result.error_code, result.base_offset, now) {
                Outcome::Acknowledged(batch) => acknowledged.push(batch),
                Outcome::Retry => self.record_retry(error_name(result.error_code)),
                Outcome::Refused(batch, why) => {
                    let message = result.error_message.as_deref().filter(|message| !message.is_empty());
                    let why = message.map_or(why.clone(), |message| format!("{why} ({message})"));
                    *self.result.errors.entry(error_name(result.error_code).to_owned()).or_default() += 1;
                    self.result.failure = Some(why);
                    self.factory.reclaim(batch);
                }
            }
            self.mark_ready(at, now);
        }
        self.acknowledge(acknowledged, now);
        Ok(())
    }

    /// With `acks=0`, a request counts as acknowledged once it is written to the socket.
    fn assume_acknowledged(&mut self, link: usize, now: Nanos) {
        let Some(request) = self.links[link].in_flight.pop_front() else { return };
        let mut batches = Vec::with_capacity(request.batches.len());
        for (at, sent) in request.batches {
            if let Outcome::Acknowledged(batch) = self.partitions[at].on_response(sent, ErrorCode::None.code(), -1, now)
            {
                batches.push(batch);
            }
            self.mark_ready(at, now);
        }
        self.acknowledge(batches, now);
    }

    fn acknowledge(&mut self, batches: Vec<SealedBatch>, now: Nanos) {
        if batches.is_empty() {
            return;
        }
        let mut recorder = self.recorder.lock();
        for batch in &batches {
            recorder.arrived(&batch.runs, self.settings.record_bytes, now);
        }
        drop(recorder);
        self.last_progress = now;
        for batch in batches {
            self.result.acknowledged += u64::from(batch.count);
            self.in_flight_records -= u64::from(batch.count);
            self.factory.reclaim(batch);
        }
    }

    fn retry_batch(&mut self, at: usize, sent: NumberedBatch, why: &str, now: Nanos) {
        self.partitions[at].requeue(sent, now);
        self.record_retry(why);
    }

    fn record_retry(&mut self, why: &str) {
        self.result.retried_batches += 1;
        *self.result.errors.entry(why.to_owned()).or_default() += 1;
        self.paused = true;
        self.look_up.notify_one();
    }

    fn close_link(&mut self, at: usize, why: &str, now: Nanos) {
        let link = &mut self.links[at];
        link.generation += 1;
        link.state = LinkState::Closed(now + RETRY_PAUSE);
        *self.result.errors.entry(why.to_owned()).or_default() += 1;
        for request in std::mem::take(&mut self.links[at].in_flight) {
            for (at, sent) in request.batches {
                self.partitions[at].requeue(sent, now);
                self.result.retried_batches += 1;
            }
        }
        self.paused = true;
        self.look_up.notify_one();
    }

    fn run_periodic_checks(&mut self) -> Result<()> {
        let (now, timeout) = (self.clock.now(), nanos(self.settings.request_timeout));
        for at in 0..self.links.len() {
            // The leader may use the whole timeout, and its response needs time to arrive.
            let late = |request: &Request| now.saturating_sub(request.sent) > timeout + timeout / 2;
            if self.links[at].in_flight.front().is_some_and(late) {
                self.close_link(at, "the request timed out", now);
            }
        }
        self.reconnect(now);
        if self.paused {
            (0..self.partitions.len()).for_each(|at| self.mark_ready(at, now));
            self.paused = self.partitions.iter().any(Partition::is_resending);
        }
        Ok(())
    }

    fn reconnect(&mut self, now: Nanos) {
        for at in 0..self.links.len() {
            let link = &self.links[at];
            if link.partitions > 0 && matches!(link.state, LinkState::Closed(until) if now >= until) {
                self.open_link(at);
            }
        }
    }

    fn open_link(&mut self, at: usize) {
        let Some(address) = self.addresses.get(&self.links[at].node).cloned() else { return };
        let (frames, outgoing) = mpsc::channel(self.settings.requests_in_flight + 1);
        let link = &mut self.links[at];
        link.state = LinkState::Connecting(frames);
        let events = LinkEvents { link: at, generation: link.generation, events: self.events_in.clone() };
        tokio::spawn(serve(address, self.settings.client.clone(), self.settings.acks != 0, outgoing, events));
    }

    /// Routes each partition to its leader, and opens the connections that this needs.
    fn route_to_leaders(&mut self, leaders: Leaders) {
        let now = self.clock.now();
        self.addresses.extend(leaders.addresses);
        for (index, node) in leaders.of {
            let Some(&at) = self.by_index.get(&index) else { continue };
            let key = (node, at % self.settings.connections);
            let link = *self.by_node.entry(key).or_insert_with(|| {
                self.links.push(Link {
                    node,
                    state: LinkState::Closed(0),
                    generation: 0,
                    correlation_id: 0,
                    in_flight: VecDeque::new(),
                    ready: VecDeque::new(),
                    partitions: 0,
                });
                self.links.len() - 1
            });
            if self.routes[at].link == Some(link) {
                continue;
            }
            if let Some(before) = std::mem::replace(&mut self.routes[at], Route { link: Some(link), listed: None }).link
            {
                self.links[before].partitions -= 1;
                self.partitions[at].leader_changed();
            }
            self.links[link].partitions += 1;
            self.mark_ready(at, now);
        }
        self.reconnect(now);
    }
}

/// Waits until all partitions have leaders. A node may learn of a new topic or leader slightly
/// later than others.
async fn every_leader(settings: &ProducerSettings, lookup: &mut Lookup) -> Result<Leaders> {
    let mut tries = Tries::new(settings.patience);
    loop {
        let ProducerSettings { topic, partitions, .. } = settings;
        let trouble = match lookup.leaders().await {
            Ok(leaders) if leaders.of.len() >= *partitions => return Ok(leaders),
            Ok(leaders) => {
                anyhow!("topic {topic} has leaders for {} of {}", leaders.of.len(), counted(partitions, "partition"))
            }
            Err(error) => error,
        };
        tries.failed(trouble).await?;
    }
}

fn error_name(code: i16) -> &'static str {
    ErrorCode::from_code(code).map_or("unknown error", ErrorCode::name)
}

struct LinkEvents {
    link: usize,
    generation: u64,
    events: mpsc::Sender<Event>,
}

impl LinkEvents {
    /// Returns false if the producer has ended.
    async fn report(&self, what: LinkEvent) -> bool {
        let event = Event::Link { link: self.link, generation: self.generation, what };
        self.events.send(event).await.is_ok()
    }
}

/// Runs a connection until it fails or the producer drops the sender of `outgoing`.
async fn serve(
    address: String,
    client: Arc<ClientProperties>,
    expects_responses: bool,
    outgoing: mpsc::Receiver<Segments>,
    events: LinkEvents,
) {
    if let Err(error) = exchange(&address, &client, expects_responses, outgoing, &events).await {
        events.report(LinkEvent::Closed(format!("{error:#}"))).await;
    }
}

async fn exchange(
    address: &str,
    client: &ClientProperties,
    expects_responses: bool,
    mut outgoing: mpsc::Receiver<Segments>,
    events: &LinkEvents,
) -> Result<()> {
    let connection = Connection::connect(address, client_id(client), &client.security, None, None).await?;
    let version = connection.version::<ProduceRequest>(NAMED_TOPICS_VERSION_MAX)?;
    let (mut requests, mut responses) = connection.pipeline();
    events.report(LinkEvent::Open(version)).await;
    let sending = async {
        while let Some(frame) = outgoing.recv().await {
            requests.send(frame).await?;
            if !expects_responses && !events.report(LinkEvent::Sent).await {
                break;
            }
        }
        Ok(())
    };
    let receiving = async {
        loop {
            let frame = responses.receive().await?;
            if !events.report(LinkEvent::Response(frame)).await {
                return Ok(());
            }
        }
    };
    tokio::select! {
        ended = sending => ended,
        ended = receiving => ended,
    }
}

/// Looks up the leaders at each `refresh`, until the producer is gone.
async fn keep_looking_up(mut lookup: Lookup, refresh: Arc<Notify>, events: mpsc::Sender<Event>) {
    loop {
        tokio::select! {
            () = refresh.notified() => {}
            () = events.closed() => return,
        }
        match lookup.leaders().await {
            Ok(leaders) => {
                if events.send(Event::Leaders(leaders)).await.is_err() {
                    return;
                }
            }
            // Retry after the pause, without waiting for the producer to request it again.
            Err(_) => refresh.notify_one(),
        }
        sleep(LOOKUP_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Nanos = 1_000_000_000;

    #[test]
    fn an_open_loop_makes_what_is_due_and_not_more() {
        let plan =
            Plan { schedule: Some(Schedule::new(0, 1000.0)), measured_from: 2 * S, records: None, until: Some(5 * S) };
        assert_eq!(plan.allowed(0, 0, None), 1);
        assert_eq!(plan.allowed(S - 1, 0, None), 1000);
        assert_eq!(plan.allowed(9 * S, 0, None), 5000, "nothing is due after the end");
        let counted = Plan { records: Some(500), until: None, ..plan };
        assert_eq!(counted.allowed(100 * S, 0, None), 2500, "500 after the warm-up");
    }

    #[test]
    fn a_closed_loop_counts_from_the_end_of_the_warm_up() {
        let plan = Plan { schedule: None, measured_from: 2 * S, records: Some(100), until: None };
        assert_eq!(plan.allowed(S, 70, None), u64::MAX);
        assert_eq!(plan.allowed(2 * S, 80, Some(75)), 175);
        let timed = Plan { records: None, until: Some(3 * S), ..plan };
        assert_eq!((timed.allowed(3 * S - 1, 9, Some(5)), timed.allowed(3 * S, 9, Some(5))), (u64::MAX, 9));
    }
}
