//! A response both as the server's type and as the JSON that the node sent.

use anyhow::{Context, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::ops::Deref;

/// Dereferences to `body` and serializes as `json`, so that `--output json` keeps the fields of a
/// newer node and adds none to those of an older one.
#[derive(Serialize)]
#[serde(transparent)]
pub struct Typed<T> {
    /// The fields that this version knows.
    #[serde(skip)]
    pub body: T,
    /// Everything that the node sent.
    pub json: Value,
}

impl<T: DeserializeOwned> Typed<T> {
    /// Fails if a required field is missing or has another type.
    pub fn parse(json: Value) -> Result<Self> {
        Ok(Self { body: T::deserialize(&json).context("unexpected response from the node")?, json })
    }
}

impl<T> Deref for Typed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_api::{BalancerPlan, ClusterStatus, ClusterView, Drain, Ownership, VoterSummary};
    use serde_json::json;

    fn read<T: DeserializeOwned>(sent: Value) -> T {
        let response = Typed::<T>::parse(sent.clone()).unwrap();
        assert_eq!(json!(response), sent);
        response.body
    }

    #[test]
    fn responses_of_other_versions_are_read_and_printed_unchanged() {
        assert!(read::<ClusterStatus>(json!(ClusterView::default())).unreachable.is_empty());
        assert_eq!(read::<VoterSummary>(json!({ "node_id": 1, "state": "new", "new": 1 })).state, "new");
        assert_eq!(read::<Ownership>(json!("new")), Ownership::Unknown);
        let moves = json!([{ "topic": "t", "topic_id": "", "partition": 0, "to": [2], "goal": "new", "new": 1 }]);
        let plan =
            json!({ "moves": moves, "move_count": 1, "bytes": 0, "duration_ms": 0, "brokers": [], "obstacles": [] });
        assert_eq!(read::<BalancerPlan>(plan).moves[0].to, [2]);
    }

    #[test]
    fn a_missing_count_is_an_error_and_not_zero() {
        let error = Typed::<Drain>::parse(json!({ "broker_id": 1, "begun": 0 })).err().unwrap();
        assert_eq!(format!("{error:#}"), "unexpected response from the node: missing field `replicas`");
    }
}
