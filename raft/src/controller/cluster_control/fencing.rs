//! Heartbeats, fencing, session expiry and controlled shutdown.
//!
//! As in KRaft, a *fenced* broker is registered, but may neither lead nor be in an ISR. A broker's
//! *session* is the controller's in-memory record of its heartbeats.

use super::{ClusterControl, Session};
use crate::control_runtime::blocking;
use crate::controller::{
    Batch, BrokerHeartbeatRequest, BrokerHeartbeatResponse, ControllerError, ControllerResponse, ControllerResult,
};
use crate::ids::{BrokerEpoch, NodeId};
use crate::image::{BrokerRegistration, MetadataImage};
use crate::mutation::mutation;
use crate::record::{Cause, FenceReason, MetadataRecord};
use std::sync::Arc;
use std::time::Duration;

/// The number of replicas after which one session check fences no further broker; the rest wait for
/// the next check. An entry should be applied within an election timeout.
const EXPIRED_REPLICAS_MAX: usize = 20_000;

impl ClusterControl {
    pub fn heartbeat(
        &mut self,
        batch: &mut Batch,
        request: &BrokerHeartbeatRequest,
        now: Duration,
    ) -> ControllerResult {
        let (id, epoch) = (request.id, request.epoch);
        let broker = Self::check_broker_epoch(batch.image(), id, epoch)?.clone();
        let session = self.sessions.entry(id).or_insert_with(|| Session::new(epoch, now));
        if session.epoch != epoch {
            *session = Session::new(epoch, now);
        }
        session.last_contact = now;
        session.last_heartbeat = Some(now);
        session.connection_closed = false;
        session.applied = session.applied.max(request.applied_offset);
        if request.applied_offset >= batch.image().offset {
            session.caught_up = Some(now);
        }
        let is_caught_up = request.applied_offset >= broker.registered_at || mutation!(UnfenceBeforeCaughtUp);
        if !is_caught_up {
            self.log_reports.note_starting(id, now);
        }
        let mut response = BrokerHeartbeatResponse { is_caught_up, is_fenced: broker.fenced, should_shut_down: false };
        if request.want_shutdown {
            response.should_shut_down = self.advance_shutdown(batch, &broker)?;
            response.is_fenced = broker.fenced || response.should_shut_down;
        } else if broker.fenced && is_caught_up && !request.want_fence {
            self.unfence(batch, id, epoch)?;
            response.is_fenced = false;
        } else if !broker.fenced && request.want_fence {
            self.fence(batch, &[(id, epoch)], Cause::FenceRequested)?;
            response.is_fenced = true;
        }
        self.watch_disk(batch, request, now)?;
        Ok(ControllerResponse::BrokerHeartbeat(response))
    }

    /// Advances a controlled shutdown by one step. Returns whether the broker may exit.
    fn advance_shutdown(&mut self, batch: &mut Batch, broker: &BrokerRegistration) -> Result<bool, ControllerError> {
        let (id, epoch) = (broker.id(), broker.epoch());
        if broker.fenced {
            return Ok(true);
        }
        if !broker.shutting_down {
            let mut records = vec![MetadataRecord::BrokerShuttingDown { id, epoch }];
            let after = batch.preview(&records)?;
            records.extend(self.change_replicas_of(&after, id, |_, builder| Some(builder.leave_isr(id))));
            batch.push_required(Cause::ShutdownRequested, records)?;
            tracing::info!(broker = id.0, "broker is in controlled shutdown; moving its partition leadership");
            return Ok(false);
        }
        // This controller has applied the entry that moved the leaderships. Once every active
        // broker has too, no Metadata response directs clients to the stopping broker.
        let applied_here = batch.image().offset;
        let Some(session) = self.sessions.get_mut(&id) else { return Ok(false) };
        let needed = *session.shutdown_offset.get_or_insert(applied_here);
        let behind = |b: &&Arc<BrokerRegistration>| self.sessions.get(&b.id()).is_some_and(|s| s.applied < needed);
        if batch.image().cluster.brokers().filter(|b| b.is_active()).any(|b| behind(&b)) {
            return Ok(false);
        }
        self.fence(batch, &[(id, epoch)], Cause::ShutdownCompleted)?;
        Ok(true)
    }

