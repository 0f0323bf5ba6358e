//! Takes every request from its frame to its response, through one entry and one exit.
//!
//! An *in-order* handler runs in the connection's reader, before the next request is read. A
//! *deferred* one runs in its writer, after all earlier responses are written.
//!
//! ```text
//!            ┌ bad header, unsupported API or version ───────────────────────────┐
//! dispatch ──┼ in-order: decode → handler → (in the writer: await the response) ─┼─→ finish
//!            └ deferred, in the writer: decode → handler → reserve memory ───────┘
//!                                         └─── repeat, if read-only ───┘
//! ```
//!
//! - [`dispatch`] sees every frame once, in the order of its connection. A request for the HTTP API
//!   leaves there for [`tunnel`].
//! - [`finish`] sees every completed request once: with a response, without one (`acks=0`), or with
//!   an error that closes the connection. A request that is still queued or waiting when its
//!   connection ends is dropped and does not get there.
//! - Between the two, a request may be decoded more than once, and a read-only handler may run more
//!   than once ([`memory`]). So anything that counts requests belongs in the entry or the exit.

use super::context::{Order, RequestContext};
use super::outcome::{Completion, Outcome};
use super::{Handlers, api_versions, apis, authorization, memory, throttling, tunnel};
use crate::net::{ConnectionInfo, Handled, Reply, RequestHandler, Session, encode_response, refuse};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_base::memory::MemoryReservation;
use rookery_protocol::codec::{DecodeError, DecodeLimits, Decoder, Segments};
use rookery_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseKind};
use rookery_protocol::versions;
use rookery_security::tunnel::KEY_AND_VERSION;
use std::pin::pin;
use std::sync::Arc;

impl RequestHandler for Handlers {
    /// Handles the frame in a new anonymous session.
    fn handle<'a>(
        &'a self,
        connection: &'a Arc<ConnectionInfo>,
        frame: Bytes,
        held: MemoryReservation,
    ) -> BoxFuture<'a, Handled> {
        async move { dispatch(self, connection, &mut Arc::default(), frame, held).await }.boxed()
    }

    fn handle_in_session<'a>(
        &'a self,
        connection: &'a Arc<ConnectionInfo>,
        session: &'a mut Arc<Session>,
        frame: Bytes,
        held: MemoryReservation,
    ) -> BoxFuture<'a, Handled> {
        dispatch(self, connection, session, frame, held).boxed()
    }

    fn connection_opened(&self, connection: &ConnectionInfo) {
        if let Some(transactions) = &self.transactions {
            transactions.connection_opened(connection.id);
        }
    }

    fn connection_closed(&self, connection: &ConnectionInfo) {
        if let Some(share) = &self.share {
            share.sessions.connection_closed(connection.id);
        }
    }
}

/// The entry. Runs in the connection's reader.
async fn dispatch(
    handlers: &Handlers,
    connection: &Arc<ConnectionInfo>,
    session: &mut Arc<Session>,
    frame: Bytes,
    held: MemoryReservation,
) -> Handled {
    let header = RequestHeader::peek(&frame);
    let version = header.as_ref().map_or(-1, |header| header.api_version);
    let correlation_id = header.as_ref().map_or(-1, |header| header.correlation_id);
    let key = header.and_then(|header| ApiKey::try_from(header.api_key));
    let api = key.as_ref().ok().copied();
    authorization::attach(handlers, connection, session);
    if api.is_none() && frame.starts_with(&KEY_AND_VERSION) {
        return tunnel::handle(handlers, connection, session, frame, held);
    }
    let mut context = RequestContext {
        connection: connection.clone(),
        session: session.clone(),
        api,
        version,
        correlation_id,
        client_id: None,
        order: api.and_then(apis::order).unwrap_or(Order::InOrder),
        memory: handlers.memory.for_request(api, held),
        quotas: None,
    };
    let outcome = match key {
        Err(error) => Outcome::Done(Completion::Close(format!("invalid request header: {error}"))),
        Ok(key) if !versions::accepts(key, version) => Outcome::Done(unsupported(&mut context, key)),
        Ok(key) => match context.order {
            Order::InOrder => {
                let (outcome, busy) =
                    throttling::timed(handlers, pin!(run_in_order(handlers, &mut context, key, frame))).await;
                throttling::charge_time(&context, busy);
                outcome
            }
            Order::Deferred => return defer(handlers.clone(), context, key, frame),
        },
    };
    if !Arc::ptr_eq(session, &context.session) {
        *session = context.session.clone();
    }
    match outcome {
        Outcome::Done(completion) => finish(context, completion),
        Outcome::Pending(body) => Handled::Later(body.map(|body| finish(context, Completion::response(body))).boxed()),
    }
}

/// The exit. Encodes the response, writes the request log and settles the request's memory.
fn finish(context: RequestContext, completion: Completion) -> Handled {
    let frame = match completion {
        Completion::Response { body, encoded } => encode_throttled(&context, body, encoded).map(Some),
        Completion::NoResponse => Ok(None),
        Completion::Close(reason) => Err(reason),
    };
    tracing::trace!(
        api = context.api.map(ApiKey::name),
        version = context.version,
        correlation_id = context.correlation_id,
        peer = %context.connection.peer,
        principal = %context.session.principal,
        client_id = context.client_id.as_deref(),
        client_software = context.session.client_software.as_deref(),
        response_bytes = frame.as_ref().ok().and_then(Option::as_ref).map(Segments::len),
        error = frame.as_ref().err(),
        "request completed"
    );
    match frame {
        Ok(Some(frame)) => {
            // An in-order response may queue behind a request that needs the same pool.
            let held = (context.order == Order::Deferred).then(|| context.memory.into_response(frame.len()));
            Handled::Reply(Reply { frame, held })
        }
        Ok(None) => Handled::NoReply,
        Err(reason) => Handled::Close(reason),
    }
}

