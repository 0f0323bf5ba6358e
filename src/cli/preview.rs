//! Gets the cluster's preview of a change that a command is about to make: what it would lose, and
//! what would prevent it.

use super::ClusterAddress;
use super::client::KafkaClient;
use super::confirm::Confirm;
use super::http::{CHANGE_MAX, HttpAddress, Refusal, Typed};
use super::output::say;
use anyhow::{Context, Result, anyhow};
use rookery_api::{ChangePreview, ChangePreviews, PreviewRequest, ProposedAccess, ProposedChange};
use rookery_client::ClientError;
use rookery_client::retry::Repeat;
use rookery_protocol::error::ErrorCode;
use std::time::Duration;
use tokio::time::timeout;

/// Limits an optional preview. A broker that hangs must not prevent a change that needs no preview
/// to proceed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One attempt, on the Kafka connection unless the broker keeps its HTTP API off it.
pub async fn request(
    client: &KafkaClient,
    http: &HttpAddress,
    request: &PreviewRequest,
) -> Result<ChangePreviews, ClientError> {
    match client.cluster().preview(request).await {
        Err(error) if error.kafka() == Some(ErrorCode::UnsupportedVersion) => {
            let response = http.post("/admin/v1/previews", request, CHANGE_MAX).and_then(Typed::parse);
            response.map(|found| found.body).map_err(|error| match error.downcast_ref::<Refusal>() {
                Some(refusal) if refusal.status.is_server_error() => ClientError::Refused {
                    code: ErrorCode::UnknownServerError.code(),
                    message: Some(refusal.detail.as_str().into()),
                },
                _ => ClientError::Invalid(format!("{error:#}")),
            })
        }
        result => result,
    }
}

/// The preview of one change. Fails if there is none. With `is_needed`, it waits for a cluster that
/// cannot give one yet.
pub async fn of(cluster: &ClusterAddress, change: ProposedChange, is_needed: bool) -> Result<ChangePreview> {
    let http = HttpAddress::through(cluster.clone());
    let body = PreviewRequest { changes: vec![change], ..Default::default() };
    let attempt =
        async |client: &mut KafkaClient| -> Result<ChangePreviews> { Ok(request(client, &http, &body).await?) };
    // A client of its own, so that the change still goes to a bootstrap address.
    let mut client = cluster.clone().client();
    let mut response = match is_needed {
        true => client.retry(Repeat::Idempotent, None, attempt).await?,
        false => timeout(TIMEOUT, attempt(&mut client)).await.map_err(|_| anyhow!("no response in time"))??,
    };
    response.previews.pop().context("the response omits it")
}

/// The preview of deleting `what`, such as `topic orders`, or a line that says why there is none.
/// Fails for an obstacle if the user would be prompted in vain.
pub async fn of_deletion(
    cluster: &ClusterAddress,
    change: ProposedChange,
    what: &str,
    confirm: Confirm,
) -> Result<Vec<String>> {
    match of(cluster, change, false).await {
        Ok(preview) if confirm.prompts() && !preview.obstacles.is_empty() => Err(anyhow!(preview.obstacles.join("; "))),
        Ok(preview) => Ok(preview.lines().cloned().collect()),
        Err(error) => Ok(vec![format!("deleting {what} removes all its data; there is no preview ({error:#})")]),
    }
}

/// Prints how a change of access affects the caller, and needs consent if no administrator is known
/// to remain. It proceeds without a preview, because `rookery user recover` undoes a lockout.
pub async fn confirm_access(cluster: &ClusterAddress, access: ProposedAccess, confirm: Confirm) -> Result<()> {
    let preview = match of(cluster, ProposedChange::of_access(access), false).await {
        Ok(preview) => preview,
        Err(error) => {
            if !is_not_offered(&error) {
                say(format_args!("warning: could not check whether this change locks you out: {error:#}"));
            }
            return Ok(());
        }
    };
    preview.warnings.iter().for_each(|warning| say(format_args!("warning: {warning}")));
    if preview.losses.is_empty() {
        return Ok(());
    }
    confirm.ask(preview.losses.iter().chain(&preview.details), "Lock yourself out?")
}

/// Whether the cluster gives this caller no preview by design, or refuses the change itself too.
fn is_not_offered(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ClientError>().is_some_and(|error| {
        matches!(error, ClientError::Invalid(_)) || error.kafka() == Some(ErrorCode::SaslAuthenticationFailed)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_preview_that_has_failed_needs_a_warning() {
        assert!(is_not_offered(&ClientError::Invalid("no such route".to_owned()).into()));
        let busy = ClientError::Refused { code: ErrorCode::RequestTimedOut.code(), message: None };
        assert!(!is_not_offered(&ClientError::All(vec![busy]).into()));
        assert!(!is_not_offered(&anyhow!("no response in time")));
    }
}
