//! The [`Admin`] trait, through which this crate reaches a cluster, and retry and batching helpers.

use rookery_api::{ChangePreviews, PreviewRequest};
use rookery_client::ClientError;
use rookery_client::queue_setup::QueueAdmin;
use rookery_client::retry::Retries;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Request;
use serde_json::Value;

/// A request to the HTTP API, with its body.
pub enum Method {
    Get,
    Post(Value),
    Put(Value),
    Delete,
}

#[allow(async_fn_in_trait, reason = "the command line's futures are not Send")]
pub trait Admin {
    type Queues: QueueAdmin;

    /// Sends a Kafka request once. Without `broker`, all requests should go to the same one,
    /// because a broker shows a change as soon as it has confirmed it, and others may lag.
    async fn send<R: Request>(&mut self, broker: Option<i32>, request: &R) -> Result<R::Response, ClientError>;
    /// Calls the HTTP API. Status 404 is RESOURCE_NOT_FOUND. Only schemas, the groups of users,
    /// pruned queues and an export need it.
    async fn http(&mut self, method: Method, path: &str) -> Result<Value, ClientError>;
    /// Requests once what the changes would lose. An error that is not retriable means that the
    /// cluster gives no preview.
    async fn preview(&mut self, request: &PreviewRequest) -> Result<ChangePreviews, ClientError>;
    fn queues(&mut self) -> &mut Self::Queues;
    fn queue_error(error: <Self::Queues as QueueAdmin>::Error) -> ClientError;
    /// Starts the retry period of one request.
    fn retries(&self) -> Retries;
    fn progress(&mut self, activity: &'static str, done: usize, total: usize);
}

/// Sends an idempotent request, and also retries the errors that `content` finds.
pub async fn call<R: Request, T>(
    admin: &mut impl Admin,
    broker: Option<i32>,
    request: &R,
    content: impl Fn(R::Response) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut retries = admin.retries();
    loop {
        match admin.send(broker, request).await.and_then(&content) {
            Err(error) if error.is_retriable() && retries.back_off().await => {}
            result => return result,
        }
    }
}

/// Retries a preview. The inner error says why the cluster gives none.
pub async fn preview(
    admin: &mut impl Admin,
    request: &PreviewRequest,
) -> Result<Result<ChangePreviews, String>, ClientError> {
    let mut retries = admin.retries();
    loop {
        match admin.preview(request).await {
            Ok(response) => return Ok(Ok(response)),
            Err(error) if !error.is_retriable() => return Ok(Err(error.to_string())),
            Err(_) if retries.back_off().await => {}
            Err(error) => return Err(error),
        }
    }
}

/// `None` in place of the error `code`.
pub fn unless<T>(code: ErrorCode, result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.kafka() == Some(code) => Ok(None),
        other => other.map(Some),
    }
}

/// Splits `items` into runs whose weights add up to at most `limit`. A heavier item is alone.
pub fn batches<T>(mut items: &[T], limit: usize, weight: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    while !items.is_empty() {
        let mut sum = 0;
        let fitting = items.iter().take_while(|item| {
            sum += weight(item);
            sum <= limit
        });
        let (batch, rest) = items.split_at(fitting.count().max(1));
        batches.push(batch);
        items = rest;
    }
    batches
}
