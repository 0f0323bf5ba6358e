//! Sends the reports of mirrored partitions' leaders to the controller. Those that arrive during
//! one command share the next.

use crate::context::MirrorContext;
use rookery_raft::mirror::{LeaderReport, MirrorCommand};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

const REPORTS_PER_COMMAND: usize = 1000;

type Queued = (LeaderReport, oneshot::Sender<Result<(), String>>);

/// Queues reports. The partitions bound the queue, since each waits for the result of its report.
#[derive(Clone)]
pub struct Reporter(mpsc::UnboundedSender<Queued>);

impl Reporter {
    /// Returns the handle, and the future that sends its reports. The caller runs that future.
    pub fn start(ctx: Arc<MirrorContext>) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, queue) = mpsc::unbounded_channel();
        (Self(sender), run(ctx, queue))
    }

    /// Queues the report at once. Dropping the future withdraws it, unless it was already sent.
    pub fn report(&self, report: LeaderReport) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let (sender, result) = oneshot::channel();
        let _ = self.0.send((report, sender));
        async move { result.await.unwrap_or_else(|_| Err("the broker is stopping".to_owned())) }
    }
}

async fn run(ctx: Arc<MirrorContext>, mut queue: mpsc::UnboundedReceiver<Queued>) {
    let mut queued = Vec::new();
    while queue.recv_many(&mut queued, REPORTS_PER_COMMAND).await > 0 {
        let (reports, senders): (Vec<_>, Vec<_>) = queued.drain(..).filter(|(_, sender)| !sender.is_closed()).unzip();
        if reports.is_empty() {
            continue;
        }
        let response = ctx.command(MirrorCommand::Leader { broker: ctx.node, reports }).await;
        let refusals = response.map(BTreeMap::from_iter);
        for (index, sender) in senders.into_iter().enumerate() {
            let failure = match &refusals {
                Ok(refusals) => refusals.get(&index).cloned(),
                Err(error) => Some(error.to_string()),
            };
            let _ =
                sender.send(failure.map_or(Ok(()), |why| Err(format!("the report to the controller failed: {why}"))));
        }
    }
}