/// Closes the connection, as Kafka does. Only ApiVersions gets a response, in version 0 (KIP-511).
fn unsupported(context: &mut RequestContext, key: ApiKey) -> Completion {
    if key != ApiKey::ApiVersions {
        context.connection.meter.unsupported(key, context.version);
        return Completion::Close(format!("{} version {} is not supported", key.name(), context.version));
    }
    context.version = 0;
    Completion::response(api_versions::unsupported())
}

async fn run_in_order(handlers: &Handlers, context: &mut RequestContext, key: ApiKey, frame: Bytes) -> Outcome {
    let request = match decode(handlers, context, key, &frame).await {
        Ok(request) => request,
        Err(refusal) => return Outcome::Done(*refusal),
    };
    drop(frame);
    let outcome = authorization::call(handlers, context, request).await;
    context.memory.leave_reader(key);
    outcome
}

/// Leaves the request, not yet decoded, to the connection's writer.
fn defer(handlers: Handlers, mut context: RequestContext, key: ApiKey, frame: Bytes) -> Handled {
    Handled::Later(Box::pin(async move {
        // A separate box keeps the future in the connection's queue small.
        let (completion, busy) =
            throttling::timed(&handlers, Box::pin(run_deferred(&handlers, &mut context, key, &frame)).as_mut()).await;
        throttling::charge_time(&context, busy);
        finish(context, completion.unwrap_or_else(Completion::Close))
    }))
}

/// Runs the handler, and repeats a read-only one until its response fits in memory. An error is the
/// reason to close the connection.
async fn run_deferred(
    handlers: &Handlers,
    context: &mut RequestContext,
    key: ApiKey,
    frame: &Bytes,
) -> Result<Completion, String> {
    loop {
        let request = match decode(handlers, context, key, frame).await {
            Ok(request) => request,
            Err(refusal) => return Ok(*refusal),
        };
        let may_repeat = memory::may_repeat(&request);
        let body = match authorization::call(handlers, context, request).await {
            Outcome::Done(Completion::Response { body, .. }) => body,
            Outcome::Done(other) => return Ok(other),
            Outcome::Pending(body) => body.await,
        };
        if !may_repeat {
            return Ok(Completion::response(body));
        }
        let encoded = encode(context, &body)?;
        let bytes = encoded.len();
        if context.memory.entries.try_grow_to(bytes) {
            return Ok(Completion::Response { body, encoded: Some(encoded) });
        }
        drop((body, encoded));
        context.memory.entries.wait_for(bytes).await;
    }
}

/// Decodes the request, reserves memory for it, sets the context's client id and applies its
/// quotas. An error ends the request without its handler.
async fn decode(
    handlers: &Handlers,
    context: &mut RequestContext,
    key: ApiKey,
    frame: &Bytes,
) -> Result<RequestKind, Box<Completion>> {
    let version = context.version;
    let connection = &context.connection;
    let malformed = |error: DecodeError| {
        let cause = match error {
            DecodeError::TooManyElements { limit, .. } => format!("the request has more than {limit} entries"),
            DecodeError::TooMuchMemory { .. } => "the request has too many entries for its size".to_owned(),
            _ => return Box::new(Completion::Close(format!("{} version {version}: {error}", key.name()))),
        };
        Box::new(
            refuse(handlers.replicas.stalls(), connection, frame.clone(), &cause)
                .map_or_else(Completion::Close, Completion::response),
        )
    };
    let limits = DecodeLimits { elements: handlers.memory.entries_max(key), ..DecodeLimits::default() };
    let frame_bytes = context.memory.count_frame(key, frame.len());
    loop {
        let mut input = Decoder::with_limits(frame.clone(), limits);
        let (_, header) = RequestHeader::decode(&mut input).map_err(malformed)?;
        let mut request = RequestKind::decode(key, version, &mut input).map_err(malformed)?;
        let cost = memory::cost(key, input.elements(), frame_bytes, input.text_growth());
        if context.memory.entries.try_grow_to(cost) {
            context.client_id = header.client_id;
            if let Some(delay) = throttling::admit(handlers, context, &mut request, frame.len()) {
                throttling::wait(delay).boxed().await;
            }
            return Ok(request);
        }
        drop((header, request));
        context.memory.entries.wait_for(cost).await;
    }
}

/// Encodes the response with its throttle time. That time depends on the response's size, so a
/// throttled response is encoded twice.
fn encode_throttled(
    context: &RequestContext,
    mut body: ResponseKind,
    encoded: Option<Segments>,
) -> Result<Segments, String> {
    let frame = encoded.map_or_else(|| encode(context, &body), Ok)?;
    if throttling::settle(context, &mut body, frame.len()) { encode(context, &body) } else { Ok(frame) }
}

/// Encodes the response. Fails only if a handler has set a field that the request's version lacks.
fn encode(context: &RequestContext, body: &ResponseKind) -> Result<Segments, String> {
    encode_response(body, context.version, context.correlation_id)
        .map_err(|error| format!("cannot encode the {} response: {error}", body.key().name()))
}
