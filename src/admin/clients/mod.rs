//! `/admin/v1/clients`: one table of the clients of all brokers, and closing their connections.
//!
//! # Invariants
//!
//! 1. Without Describe on the cluster, a caller sees its own clients and those that use a topic
//!    that it may describe. A row names no other topic, and that of another user counts only the
//!    traffic of these topics.
//! 2. A broker that does not respond fails no request. The response names it.
//! 3. Sorting needs every client's totals. An unfiltered list gets topics only for its page.

mod advice;
mod rpc;

pub use rpc::{LocalClients, service};

use crate::blocking::off_runtime;
use crate::extract::{JsonBody, NoQuery};
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::routing::routes;
use crate::{Api, Caller, Problem, groups, named};
use axum::Json;
use axum::extract::State;
use rookery_api::{
    ClientPage, ClientRow, ClientSelection, ClientViewer, CloseConnections, ClosedConnections, TopicLastUse,
};
use rookery_raft::ids::NodeId;
use rookery_raft::record::AclOperation::Describe;
use rookery_security::acl::Action;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_clients)).routes(routes!(close_connections))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ClientFilter {
    /// `user` (default), `client_id`, `address`, `connections`, `bytes`, `bytes_in`, `bytes_out`,
    /// `requests`, `records_per_batch`, `errors` or `throttled`.
    #[param(value_type = Option<String>)]
    sort: ClientSort,
    /// Only this user, without `User:`.
    user: Option<String>,
    /// Only this IP address.
    #[param(value_type = Option<String>)]
    address: Option<IpAddr>,
    /// Only the clients of this topic. Their byte rates are then those of its records.
    topic: Option<String>,
    /// Only the clients with the id and the address of a current member of this group.
    group: Option<String>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ClientSort {
    #[default]
    User,
    ClientId,
    Address,
    Connections,
    Bytes,
    BytesIn,
    BytesOut,
    Requests,
    RecordsPerBatch,
    Errors,
    Throttled,
}

impl ClientSort {
    fn key(self, row: &ClientRow) -> Option<SortKey<'_>> {
        let number = |value: f64| SortKey::Number((value * 1000.0) as i64);
        Some(match self {
            Self::User => SortKey::Text(&row.user),
            Self::ClientId => SortKey::Text(&row.client_id),
            Self::Address => SortKey::Text(&row.address),
            Self::Connections => number(row.connections as f64),
            Self::Bytes => number(row.bytes_in + row.bytes_out),
            Self::BytesIn => number(row.bytes_in),
            Self::BytesOut => number(row.bytes_out),
            Self::Requests => number(row.requests?),
            Self::RecordsPerBatch => number(row.records_per_batch?),
            Self::Errors => number(row.last_minute.errors? as f64),
            Self::Throttled => number(row.last_minute.throttled_ms as f64),
        })
    }
}

/// List the clients of all brokers, with their traffic, topics and errors
///
/// Includes those that have disconnected in the last 10 minutes. `search` matches the user, the
/// client id, the address and the software. Without Describe on the cluster, the caller sees its
/// own clients, and those of the topics that it may describe.
#[utoipa::path(
    get,
    path = "/admin/v1/clients",
    params(SummaryQuery, ClientFilter),
    responses((status = 200, body = ClientPage))
)]
async fn list_clients(
    caller: Caller,
    State(api): State<Api>,
    listing: Listing<ClientFilter>,
) -> Result<Json<ClientPage>, Problem> {
    let Listing { query, filter } = listing;
    let sort = filter.sort;
    let members = match &filter.group {
        Some(group) => Some(by_client_id(groups::member_clients(&caller, group).await?)),
        None => None,
    };
    let selecting = caller.clone();
    let selection = ClientSelection { clients: members, ..off_runtime(move || select(&selecting, filter)).await?? };
    let omits_topics = selection.omits_topics;
    let is_of_one_topic = selection.topic.is_some();
    let mut memory = api.memory.hold_for((&caller).into());
    let (reports, unreached) = rpc::list(&caller, rpc::running_brokers(&caller), selection, &mut memory).await?;
    let paging = off_runtime(move || {
        let _memory = memory;
        let is_truncated = reports.iter().any(|report| report.is_truncated);
        let topic = reports.iter().filter_map(|report| report.topic).reduce(|a, b| TopicLastUse {
            written_ms: a.written_ms.max(b.written_ms),
            read_ms: a.read_ms.max(b.read_ms),
            known_since_ms: a.known_since_ms.max(b.known_since_ms),
        });
        let rows = reports.into_iter().flat_map(|report| report.clients);
        // The search matches the user, the client id, the address and the software.
        let rows = ClientRow::merge(rows.filter(|row| row.key().0.into_iter().any(|name| query.matches(name))));
        let total = rows.len();
        let advice = advice::advise(&rows, is_of_one_topic);
        ClientPage { clients: query.page(rows, |row| sort.key(row)), total, is_truncated, unreached, topic, advice }
    });
    let mut page = paging.await?;
    if omits_topics && !page.clients.is_empty() {
        add_topics(&api, &caller, &mut page.clients).await?;
    }
    Ok(Json(page))
}

