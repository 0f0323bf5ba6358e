//! The services that a node offers its peers.

use super::{Lane, PeerError, PeerIdentity};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;

/// The first request kind that is reserved for this crate.
const KIND_RESERVED_MIN: u16 = 0xff00;
/// Every server responds to this kind on every lane by echoing the request's body.
pub(super) const KIND_PING: u16 = 0xff00;
/// Announces that the sender is about to close the connection deliberately. It has no response.
pub(super) const KIND_GOODBYE: u16 = 0xff01;

/// A service's response: segments that are written in order without being copied into one buffer.
/// On [`Lane::Replication`] the frame's checksum covers only the first, so put the structured part
/// there.
pub type ServiceFuture<'a> = Pin<Box<dyn Future<Output = Result<Vec<Bytes>, PeerError>> + Send + 'a>>;

/// Serves requests from peers.
pub trait PeerService: Send + Sync + 'static {
    /// Serves one request, by default in a task of its own. It may wait indefinitely (long poll),
    /// and holds one of the connection's in-flight slots meanwhile. It is dropped unfinished only
    /// when a graceful shutdown times out.
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_>;

    /// Whether the requests that have large responses are read-only, and so can be run again. Such
    /// a response is charged to the memory budget until it is written. If it does not fit, the
    /// server drops it and repeats the request once memory is available. Other services' responses
    /// are about as large as their requests, or have their own budget.
    fn may_repeat(&self) -> bool {
        false
    }

    /// Whether the service keeps the request's body while serving it. If not, the service must drop
    /// the body before it first waits, and the body is no longer charged to the memory budget.
    fn keeps_requests(&self) -> bool {
        true
    }

    /// Whether small requests of this kind may run in their connection's task. That is cheaper, but
    /// the connection neither reads nor writes while such a request computes.
    fn runs_inline(&self, _kind: u16) -> bool {
        false
    }
}

/// Maps each lane and request kind to its service.
#[derive(Clone, Default)]
pub struct PeerServices {
    // First kind → (last kind, service). Ranges of a lane are disjoint.
    ranges: BTreeMap<(Lane, u16), (u16, Arc<dyn PeerService>)>,
}

impl PeerServices {
    /// An empty set. A server with no services responds only to pings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a service for a range of kinds on a lane.
    ///
    /// # Panics
    /// If the range is empty, reserved, or overlaps another. That is a programming error that no
    /// input can cause.
    #[must_use]
    pub fn with(mut self, lane: Lane, kinds: RangeInclusive<u16>, service: Arc<dyn PeerService>) -> Self {
        let (first, last) = kinds.into_inner();
        assert!(first <= last && last < KIND_RESERVED_MIN, "kinds {first}..={last} are no range of a service");
        let overlaps = self.ranges.iter().any(|((other_lane, other_first), (other_last, _))| {
            *other_lane == lane && *other_first <= last && first <= *other_last
        });
        assert!(!overlaps, "kinds {first}..={last} of lane {lane} are registered twice");
        self.ranges.insert((lane, first), (last, service));
        self
    }

    /// Adds the services of `other`. Panics as [`Self::with`] does.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        other
            .ranges
            .into_iter()
            .fold(self, |all, ((lane, first), (last, service))| all.with(lane, first..=last, service))
    }

    /// Replaces each service with the result of `wrap`.
    pub fn wrapped(mut self, wrap: impl Fn(Lane, Arc<dyn PeerService>) -> Arc<dyn PeerService>) -> Self {
        for ((lane, _), (_, service)) in &mut self.ranges {
            *service = wrap(*lane, service.clone());
        }
        self
    }

    pub fn find(&self, lane: Lane, kind: u16) -> Option<&Arc<dyn PeerService>> {
        let ((found_lane, _), (last, service)) = self.ranges.range(..=(lane, kind)).next_back()?;
        (*found_lane == lane && kind <= *last).then_some(service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nothing;
    impl PeerService for Nothing {
        fn call(&self, _: PeerIdentity, _: u16, _: Bytes) -> ServiceFuture<'_> {
            Box::pin(async { Ok(Vec::new()) })
        }
    }

    #[test]
    fn a_kind_finds_its_service_on_its_lane_only() {
        let services = PeerServices::new()
            .with(Lane::Control, 10..=19, Arc::new(Nothing))
            .with(Lane::Replication, 0..=9, Arc::new(Nothing))
            .with(Lane::Replication, 20..=20, Arc::new(Nothing));
        let served = |lane, kind| services.find(lane, kind).is_some();
        assert!(served(Lane::Control, 10) && served(Lane::Control, 19));
        assert!(!served(Lane::Control, 9) && !served(Lane::Control, 20));
        assert!(served(Lane::Replication, 0) && !served(Lane::Replication, 10) && served(Lane::Replication, 20));
        assert!(!served(Lane::Heartbeat, 10), "the range before it in the map belongs to another lane");
    }

    #[test]
    #[should_panic(expected = "registered twice")]
    fn overlapping_ranges_are_a_mistake() {
        let _ = PeerServices::new().with(Lane::Control, 1..=5, Arc::new(Nothing)).with(
            Lane::Control,
            5..=9,
            Arc::new(Nothing),
        );
    }
}
