//! A connection with several requests under way: whoever holds it sends frames and takes answers, which come in the order of
//! the requests. Which request an answer is for is the holder's to know.

use super::super::client::CLIENT_ID;
use crate::client::{Connection, FRAME_BYTES_MAX, Offered, Stream};
use crate::net::Outgoing;
use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes, BytesMut};
use rookery_protocol::codec::Segments;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

/// Answers to producers are small: many come in one read.
const READ_BYTES: usize = 64 << 10;
const PREFIX_BYTES: usize = 4;

/// Takes answers.
pub struct Answers {
    half: ReadHalf<Stream>,
    buffer: BytesMut,
}

/// Sends requests.
pub struct Requests(WriteHalf<Stream>);

/// Connects to a broker.
pub async fn connect(address: &str) -> Result<(Requests, Answers, Offered)> {
    let (stream, offered) = Connection::connect(address, CLIENT_ID).await?.into_parts();
    let (requests, responses) = split(stream);
    Ok((requests, responses, offered))
}

fn split(stream: Stream) -> (Requests, Answers) {
    let (read, write) = tokio::io::split(stream);
    (Requests(write), Answers { half: read, buffer: BytesMut::new() })
}

impl Requests {
    /// Writes and flushes a frame without copying its segments.
    pub async fn send(&mut self, frame: Segments) -> Result<()> {
        self.0.write_all_buf(&mut Outgoing::from(frame)).await?;
        Ok(self.0.flush().await?)
    }
}

impl Answers {
    /// The next frame, without its length. If this is given up half-way, nothing is lost.
    pub async fn next(&mut self) -> Result<Bytes> {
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
    use crate::client::mock::{buffered_stream, respond};
    use rookery_protocol::messages::{HeartbeatRequest, HeartbeatResponse, request_frame};
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn pipelined_requests_pass_through_a_stream_that_buffers_writes() {
        let (stream, mut broker) = buffered_stream();
        tokio::spawn(
            async move { while respond(&mut broker, |_| HeartbeatResponse::default().into()).await.is_ok() {} },
        );
        let (mut requests, mut responses) = split(stream);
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
