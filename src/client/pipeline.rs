//! The two halves of a connection with several requests in flight. Responses arrive in the order of
//! the requests. A send may re-authenticate first, so the caller must keep reading meanwhile.

use super::Stream;
use super::frames::{self, Framed};
use super::sasl::{RoundTrip, SASL_CORRELATION_ID, SaslSession};
use bytes::Bytes;
use rookery_protocol::codec::Segments;
use std::io;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;

/// The reading half.
pub struct Responses {
    framed: Framed<ReadHalf<Stream>>,
    sasl_responses: mpsc::Sender<Bytes>,
}

/// The writing half.
pub struct Requests {
    writer: Writer,
    sasl: Option<SaslSession>,
}

struct Writer {
    half: WriteHalf<Stream>,
    sasl_responses: mpsc::Receiver<Bytes>,
}

pub(super) fn split(framed: Framed<Stream>, sasl: Option<SaslSession>) -> (Requests, Responses) {
    let Framed { stream, buffer, memory, held } = framed;
    let (read, write) = tokio::io::split(stream);
    let (sender, receiver) = mpsc::channel(1);
    let writer = Writer { half: write, sasl_responses: receiver };
    let framed = Framed { stream: read, buffer, memory, held };
    (Requests { writer, sasl }, Responses { framed, sasl_responses: sender })
}

impl Requests {
    /// Writes and flushes a frame.
    pub async fn send(&mut self, frame: Segments) -> io::Result<()> {
        if let Some(sasl) = &mut self.sasl {
            sasl.authenticate_if_due(&mut self.writer).await.map_err(io::Error::other)?;
        }
        frames::write(&mut self.writer.half, frame).await
    }
}

impl RoundTrip for Writer {
    async fn round_trip(&mut self, frame: Segments) -> io::Result<Bytes> {
        frames::write(&mut self.half, frame).await?;
        self.sasl_responses.recv().await.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

impl Responses {
    /// The next response, without its length prefix. Cancel-safe.
    pub async fn receive(&mut self) -> io::Result<Bytes> {
        loop {
            let frame = self.framed.next().await?;
            if !frame.starts_with(&SASL_CORRELATION_ID.to_be_bytes()) {
                return Ok(frame);
            }
            self.sasl_responses.try_send(frame).map_err(|_| io::Error::other("unexpected SASL response"))?;
        }
    }
}