/// Gets the topics of these rows from the brokers that have reported them. Only for a caller that
/// sees all clients.
async fn add_topics(api: &Api, caller: &Caller, rows: &mut [ClientRow]) -> Result<(), Problem> {
    let brokers = BTreeSet::from_iter(rows.iter().flat_map(|row| row.brokers.iter().copied().map(NodeId)));
    let clients = by_client_id(Vec::from_iter(rows.iter().map(|row| (row.client_id.clone(), row.address.clone()))));
    let selection = ClientSelection { clients: Some(clients), ..ClientSelection::default() };
    let mut memory = api.memory.hold_for(caller.into());
    let (reports, unreached) = rpc::list(caller, Vec::from_iter(brokers), selection, &mut memory).await?;
    let found = off_runtime(move || ClientRow::merge(reports.into_iter().flat_map(|report| report.clients))).await?;
    for row in rows {
        row.has_more_topics |= unreached.iter().any(|broker| row.brokers.contains(broker));
        if let Ok(index) = found.binary_search_by(|other| other.key().cmp(&row.key())) {
            row.topics.clone_from(&found[index].topics);
            row.has_more_topics |= found[index].has_more_topics;
        }
    }
    Ok(())
}

/// Groups pairs of a client id and an address.
fn by_client_id(clients: Vec<(String, String)>) -> BTreeMap<String, BTreeSet<String>> {
    let mut addresses = BTreeMap::<_, BTreeSet<_>>::new();
    for (client_id, address) in clients {
        addresses.entry(client_id).or_default().insert(address);
    }
    addresses
}

/// The filter, narrowed to what the caller may see. May visit every topic.
fn select(caller: &Caller, filter: ClientFilter) -> Result<ClientSelection, Problem> {
    let ClientFilter { user, address, topic, .. } = filter;
    let image = caller.image();
    let sees_all = caller.may(Action::cluster(Describe));
    if let Some(name) = topic.as_deref().filter(|_| !sees_all) {
        caller.authorize(Action::topic(Describe, name))?;
    }
    let topic = topic.map(|name| named::topic(&image, &name).map(|topic| topic.id)).transpose()?;
    let viewer = (!sees_all).then(|| {
        let candidates = image.topics.iter_by_name().filter(|candidate| topic.is_none_or(|id| id == candidate.id));
        let visible = candidates.filter(|topic| caller.may(Action::topic(Describe, &topic.name)));
        let identity = caller.identity();
        let user = identity.is_admitted.then(|| identity.principal.name().to_owned());
        ClientViewer { user, topics: visible.map(|topic| topic.id).collect() }
    });
    let omits_topics = topic.is_none() && viewer.is_none();
    Ok(ClientSelection { user, address, topic, viewer, clients: None, omits_topics })
}

/// Close a user's Kafka connections on all brokers
///
/// Clients reconnect by themselves, unless their credentials have changed.
#[utoipa::path(
    post,
    path = "/admin/v1/clients/close",
    request_body = CloseConnections,
    responses((status = 200, body = ClosedConnections))
)]
async fn close_connections(
    caller: Caller,
    _: NoQuery,
    JsonBody(request): JsonBody<CloseConnections>,
) -> Result<Json<ClosedConnections>, Problem> {
    let (counts, unreached) = rpc::close(&caller, request).await?;
    Ok(Json(ClosedConnections { closed: counts.into_iter().sum(), unreached }))
}
