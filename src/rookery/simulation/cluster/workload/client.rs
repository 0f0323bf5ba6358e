//! Routes and retries the requests of one application.
//!
//! Like a real client, it takes metadata from any broker but never returns to an older leader, and
//! it opens a new connection after a request without a response.

use super::delivery::{Flight, Late, delay};
use super::{Shared, Stage, TOPIC};
use crate::simulation::cluster::kafka::encode;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rookery_coordinator::group::partition_of;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Request;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_testing::invariants::{Violation, stuck};
use std::cell::{Cell, RefCell, RefMut};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

const REQUEST_TIMEOUT_MS: u64 = 700;

/// What a request is routed by.
#[derive(Clone, Copy)]
pub(in crate::simulation::cluster) enum Target {
    Broker(NodeId),
    Partition(i32),
    Group(&'static str),
    Transaction(&'static str),
}

/// Why an instance of an application ends early.
pub(in crate::simulation::cluster) enum Stop {
    /// It was fenced, or it crashed.
    Restart,
    Violation(Violation),
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

pub(in crate::simulation::cluster) struct Call<R> {
    pub target: Target,
    pub version: i16,
    pub late: Late,
    pub request: R,
}

pub(in crate::simulation::cluster) struct Client {
    name: String,
    shared: Rc<RefCell<Shared>>,
    image: RefCell<Arc<MetadataImage>>,
    connection: Cell<u64>,
}

impl Client {
    pub fn new(name: String, shared: Rc<RefCell<Shared>>) -> Self {
        Self { name, shared, image: RefCell::default(), connection: Cell::new(0) }
    }

    /// Another client of the same workload.
    pub fn sibling(&self, name: &str) -> Self {
        Self::new(name.to_owned(), self.shared.clone())
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn now(&self) -> u64 {
        self.shared().now
    }

    /// Counts an event, so that a test can require that it happened.
    pub fn count(&self, what: &'static str) {
        self.shared().seen.add(what);
    }

    pub fn shared(&self) -> RefMut<'_, Shared> {
        self.shared.borrow_mut()
    }

    pub fn stage(&self) -> Stage {
        self.shared().stage
    }

    pub fn random(&self, range: Range<u64>) -> u64 {
        self.shared().rng.random_range(range)
    }

    /// True in `percent` of the calls, and never once the faults have ended.
    pub fn misbehaves(&self, percent: u64) -> bool {
        self.stage() == Stage::Faults && self.random(0..100) < percent
    }

    /// Adds a line to the run's trace.
    pub fn note(&self, what: &str) {
        self.shared().notes.push(format!("client {}: {what}", self.name));
    }

    /// Sleeps for a random number of milliseconds, or until the next stage begins.
    pub async fn sleep(&self, millis: Range<u64>) {
        let millis = self.random(millis);
        let until = self.shared().now + millis;
        let stage = self.stage();
        // The world polls every millisecond, so nothing needs a waker.
        poll_fn(|_| if self.stage() > stage || self.shared().now >= until { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }

    /// Retries until the request succeeds, or fails with an error that is not retriable.
    pub async fn call<R: Request>(
        &self,
        call: &Call<R>,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Stop> {
        use ErrorCode as E;
        loop {
            if let Some(response) = self.attempt(call, REQUEST_TIMEOUT_MS).await {
                let error = ErrorCode::from_code(error_code(&response)).expect("the code is Kafka's");
                self.note(&format!("{} returns {error:?}", R::KEY.name()));
                self.shared().seen.add(error.name());
                match error {
                    E::None => return Ok(response),
                    E::ProducerFenced
                    | E::InvalidProducerEpoch
                    | E::InvalidProducerIdMapping
                    | E::InvalidTxnState
                    | E::TransactionAbortable
                    | E::FencedInstanceId
                    | E::UnknownMemberId
                    | E::IllegalGeneration
                    | E::RebalanceInProgress => return Err(Stop::Restart),
                    error if error.is_retriable() => {}
                    error => {
                        return Err(stuck(format!("{}: {} failed with {error:?}", self.name, R::KEY.name())).into());
                    }
                }
            }
            self.sleep(1..50).await;
            self.refresh_metadata();
        }
    }

    /// Sends a request once. `None` if no response arrives in time.
    pub async fn attempt<R: Request>(&self, call: &Call<R>, timeout_ms: u64) -> Option<R::Response> {
        let (reply, mut response) = oneshot::channel();
        let deadline = self.shared().now + timeout_ms;
        let frame = match self.send(call, reply) {
            None => None,
            Some(()) => {
                poll_fn(|_| match response.try_recv() {
                    Err(TryRecvError::Empty) if self.shared().now < deadline => Poll::Pending,
                    received => Poll::Ready(received.ok()),
                })
                .await
            }
        };
        let late_percent = self.shared().late_percent;
        // Some responses are lost on purpose.
        let Some(frame) = frame.filter(|_| !self.misbehaves(late_percent.into())) else {
            self.note(&format!("{} has no response", R::KEY.name()));
            self.reconnect();
            return None;
        };
        Some(read_response::<R>(frame, call.version).expect("the response decodes").1)
    }

    /// `None` if the target is unknown, or if the request is delayed beyond the client's timeout.
    fn send<R: Request>(&self, call: &Call<R>, reply: oneshot::Sender<bytes::Bytes>) -> Option<()> {
        let (to, route) = self.route(call.target)?;
        let shared = &mut *self.shared();
        let is_late = call.late != Late::Never && shared.rng.random_range(0..100) < shared.late_percent;
        let arrives = shared.now + if is_late { delay(&mut shared.rng) } else { 1 };
        if is_late {
            shared.seen.add("late_requests");
        }
        shared.notes.push(format!("client {}: {} reaches {to} at {arrives}", self.name, R::KEY.name()));
        shared.flights.push(Flight {
            to,
            route,
            connection: self.connection.get(),
            frame: encode(&call.request, call.version),
            arrives,
            late: call.late,
            reply: Some(reply),
            handler: None,
        });
        (!is_late).then_some(())
    }

    /// The target's broker, and the partition that it leads for the target.
    fn route(&self, target: Target) -> Option<(NodeId, Option<(TopicIdPartition, LeaderEpoch)>)> {
        let image = self.image.borrow();
        let by_key = |name, key| {
            let topic = image.topics.by_name(name)?;
            Some((topic, partition_of(key, topic.partitions.len() as i32)))
        };
        let (topic, partition) = match target {
            Target::Broker(id) => return Some((id, None)),
            Target::Partition(partition) => (image.topics.by_name(TOPIC)?, partition),
            Target::Group(key) => by_key(GROUP_METADATA_TOPIC, key)?,
            Target::Transaction(key) => by_key(TRANSACTION_STATE_TOPIC, key)?,
        };
        let led = topic.partition(partition)?;
        Some((led.leader, Some((TopicIdPartition { topic_id: topic.id, partition }, led.leader_epoch))))
    }

    pub fn reconnect(&self) {
        let mut shared = self.shared();
        shared.next_connection += 1;
        self.connection.set(shared.next_connection);
    }

    /// Reconnects, and lets the brokers know that the old connection has ended.
    pub fn disconnect(&self) {
        self.shared().closed.push(self.connection.get());
        self.reconnect();
    }

    pub fn metadata(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    pub fn refresh_metadata(&self) {
        let shared = &mut *self.shared();
        let mut known = self.image.borrow_mut();
        if let Some(newer) = shared.images.choose(&mut shared.rng).filter(|image| image.offset > known.offset) {
            *known = newer.clone();
        }
    }
}
