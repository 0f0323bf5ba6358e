//! Reports the state of this broker's logs for partitions without a leader, so that the controller
//! can compare the replicas and elect one.
//!
//! The controller keeps reports only in memory, and decides when one arrives
//! ([`rookery_raft::controller::log_election`]). So they are repeated until there is a leader.
//! While all partitions have one, this task sends nothing and runs no timer.

use super::{ControllerChannel, Metadata, Registration};
use futures_util::future::BoxFuture;
use rookery_base::stalls::{Kind, Work};
use rookery_raft::controller::ControllerCommand;
use rookery_raft::controller::log_election::{ElectionCommand, LogReport, REPORTS_MAX};
use rookery_raft::ids::NodeId;
use rookery_raft::record::FeatureLevel;
use rookery_replica::ReplicaManager;
use rookery_storage::restore_marker::RestoreMarker;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const REPEAT: Duration = Duration::from_millis(250);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a round grows with its work: 100,000 offline replicas are reported every 10 s.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(5);
const PAUSE_PER_REPORT: Duration = Duration::from_micros(100);

pub struct LogReporter {
    pub replicas: Arc<ReplicaManager>,
    pub metadata: Arc<dyn Metadata>,
    pub channel: ControllerChannel,
    pub registration: watch::Receiver<Option<Registration>>,
    /// Marks a node that was restored or has lost data. Removed once every local replica has been
    /// in its ISR.
    pub restore_marker: Option<RestoreMarker>,
}

impl LogReporter {
    /// Runs until the future is dropped.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut leaderships = self.replicas.leaderships();
            let mut images = self.metadata.images();
            loop {
                leaderships.mark_unchanged();
                images.mark_unchanged();
                // Read before the logs, so that a report is never older than its broker epoch.
                let registration = self.active_registration();
                let partitions = self.replicas.partitions();
                let mut pause = PAUSE_PER_REPLICA * partitions.len() as u32;
                let reports: Vec<_> = partitions.into_iter().filter_map(|partition| partition.log_report()).collect();
                let is_idle = reports.is_empty() && self.restore_marker.is_none();
                if let Some(registration) = registration {
                    pause += PAUSE_PER_REPORT * reports.len() as u32;
                    self.send(registration, reports).await;
                    self.finish_restore(registration.id).await;
                }
                sleep(pause).await;
                tokio::select! {
                    biased;
                    Ok(()) = leaderships.changed() => {}
                    Ok(Ok(())) | Err(_) = timeout(REPEAT, images.changed()), if !is_idle => {}
                    else => return,
                }
            }
        })
    }

    /// The registration, if this broker is active. A fenced broker cannot be elected, so its report
    /// would not end the election.
    fn active_registration(&self) -> Option<Registration> {
        let registration = (*self.registration.borrow())?;
        let image = self.metadata.image();
        let broker = image.cluster.broker(registration.id)?;
        (broker.epoch() == registration.epoch && broker.is_active()).then_some(registration)
    }

    async fn send(&self, Registration { id, epoch }: Registration, mut reports: Vec<LogReport>) {
        if !self.metadata.image().features.is_finalized(FeatureLevel::METADATA_7) {
            return;
        }
        reports.sort_unstable_by_key(|report| report.partition);
        if let Some(marker) = &self.restore_marker {
            // If only some directories were restored, an empty log does not count as restored: the
            // replica may have been on another disk, whose loss no operator has accepted.
            let is_whole_node = marker.directory_count() == self.replicas.stores().len();
            let stores = self.replicas.stores().iter().flatten().zip(&marker.restored);
            let restored: Vec<_> = stores.filter(|(_, is_restored)| **is_restored).map(|(store, _)| store.id).collect();
            for report in &mut reports {
                let log = self.replicas.partition(report.partition).map(|replica| replica.log());
                report.is_restored = is_whole_node
                    || log.is_some_and(|log| log.offsets().log_end > 0 && restored.contains(&log.directory_id()));
            }
        }
        let work = || Work::new(Kind::Metadata, "report its logs for a leader election");
        let mut failure = None;
        for logs in reports.chunks(REPORTS_MAX) {
            let command = ElectionCommand::Report { broker: id, epoch, logs: logs.to_vec() };
            let sent = self.channel.command(ControllerCommand::Election(command), COMMAND_TIMEOUT).await;
            failure = sent.err().or(failure);
        }
        match failure {
            Some(error) => self.channel.stalls().failed(work(), error),
            None => self.channel.stalls().clear(work()),
        }
    }

    async fn finish_restore(&mut self, me: NodeId) {
        if let Some(marker) = &self.restore_marker
            && self.have_all_been_in_isr(me)
            && marker.remove(self.channel.stalls()).await
        {
            tracing::info!("every replica of this broker has been in sync since the restore or loss");
            self.restore_marker = None;
        }
    }

    fn have_all_been_in_isr(&self, me: NodeId) -> bool {
        let image = self.metadata.image();
        let mut assigned = image.topics.partitions().filter(|(_, partition)| partition.replicas.contains(&me));
        assigned.all(|(id, _)| self.replicas.partition(id).is_some_and(|replica| replica.has_been_in_isr()))
    }
}

/// Makes elections wait longer for this broker, until the future is dropped.
pub async fn announce_start(channel: ControllerChannel, me: NodeId) -> Infallible {
    loop {
        // Fails while there is no controller, and then there is no election either.
        let _ = channel.command(ControllerCommand::Election(ElectionCommand::Starting(me)), COMMAND_TIMEOUT).await;
        sleep(2 * REPEAT).await;
    }
}
