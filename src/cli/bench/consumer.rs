//! The consumer of `rookery bench`, which reads a whole topic.
//!
//! Partitions are spread over several connections to their leaders. A connection has one fetch in
//! flight, whose response gives the offsets of the next. That next fetch is sent before the records
//! are checked, so that the broker and the consumer work in parallel.
//!
//! A connection's task owns the positions of its partitions. Any error ends the task, which returns
//! the positions. The leaders are then looked up, and new tasks continue from there.
//!
//! A connection uses a fetch session (KIP-227) if the broker grants one. As with Kafka's own
//! clients, a request then names only what changed, so that ten thousand idle partitions cost this
//! tool and the broker almost nothing.

use super::check::{Depth, PartitionCheck, Tally};
use super::client_id;
use super::leaders::Lookup;
use super::pace::{Clock, Nanos};
use super::recorder::Recorder;
use crate::client::check;
use crate::client_properties::ClientProperties;
use crate::output::counted;
use crate::tries::{NotRetriable, is_permanent};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_client::{Connection, NAMED_TOPICS_VERSION_MAX, Stream, frames};
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatches};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, ForgottenTopic};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The first Fetch version with fetch sessions.
const SESSIONS_FROM: i16 = 7;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A connection that lasted this long counts as working, even if no records arrived.
const STEADY_MIN: Duration = Duration::from_secs(1);

/// The offset at which to stop in each partition (exclusive); `None` until it is known.
pub type Ends = Option<Arc<BTreeMap<i32, i64>>>;

#[derive(Clone, Debug)]
pub struct ConsumerSettings {
    /// For the client id, TLS and SASL.
    pub client: Arc<ClientProperties>,
    pub topic: SmolStr,
    /// Connections per broker.
    pub connections: usize,
    /// Maximum bytes per fetch response (`fetch.max.bytes`).
    pub fetch_bytes: i32,
    /// Maximum bytes per partition in a fetch response (`max.partition.fetch.bytes`).
    pub partition_bytes: i32,
    /// Minimum bytes per fetch response (`fetch.min.bytes`).
    pub min_bytes: i32,
    /// Maximum time that the broker waits for `min_bytes` (`fetch.max.wait.ms`).
    pub max_wait: Duration,
    pub depth: Depth,
    /// The key and value size of each record, if it is known without decoding.
    pub record_bytes: Option<u64>,
    /// Stops the consumer once the recorder, which consumers may share, has this many records.
    pub records_max: Option<u64>,
    /// A fetch fails if it takes this much longer than `max_wait`.
    pub request_timeout: Duration,
    /// The consumer gives up if it cannot read for this long.
    pub patience: Duration,
}

/// The result of one or more consumers.
#[derive(Default)]
pub struct Consumed {
    pub tally: Tally,
    /// The count of each error message.
    pub errors: BTreeMap<String, u64>,
    /// The error that ended the run early.
    pub failure: Option<String>,
}

impl Consumed {
    pub fn merge(&mut self, other: Consumed) {
        self.tally.merge(&other.tally);
        for (error, count) in other.errors {
            *self.errors.entry(error).or_default() += count;
        }
        self.failure = self.failure.take().or(other.failure);
    }
}

struct Position {
    partition: i32,
    check: PartitionCheck,
    /// The fetch offset that the connection's fetch session has for this partition.
    requested_offset: Option<i64>,
}

/// A connection's fetch session: its id, which is 0 for none, and the epoch of the next fetch.
#[derive(Clone, Copy, Default)]
struct Session {
    id: i32,
    epoch: i32,
}

impl Session {
    /// The session state after a response with the session id `id`.
    fn next(self, id: i32) -> Self {
        match id {
            0 => Self::default(),
            _ => Self { id, epoch: if self.epoch == i32::MAX { 1 } else { self.epoch + 1 } },
        }
    }
}

impl Position {
    fn is_at_end(&self, ends: &Ends) -> bool {
        ends.as_ref().is_some_and(|ends| ends.get(&self.partition).is_none_or(|end| self.check.next_offset() >= *end))
    }
}

#[derive(Clone)]
pub struct Consumer {
    pub settings: ConsumerSettings,
    pub clock: Clock,
    /// Records the throughput and the latencies.
    pub recorder: Arc<Mutex<Recorder>>,
    pub ends: watch::Receiver<Ends>,
    pub stop: CancellationToken,
}

/// What a connection's task returns when it ends.
struct TaskResult {
    positions: Vec<Position>,
    tally: Tally,
    lasted: Duration,
    result: Result<()>,
}

