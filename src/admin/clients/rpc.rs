//! Lists and closes the clients of every broker, and does so on this broker for other nodes.

use crate::blocking::off_runtime;
use crate::{Caller, Problem};
use futures_util::future::join_all;
use rookery_api::{BrokerClients, ClientSelection, CloseConnections};
use rookery_peer::rpc::{Body, Rpc};
use rookery_peer::{Lane, PeerError, PeerServices, kind};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;

const LIST: Rpc<ClientSelection, BrokerClients> = Rpc::repeatable(Lane::Replication, kind::LIST_CLIENTS);
const CLOSE: Rpc<CloseConnections, usize> = Rpc::new(Lane::Replication, kind::CLOSE_CLIENTS);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The clients of this node. Neither method checks an ACL, and both may block.
pub trait LocalClients: Send + Sync + 'static {
    fn list(&self, selection: &ClientSelection) -> BrokerClients;
    /// Returns the number of connections that it has closed.
    fn close(&self, request: &CloseConnections) -> usize;
}

/// The responses, and the ids of the brokers without one.
type Gathered<T> = Result<(Vec<T>, Vec<i32>), Problem>;

/// Serves this node's clients to the other nodes.
pub fn service(clients: Arc<dyn LocalClients>) -> PeerServices {
    let list = LIST.serve(clients.clone(), |clients, _, selection| async move {
        let selection = selection?;
        spawn_blocking(move || clients.list(&selection)).await.map_err(|_| PeerError::ShuttingDown)
    });
    list.and(CLOSE.serve(clients, |clients, _, request| async move {
        let request = request?;
        spawn_blocking(move || clients.close(&request)).await.map_err(|_| PeerError::ShuttingDown)
    }))
}

pub(super) async fn list(caller: &Caller, selection: ClientSelection) -> Gathered<BrokerClients> {
    gather(caller, || LIST, selection, |clients, selection| clients.list(selection)).await
}

pub(super) async fn close(caller: &Caller, request: CloseConnections) -> Gathered<usize> {
    gather(caller, || CLOSE, request, |clients, request| clients.close(request)).await
}

/// Calls every broker that may be running. A fenced one can still have connections.
async fn gather<Request: Body + Clone + Send + Sync + 'static, Response: Body + Send + 'static>(
    caller: &Caller,
    rpc: fn() -> Rpc<Request, Response>,
    request: Request,
    serve: fn(&dyn LocalClients, &Request) -> Response,
) -> Gathered<Response> {
    let peers = caller.peers()?;
    let local = caller.clients()?;
    let image = caller.image();
    let brokers = image.cluster.brokers().filter(|broker| !(broker.fenced && image.is_drained(broker.id())));
    let brokers: Vec<_> = brokers.map(|broker| broker.id()).collect();
    let mut calls = Vec::new();
    for &broker in &brokers {
        let local = local.clone();
        let request = request.clone();
        calls.push(async move {
            match broker == caller.node_id() {
                true => off_runtime(move || serve(&*local, &request)).await.ok(),
                false => rpc().call(peers, broker, &request, TIMEOUT).await.ok(),
            }
        });
    }
    let responses = join_all(calls).await;
    let unreached = brokers.iter().zip(&responses).filter(|(_, response)| response.is_none());
    let unreached = unreached.map(|(broker, _)| broker.0).collect();
    Ok((responses.into_iter().flatten().collect(), unreached))
}
