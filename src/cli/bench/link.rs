//! A connection with several requests under way: whoever holds it sends frames and takes answers, which come in the order of
//! the requests. Which request an answer is for is the holder's to know.
//!
//! A send re-authenticates first if that is due, so the holder must keep reading meanwhile.

use crate::client_properties::ClientProperties;
use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes, BytesMut};
use rookery_base::outgoing::Outgoing;
use rookery_client::sasl::{RoundTrip, SASL_CORRELATION_ID, SaslSession};
use rookery_client::{Connection, FRAME_BYTES_MAX, Offered, Stream};
use rookery_protocol::codec::Segments;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

/// Answers to producers are small: many come in one read.
const READ_BYTES: usize = 64 << 10;
const PREFIX_BYTES: usize = 4;

/// Takes answers.
pub struct Answers {
    half: ReadHalf<Stream>,
    buffer: BytesMut,
    sasl_responses: mpsc::Sender<Bytes>,
}

/// Sends requests.
pub struct Requests {
    writer: Writer,
    sasl: Option<SaslSession>,
}

struct Writer {
    half: WriteHalf<Stream>,
    sasl_responses: mpsc::Receiver<Bytes>,
}

pub fn client_id(client: &ClientProperties) -> &'static str {
    client.client_id.unwrap_or(super::CLIENT_ID)
}

/// Connects to a broker.
pub async fn connect(address: &str, client: &ClientProperties) -> Result<(Requests, Answers, Offered)> {
    let mut connection = Connection::connect(address, client_id(client), &client.security).await?;
    let sasl = connection.take_sasl();
    let (stream, offered) = connection.into_parts();
    let (requests, responses) = split(stream, sasl);
    Ok((requests, responses, offered))
}

fn split(stream: Stream, sasl: Option<SaslSession>) -> (Requests, Answers) {
    let (read, write) = tokio::io::split(stream);
    let (sender, receiver) = mpsc::channel(1);
    let writer = Writer { half: write, sasl_responses: receiver };
    (Requests { writer, sasl }, Answers { half: read, buffer: BytesMut::new(), sasl_responses: sender })
}

impl Requests {
    /// Writes and flushes a frame without copying its segments.
    pub async fn send(&mut self, frame: Segments) -> Result<()> {
        if let Some(sasl) = &mut self.sasl {
            sasl.authenticate_if_due(&mut self.writer).await?;
        }
        Ok(self.writer.write(frame).await?)
    }
}

impl Writer {
    async fn write(&mut self, frame: Segments) -> io::Result<()> {
        self.half.write_all_buf(&mut Outgoing::from(frame)).await?;
        self.half.flush().await
    }
}

impl RoundTrip for Writer {
    async fn round_trip(&mut self, frame: Segments) -> io::Result<Bytes> {
        self.write(frame).await?;
        self.sasl_responses.recv().await.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

impl Answers {
    /// The next response, without its length prefix. Cancel-safe.
    pub async fn next(&mut self) -> Result<Bytes> {
        loop {
            let frame = self.next_frame().await?;
            if !frame.starts_with(&SASL_CORRELATION_ID.to_be_bytes()) {
                return Ok(frame);
            }
            self.sasl_responses.try_send(frame).context("unexpected SASL response")?;
        }
    }

    /// Runs a send on a connection that has no request in flight.
    pub async fn read_during<T>(&mut self, send: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            sent = send => sent,
            frame = self.next() => Err(frame.err().unwrap_or_else(|| anyhow::anyhow!("unexpected response"))),
        }
    }

    async fn next_frame(&mut self) -> Result<Bytes> {
        loop {
            let missing = match self.buffer.first_chunk::<PREFIX_BYTES>() {
                None => READ_BYTES,
                Some(prefix) => {
                    let length = i32::from_be_bytes(*prefix);
                    let Some(length) = usize::try_from(length).ok().filter(|l| *l <= FRAME_BYTES_MAX) else {
                        bail!("not a Kafka response: invalid frame length {length}");
                    };
                    let whole = PREFIX_BYTES + length;
                    if self.buffer.len() >= whole {
                        self.buffer.advance(PREFIX_BYTES);
                        return Ok(self.buffer.split_to(length).freeze());
                    }
                    whole - self.buffer.len()
                }
            };
            // If nobody looks at earlier frames any more, this finds room where they were.
            self.buffer.reserve(missing);
            if self.half.read_buf(&mut self.buffer).await.context("the connection failed")? == 0 {
                bail!("the broker closed the connection");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_client::mock::{buffered_stream, respond};
    use rookery_protocol::messages::{HeartbeatRequest, HeartbeatResponse, request_frame};
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn pipelined_requests_pass_through_a_stream_that_buffers_writes() {
        let (stream, mut broker) = buffered_stream();
        tokio::spawn(
            async move { while respond(&mut broker, |_| HeartbeatResponse::default().into()).await.is_ok() {} },
        );
        let (mut requests, mut responses) = split(stream, None);
        tokio::spawn(async move {
            for id in 0..3 {
                requests.send(request_frame(&HeartbeatRequest::default(), 4, id, None).unwrap()).await.unwrap();
            }
        });
        for id in 0..3 {
            let frame = timeout(Duration::from_secs(1), responses.next()).await.expect("the request was flushed");
            assert_eq!(frame.unwrap().get_i32(), id);
        }
    }
}