impl Consumer {
    /// Reads from `starts` until every partition is at its end, or until `stop` is cancelled.
    pub async fn run(self, mut lookup: Lookup, starts: &BTreeMap<i32, i64>) -> Consumed {
        let begin = |(partition, offset): (&i32, &i64)| Position {
            partition: *partition,
            check: PartitionCheck::new(*offset),
            requested_offset: None,
        };
        let mut idle: Vec<Position> = starts.iter().map(begin).collect();
        let mut consumed = Consumed::default();
        let mut tasks: JoinSet<TaskResult> = JoinSet::new();
        let mut failing_since: Option<Instant> = None;
        loop {
            let mut trouble = None;
            if !idle.is_empty() && !self.stop.is_cancelled() {
                match self.begin(&mut lookup, &mut idle, &mut tasks).await {
                    Ok(()) => {}
                    Err(error) => trouble = Some(error),
                }
            }
            if trouble.is_none() {
                let Some(ended) = tasks.join_next().await else { break };
                let Ok(finished) = ended else {
                    consumed.failure = Some("a connection's task panicked".to_owned());
                    break;
                };
                if finished.tally.records > 0 || finished.lasted > STEADY_MIN {
                    failing_since = None;
                }
                consumed.tally.merge(&finished.tally);
                if let Err(error) = finished.result {
                    idle.extend(finished.positions);
                    trouble = Some(error);
                }
            }
            if let Some(error) = trouble {
                *consumed.errors.entry(format!("{error:#}")).or_default() += 1;
                let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
                if is_permanent(&error) || failing > self.settings.patience {
                    consumed.failure = Some(format!("{error:#}"));
                    break;
                }
                sleep(RETRY_PAUSE).await;
            }
            if self.stop.is_cancelled() && tasks.is_empty() {
                break;
            }
        }
        consumed
    }

    /// Spreads the partitions that no task is reading over new connections.
    async fn begin(
        &self,
        lookup: &mut Lookup,
        idle: &mut Vec<Position>,
        tasks: &mut JoinSet<TaskResult>,
    ) -> Result<()> {
        let leaders = lookup.leaders().await?;
        let leader_of: BTreeMap<i32, i32> = leaders.of.into_iter().collect();
        let mut groups: BTreeMap<(i32, usize), Vec<Position>> = BTreeMap::new();
        for position in std::mem::take(idle) {
            match leader_of.get(&position.partition) {
                Some(leader) => {
                    let connection_index = usize::try_from(position.partition).unwrap_or(0) % self.settings.connections;
                    groups.entry((*leader, connection_index)).or_default().push(position);
                }
                None => idle.push(position),
            }
        }
        for ((leader, _), mut positions) in groups {
            let Some(address) = leaders.addresses.get(&leader).cloned() else {
                idle.append(&mut positions);
                continue;
            };
            let mut this = self.clone();
            tasks.spawn(async move {
                let (mut tally, began) = (Tally::default(), Instant::now());
                let result = this.fetch(&address, &mut positions, &mut tally).await;
                TaskResult { positions, tally, lasted: began.elapsed(), result }
            });
        }
        match idle.len() {
            0 => Ok(()),
            leaderless => bail!("no leader for {}", counted(leaderless, "partition")),
        }
    }

