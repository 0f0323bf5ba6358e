//! The fetch loop of `rookery consume`.
//!
//! Records pass three stages: fetched, written to standard output, committed. An offset enters a
//! stage only when the previous one is complete, so a group never commits an unprinted record. A
//! rebalance or a signal may cancel the loop anywhere; [`Consumer::settle`] then completes the
//! stages. Another thread decodes and writes, so a slow reader or schema registry delays neither
//! heartbeats nor signals.

use super::client::{KafkaClient, check};
use super::member::{Assignment, Member};
use super::output::say;
use super::position::Place;
use super::record_output::{PendingOutput, Printer};
use super::tries::{NotRetriable, Tries, is_permanent};
use anyhow::{Context, Result, bail};
use rookery_client::{ClientError, EARLIEST, IsolationLevel, LATEST, NAMED_TOPICS_VERSION_MAX, decode_fetched};
use rookery_protocol::batch::RecordBatches;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::compression::DecompressionLimits;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::{EpochEndOffset, FetchPartition, FetchTopic};
use rookery_protocol::messages::{FetchRequest, FetchResponse};
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

const NO_EPOCH: i32 = -1;
const RECORD_BYTES_MAX: usize = 256 << 20;
/// How long a consumer that stops waits for a blocked write.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where to start in a partition without a committed offset.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Start {
    At(Place),
    /// This number of offsets before the end.
    Last(i64),
    /// A committed offset is required (`auto.offset.reset=none`).
    Committed,
}

/// The records to read.
pub struct Selection {
    pub topics: Vec<String>,
    /// Empty for all partitions.
    pub partitions: Vec<i32>,
    pub start: Start,
    /// Exclusive; `None` to wait for new records.
    pub end: Option<Place>,
    pub isolation: IsolationLevel,
    pub records_max: usize,
    /// Ends the selection once no record has arrived for this long.
    pub idle_timeout: Option<Duration>,
}

struct Cursor {
    leader: i32,
    /// Where the selection starts.
    start: i64,
    /// The next offset to fetch.
    offset: i64,
    /// The leader epoch of the record before `offset`, with which the broker checks the position.
    epoch: i32,
    end: i64,
    is_assigned: bool,
}

impl Cursor {
    fn is_active(&self) -> bool {
        self.is_assigned && self.offset < self.end
    }

    fn seek(&mut self, offset: i64) {
        if offset != self.offset {
            self.offset = offset;
            self.epoch = NO_EPOCH;
        }
    }

    /// Goes back to where the log was truncated, which is its start if the topic was recreated.
    fn truncate(&mut self, to: &EpochEndOffset) {
        self.offset = self.offset.min(to.end_offset);
        self.epoch = to.epoch;
        self.start = self.start.min(self.offset);
        if self.end != i64::MAX {
            // The rest of the selection no longer exists.
            self.end = self.offset;
        }
    }
}

/// A write to standard output, and the offsets to commit once it succeeds.
struct PendingWrite {
    task: JoinHandle<io::Result<()>>,
    offsets: BTreeMap<TopicPartition, i64>,
}

/// Prints the records of a [`Selection`].
pub struct Consumer {
    client: KafkaClient,
    selection: Selection,
    printer: Arc<Printer>,
    cursors: BTreeMap<TopicPartition, Cursor>,
    records_left: usize,
    writing: Option<PendingWrite>,
    uncommitted: BTreeMap<TopicPartition, i64>,
    /// False once a broker lacks Fetch version 12.
    sends_epochs: bool,
}

impl Consumer {
    /// Resolves the start and end offsets of every selected partition.
    pub async fn start(mut client: KafkaClient, selection: Selection, printer: Printer) -> Result<Self> {
        let cursors = client.patiently(async |client| cursors(client, &selection).await).await?;
        let records_left = selection.records_max;
        Ok(Self {
            client,
            selection,
            printer: Arc::new(printer),
            cursors,
            records_left,
            writing: None,
            uncommitted: BTreeMap::new(),
            sends_epochs: true,
        })
    }

