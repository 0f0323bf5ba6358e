//! `POST …/acknowledge`: acknowledges a share group's records. Each is identified by the *receipt*
//! that `receive` returned with it.
//!
//! A malformed request changes nothing. Otherwise each receipt succeeds or fails by itself, and the
//! status is 200 only if all succeed.

use super::{LOCK_MS, RECORDS_MAX, Scope, authorize_topic_id, duration, group_id, in_range};
use crate::Problem;
use crate::extract::JsonBody;
use axum::Json;
use axum::http::StatusCode;
use rookery_api::{AcknowledgeResponse, AcknowledgeResult};
use rookery_share::partition::REASON_BYTES_MAX;
use rookery_share::rpc::{Disposition, Receipt};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use utoipa::ToSchema;

/// The outcomes of deliveries.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeRequest {
    /// From 1 to 500, with different receipts.
    acknowledgements: Vec<Acknowledgement>,
}

/// The outcome of one delivery.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Acknowledgement {
    receipt: String,
    /// The action (default `accept`).
    action: Option<AcknowledgeAction>,
    /// With `release`: the wait before the next delivery (default: the group's backoff).
    delay_ms: Option<u32>,
    /// With `reject`: a note for the dead letter, of up to 256 bytes.
    reason: Option<String>,
    /// With `renew`: the new lock duration (default: the same again).
    lock_ms: Option<u32>,
}

/// `accept` finishes a record, `release` retries it, `reject` dead-letters it, and `renew` restarts
/// its lock.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum AcknowledgeAction {
    Accept,
    Release,
    Reject,
    Renew,
}

impl Acknowledgement {
    fn parse(&self) -> Result<(Receipt, Disposition), Problem> {
        use AcknowledgeAction::{Accept, Reject, Release, Renew};
        let receipt = self.receipt.parse::<Receipt>().map_err(|error| Problem::bad_request(error.to_string()))?;
        in_range("the length of reason", self.reason.as_ref().map_or(0, String::len), 0..=REASON_BYTES_MAX)?;
        let delay = self.delay_ms.map(|ms| Duration::from_millis(ms.into()));
        let lock = duration("lock_ms", self.lock_ms, LOCK_MS)?;
        let disposition = match (&self.action, delay, self.reason.clone(), lock) {
            (None | Some(Accept), None, None, None) => Disposition::Accept,
            (Some(Release), delay, None, None) => Disposition::Release { delay },
            (Some(Reject), None, reason, None) => Disposition::Reject { reason },
            (Some(Renew), None, None, lock) => Disposition::Renew { lock },
            _ => {
                return Err(Problem::bad_request(
                    "delay_ms is only for release, reason for reject, and lock_ms for renew",
                ));
            }
        };
        Ok((receipt, disposition))
    }
}

/// Accept, release, reject or renew received records
///
/// Responds once the changes are durable. If every acknowledgement fails, the response is a
/// problem. Also needs Read on each topic.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/acknowledge",
    request_body = AcknowledgeRequest,
    responses(
        (status = 200, body = AcknowledgeResponse, description = "All are confirmed"),
        (status = 207, body = AcknowledgeResponse, description = "Some are confirmed")
    )
)]
pub async fn acknowledge(
    scope: Scope,
    JsonBody(AcknowledgeRequest { acknowledgements }): JsonBody<AcknowledgeRequest>,
) -> Result<(StatusCode, Json<AcknowledgeResponse>), Problem> {
    let group = group_id(&scope)?;
    let parsed = parse_all(&acknowledgements)?;
    // Receipts are not signed, so a caller can name any topic.
    parsed.iter().try_for_each(|(receipt, _)| authorize_topic_id(&scope, receipt.partition.topic_id))?;
    let outcomes = scope.caller.share_router()?.acknowledge(&scope.caller.origin(), group, parsed).await;
    let problems = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).cloned().map(Problem::from);
    if outcomes.iter().all(Result::is_err)
        && let Some(problem) = Problem::of_all("acknowledgements", problems)
    {
        return Err(problem);
    }
    let status = if outcomes.iter().all(Result::is_ok) { StatusCode::OK } else { StatusCode::MULTI_STATUS };
    let results = acknowledgements.into_iter().zip(outcomes);
    let results = results.map(|(sent, outcome)| AcknowledgeResult {
        receipt: sent.receipt,
        error: outcome.err().map(|error| Problem::from(error).into()),
    });
    Ok((status, Json(AcknowledgeResponse { results: results.collect() })))
}

fn parse_all(acknowledgements: &[Acknowledgement]) -> Result<Vec<(Receipt, Disposition)>, Problem> {
    in_range("the number of acknowledgements", acknowledgements.len(), 1..=RECORDS_MAX)?;
    let mut seen = BTreeSet::new();
    let parsed = acknowledgements.iter().enumerate().map(|(index, acknowledgement)| {
        let invalid = |why: &str| Problem::bad_request(format!("acknowledgements[{index}]: {why}"));
        if !seen.insert(&acknowledgement.receipt) {
            return Err(invalid("the receipt occurs twice"));
        }
        acknowledgement.parse().map_err(|problem| invalid(&problem.detail))
    });
    parsed.collect()
}
