//! Sends encoded Kafka requests to a node's handlers, in place of a client connection.

use super::{Violation, World};
use bytes::Bytes;
use futures_util::FutureExt;
use rookery_kafka::net::{ConnectionInfo, Handled, RequestBudget, RequestHandler};
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{Request, request_frame};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const REQUEST_TIMEOUT_MS: u64 = 2_000;
const LENGTH_PREFIX: usize = 4;

impl World {
    /// Sends a request to machine `at`, and runs the cluster until the response arrives. `None` if
    /// the node is not serving, ends meanwhile, or does not respond in time.
    pub(super) fn request<R: Request>(
        &mut self,
        at: usize,
        version: i16,
        request: &R,
    ) -> Result<Option<R::Response>, Violation> {
        let Some(process) = self.machines[at].running() else { return Ok(None) };
        let Some(handlers) = process.handlers() else { return Ok(None) };
        process.wake_at(self.now);
        let mut task = process.spawn(exchange(handlers, 0, encode(request, version)));
        let deadline = self.now + REQUEST_TIMEOUT_MS;
        while !task.is_finished() && self.now < deadline {
            self.tick(false)?;
        }
        let frame = match (&mut task).now_or_never() {
            Some(Ok(frame)) => frame.expect("the broker keeps the connection open"),
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => {
                task.abort();
                return Ok(None);
            }
        };
        self.network.trace.note(|| format!("{} {} at {at}: {frame:?}", self.now, R::KEY.name()));
        Ok(Some(read_response::<R>(frame, version).expect("the response decodes").1))
    }

    /// Reports the end of a client's connection to the running brokers.
    pub(super) fn close_connection(&mut self, id: u64) {
        for process in self.machines.iter_mut().filter_map(|machine| machine.running()) {
            process.wake_at(self.now);
            if let Some(handlers) = process.handlers() {
                process.within(|| handlers.connection_closed(&connection(id)));
            }
        }
    }
}

fn connection(id: u64) -> ConnectionInfo {
    ConnectionInfo { id, peer: ([127, 0, 0, 1], 1).into(), listener: "PLAINTEXT".into(), meter: Default::default() }
}

/// The frame of a request, without its length prefix.
pub(super) fn encode<R: Request>(request: &R, version: i16) -> Bytes {
    let frame = request_frame(request, version, 0, Some("simulation")).expect("the request encodes");
    frame.into_bytes().slice(LENGTH_PREFIX..)
}

/// Serves the requests of connection `id` in order, until either end closes it.
pub(super) async fn serve_stream(handlers: Arc<impl RequestHandler>, id: u64, mut stream: DuplexStream) {
    while let Ok(length) = stream.read_u32().await {
        let mut frame = vec![0; length as usize];
        if stream.read_exact(&mut frame).await.is_err() {
            break;
        }
        let Ok(response) = exchange(handlers.clone(), id, frame.into()).await else { break };
        if stream.write_u32(response.len() as u32).await.is_err() || stream.write_all(&response).await.is_err() {
            break;
        }
    }
    handlers.connection_closed(&connection(id));
}

/// Returns the response to `frame` without its length prefix, or why the broker closed connection
/// `id`.
pub(super) async fn exchange(handlers: Arc<impl RequestHandler>, id: u64, frame: Bytes) -> Result<Bytes, String> {
    let connection = Arc::new(connection(id));
    let held = RequestBudget::new(8 << 20).take(frame.len()).await;
    let mut handled = handlers.handle(&connection, frame, held).await;
    loop {
        match handled {
            Handled::Later(later) => handled = later.await,
            Handled::Reply(reply) => return Ok(reply.frame.into_bytes().slice(LENGTH_PREFIX..)),
            Handled::NoReply => panic!("the request has no response"),
            Handled::Close(why) => return Err(why),
        }
    }
}