    /// Reads the partitions that the group assigns, across rebalances, until the selection ends.
    pub async fn read_in_group(&mut self, member: &mut Member) -> Result<()> {
        loop {
            self.assign(member.join().await?).await?;
            tokio::select! {
                result = self.read(Some(member)) => result?,
                result = member.heartbeats() => result?,
            }
            self.settle(Some(member)).await?;
            if self.is_done() {
                return Ok(());
            }
        }
    }

    /// Commits what was printed and leaves the group.
    pub async fn leave(&mut self, member: &Member) -> Result<()> {
        let written = timeout(LAST_WRITE_TIMEOUT, self.finish_write()).await.unwrap_or(Ok(()));
        let committed = member.commit(&self.uncommitted).await;
        written.and(committed).and(member.leave().await)
    }

    async fn assign(&mut self, assignment: Assignment) -> Result<()> {
        self.cursors.values_mut().for_each(|cursor| cursor.is_assigned = false);
        let mut past_the_end = Vec::new();
        for (id, committed) in assignment {
            if committed.is_none() && self.selection.start == Start::Committed {
                bail!("{id} has no committed offset, and auto.offset.reset is none");
            }
            // All records of a partition that was added since the start are new.
            let end = if self.selection.end.is_some() { 0 } else { i64::MAX };
            let added = Cursor { leader: -1, start: 0, offset: 0, epoch: NO_EPOCH, end, is_assigned: true };
            let cursor = self.cursors.entry(id.clone()).or_insert(added);
            cursor.is_assigned = true;
            cursor.seek(committed.unwrap_or(cursor.offset));
            match committed {
                // Otherwise the next run would skip what an idle partition receives in between.
                None => drop(self.uncommitted.insert(id, cursor.start)),
                Some(offset) if offset > cursor.end => past_the_end.push((id, offset)),
                Some(_) => {}
            }
        }
        self.refresh_leaders().await;
        // These partitions are never fetched, so no broker reports a log that has become shorter.
        for (id, offset) in past_the_end {
            let leader = self.cursors[&id].leader;
            if offset
                > offset_at(&self.client, &id, leader, Place::Time(LATEST), IsolationLevel::ReadUncommitted).await?
            {
                self.reset(id, leader, offset).await?;
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.records_left == 0 || (self.selection.end.is_some() && !self.cursors.values().any(Cursor::is_active))
    }

    /// Reads until the selection ends or the group rejects a commit.
    pub async fn read(&mut self, member: Option<&Member>) -> Result<()> {
        let mut tries: Option<Tries> = None;
        let mut idle_since = Instant::now();
        while !self.is_done() {
            let leaders: BTreeSet<i32> = self.cursors.values().filter(|c| c.is_active()).map(|c| c.leader).collect();
            if leaders.is_empty() {
                // The group has more members than partitions.
                let Some(limit) = self.selection.idle_timeout else { return std::future::pending().await };
                sleep(limit).await;
                self.records_left = 0;
                break;
            }
            let records_left = self.records_left;
            let mut failure = None;
            for leader in leaders {
                if let Err(error) = self.poll(leader, member.is_some()).await {
                    record_failure(&mut failure, error);
                }
                if !self.settle(member).await? || self.is_done() {
                    return Ok(());
                }
            }
            if self.records_left < records_left {
                idle_since = Instant::now();
            }
            // Only a round in which every leader responded shows that there are no records.
            let is_idle = self.records_left == records_left
                && self.selection.idle_timeout.is_some_and(|limit| idle_since.elapsed() >= limit);
            match failure {
                None if is_idle => self.records_left = 0,
                None => tries = None,
                Some(error) => {
                    tries.get_or_insert_with(|| self.client.retries()).failed(error).await?;
                    self.refresh_leaders().await;
                }
            }
        }
        Ok(())
    }

    /// Completes the pending write and commits. Returns false if the member must rejoin.
    async fn settle(&mut self, member: Option<&Member>) -> Result<bool> {
        self.finish_write().await?;
        let Some(member) = member else { return Ok(true) };
        let is_member = member.commit(&self.uncommitted).await?;
        self.uncommitted.clear();
        Ok(is_member)
    }

    async fn finish_write(&mut self) -> Result<()> {
        let Some(writing) = &mut self.writing else { return Ok(()) };
        let written = (&mut writing.task).await;
        let offsets = std::mem::take(&mut writing.offsets);
        self.writing = None;
        match written? {
            Ok(()) => self.uncommitted.extend(offsets),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => self.records_left = 0,
            Err(error) => return Err(error).context("cannot write to standard output"),
        }
        Ok(())
    }

    /// Fetches from one broker and starts the write, even if some partitions fail.
    async fn poll(&mut self, leader: i32, in_group: bool) -> Result<()> {
        let response = match self.fetch(leader).await {
            // The broker's Fetch version has no field for the epoch, so the next fetch omits it.
            Err(ClientError::Invalid(_)) if self.sends_epochs => {
                self.sends_epochs = false;
                return Ok(());
            }
            response => response?,
        };
        check(response.error_code, None)?;
        let mut selected = PendingOutput::default();
        let mut offsets = BTreeMap::new();
        let mut out_of_range = Vec::new();
        let mut failure = None;
        for topic in response.responses {
            for data in topic.partitions {
                let id = TopicPartition { topic: topic.topic.as_str().into(), partition: data.partition_index };
                let Some(cursor) = self.cursors.get_mut(&id) else { continue };
                let resets = in_group && self.selection.start != Start::Committed;
                if resets && data.error_code == ErrorCode::OffsetOutOfRange.code() {
                    out_of_range.push((id, cursor.offset));
                    continue;
                }
                if data.error_code == ErrorCode::None.code() && data.diverging_epoch.end_offset >= 0 {
                    if self.selection.start == Start::Committed {
                        let cause = format!("{id} was recreated or truncated below offset {}", cursor.offset);
                        let error = NotRetriable(format!("{cause}, and auto.offset.reset is none"));
                        record_failure(&mut failure, error.into());
                        continue;
                    }
                    cursor.truncate(&data.diverging_epoch);
                    say(format_args!("warning: {id} was recreated or truncated; continuing at {}", cursor.offset));
                    offsets.insert(id, cursor.offset);
                    continue;
                }
                let batches = RecordBatches::new(data.records.clone().unwrap_or_default().into_bytes());
                let checked = check(data.error_code, None).map_err(anyhow::Error::from);
                let limits = DecompressionLimits::of(RECORD_BYTES_MAX);
                match checked
                    .and_then(|()| Ok(decode_fetched(data, cursor.offset, usize::MAX, RECORD_BYTES_MAX, limits)?))
                {
                    Ok(mut fetched) => {
                        let count = fetched.records.partition_point(|r| r.offset < cursor.end).min(self.records_left);
                        // Commit past markers and aborted records, so that the lag reaches zero.
                        let next = fetched.records.get(count).map_or(fetched.next_offset, |r| r.offset).min(cursor.end);
                        fetched.records.truncate(count);
                        self.printer.add(&mut selected, &id, std::mem::take(&mut fetched.records));
                        offsets.extend((next > cursor.offset).then_some((id, next)));
                        self.records_left -= count;
                        cursor.offset = fetched.next_offset;
                        let read = batches.map_while(Result::ok).take_while(|b| b.base_offset() < fetched.next_offset);
                        cursor.epoch = read.last().map_or(cursor.epoch, |batch| batch.header().partition_leader_epoch);
                    }
                    Err(error) => {
                        let context = format!("cannot fetch {id} at offset {}", cursor.offset);
                        record_failure(&mut failure, error.context(context));
                    }
                }
            }
        }
        if !offsets.is_empty() {
            let printer = self.printer.clone();
            // A descriptor of its own: a blocked write must not hold the lock on standard output.
            let write = move || printer.write(File::from(io::stdout().as_fd().try_clone_to_owned()?), selected);
            self.writing = Some(PendingWrite { task: spawn_blocking(write), offsets });
        }
        for (id, old) in out_of_range {
            self.reset(id, leader, old).await?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Replaces a group's offset that is out of range.
    async fn reset(&mut self, id: TopicPartition, leader: i32, old: i64) -> Result<()> {
        let place = match self.selection.start {
            Start::Committed => bail!("offset {old} of {id} is out of range, and auto.offset.reset is none"),
            Start::At(Place::Time(EARLIEST)) => Place::Time(EARLIEST),
            _ => Place::Offset(old),
        };
        let new = offset_at(&self.client, &id, leader, place, self.selection.isolation).await?;
        say(format_args!("warning: offset {old} of {id} is out of range; continuing at {new}"));
        self.uncommitted.insert(id.clone(), new);
        self.cursors.entry(id).and_modify(|cursor| {
            cursor.offset = new;
            cursor.epoch = NO_EPOCH;
        });
        Ok(())
    }

    async fn fetch(&self, leader: i32) -> Result<FetchResponse, ClientError> {
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (id, cursor) in self.cursors.iter().filter(|(_, cursor)| cursor.leader == leader && cursor.is_active()) {
            topics.entry(&id.topic).or_default().push(FetchPartition {
                partition: id.partition,
                fetch_offset: cursor.offset,
                last_fetched_epoch: if self.sends_epochs { cursor.epoch } else { NO_EPOCH },
                partition_max_bytes: 1 << 20,
                ..Default::default()
            });
        }
        let topic = |(name, partitions)| FetchTopic { topic: SmolStr::new(name), partitions, ..Default::default() };
        let topics = topics.into_iter().map(topic).collect();
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 16 << 20,
            isolation_level: self.selection.isolation as i8,
            topics,
            ..Default::default()
        };
        self.client.cluster().send_to_node(leader, &request, NAMED_TOPICS_VERSION_MAX).await
    }

    async fn refresh_leaders(&mut self) {
        for topic in &self.selection.topics {
            for (partition, leader) in self.client.leaders(topic).await.unwrap_or_default() {
                let id = TopicPartition { topic: topic.as_str().into(), partition };
                self.cursors.entry(id).and_modify(|cursor| cursor.leader = leader);
            }
        }
    }
}

/// Keeps the latest error, unless it would hide one that ends the command.
fn record_failure(failure: &mut Option<anyhow::Error>, error: anyhow::Error) {
    if !failure.as_ref().is_some_and(is_permanent) {
        *failure = Some(error);
    }
}

async fn cursors(client: &mut KafkaClient, selection: &Selection) -> Result<BTreeMap<TopicPartition, Cursor>> {
    let mut cursors = BTreeMap::new();
    for topic in &selection.topics {
        for partition in client.partitions_with_leaders(topic, &selection.partitions).await?.partitions {
            let id = TopicPartition { topic: topic.as_str().into(), partition: partition.partition_index };
            let leader = partition.leader_id;
            let at = async |place| offset_at(client, &id, leader, place, selection.isolation).await;
            let offset = match selection.start {
                Start::At(place) => at(place).await?,
                Start::Last(count) => (at(Place::Time(LATEST)).await? - count).max(at(Place::Time(EARLIEST)).await?),
                Start::Committed => 0,
            };
            if let Start::At(Place::Offset(requested)) = selection.start
                && requested != offset
            {
                say(format_args!("warning: offset {requested} of {id} is out of range; starting at {offset}"));
            }
            let end = match selection.end {
                Some(place) => at(place).await?,
                None => i64::MAX,
            };
            cursors.insert(id, Cursor { leader, start: offset, offset, epoch: NO_EPOCH, end, is_assigned: true });
        }
    }
    Ok(cursors)
}

/// The offset of `place`, limited to the range of the log.
async fn offset_at(
    client: &KafkaClient,
    id: &TopicPartition,
    leader: i32,
    place: Place,
    isolation: IsolationLevel,
) -> Result<i64> {
    let leader = client.cluster().address_of(leader)?;
    let connections = client.cluster().connections();
    let at = |time| connections.list_offset_with_isolation(leader, &id.topic, id.partition, time, isolation);
    match place {
        // An offset inside an open transaction is in range at either isolation level.
        Place::Offset(offset) => {
            let end = connections.list_offset(leader, &id.topic, id.partition, LATEST).await?;
            Ok(offset.max(at(EARLIEST).await?).min(end))
        }
        Place::Time(time) => match at(time).await? {
            // Every record is older.
            -1 => Ok(at(LATEST).await?),
            offset => Ok(offset),
        },
    }
}
