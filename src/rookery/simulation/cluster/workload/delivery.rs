//! Carries client requests to the handlers, and delays some requests between brokers.

use crate::simulation::cluster::kafka::exchange;
use crate::simulation::cluster::{World, incarnation_of};
use crate::simulation::network::{Arrival, Sent};
use bytes::Bytes;
use futures_util::FutureExt;
use rand::RngExt;
use rand::rngs::StdRng;
use rookery_peer::{Lane, PeerError, kind};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Whether a request can still take effect after its client has stopped waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation::cluster) enum Late {
    Always,
    /// Only in the leader epoch in which it was sent.
    UntilFailover,
    Never,
}

/// A client's request, until its response arrives.
pub(super) struct Flight {
    pub to: NodeId,
    /// The partition and leader epoch by which it was routed, if any.
    pub route: Option<(TopicIdPartition, LeaderEpoch)>,
    pub connection: u64,
    pub frame: Bytes,
    pub arrives: u64,
    pub late: Late,
    pub reply: Option<oneshot::Sender<Bytes>>,
    pub handler: Option<JoinHandle<Result<Bytes, String>>>,
}

impl Flight {
    pub fn is_abandoned(&self) -> bool {
        self.reply.as_ref().is_none_or(oneshot::Sender::is_closed)
    }
}

/// Milliseconds: mostly into the producer's next few transactions, sometimes beyond a failover.
pub(super) fn delay(rng: &mut StdRng) -> u64 {
    let longest = if rng.random_bool(0.8) { 200 } else { 2_000 };
    rng.random_range(1..longest)
}

/// Delays requests between brokers: transaction markers, partition verifications, and those of
/// share groups.
#[derive(Default)]
pub(in crate::simulation::cluster) struct PeerDelays {
    pub percent: u32,
    requests: Vec<LateRequest>,
}

struct LateRequest {
    arrives: u64,
    /// The incarnation of the broker that has received it, but not yet read it.
    incarnation: u64,
    request: Arrival,
}

impl PeerDelays {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }
}

impl World {
    /// Advances a request by one millisecond. Returns whether it is still in flight.
    pub(super) fn carry(&mut self, flight: &mut Flight) -> bool {
        if flight.late == Late::Never && flight.is_abandoned() {
            flight.handler.iter().for_each(JoinHandle::abort);
            return false;
        }
        if let Some(handler) = &mut flight.handler {
            match handler.now_or_never() {
                None => return true,
                Some(Ok(Ok(response))) => _ = flight.reply.take().map(|reply| reply.send(response)),
                Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The broker has closed the connection, or crashed.
                Some(_) => {}
            }
            return false;
        }
        let Some(machine) = self.machines.iter_mut().find(|machine| machine.id == flight.to) else { return false };
        let Some(process) = &mut machine.process else { return false };
        if self.now < flight.arrives || machine.stopped.is_some() {
            return true;
        }
        process.wake_at(self.now);
        let has_moved = flight
            .route
            .is_some_and(|(id, epoch)| process.image().partition(id).is_none_or(|p| p.leader_epoch != epoch));
        let Some(handlers) = process.handlers().filter(|_| !(has_moved && flight.late == Late::UntilFailover)) else {
            return false;
        };
        flight.handler = Some(process.spawn(exchange(handlers, flight.connection, flight.frame.clone())));
        true
    }

    /// Passes requests between brokers to their services. A delayed verification has a slow
    /// response. Any other delayed request fails as if its connection broke, so that its sender
    /// repeats it, and is served later all the same.
    pub(in crate::simulation::cluster) fn serve_peers(&mut self, arrivals: Vec<Arrival>) {
        for request in arrivals {
            let may_delay = request.lane == Lane::Replication
                && (matches!(request.kind, kind::MARKER | kind::VERIFY) || kind::SHARE_GROUPS.contains(&request.kind));
            let delay = if may_delay && self.chance(self.peer_delays.percent) { delay(&mut self.rng) } else { 0 };
            let target = self.machines.iter().find(|machine| machine.id == request.to);
            let Some(process) = target.and_then(|machine| machine.process.as_ref()) else { continue };
            if delay == 0 || request.kind == kind::VERIFY {
                process.serve(request, Duration::from_millis(delay));
                continue;
            }
            let result = Err(PeerError::Closed(request.to));
            process.node.outbox.lock().push(Sent::Response {
                connection: request.connection,
                call: request.call,
                result,
            });
            self.peer_delays.requests.push(LateRequest {
                arrives: self.now + delay,
                incarnation: incarnation_of(process),
                request,
            });
        }
        for late in self.peer_delays.requests.extract_if(.., |late| late.arrives <= self.now) {
            let mut processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
            if let Some(process) = processes.find(|process| incarnation_of(process) == late.incarnation) {
                self.seen.add(if late.request.kind == kind::MARKER { "late_markers" } else { "late_share_requests" });
                process.serve(late.request, Duration::ZERO);
            }
        }
    }
}
