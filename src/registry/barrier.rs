//! Catches this node's catalog (its copy of the schemas) up with the leader of `_schemas`, so that
//! no response lacks an acknowledged change.
//!
//! A *round* finds the committed end of the log. One runs at a time, and each caller uses a round
//! that began after its call, so concurrent callers share it.
//!
//! # Invariants
//!
//! 1. **The leader was not deposed before the round.** Its lease does not show that, because the
//!    controller elects a successor without waiting for it. Either every replica reports this
//!    node's partition epoch, or this node first catches up with the controller. So reads continue
//!    without a replica or without the quorum.
//! 2. **Only the controller confirms that the topic is absent or unclaimed.** An unclaimed
//!    `_schemas` is an ordinary topic, which this registry does not own.
//! 3. **A new leader reports no end below its predecessor's** ([`committed_end`]).

use crate::catalog::Catalog;
use crate::context::{MOVED, Route, STOPPING, unavailable};
use crate::error::Result;
use crate::log::committed_end;
use crate::rpc::Call;
use crate::service::Registry;
use futures_util::future::{BoxFuture, join, join_all, ready};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, kind};
use rookery_raft::ids::{PartitionEpoch, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The limit for catching up: longer than a failover, or than loading `_schemas`.
const TIMEOUT: Duration = Duration::from_secs(5);
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);

/// The route (the topic's leader and ownership) and the committed end, or `None` without a topic.
type RoundResult = Result<Option<(Route, i64)>, String>;

#[derive(Default)]
pub(crate) struct Barrier {
    /// The number of requests for a round.
    requested: watch::Sender<u64>,
    /// The last round, with the number of requests before it began.
    completed: watch::Sender<Option<(u64, RoundResult)>>,
}

impl Barrier {
    /// Returns the current route, and a catalog that has caught up on it.
    pub async fn pass(&self, registry: &Registry) -> Result<(Option<Route>, Arc<Catalog>)> {
        let parts = &registry.parts;
        let deadline = Instant::now() + TIMEOUT;
        let mut retry = parts.retry();
        let mut cause = "neither the leader of _schemas nor the controller has responded".to_owned();
        while let Ok(found) = timeout_at(deadline, parts.stop.run_until_cancelled(self.next_round())).await {
            cause = match found.ok_or_else(|| unavailable(STOPPING))? {
                Ok(None) => return Ok((None, Arc::new(Catalog::new(registry.parts.cache_bytes)))),
                Ok(Some((route, end))) => {
                    match timeout_at(deadline, parts.while_on(route, registry.reader.reach(route, end))).await {
                        Ok(Some(catalog)) => return Ok((Some(route), catalog.map_err(unavailable)?)),
                        Ok(None) => MOVED.to_owned(),
                        Err(_) => registry.reader.error().unwrap_or_else(|| "the node is loading _schemas".to_owned()),
                    }
                }
                Err(cause) if parts.route().is_some() && registry.check_supported().is_err() => {
                    return Err(unavailable(cause));
                }
                Err(cause) => cause,
            };
            if Instant::now() >= deadline {
                break;
            }
            retry.pause().await;
        }
        Err(unavailable(cause))
    }

    async fn next_round(&self) -> RoundResult {
        let mut rounds = self.completed.subscribe();
        let mut ticket = 0;
        self.requested.send_modify(|count| {
            *count += 1;
            ticket = *count;
        });
        loop {
            rounds.changed().await.expect("the barrier holds the sender");
            if let Some((_, found)) = rounds.borrow().as_ref().filter(|(covered, _)| *covered >= ticket) {
                return found.clone();
            }
        }
    }

    pub async fn run<F: Future<Output = RoundResult>>(&self, round: impl Fn() -> F) {
        let mut requests = self.requested.subscribe();
        let mut covered = 0;
        loop {
            covered = *requests.wait_for(move |count| *count > covered).await.expect("the barrier holds the sender");
            self.completed.send_replace(Some((covered, round().await)));
        }
    }
}

pub(crate) async fn round(registry: &Registry) -> RoundResult {
    let parts = &registry.parts;
    let image = parts.image();
    if let Some(route) = Route::of(&image).filter(|route| route.id_epoch.is_some())
        && let Some(state) = image.partition(route.partition)
        && state.replicas.iter().all(|replica| image.cluster.is_active(*replica))
    {
        let poll = ReadPartitionEpoch { partition: route.partition };
        let polls: Vec<_> = state.replicas.iter().map(|replica| registry.call(*replica, poll)).collect();
        let (end, epochs) = join(registry.call_leader(route, ReadEnd { route }), join_all(polls)).await;
        let end = end?;
        if epochs.into_iter().all(|epoch| epoch == Ok(Some(state.partition_epoch))) {
            return Ok(Some((route, end)));
        }
    }
    if !parts.controller.catch_up(CONTROLLER_TIMEOUT).await {
        return Err("the node cannot catch up with the active controller".to_owned());
    }
    let Some(route) = parts.route() else { return Ok(None) };
    Ok(Some((route, registry.call_leader(route, ReadEnd { route }).await?)))
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadEnd {
    route: Route,
}

impl Call for ReadEnd {
    type Response = i64;
    const RPC: Rpc<Self, i64> = Rpc::new(Lane::Replication, kind::SCHEMAS_END);
    const TIMEOUT: Duration = Duration::from_secs(2);

    fn serve(self, registry: &Registry) -> BoxFuture<'_, Result<i64, PeerError>> {
        Box::pin(ready(
            registry.parts.replica(self.route).and_then(|replica| committed_end(&replica, self.route.leader_epoch)),
        ))
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ReadPartitionEpoch {
    partition: TopicIdPartition,
}

impl Call for ReadPartitionEpoch {
    type Response = Option<PartitionEpoch>;
    const RPC: Rpc<Self, Self::Response> = Rpc::new(Lane::Replication, kind::SCHEMAS_PARTITION_EPOCH);
    const TIMEOUT: Duration = Duration::from_millis(200);

    fn serve(self, registry: &Registry) -> BoxFuture<'_, Result<Self::Response, PeerError>> {
        // Until it has applied its registration, a restarted broker may have forgotten an election.
        let is_registered = registry.parts.replicas.manager().is_some_and(|replicas| replicas.has_own_registration());
        let image = registry.parts.image();
        let state = image.partition(self.partition).filter(|_| is_registered);
        Box::pin(ready(Ok(state.map(|state| state.partition_epoch))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_first_round_that_begins_after_them() {
        let barrier = &Barrier::default();
        let rounds = &Cell::new(0);
        let round = || async move {
            rounds.set(rounds.get() + 1);
            sleep(Duration::from_secs(10)).await;
            Err(rounds.get().to_string())
        };
        let callers = [0, 1, 9, 11, 100].map(|arrival| async move {
            sleep(Duration::from_secs(arrival)).await;
            barrier.next_round().await.unwrap_err()
        });
        tokio::select! {
            biased;
            used = join_all(callers) => assert_eq!(used, ["1", "2", "2", "3", "4"]),
            () = barrier.run(round) => unreachable!(),
        }
    }
}
