//! [`Meter`]: counts the requests of one connection, and learns who its client is.

use super::usage::{Count, Fault, TOPICS_MAX, Usage};
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_base::stalls::shorten;
use rookery_base::state_budget::Holder;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ApiKey;
use rookery_raft::ids::TopicId;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The limit of a client id, a claimed user name and the reason of a failed login.
pub(super) const TEXT_BYTES_MAX: usize = 200;

/// Who a client is. Texts that are not known are empty.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    /// Never shortened after a login, because it decides who may see and close the connection.
    pub user: Arc<str>,
    pub is_logged_in: bool,
    pub client_id: Arc<str>,
    /// The client id with a `*` for its numbers and random words.
    pub family: Arc<str>,
    /// `None` stands for several.
    pub address: Option<IpAddr>,
    pub software: Arc<str>,
}

impl Identity {
    /// The identity that all clients of the family share.
    pub fn of_family(&self) -> Self {
        Self { client_id: self.family.clone(), ..self.clone() }
    }

    pub fn address_text(&self) -> String {
        self.address.map_or_else(|| "*".to_owned(), |address| address.to_string())
    }
}

/// The part of a connection that its requests share with the table of clients.
pub(super) struct Shared {
    now: Arc<AtomicU32>,
    pub stop: Option<CancellationToken>,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub identity: Identity,
    pub usage: Usage,
    pub has_requests: bool,
    /// Of the last batch that was written; -1 for a producer that is not idempotent.
    producer_id: Option<i64>,
    /// The received and the sent bytes that the metrics lack.
    unreported: [u64; 2],
}

impl Shared {
    pub fn new(address: IpAddr, stop: Option<CancellationToken>, now: Arc<AtomicU32>) -> Self {
        let mut state = State::default();
        state.identity.address = Some(address);
        state.usage.last_active = now.load(Ordering::Relaxed);
        Self { now, stop, state: Mutex::new(state) }
    }

    pub fn now(&self) -> u32 {
        self.now.load(Ordering::Relaxed)
    }
}

impl State {
    /// The user and its bytes since the last call. `None` without a login or without bytes.
    pub fn take_unreported(&mut self) -> Option<(Arc<str>, [u64; 2])> {
        let is_due = self.identity.is_logged_in && self.unreported != [0; 2];
        is_due.then(|| (self.identity.user.clone(), std::mem::take(&mut self.unreported)))
    }

    fn fail(&mut self, now: u32, fault: Fault) {
        self.usage.count(now, Count::Errors, 1);
        self.usage.last_fault = Some(fault);
    }
}

/// Counts for one connection. The default counts nothing.
#[derive(Clone, Default)]
pub struct Meter(pub(super) Option<Arc<Shared>>);

impl Meter {
    fn update(&self, change: impl FnOnce(&mut State, u32)) {
        if let Some(shared) = &self.0 {
            change(&mut shared.state.lock(), shared.now());
        }
    }

