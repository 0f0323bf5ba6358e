//! Reports a selected `_schemas` that the mirror's user may not describe.
//!
//! It is only a notice, because the source responds alike whether or not a hidden topic exists.
//! `coordinator/schemas.rs` keeps the other topics from being promoted meanwhile.

use super::listing::{Listing, metadata_request};
use crate::coordinator::notice;
use crate::error::MirrorError;
use crate::remote::Remote;
use rookery_api::MirrorFinding;
use rookery_coordinator::group::mirrored::Selection;
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::MetadataImage;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::time::Duration;
use tokio::time::Instant;

/// The time between checks. It is long, because the source logs each denied request.
const REQUEST_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct HiddenSchemas {
    checked_at: Option<Instant>,
    is_hidden: bool,
}

impl HiddenSchemas {
    /// The notice, if the source hides `_schemas`. `listing` must have all visible topics.
    pub async fn check(
        &mut self,
        image: &MetadataImage,
        source: &Remote,
        listing: &Listing,
        selection: &Selection,
    ) -> Option<MirrorFinding> {
        let is_known = listing.topics.contains_key(SCHEMAS_TOPIC) || image.topics.id_of(SCHEMAS_TOPIC).is_some();
        if is_known || !selection.topic(SCHEMAS_TOPIC) {
            return None;
        }
        if self.checked_at.is_none_or(|at| at.elapsed() >= REQUEST_INTERVAL)
            && let Ok(error) = describe_schemas(source).await
        {
            self.checked_at = Some(Instant::now());
            self.is_hidden = error == Some(ErrorCode::TopicAuthorizationFailed);
        }
        let message = "is hidden, so no schemas are copied and promotions wait; allow the mirror's user Read and \
                       DescribeConfigs on this topic, or leave it out with --exclude-topics";
        self.is_hidden.then(|| notice("topic", SCHEMAS_TOPIC, message))
    }
}

/// The error code that the source's metadata has for `_schemas`.
pub async fn describe_schemas(source: &Remote) -> Result<Option<ErrorCode>, MirrorError> {
    let response = source.any(&metadata_request(&[SCHEMAS_TOPIC.to_owned()])).await?;
    Ok(response.topics.first().and_then(|topic| ErrorCode::from_code(topic.error_code)))
}
