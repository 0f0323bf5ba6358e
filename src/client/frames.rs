//! The encoding and framing that every kind of connection shares.

use super::sasl::RoundTrip;
use super::{ClientError, FRAME_BYTES_MAX};
use bytes::{Buf, Bytes, BytesMut};
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_base::outgoing::Outgoing;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{Request, request_frame};
use std::io::{self, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFIX_BYTES: usize = 4;
/// How much to read ahead. Produce responses are small, so one read returns many.
const READ_AHEAD_BYTES: usize = 64 << 10;
/// The first bytes of the record with which a TLS listener refuses plaintext.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// A request with its length prefix.
pub fn encode<R: Request>(request: &R, version: i16, id: i32, client_id: &str) -> Result<Segments, ClientError> {
    request_frame(request, version, id, Some(client_id))
        .map_err(|why| ClientError::Invalid(format!("{} version {version}: {why}", R::KEY.name())))
}

/// Fails unless `frame` is the response to the request with this correlation id.
pub fn decode<R: Request>(frame: Bytes, version: i16, correlation_id: i32) -> io::Result<R::Response> {
    let (header, response) = read_response::<R>(frame, version).map_err(io::Error::other)?;
    if header.correlation_id != correlation_id {
        return Err(io::Error::other("the response has the wrong correlation id"));
    }
    Ok(response)
}

/// Writes and flushes a frame without copying its segments.
pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: Segments) -> io::Result<()> {
    stream.write_all_buf(&mut Outgoing::from(frame)).await?;
    stream.flush().await
}

/// The pool in which a response waits for its memory, once its length is known.
#[derive(Clone)]
pub enum FrameMemory {
    WhileRead(Pool),
    /// Until the last slice of the frame is dropped.
    UntilDropped(Pool),
}

/// A stream, and the bytes of it that are read but not yet returned.
pub(super) struct Framed<S> {
    pub stream: S,
    pub buffer: BytesMut,
    pub memory: Option<FrameMemory>,
    /// The reservation for the frame that is being read.
    pub held: Option<MemoryReservation>,
}

impl<S: AsyncRead + Unpin> Framed<S> {
    /// The next response of a busy connection, which keeps its buffer. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Bytes> {
        self.read(READ_AHEAD_BYTES).await.map_err(|error| match error.kind() {
            ErrorKind::Other => error,
            kind => io::Error::new(kind, format!("the connection failed: {error}")),
        })
    }

    fn take_frame(&mut self, prefixed_length: usize) -> Bytes {
        self.buffer.advance(PREFIX_BYTES);
        let frame = self.buffer.split_to(prefixed_length - PREFIX_BYTES).freeze();
        let Some(held) = self.held.take() else { return frame };
        // Otherwise the allocation would outlive its reservation.
        self.buffer = BytesMut::from(&self.buffer[..]);
        if matches!(self.memory, Some(FrameMemory::UntilDropped(_))) { held.attach(frame) } else { frame }
    }

    async fn read(&mut self, read_ahead: usize) -> io::Result<Bytes> {
        loop {
            let mut missing = if self.memory.is_some() { PREFIX_BYTES } else { read_ahead };
            if let Some(prefix) = self.buffer.first_chunk() {
                let prefixed_length = PREFIX_BYTES + body_length(*prefix)?;
                if let Some(FrameMemory::WhileRead(pool) | FrameMemory::UntilDropped(pool)) = &self.memory
                    && self.held.is_none()
                {
                    self.held = Some(pool.take(prefixed_length).await);
                }
                if self.buffer.len() >= prefixed_length {
                    return Ok(self.take_frame(prefixed_length));
                }
                missing = prefixed_length - self.buffer.len();
            }
            // Reuses the memory of earlier frames if they have all been dropped.
            self.buffer.reserve(missing);
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(1..) => {}
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error),
                _ => return Err(io::Error::other("the broker closed the connection")),
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RoundTrip for Framed<S> {
    async fn round_trip(&mut self, frame: Segments) -> io::Result<Bytes> {
        write(&mut self.stream, frame).await?;
        let response = self.read(PREFIX_BYTES).await?;
        // An idle connection must not hold the memory of its last response.
        self.buffer = BytesMut::from(&self.buffer[..]);
        Ok(response)
    }
}

fn body_length(prefix: [u8; PREFIX_BYTES]) -> io::Result<usize> {
    if prefix.starts_with(&TLS_ALERT) {
        let remedy = "the listener uses TLS: set security.protocol in --command-config";
        return Err(io::Error::new(ErrorKind::InvalidData, remedy));
    }
    let length = usize::try_from(i32::from_be_bytes(prefix)).ok().filter(|length| *length <= FRAME_BYTES_MAX);
    length.ok_or_else(|| io::Error::other("the response is not a Kafka frame"))
}
