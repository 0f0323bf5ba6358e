//! Requests the members of user groups from a mirror's source ([`crate::member_export`]).

use super::source::SourceCluster;
use super::users::Refusal;
use super::{CLIENT_ID, REQUEST_TIMEOUT, Remote, Target};
use crate::error::{MirrorError, printable};
use crate::member_export::{Members, RESPONSE_BYTES_MAX, TARGET};
use rookery_client::{Connection, Connector, Stream};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long to wait before another request to a source that may be Kafka, which logs an error for
/// each.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(60);
const UNSUPPORTED: &str = "only Rookery 0.4 or later sends them";

/// Reads the members from one source. Keeps its connection, so that a poll needs no login.
#[derive(Default)]
pub(super) struct MemberReader {
    connection: Option<Connection<Stream>>,
    /// Whether the source has ever sent its members, and so is not Kafka.
    has_responded: bool,
    /// When a source that may be Kafka last closed the connection.
    closed_at: Option<Instant>,
}

impl Remote {
    /// The source's memberships, with every change that it committed before this call.
    pub async fn members(&self) -> Result<Members, MirrorError> {
        let Target::Source(source) = &self.0 else {
            return Err(MirrorError::Invalid("only a source exports memberships".to_owned()));
        };
        source.members.lock().await.read(source).await
    }
}

impl MemberReader {
    async fn read(&mut self, source: &SourceCluster) -> Result<Members, MirrorError> {
        if self.closed_at.is_some_and(|at| at.elapsed() < UNSUPPORTED_INTERVAL) {
            return Err(MirrorError::Invalid(UNSUPPORTED.to_owned()));
        }
        let request = TunnelRequest { target: TARGET.to_owned(), body: Default::default() };
        if let Some(mut connection) = self.connection.take()
            && let Ok(Ok(response)) = timeout(REQUEST_TIMEOUT, connection.tunnel(&request)).await
            && response.status == 200
        {
            self.connection = Some(connection);
            return decode(&response);
        }
        let began = Instant::now();
        let mut result = Err(MirrorError::Unavailable("the source has no address".to_owned()));
        for address in source.candidates() {
            result = match source.connector.connect(&address, CLIENT_ID).await {
                Ok(connection) => self.send(connection, &request).await,
                Err(error) => Err(MirrorError::Unavailable(printable(error))),
            };
            if !result.as_ref().is_err_and(MirrorError::is_retriable) || began.elapsed() >= REQUEST_TIMEOUT {
                break;
            }
        }
        result
    }

    /// Sends the request on a new `connection`, which has just served other requests. If it fails
    /// now and the source has never sent its members, the source may be Kafka.
    async fn send(
        &mut self,
        mut connection: Connection<Stream>,
        request: &TunnelRequest,
    ) -> Result<Members, MirrorError> {
        match timeout(REQUEST_TIMEOUT, connection.tunnel(request)).await {
            Err(_) => Err(MirrorError::Unavailable("the source does not respond".to_owned())),
            Ok(Err(error)) if self.has_responded => Err(MirrorError::Unavailable(printable(error))),
            Ok(Err(_)) => {
                self.closed_at = Some(Instant::now());
                Err(MirrorError::Invalid(UNSUPPORTED.to_owned()))
            }
            Ok(Ok(response)) => {
                self.connection = Some(connection);
                self.has_responded |= response.status == 200;
                decode(&response)
            }
        }
    }
}

fn decode(response: &TunnelResponse) -> Result<Members, MirrorError> {
    let invalid = || MirrorError::Invalid("the source sent an invalid list".to_owned());
    if response.body.len() > RESPONSE_BYTES_MAX {
        return Err(invalid());
    }
    if response.status == 200 {
        let members: Members = serde_json::from_slice(&response.body).map_err(|_| invalid())?;
        return members.checked().map_err(MirrorError::Invalid);
    }
    let Refusal { detail } = serde_json::from_slice(&response.body).unwrap_or_default();
    let message = printable(format!("the source responds with {}: {detail}", response.status));
    Err(if response.status >= 500 { MirrorError::Unavailable(message) } else { MirrorError::Invalid(message) })
}
