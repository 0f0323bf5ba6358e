//! [`Divergence`]: reports that this node gets no metadata because its history has *forked*: after
//! a disk rollback, it and a voter have different entries at the same offsets.
//!
//! A *stamp* identifies one controller decision, and with it the whole log before it. A voter's
//! *standby observer* fetches metadata from the others while its own log gets no updates.
//!
//! | state | meaning | ends |
//! |---|---|---|
//! | none | | at a message of another history |
//! | suspected | a voter serves no observer, and its own standby observer pauses | when it accepts metadata, or after [`EXPIRES_AFTER`] without such a message |
//! | confirmed | such messages have arrived for [`CONFIRMED_AFTER`]; also logged and reported | likewise |
//!
//! Each message is checked on its own, so safety does not depend on this state, and nothing is
//! stored. The node rejoins as soon as a leader has its history.

use crate::history::Stamp;
use crate::ids::NodeId;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// How long a fork stays suspected before it is reported. Longer than an election, so that the
/// majority does not report itself during a failover.
const CONFIRMED_AFTER: Duration = Duration::from_secs(2);
const EXPIRES_AFTER: Duration = Duration::from_secs(10);

/// The two sides of a fork.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the metadata has forked after a disk rollback: node {node} is at {}, voter {peer} at {}. Stop the voters, run \
     `rookery quorum recover` on the voter whose metadata to keep, then `rookery quorum recover --join` on the \
     others",
    position(*.node_at),
    position(*.peer_at)
)]
pub(crate) struct Fork {
    pub(super) node: NodeId,
    pub(super) node_at: Option<Stamp>,
    pub(super) peer: NodeId,
    pub(super) peer_at: Option<Stamp>,
}

fn position(stamp: Option<Stamp>) -> String {
    stamp.map_or_else(|| "an offset before metadata.version 7".to_owned(), |stamp| stamp.to_string())
}

/// What was compared with the other history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// A voter's log, with its uncommitted tail.
    Log,
    /// An observer's image.
    Image,
}

/// Whether this node suspects or has confirmed a fork. A voter shares it with its standby observer.
#[derive(Default)]
pub(crate) struct Divergence(Mutex<Option<Evidence>>);

#[derive(Clone, Copy)]
struct Evidence {
    fork: Fork,
    first: Instant,
    last: Instant,
    is_confirmed: bool,
    source: Source,
}

impl Divergence {
    /// Records a message of another history.
    pub(super) fn record(&self, fork: Fork, source: Source) {
        let now = Instant::now();
        let mut evidence = self.0.lock();
        let before = evidence.filter(|before| now - before.last < EXPIRES_AFTER);
        let first = before.map_or(now, |before| before.first);
        let is_confirmed = now - first >= CONFIRMED_AFTER;
        if is_confirmed && !before.is_some_and(|before| before.is_confirmed) {
            tracing::error!(%fork, "this node keeps its metadata and accepts none of the other history");
        }
        *evidence = Some(Evidence { fork, first, last: now, is_confirmed, source });
    }

    /// Records that this node has a source of metadata with its own history.
    pub(super) fn clear(&self) {
        if self.0.lock().take().is_some_and(|evidence| evidence.is_confirmed) {
            tracing::info!("the quorum has this node's metadata history again; following it");
        }
    }

    pub(super) fn suspected(&self) -> Option<Source> {
        self.current().map(|evidence| evidence.source)
    }

    pub(super) fn confirmed(&self) -> Option<Fork> {
        self.current().filter(|evidence| evidence.is_confirmed).map(|evidence| evidence.fork)
    }

    fn current(&self) -> Option<Evidence> {
        self.0.lock().filter(|evidence| evidence.last.elapsed() < EXPIRES_AFTER)
    }
}
