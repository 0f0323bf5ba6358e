//! [`UserReader`]: reads the users of a mirror's source cluster, one page at a time.
//!
//! The pages ([`crate::user_export`]) hold credentials, so they are requested only over TLS. The
//! request is tunnelled through a Kafka listener, and only a Rookery source understands it.

use super::{REQUEST_TIMEOUT, Remote, Target};
use crate::error::{MirrorError, printable};
use crate::user_export::{Export, ExportRequest, PAGE_BYTES_MAX, PAGE_USERS_MAX, TARGET};
use rookery_client::{Connection, Stream};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};
use serde::Deserialize;
use tokio::time::{Instant, timeout};

/// Reads the users of one source. Keeps its connection, so that a poll needs no login.
pub struct UserReader {
    source: Remote,
    connection: Option<Connection<Stream>>,
    /// Whether the source has ever responded, and so is not Kafka.
    has_responded: bool,
}

/// The body of an error response.
#[derive(Default, Deserialize)]
pub(super) struct Refusal {
    pub detail: String,
}

impl UserReader {
    pub fn new(source: Remote) -> Self {
        Self { source, connection: None, has_responded: false }
    }

    /// Requests one page: on the kept connection, or else from each of the source's addresses.
    ///
    /// A returned page is sorted by name, begins after `request.after`, and is empty only if it is
    /// the last.
    pub async fn read(&mut self, request: &ExportRequest) -> Result<Export, MirrorError> {
        let body = serde_json::to_vec(request).expect("a request has only strings");
        let tunnelled = TunnelRequest { target: TARGET.to_owned(), body: body.into() };
        if let Some(mut connection) = self.connection.take()
            && let Ok(Ok(response)) = timeout(REQUEST_TIMEOUT, connection.tunnel(&tunnelled)).await
            && response.status != 503
        {
            self.connection = Some(connection);
            return decode(request, &response);
        }
        let Target::Source(source) = self.source.0.clone() else {
            return Err(MirrorError::Invalid("only a source exports users".to_owned()));
        };
        let began = Instant::now();
        let mut result = Err(MirrorError::Unavailable("the source has no address".to_owned()));
        for address in source.candidates() {
            result = match source.connector.connect_encrypted(&address).await {
                Ok(connection) => {
                    self.send(connection, &tunnelled).await.and_then(|response| decode(request, &response))
                }
                Err(error) => Err(error.into()),
            };
            if !result.as_ref().is_err_and(MirrorError::is_retriable) || began.elapsed() >= REQUEST_TIMEOUT {
                break;
            }
        }
        result
    }

    /// Sends the request on a new connection, and keeps that connection if it gets a response.
    ///
    /// The connection has just served other requests. So if it fails now, and the source has never
    /// responded, the source is taken to be Kafka, which disconnects on an unknown request.
    async fn send(
        &mut self,
        mut connection: Connection<Stream>,
        request: &TunnelRequest,
    ) -> Result<TunnelResponse, MirrorError> {
        let response = timeout(REQUEST_TIMEOUT, connection.tunnel(request)).await;
        let response = response.map_err(|_| MirrorError::Unavailable("the source does not respond".to_owned()))?;
        let response = response.map_err(|error| {
            if self.has_responded {
                return MirrorError::Unavailable(printable(error));
            }
            MirrorError::Invalid(
                "the source closed the connection, as Kafka does: only Rookery 0.4 or later exports its users. For \
                 Kafka, use `rookery user import` instead of --users"
                    .to_owned(),
            )
        })?;
        self.connection = Some(connection);
        self.has_responded = true;
        Ok(response)
    }
}

fn decode(request: &ExportRequest, response: &TunnelResponse) -> Result<Export, MirrorError> {
    // The error omits the parser's message, which could quote a credential.
    let invalid = || MirrorError::Invalid("the source sent an invalid page of users".to_owned());
    if response.body.len() > PAGE_BYTES_MAX {
        return Err(invalid());
    }
    if response.status != 200 {
        let Refusal { detail } = serde_json::from_slice(&response.body).unwrap_or_default();
        return Err(match response.status {
            403 => MirrorError::Invalid(printable(format!(
                "the mirror's user needs TLS and Alter on the source cluster ({detail})"
            ))),
            404 | 405 => MirrorError::Invalid("the source cannot export its users: upgrade it to Rookery 0.4".into()),
            status => MirrorError::Unavailable(printable(format!("the source responds with {status}: {detail}"))),
        });
    }
    let export = serde_json::from_slice(&response.body).map_err(|_| invalid())?;
    let is_valid = match &export {
        Export::Unchanged => request.known_digest.is_some(),
        Export::Page(page) => {
            let names = request.after.iter().chain(page.users.iter().map(|user| &user.name));
            names.is_sorted_by(|a, b| a < b)
                && page.users.len() <= PAGE_USERS_MAX
                && (page.is_last || !page.users.is_empty())
        }
    };
    if is_valid { Ok(export) } else { Err(invalid()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn error(status: u16, body: &Value) -> Option<String> {
        let request = ExportRequest { after: Some("b".to_owned()), known_digest: None };
        decode(&request, &TunnelResponse::new(status, body.to_string().into())).err().map(|error| error.to_string())
    }

    #[test]
    fn only_a_well_formed_page_is_evidence_and_no_error_quotes_one() {
        let page = |names: &[&str], is_last: bool| {
            let users: Vec<_> = names.iter().map(|name| json!({ "name": name })).collect();
            json!({ "page": { "users": users, "is_last": is_last } })
        };
        assert_eq!([error(200, &page(&["c", "d"], false)), error(200, &page(&[], true))], [None, None]);
        let misplaced = json!({ "page": { "users": "secret", "is_last": true } });
        let incomplete = json!({ "page": { "is_last": true } });
        let unsorted = [page(&["b"], true), page(&["d", "c"], true), page(&["c", "c"], true)];
        for body in [json!({}), json!("unchanged"), page(&[], false), misplaced, incomplete].iter().chain(&unsorted) {
            assert_eq!(error(200, body).unwrap(), "the source sent an invalid page of users", "{body}");
        }
        assert!(error(404, &page(&[], true)).unwrap().contains("upgrade it"));
    }
}
