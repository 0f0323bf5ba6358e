//! Helpers of the group handlers, such as conversions between wire and coordinator strings.

use super::Handlers;
use super::context::RequestContext;
use crate::net::ConnectionInfo;
use rookery_coordinator::CoordinatorError;
use rookery_coordinator::group::{GroupError, GroupType};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The software names (KIP-511) of the clients whose request timeouts do not depend on the
/// heartbeat interval: Java and franz-go.
const SHORT_INTERVAL_CLIENTS: [&str; 2] = ["apache-kafka-java", "kgo"];

pub fn shared(text: &SmolStr) -> Arc<str> {
    text.as_str().into()
}

pub fn shared_option(text: Option<&SmolStr>) -> Option<Arc<str>> {
    text.map(shared)
}

pub fn text(text: &Arc<str>) -> SmolStr {
    SmolStr::new(text)
}

pub fn text_option(option: Option<&Arc<str>>) -> Option<SmolStr> {
    option.map(text)
}

/// A client's host as Kafka prints it.
pub fn client_host(connection: &ConnectionInfo) -> Arc<str> {
    format!("/{}", connection.peer.ip()).into()
}

/// The Kafka error code of a coordinator error.
pub fn code_of(error: CoordinatorError) -> i16 {
    ErrorCode::from(error).code()
}

/// The heartbeat interval for a response. The coordinator proposes a shorter one after a change,
/// but only clients that are known to tolerate that get it; others get the configured one.
/// librdkafka, which reports many software names, uses the interval as the timeout of its next
/// heartbeat. On a slow link it would never receive another response.
pub(super) fn heartbeat_interval(
    handlers: &Handlers,
    context: &RequestContext,
    group_id: &str,
    config: &str,
    proposed_ms: i32,
) -> i32 {
    let software = context.session.client_software.as_deref().and_then(|software| software.split_once('/'));
    // Errors, and responses to a member that leaves, have no interval.
    if proposed_ms == 0 || software.is_some_and(|(name, _)| SHORT_INTERVAL_CLIENTS.contains(&name)) {
        return proposed_ms;
    }
    let configured = handlers.groups.protocol_configs().group_number(&handlers.broker.image(), group_id, config);
    i32::try_from(configured).unwrap_or(i32::MAX)
}

/// Describes consumer, share or streams groups. `refused` builds the entry of a group from its id,
/// error code and message. A repeated id is skipped: it would multiply the size of the response.
pub(super) async fn describe_each<'a, G, F: Future<Output = Result<G, GroupError>>>(
    handlers: &Handlers,
    group_type: GroupType,
    ids: &'a [SmolStr],
    describe: impl Fn(&'a str) -> F,
    refused: impl Fn(SmolStr, i16, Option<SmolStr>) -> G,
) -> Vec<G> {
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for id in ids {
        if !seen.insert(id) {
            continue;
        }
        let described = match handlers.groups.check_enabled(&handlers.broker.image(), group_type) {
            Ok(()) => describe(id).await,
            Err(error) => Err(error),
        };
        groups.push(
            described.unwrap_or_else(|error| refused(id.clone(), error.code.code(), error.message.map(Into::into))),
        );
    }
    groups
}
