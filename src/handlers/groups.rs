//! What the group handlers share: text between the wire's form and the coordinator's.

use super::Handlers;
use crate::net::ConnectionInfo;
use rookery_coordinator::CoordinatorError;
use rookery_coordinator::group::{GroupError, GroupType};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use std::collections::BTreeSet;
use std::sync::Arc;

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

/// A coordinator's refusal as the wire says it.
pub fn code_of(error: CoordinatorError) -> i16 {
    ErrorCode::from(error).code()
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