    /// Fetches over one connection until every partition is at its end.
    async fn fetch(&mut self, address: &str, positions: &mut [Position], tally: &mut Tally) -> Result<()> {
        let client = &self.settings.client;
        let mut connection = Connection::connect(address, client_id(client), &client.security, None, None).await?;
        let version = connection.version::<FetchRequest>(NAMED_TOPICS_VERSION_MAX)?;
        let (mut round, mut arrived, mut session) = (0, Vec::new(), Session::default());
        positions.sort_unstable_by_key(|p| p.partition);
        loop {
            let Some(request) = self.next_request(positions, version, session, round) else {
                self.inspect(positions, arrived, tally);
                return Ok(());
            };
            let correlation_id = connection.send(&request, version).await?;
            self.inspect(positions, std::mem::take(&mut arrived), tally);
            let Some(frame) = self.receive(&mut connection, positions).await? else { return Ok(()) };
            let now = self.clock.now();
            let response = frames::decode::<FetchRequest>(frame, version, correlation_id)?;
            round += 1;
            check(response.error_code, None)?;
            session = session.next(response.session_id);
            let mut trouble = Ok(());
            for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                let position_index = positions.binary_search_by_key(&data.partition_index, |p| p.partition);
                let Ok(position_index) = position_index else { continue };
                if let Err(error) = check(data.error_code, None) {
                    trouble = Err(error);
                    continue;
                }
                let records = data.records.unwrap_or_default().into_bytes();
                take_batches(&mut positions[position_index], records, now, position_index, tally, &mut arrived)?;
            }
            if trouble.is_err() {
                self.inspect(positions, arrived, tally);
                return Ok(trouble?);
            }
        }
    }

    /// The next fetch; `None` if every partition is at its end.
    fn next_request(
        &self,
        positions: &mut [Position],
        version: i16,
        session: Session,
        round: usize,
    ) -> Option<FetchRequest> {
        let ends = self.ends.borrow().clone();
        // A broker fills its response in request order, so rotate which partition is first.
        let first = round % positions.len().max(1);
        let (behind, ahead) = positions.split_at_mut(first);
        let (mut partitions, mut forgotten, mut is_over) = (Vec::new(), Vec::new(), true);
        for position in ahead.iter_mut().chain(behind) {
            if session.id == 0 {
                position.requested_offset = None;
            }
            if position.is_at_end(&ends) {
                forgotten.extend(position.requested_offset.take().map(|_| position.partition));
                continue;
            }
            is_over = false;
            let next = position.check.next_offset();
            if position.requested_offset.replace(next) != Some(next) {
                partitions.push(FetchPartition {
                    partition: position.partition,
                    fetch_offset: next,
                    partition_max_bytes: self.settings.partition_bytes,
                    ..Default::default()
                });
            }
        }
        if is_over {
            return None;
        }
        let topic = &self.settings.topic;
        let forgotten = match forgotten.is_empty() {
            true => Vec::new(),
            false => vec![ForgottenTopic { topic: topic.clone(), partitions: forgotten, ..Default::default() }],
        };
        Some(FetchRequest {
            max_wait_ms: i32::try_from(self.settings.max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: self.settings.min_bytes,
            max_bytes: self.settings.fetch_bytes,
            session_id: session.id,
            session_epoch: if version >= SESSIONS_FROM { session.epoch } else { -1 },
            topics: match partitions.is_empty() {
                true => Vec::new(),
                false => vec![FetchTopic { topic: topic.clone(), partitions, ..Default::default() }],
            },
            forgotten_topics_data: forgotten,
            ..Default::default()
        })
    }

    /// Waits for the fetch response. Returns `None` if it is no longer needed.
    async fn receive(&mut self, connection: &mut Connection<Stream>, positions: &[Position]) -> Result<Option<Bytes>> {
        let longest = self.settings.max_wait + self.settings.request_timeout;
        let received = timeout(longest, async {
            loop {
                tokio::select! {
                    frame = connection.receive() => return frame.map(Some),
                    changed = self.ends.changed() => {
                        let ends = self.ends.borrow_and_update().clone();
                        if changed.is_err() || positions.iter().all(|p| p.is_at_end(&ends)) {
                            return Ok(None);
                        }
                    }
                    () = self.stop.cancelled() => return Ok(None),
                }
            }
        });
        Ok(received.await.context("a fetch request timed out")??)
    }

    /// Checks the batches, and adds their records to the recorder.
    fn inspect(&self, positions: &mut [Position], arrived: Vec<Arrived>, tally: &mut Tally) {
        let mut runs = Vec::new();
        for Arrived { position_index, batch, already_read, at } in arrived {
            let (records, user_bytes_before) = (tally.records, tally.user_bytes);
            positions[position_index].check.inspect(&batch, already_read, self.settings.depth, tally, &mut runs);
            let records = tally.records - records;
            let mut recorder = self.recorder.lock();
            match (self.settings.depth, self.settings.record_bytes) {
                (Depth::Stamps(_), Some(bytes)) => recorder.arrived(&runs, bytes, at),
                (_, Some(bytes)) => recorder.count(records, records * bytes, at),
                (Depth::Headers, None) => recorder.count(records, batch.size() as u64, at),
                (_, None) => recorder.count(records, tally.user_bytes - user_bytes_before, at),
            }
            if self.settings.records_max.is_some_and(|enough| recorder.records >= enough) {
                self.stop.cancel();
            }
            drop(recorder);
            runs.clear();
        }
    }
}

/// A batch that waits to be inspected.
struct Arrived {
    position_index: usize,
    batch: RecordBatch,
    /// How many of its first offsets were read before.
    already_read: u64,
    at: Nanos,
}

/// Advances the position past the whole batches in `records`, and queues them in `arrived`.
fn take_batches(
    position: &mut Position,
    records: Bytes,
    at: Nanos,
    position_index: usize,
    tally: &mut Tally,
    arrived: &mut Vec<Arrived>,
) -> Result<()> {
    for batch in RecordBatches::new(records) {
        let batch = match batch {
            Ok(batch) => batch,
            // The last batch may be truncated. The next fetch returns all of it.
            Err(BatchError::Truncated { .. }) => break,
            Err(error) => {
                let (partition, offset) = (position.partition, position.check.next_offset());
                return Err(
                    NotRetriable(format!("partition {partition}, reading from offset {offset}: {error}")).into()
                );
            }
        };
        let already_read = position.check.pass(&batch, tally);
        arrived.push(Arrived { position_index, batch, already_read, at });
    }
    Ok(())
}