    /// Counts a request of `bytes`. `frame` lacks the length prefix, and is empty if the request is
    /// too large to be held in memory.
    pub fn request(&self, frame: &[u8], bytes: usize) {
        self.update(|state, now| {
            // A later frame may be a SASL message without a header, which holds a password.
            if !std::mem::replace(&mut state.has_requests, true) {
                let id = client_id(frame);
                state.identity.family = Holder::of_id(&id).to_string().into();
                state.identity.client_id = id.into();
            }
            let [received, _] = &mut state.unreported;
            *received += bytes as u64;
            state.usage.last_active = now;
            state.usage.count(now, Count::BytesIn, bytes as u64);
            state.usage.count(now, Count::Requests, 1);
            if frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes()) {
                state.usage.count(now, Count::ProduceRequests, 1);
            }
        });
    }

    /// Counts a response, and one error if it has any error code.
    pub fn response(&self, bytes: usize, error_codes: &[i16]) {
        // These tell the client how to go on, or were counted as a failed login.
        const NOT_COUNTED: [ErrorCode; 3] =
            [ErrorCode::MemberIdRequired, ErrorCode::UnsupportedVersion, ErrorCode::SaslAuthenticationFailed];
        // The command line provokes these to find a broker's id and to see whether a group exists.
        const CLI_PROBES: [ErrorCode; 2] = [ErrorCode::InvalidRequest, ErrorCode::GroupIdNotFound];
        self.update(|state, now| {
            let [_, sent] = &mut state.unreported;
            *sent += bytes as u64;
            state.usage.count(now, Count::BytesOut, bytes as u64);
            let is_expected = |code: &i16| {
                NOT_COUNTED.map(ErrorCode::code).contains(code)
                    || (CLI_PROBES.map(ErrorCode::code).contains(code) && &*state.identity.client_id == "rookery-cli")
            };
            if let Some(code) = error_codes.iter().find(|code| !is_expected(code)) {
                state.fail(now, Fault::Code(*code));
            }
        });
    }

    /// Records the user of a connection that may now send any request.
    pub fn logged_in(&self, principal: &Principal) {
        self.update(|state, _| {
            state.identity.user = principal.name().into();
            state.identity.is_logged_in = true;
        });
    }

    /// `claimed_user` must be the name of an existing user, because others can read it.
    pub(crate) fn login_failed(&self, claimed_user: Option<&str>, reason: &str) {
        let bounded = |text: &str| Arc::from(shorten(text.to_owned(), TEXT_BYTES_MAX));
        self.update(|state, now| {
            // A failed re-authentication stays with the user that has logged in.
            if !state.identity.is_logged_in {
                state.identity.user = bounded(claimed_user.unwrap_or_default());
            }
            state.usage.count(now, Count::FailedLogins, 1);
            state.fail(now, Fault::Login(bounded(reason)));
        });
    }

    /// Records `NAME/VERSION` of the client's library. The caller limits its length.
    pub(crate) fn software(&self, software: &Arc<str>) {
        self.update(|state, _| state.identity.software = software.clone());
    }

    /// Counts a request that closes its connection because of its version.
    pub(crate) fn unsupported(&self, key: ApiKey, version: i16) {
        self.update(|state, now| {
            state.usage.unsupported = Some((now, Fault::Version(key, version)));
            state.fail(now, Fault::Version(key, version));
        });
    }

    pub(crate) fn throttled(&self, pause: Duration) {
        let micros = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        self.update(|state, now| state.usage.count(now, Count::ThrottledMicros, micros));
    }

    /// Counts a batch that was appended.
    pub(crate) fn count_batch(&self, topic: TopicId, batch: &RecordBatchHeader) {
        self.update(|state, now| {
            // Several producers may take turns on one connection, so the sequence must be new too.
            let is_other = state.producer_id.replace(batch.producer_id) != Some(batch.producer_id);
            let usage = &mut state.usage;
            usage.count(now, Count::NewProducers, u64::from(is_other && batch.base_sequence <= 0));
            usage.count(now, Count::Batches, 1);
            let records = u64::try_from(batch.records_count).unwrap_or(0);
            usage.count(now, Count::Records, records);
            if let Some(used) = usage.topic(topic, now, TOPICS_MAX) {
                used.writes = true;
                let (bytes_read, requests, batches) = (0, 0, 1);
                used.count(now, [batch.size() as u64, bytes_read]);
                used.count_written(now, [requests, batches, records]);
            }
        });
    }

    /// Counts a request that has appended at least one batch to `topic`.
    pub(crate) fn count_produce_request(&self, topic: TopicId) {
        self.update(|state, now| {
            if let Some(used) = state.usage.topics.get_mut(&topic) {
                let (requests, batches, records) = (1, 0, 0);
                used.count_written(now, [requests, batches, records]);
            }
        });
    }

    /// Counts a successful read of each topic, with its bytes of records, which may be 0.
    pub(crate) fn read(&self, reads: impl Iterator<Item = (TopicId, usize)>) {
        self.update(|state, now| {
            for (topic, bytes) in reads {
                let Some(used) = state.usage.topic(topic, now, TOPICS_MAX) else { continue };
                used.reads = true;
                if bytes > 0 {
                    used.count(now, [0, bytes as u64]);
                }
            }
        });
    }
}

impl fmt::Debug for Meter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Meter").finish_non_exhaustive()
    }
}

/// The shortened client id in a request header of any API and version. Empty if it is null, or if
/// the frame has no such header.
pub(super) fn client_id(frame: &[u8]) -> String {
    // The API key, a version below 256, the correlation id, and the id's length.
    let [_, _, 0, _, _, _, _, _, high, low, rest @ ..] = frame else { return String::new() };
    let length = usize::try_from(i16::from_be_bytes([*high, *low])).ok();
    let id = length.and_then(|length| rest.get(..length)).unwrap_or_default();
    shorten(String::from_utf8_lossy(id).into_owned(), TEXT_BYTES_MAX)
}
