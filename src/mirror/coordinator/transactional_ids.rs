//! Names the source's transactional producers, which must be restarted when they move here.
//!
//! A mirror copies no state of transaction coordinators, so this cluster refuses a running producer
//! with INVALID_PRODUCER_ID_MAPPING.

use super::{listed, notice};
use crate::error::MirrorError;
use crate::remote::Remote;
use futures_util::future::join_all;
use rookery_api::MirrorFinding;
use rookery_client::check;
use rookery_coordinator::group::mirrored::OWN_GROUP_PREFIX;
use rookery_protocol::messages::ListTransactionsRequest;

const KIND: &str = "transactional_id";
/// The most ids that get a notice of their own. Further ones share one.
const NAMED_MAX: usize = 50;

/// A notice for each id. Kafka lists an id for a week after its last use, whatever its topics.
/// It hides the ids that the mirror's user may not describe.
pub(super) async fn notices(source: &Remote) -> Vec<MirrorFinding> {
    let brokers = match source.metadata(Some(&[])).await {
        Ok(metadata) => metadata.brokers,
        // The source's failure is an obstacle already.
        Err(_) => return Vec::new(),
    };
    let mut ids = Vec::new();
    let mut findings = Vec::new();
    for listing in join_all(brokers.iter().map(|broker| list_at(source, broker.node_id))).await {
        match listing {
            Ok(listing) => ids.extend(listing),
            Err(error) => {
                let message = format!("cannot be listed on the source; restart such producers here: {error}");
                findings.push(notice(KIND, "transactional ids", message));
            }
        }
    }
    ids.sort();
    let others = ids.split_off(ids.len().min(NAMED_MAX));
    let subjects = ids.into_iter().chain((!others.is_empty()).then(|| listed(&others)));
    let message = "if its producer is running and writes to these topics, restart it on this cluster";
    findings.extend(subjects.map(|id| notice(KIND, id, message)));
    findings
}

async fn list_at(source: &Remote, broker: i32) -> Result<Vec<String>, MirrorError> {
    let response = source.node(broker, &ListTransactionsRequest::default(), i16::MAX).await?;
    check(response.error_code, None)?;
    let ids = response.transaction_states.into_iter().map(|state| state.transactional_id);
    Ok(ids.filter(|id| !id.starts_with(OWN_GROUP_PREFIX)).map(String::from).collect())
}
