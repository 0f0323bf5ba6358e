//! Validates the partitions that a record search or deletion names, and reports their failures.

use crate::{Problem, named};
use rookery_raft::image::TopicImage;
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The most partitions in one request. This keeps a search's cursor within the size of a request
/// body.
pub const PARTITIONS_MAX: usize = 10_000;

/// The failure of one partition in a request that covers several.
#[derive(Serialize, ToSchema)]
pub struct RecordsError {
    topic_name: String,
    pub partition_id: i32,
    pub error: Problem,
}

impl RecordsError {
    pub fn new(topic: &str, partition_id: i32, error: Problem) -> Self {
        Self { topic_name: topic.to_owned(), partition_id, error }
    }

    /// The problem of a request whose partitions have all failed with `errors`.
    pub fn of_all(errors: &[Self]) -> Option<Problem> {
        let named = |failed: &Self| failed.error.clone().with_note(&format!("in partition {}", failed.partition_id));
        Problem::of_all("partitions", errors.iter().map(named))
    }
}

/// Checks that each partition exists and is named once.
pub fn validate(topic: &TopicImage, partitions: &[i32]) -> Result<BTreeSet<i32>, Problem> {
    let unique: BTreeSet<i32> = partitions.iter().copied().collect();
    if unique.len() < partitions.len() || !(1..=PARTITIONS_MAX).contains(&unique.len()) {
        return Err(Problem::bad_request(format!(
            "partitions must name from 1 to {PARTITIONS_MAX} distinct partitions"
        )));
    }
    partitions.iter().try_for_each(|partition| named::partition(topic, *partition).map(drop))?;
    Ok(unique)
}
