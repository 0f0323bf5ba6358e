//! Handles requests within `socket.request.max.bytes` that are too large for a small node's memory.
//!
//! A client that is disconnected sends the same request again, so each of them gets a response.
//! Produce is written in parts (`produce_parts.rs`). Any other request is read, discarded and
//! refused with an error (`refusal.rs`).

use super::authenticator::Route;
use super::budget::RequestBudget;
use super::connection::{Client, CloseReason, ConnectionLimits, wait_for_memory};
use super::pace::{Pace, TooSlow};
use super::produce_parts::PartWriter;
use super::refusal::{self, PREFIX_BYTES};
use super::request_clock::RequestClock;
use super::{Handled, Reply, RequestHandler, encode_response};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use rookery_base::memory::MemoryReservation;
use rookery_protocol::codec::{Decoder, SmolStr};
use rookery_protocol::messages::{ApiKey, RequestHeader};
use rookery_protocol::versions;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// The API key, the version and the correlation id.
const HEADER_START_BYTES: usize = 8;

/// Reads the whole of `frame`, and returns its response.
pub(super) async fn handle(
    mut frame: FrameStream<'_, impl AsyncBufRead + Unpin>,
    client: &mut Client<'_>,
    handler: &dyn RequestHandler,
    budget: &RequestBudget,
    limits: &ConnectionLimits,
) -> Result<(Handled, RequestClock), CloseReason> {
    let start = frame.bytes(HEADER_START_BYTES).await?;
    match client.authenticator.as_mut().map(|authenticator| authenticator.route(&start)) {
        None | Some(Route::Handler) => {}
        Some(Route::Expired) => return Err(CloseReason::SessionExpired),
        Some(Route::Authenticator) => return Err(frame.malformed("it is too large for a login")),
    }
    let clock = RequestClock::start(&start);
    let header = RequestHeader::peek(&start).map_err(|error| frame.malformed(error))?;
    let key = ApiKey::try_from(header.api_key).map_err(|error| frame.malformed(error))?;
    let version = header.api_version;
    if !versions::accepts(key, version) {
        client.info.meter.unsupported(key, version);
        return Err(CloseReason::Refused(format!("{} version {version} is not supported", key.name())));
    }
    if key == ApiKey::Produce {
        let writer = PartWriter::new(header, client, handler, budget, limits);
        let length = frame.length;
        return match writer.write(frame).await {
            Err(CloseReason::Io(error)) => Err(CloseReason::Abandoned { length, error }),
            handled => Ok((handled?, clock)),
        };
    }

    let _prefix_memory = frame.reserve(budget.take(PREFIX_BYTES), PREFIX_BYTES).await?;
    let rest = frame.bytes(frame.remaining().min(PREFIX_BYTES)).await?;
    let cause = format!("the request has {} bytes; this broker takes at most {}", frame.length, budget.frame_max());
    let response = refusal::refuse(&limits.stalls, client.info, [start, rest].concat().into(), &cause)
        .map_err(CloseReason::Refused)?;
    let response =
        encode_response(&response, version, header.correlation_id).map_err(|error| frame.malformed(error))?;
    frame.skip(frame.remaining()).await?;
    Ok((Handled::Reply(Reply { frame: response, held: None }), clock))
}

/// Reads the fields of one frame from the connection, and never beyond the frame's end.
pub(super) struct FrameStream<'a, R> {
    input: &'a mut R,
    length: usize,
    position: usize,
    pace: Pace,
}

impl<'a, R: AsyncBufRead + Unpin> FrameStream<'a, R> {
    pub fn new(input: &'a mut R, length: usize, pace: Pace) -> Self {
        Self { input, length, position: 0, pace }
    }

    pub fn remaining(&self) -> usize {
        self.length - self.position
    }

    pub fn malformed(&self, why: impl std::fmt::Display) -> CloseReason {
        CloseReason::Refused(format!("invalid request of {} bytes, at byte {}: {why}", self.length, self.position))
    }

    /// Waits for memory. That time does not count against the client's time limit (`pace.rs`).
    pub async fn reserve(
        &mut self,
        taken: impl Future<Output = MemoryReservation>,
        bytes: usize,
    ) -> Result<MemoryReservation, CloseReason> {
        wait_for_memory(taken, bytes, &mut self.pace).await
    }

