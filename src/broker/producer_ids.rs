//! Hands out producer ids from blocks that the controller allocates (KIP-730).
//!
//! The broker keeps a block in reserve from its registration on. So after a loss of the quorum,
//! producers can still start until a whole block is used up.

use super::{ChannelError, ControllerChannel, Registration};
use rookery_base::stalls::{Kind, Work};
use rookery_raft::controller::{ControllerRequest, ControllerResponse};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Gives out producer ids, each once.
pub struct ProducerIds {
    channel: ControllerChannel,
    registration: watch::Receiver<Option<Registration>>,
    // An async lock, held while fetching a block, so that waiting producers share one request.
    blocks: Mutex<IdBlocks>,
    taken: Notify,
}

/// The block in use, and the one after it.
#[derive(Default)]
struct IdBlocks {
    block: Range<i64>,
    reserve: Range<i64>,
}

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);

impl ProducerIds {
    /// Requests blocks under the current `registration`.
    pub fn new(channel: ControllerChannel, registration: watch::Receiver<Option<Registration>>) -> Arc<Self> {
        Arc::new(Self { channel, registration, blocks: Mutex::default(), taken: Notify::new() })
    }

    /// The next producer id. Requests a block from the controller if none is left.
    pub async fn next(&self) -> Result<i64, ChannelError> {
        let mut blocks = self.blocks.lock().await;
        if blocks.block.is_empty() {
            blocks.block = std::mem::take(&mut blocks.reserve);
            self.taken.notify_one();
        }
        if blocks.block.is_empty() {
            blocks.block = self.fetch().await?;
        }
        let id = blocks.block.next();
        id.ok_or_else(|| ChannelError::TimedOut("the controller returned an empty block of producer ids".to_owned()))
    }

    /// Keeps a block in reserve until `stop`.
    pub async fn keep_reserve(self: Arc<Self>, stop: CancellationToken) {
        let mut registration = self.registration.clone();
        let keeping = async {
            // The lifecycle has ended without a registration.
            if registration.wait_for(Option::is_some).await.is_err() {
                return;
            }
            let mut stall = self.channel.stalls().guard(Work::new(Kind::Metadata, "reserve producer ids"));
            loop {
                if self.blocks.lock().await.reserve.is_empty() {
                    match self.fetch().await {
                        // The lock is free during the request, so producers keep getting ids.
                        Ok(block) => self.blocks.lock().await.reserve = block,
                        Err(error) => {
                            tracing::debug!(%error, "cannot prefetch producer ids");
                            stall.failed(error);
                            sleep(RETRY).await;
                            continue;
                        }
                    }
                }
                stall.succeeded();
                self.taken.notified().await;
            }
        };
        stop.run_until_cancelled(keeping).await;
    }

    async fn fetch(&self) -> Result<Range<i64>, ChannelError> {
        let registration = *self.registration.borrow();
        let Some(Registration { id, epoch }) = registration else {
            return Err(ChannelError::TimedOut("this broker is not registered yet".to_owned()));
        };
        let request = ControllerRequest::AllocateProducerIds { broker: id, epoch };
        match self.channel.send(request, TIMEOUT).await? {
            ControllerResponse::ProducerIds { first, count } => Ok(first..first.saturating_add(i64::from(count))),
            other => {
                Err(ChannelError::TimedOut(format!("unexpected response to a request for producer ids: {other:?}")))
            }
        }
    }
}
