//! Requests a *preview*: a broker's report of what proposed changes would lose. It goes over a
//! Kafka connection, and needs no right on the cluster.

use super::{ClientError, Cluster};
use rookery_api::{ChangePreviews, PreviewRequest};
use rookery_protocol::error::ErrorCode;
use rookery_security::tunnel::{PREVIEW_TARGET, TunnelRequest, TunnelResponse};
use serde_json::Value;

impl Cluster {
    /// Requests the previews from the brokers in turn, because those of 0.4.0 have no previews.
    ///
    /// # Errors
    /// Retriable if no broker is reachable or has current metadata. UNSUPPORTED_VERSION if the
    /// broker keeps its HTTP API off the Kafka listeners. Otherwise there is no preview.
    pub async fn preview(&self, request: &PreviewRequest) -> Result<ChangePreviews, ClientError> {
        let body = serde_json::to_vec(request).expect("a request is plain data").into();
        let request = TunnelRequest { target: PREVIEW_TARGET.to_owned(), body };
        let mut refused = None;
        let mut unreached = Vec::new();
        for address in self.addresses() {
            match self.connections().tunnel(&address, &request).await {
                // Another broker may offer previews, so this refusal counts only at the end.
                Ok(response) if matches!(response.status, 403 | 404) => refused = content(&response).err(),
                Ok(response) if response.status == 503 => unreached.extend(content(&response).err()),
                Ok(response) => return content(&response),
                // Kafka closes the connection, and so does a broker that stops.
                Err(ClientError::Interrupted(cause)) => refused = Some(ClientError::Invalid(cause)),
                Err(error @ ClientError::Refused { .. }) => return Err(error),
                Err(error) => unreached.push(error),
            }
        }
        Err(refused.unwrap_or(ClientError::All(unreached)))
    }
}

fn content(response: &TunnelResponse) -> Result<ChangePreviews, ClientError> {
    if response.status == 200 {
        let invalid = |error| ClientError::Invalid(format!("invalid preview: {error}"));
        return serde_json::from_slice(&response.body).map_err(invalid);
    }
    let problem: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let detail = problem["detail"].as_str().unwrap_or("the request failed");
    let refused = |code: ErrorCode| ClientError::Refused { code: code.code(), message: Some(detail.into()) };
    Err(match response.status {
        501 => refused(ErrorCode::UnsupportedVersion),
        429 | 503 | 504 => refused(ErrorCode::RequestTimedOut),
        500.. => refused(ErrorCode::UnknownServerError),
        _ => ClientError::Invalid(detail.to_owned()),
    })
}