    fn unfence(&mut self, batch: &mut Batch, id: NodeId, epoch: BrokerEpoch) -> Result<(), ControllerError> {
        let mut records = vec![MetadataRecord::UnfenceBroker { id, epoch }];
        let after = batch.preview(&records)?;
        records.extend(self.elect_leaderless_of(&after, id));
        batch.push_required(Cause::CaughtUp, records)?;
        batch.examined += after.topics.hosted_by(&[id]).len();
        tracing::info!(broker = id.0, epoch = epoch.0, "broker unfenced");
        Ok(())
    }

    /// Repeats the election of the broker's partitions that have no leader.
    fn elect_leaderless_of(&self, image: &MetadataImage, broker: NodeId) -> Vec<MetadataRecord> {
        self.change_replicas_of(image, broker, |partition, builder| (!partition.has_leader()).then_some(builder))
    }

    /// Fences brokers with one change per partition, so that leadership never moves to a
    /// broker that the same decision fences.
    fn fence(
        &mut self,
        batch: &mut Batch,
        brokers: &[(NodeId, BrokerEpoch)],
        cause: Cause,
    ) -> Result<(), ControllerError> {
        let fence = |(id, epoch): &(NodeId, BrokerEpoch)| MetadataRecord::FenceBroker { id: *id, epoch: *epoch };
        let mut records: Vec<MetadataRecord> = brokers.iter().map(fence).collect();
        let after = batch.preview(&records)?;
        let ids: Vec<NodeId> = brokers.iter().map(|(id, _)| *id).collect();
        records.extend(self.change_partitions(&after, &ids, |_, partition, builder| {
            let leaving = partition.isr.iter().filter(|id| ids.contains(id) && !mutation!(FenceKeepsIsr));
            Some(leaving.fold(builder, |builder, id| builder.leave_isr(*id)))
        }));
        let partitions = records.len() - brokers.len();
        batch.push_required(cause, records)?;
        for (id, epoch) in brokers {
            tracing::info!(broker = id.0, epoch = epoch.0, partitions, why = %cause, "broker fenced");
        }
        Ok(())
    }

    /// Applies the failure watcher's decision, unless the broker has a new epoch or is fenced.
    pub fn fence_on_evidence(
        &mut self,
        batch: &mut Batch,
        id: NodeId,
        epoch: BrokerEpoch,
        why: FenceReason,
        now: Duration,
    ) -> ControllerResult {
        // Evidence: only silence. That suffices, because a fenced broker keeps its logs, and stays
        // in the ELR while it is needed.
        let target = batch.image().cluster.broker(id).filter(|b| b.epoch() == epoch && !b.fenced);
        if target.is_none() {
            return Ok(ControllerResponse::Fenced(vec![]));
        }
        self.fence(batch, &[(id, epoch)], Cause::DeclaredDead(why))?;
        self.observations.note_evidence(id, epoch, why, now);
        Ok(ControllerResponse::Fenced(vec![id]))
    }

    pub fn expire_sessions(&mut self, batch: &mut Batch, now: Duration) -> ControllerResult {
        let timeout = self.config.session_timeout;
        // A paused or starved controller has processed no heartbeats, so silence proves nothing.
        let own_lag = now.saturating_sub(self.last_expiry_check);
        self.last_expiry_check = now;
        if own_lag > timeout / 2 {
            tracing::warn!(?own_lag, "the controller was paused or overloaded; restarting all broker session timers");
            self.sessions.values_mut().for_each(|s| s.last_contact = now);
            return Ok(ControllerResponse::Fenced(vec![]));
        }
        let image = batch.image().clone();
        let mut expired = Vec::new();
        let mut replicas = 0;
        for broker in image.cluster.brokers().filter(|b| !b.fenced) {
            let session = self.sessions.entry(broker.id()).or_insert_with(|| Session::new(broker.epoch(), now));
            if now.saturating_sub(session.last_contact) > timeout && replicas < EXPIRED_REPLICAS_MAX {
                replicas += image.topics.hosted_by(&[broker.id()]).len();
                expired.push((broker.id(), broker.epoch()));
            }
        }
        self.sessions.retain(|id, _| image.cluster.broker(*id).is_some());
        if !expired.is_empty() {
            blocking(|| self.fence(batch, &expired, Cause::SessionExpired))?;
        }
        Ok(ControllerResponse::Fenced(expired.into_iter().map(|(id, _)| id).collect()))
    }
}
