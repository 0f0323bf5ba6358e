//! Sends pointers to the controller. Those that arrive during one command form the next.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket.

use super::stopping;
use crate::error::TieringError;
use crate::service::Tiering;
use parking_lot::Mutex;
use rookery_raft::controller::{CommandResponse, ControllerError};
use rookery_raft::tiering::{PointerCommit, TieringCommand, TieringResponse};
use rookery_replica::ReplicaManager;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The least time between two commands, each of which syncs the metadata log.
const PAUSE: Duration = Duration::from_millis(20);

type Reply = oneshot::Sender<Result<(), TieringError>>;

#[derive(Default)]
pub struct Committer {
    /// The commits for the next command: at most one for each running attempt.
    waiting: Mutex<Vec<(PointerCommit, Reply)>>,
    added: Notify,
}

impl Committer {
    /// Queues a pointer, and waits for the controller's response. After an error, the commit may
    /// still take effect.
    pub async fn commit(&self, commit: PointerCommit) -> Result<(), TieringError> {
        let (reply, result) = oneshot::channel();
        self.waiting.lock().push((commit, reply));
        self.added.notify_one();
        result.await.map_err(|_| stopping())?
    }

    pub async fn run(&self, tiering: &Tiering, replicas: &ReplicaManager) {
        loop {
            self.added.notified().await;
            let (commits, replies): (Vec<PointerCommit>, Vec<Reply>) = self.waiting.lock().drain(..).unzip();
            if commits.is_empty() {
                continue;
            }
            let refused =
                |error: ControllerError| TieringError::Refused(format!("the controller refused the upload: {error}"));
            let results: Vec<_> = match send(tiering, replicas, commits).await {
                Ok(results) => results.into_iter().map(|result| result.map_err(refused)).collect(),
                Err(error) => vec![Err(error); replies.len()],
            };
            for (reply, result) in replies.into_iter().zip(results) {
                let _ = reply.send(result);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn send(
    tiering: &Tiering,
    replicas: &ReplicaManager,
    commits: Vec<PointerCommit>,
) -> Result<Vec<Result<(), ControllerError>>, TieringError> {
    let epoch = replicas.image().cluster.broker(tiering.node).map(|broker| broker.epoch());
    let Some(epoch) = epoch.filter(|_| replicas.has_own_registration()) else {
        return Err(TieringError::Unavailable("this broker is not registered".to_owned()));
    };
    match tiering.command(TieringCommand::Commit { broker: tiering.node, epoch, commits }).await? {
        CommandResponse::Tiering(TieringResponse::Committed(results)) => Ok(results),
        _ => Err(TieringError::Unavailable("unexpected response from the controller".to_owned())),
    }
}
