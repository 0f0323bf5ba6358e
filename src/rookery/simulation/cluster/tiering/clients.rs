//! A consumer of uploaded records, and the operator's requests.
//!
//! The *remote end* is the offset up to which a partition is uploaded. A *point* is a restore
//! point: a copy of the metadata in the bucket.

use super::committed::header;
use super::{PROGRESS_WITHIN, tiered_partitions};
use crate::simulation::cluster::kafka::{encode, exchange};
use crate::simulation::cluster::operator::TOPIC;
use crate::simulation::cluster::schemas::output;
use crate::simulation::cluster::{Violation, World, stuck};
use bytes::Bytes;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{DeleteRecordsRequest, FetchRequest};
use rookery_raft::ids::TopicIdPartition;
use rookery_remote::point::PointName;
use rookery_tiering::{Tiering, TieringError};
use std::sync::Arc;
use tokio::task::JoinHandle;

const FETCH_VERSION: i16 = 12;
/// A connection id that no application uses.
const CONNECTION: u64 = u64::MAX;

type Exchange = JoinHandle<Result<Bytes, String>>;

pub(super) struct PendingFetch {
    id: TopicIdPartition,
    offset: i64,
    is_remote: bool,
    task: Exchange,
}

impl World {
    /// Keeps fetching from random uploaded offsets, also during faults.
    pub(super) fn fetch_at_random(&mut self) -> Result<(), Violation> {
        if let Some(fetch) = self.tiered_mut().fetch.take_if(|fetch| fetch.task.is_finished()) {
            self.finish_fetch(fetch)?;
        }
        if self.now.is_multiple_of(100)
            && self.tiered_mut().fetch.is_none()
            && let Some((id, offset)) = self.choose_uploaded_batch()
        {
            self.tiered_mut().fetch = self.start_fetch(id, offset);
        }
        Ok(())
    }

    fn choose_uploaded_batch(&mut self) -> Option<(TopicIdPartition, i64)> {
        let id = *tiered_partitions(self.history.newest()?).choose(&mut self.rng)?;
        let log = &self.tiered.as_ref()?.audit.logs[&id];
        let uploaded = log.batches.range(log.log_start.min(log.remote_end)..log.remote_end);
        Some((id, *uploaded.choose(&mut self.rng)?.0))
    }

    /// Fetches everything from the log start to the remote end.
    pub(super) fn fetch_all(&mut self, id: TopicIdPartition) -> Result<(), Violation> {
        let deadline = self.now + PROGRESS_WITHIN;
        let mut offset = 0;
        while self.now < deadline {
            let log = &self.audit().logs[&id];
            offset = log.log_start.max(offset);
            if offset >= log.remote_end {
                return Ok(());
            }
            if let Some(fetch) = self.start_fetch(id, offset) {
                self.until(PROGRESS_WITHIN, "a fetch response", |_| fetch.task.is_finished())?;
                offset = self.finish_fetch(fetch)?;
            }
            self.pass(1)?;
        }
        Err(stuck(format!("offset {offset} of {id} cannot be fetched; {}", self.describe())))
    }

    fn start_fetch(&mut self, id: TopicIdPartition, offset: i64) -> Option<PendingFetch> {
        let (at, leader) = self.leader_replica(id)?;
        let partitions = vec![FetchPartition {
            partition: id.partition,
            fetch_offset: offset,
            partition_max_bytes: self.rng.random_range(1..8_192),
            ..Default::default()
        }];
        let topic =
            FetchTopic { topic: self.audit().logs[&id].topic.as_str().into(), partitions, ..Default::default() };
        let request = FetchRequest { max_wait_ms: 300, min_bytes: 1, topics: vec![topic], ..Default::default() };
        let task = self.start_exchange(at, encode(&request, FETCH_VERSION))?;
        Some(PendingFetch { id, offset, is_remote: offset < leader.log().local_start(), task })
    }

    /// Checks the response, and returns the next offset to fetch.
    fn finish_fetch(&mut self, fetch: PendingFetch) -> Result<i64, Violation> {
        let PendingFetch { id, offset, is_remote, task } = fetch;
        let Some((Ok(frame), log)) = output(task).zip(self.audit().logs.get(&id)) else { return Ok(offset) };
        let mut response = read_response::<FetchRequest>(frame, FETCH_VERSION).expect("the response decodes").1;
        let data = response.responses.remove(0).partitions.remove(0);
        match ErrorCode::from_code(data.error_code).expect("the code is Kafka's") {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange if offset < log.log_start => {}
            error if error.is_retriable() => {}
            error => return Err(Violation::new("remote_records", format!("{error:?} at offset {offset} of {id}"))),
        }
        let mut rest: Bytes = data.records.unwrap_or_default().into_bytes();
        let mut batches = Vec::new();
        // Only uploaded batches are compared: an unclean election may replace the others.
        while !rest.is_empty() && header(&rest).base_offset < log.remote_end {
            let size = header(&rest).size();
            batches.push(rest.split_to(size));
        }
        let next = batches.last().map_or(offset, |last| header(last).next_offset().max(offset));
        log.compare("a fetch response", offset..next, &batches)?;
        if is_remote && next > offset {
            self.seen.add("remote_reads");
        }
        Ok(next)
    }

    /// Requests the deletion of a third of the plain producers' uploaded records.
    pub(super) fn delete_uploaded_records(&mut self) {
        for id in self.partitions.keys().copied().collect::<Vec<_>>() {
            let Some((at, _)) = self.leader_replica(id) else { continue };
            let offset = self.audit().logs[&id].remote_end / 3;
            let partitions = vec![DeleteRecordsPartition { partition_index: id.partition, offset }];
            let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
            self.start_exchange(at, encode(&DeleteRecordsRequest { topics, timeout_ms: 500 }, 2));
        }
    }

    fn start_exchange(&mut self, at: usize, frame: Bytes) -> Option<Exchange> {
        let process = self.machines[at].running()?;
        // Not `self.now`: the process would run after this millisecond's metadata was checked.
        process.wake_at(self.now - 1);
        Some(process.spawn(exchange(process.handlers()?, CONNECTION, frame)))
    }

    /// The requested point must be complete, and have all that is stable now.
    pub(super) fn request_point(&mut self) -> Result<(), Violation> {
        let began = self.now;
        let info = self.call_tiering(|tiering| async move { tiering.flush().await })?;
        let point = self.audit().read_point(&info.name.parse::<PointName>().expect("the name is valid"))?;
        if !point.incomplete.is_empty() {
            return Err(stuck(format!("the requested point lacks {:?}", point.incomplete)));
        }
        self.audit().check_coverage(&point, began)
    }

    /// Repeats an operation of the admin API on random nodes until it succeeds.
    pub(super) fn call_tiering<T, F>(&mut self, operation: impl Fn(Arc<Tiering>) -> F) -> Result<T, Violation>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, TieringError>> + Send + 'static,
    {
        let mut last_error = None;
        for _ in 0..50 {
            let at = self.rng.random_range(0..self.machines.len());
            if let Some(process) = self.machines[at].running() {
                process.wake_at(self.now);
                let task = process.spawn(operation(process.node.context.tiering.clone().expect("it has a bucket")));
                self.until(PROGRESS_WITHIN, "a response of tiered storage", |_| task.is_finished())?;
                match output(task) {
                    Some(Ok(response)) => return Ok(response),
                    failed => last_error = failed.and_then(Result::err),
                }
            }
            self.pass(100)?;
        }
        Err(stuck(format!("the operation keeps failing: {last_error:?}")))
    }
}