    /// Keeps `time`, in which the broker did not read, from counting against the client's pace.
    pub fn exclude(&mut self, time: Duration) {
        self.pace.exclude(time);
    }

    fn end_of(&self, count: usize) -> Result<usize, CloseReason> {
        if count > self.remaining() {
            return Err(self.malformed(format_args!("a field of {count} bytes exceeds the request")));
        }
        Ok(self.position + count)
    }

    fn count_read(&mut self, read: Result<io::Result<usize>, TooSlow>) -> Result<usize, CloseReason> {
        let Self { length, position: arrived, .. } = *self;
        let read =
            read.map_err(|cause| CloseReason::SlowRequest { length, arrived, after: self.pace.elapsed(), cause })??;
        if read == 0 {
            return Err(CloseReason::Io(io::ErrorKind::UnexpectedEof.into()));
        }
        self.position += read;
        Ok(read)
    }

    /// Reads `count` bytes. The caller has reserved memory for them, or has bounded their number.
    pub async fn bytes(&mut self, count: usize) -> Result<Bytes, CloseReason> {
        let end = self.end_of(count)?;
        let mut bytes = BytesMut::with_capacity(count);
        while self.position < end {
            let mut space = (&mut bytes).limit(end - self.position);
            let read = self.pace.transfer(self.position, self.input.read_buf(&mut space)).await;
            self.count_read(read)?;
        }
        Ok(bytes.freeze())
    }

    pub async fn skip(&mut self, count: usize) -> Result<(), CloseReason> {
        let end = self.end_of(count)?;
        while self.position < end {
            let buffered = self.pace.transfer(self.position, self.input.fill_buf()).await;
            let bytes_left = end - self.position;
            let read = buffered.map(|buffered| buffered.map(|bytes| bytes.len().min(bytes_left)));
            let read = self.count_read(read)?;
            self.input.consume(read);
        }
        Ok(())
    }

    pub async fn i16(&mut self) -> Result<i16, CloseReason> {
        Ok(self.bytes(2).await?.get_i16())
    }

    pub async fn i32(&mut self) -> Result<i32, CloseReason> {
        Ok(self.bytes(4).await?.get_i32())
    }

    async fn uvarint(&mut self) -> Result<usize, CloseReason> {
        let mut encoded = Vec::new();
        while encoded.len() < 5 && encoded.last().is_none_or(|byte| byte & 0x80 != 0) {
            encoded.push(self.bytes(1).await?.get_u8());
        }
        Decoder::new(encoded.into()).uvarint().map(|value| value as usize).map_err(|error| self.malformed(error))
    }

    /// The length of an array or of bytes; `None` is null.
    pub async fn length(&mut self, is_compact: bool) -> Result<Option<usize>, CloseReason> {
        if is_compact {
            return Ok(self.uvarint().await?.checked_sub(1));
        }
        let length = self.i32().await?;
        self.nullable(length)
    }

    fn nullable(&self, length: i32) -> Result<Option<usize>, CloseReason> {
        if length < -1 { Err(self.malformed("a length is negative")) } else { Ok(usize::try_from(length).ok()) }
    }

    pub async fn text(&mut self, is_compact: bool) -> Result<Option<SmolStr>, CloseReason> {
        let length = if is_compact {
            self.length(true).await?
        } else {
            let length = self.i16().await?;
            self.nullable(length.into())?
        };
        let Some(length) = length else { return Ok(None) };
        if length > i16::MAX as usize {
            return Err(self.malformed("a string is longer than 32,767 bytes"));
        }
        let bytes = self.bytes(length).await?;
        Decoder::new(bytes).text(length).map(Some).map_err(|error| self.malformed(error))
    }

    /// Skips the tagged fields that end a struct in a flexible version.
    pub async fn skip_tags(&mut self, is_flexible: bool) -> Result<(), CloseReason> {
        let count = if is_flexible { self.uvarint().await? } else { 0 };
        for _ in 0..count {
            let _tag = self.uvarint().await?;
            let size = self.uvarint().await?;
            self.skip(size).await?;
        }
        Ok(())
    }
}
