//! Limits the connections that the schema registry's clients take of a listener.
//!
//! Every application keeps an idle connection, and all of them wait while `_schemas` has no leader.
//! Neither may lock out operators, or the applications that come later.

use super::dialect::is_registry_path;
use crate::{Caller, Problem};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use rookery_base::fairness::{Slots, Tenant};
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limits of one listener.
#[derive(Clone)]
pub struct RegistryShare {
    kept_alive: Arc<Semaphore>,
    single_use: Arc<Slots<Tenant>>,
}

impl RegistryShare {
    /// Allows `kept_alive` persistent connections, and twice as many that close after one request.
    /// One tenant can take at most seven eighths of the latter.
    pub fn new(kept_alive: usize) -> Self {
        let total = 2 * kept_alive;
        let single_use = Arc::new(Slots::new(total, total - total / 8));
        Self { kept_alive: Arc::new(Semaphore::new(kept_alive)), single_use }
    }

    pub fn connection(&self) -> Arc<RegistryConnection> {
        Arc::new(RegistryConnection { share: self.clone(), kept_alive: OnceLock::new() })
    }
}

/// An extension of each request of one connection.
pub struct RegistryConnection {
    share: RegistryShare,
    kept_alive: OnceLock<OwnedSemaphorePermit>,
}

impl RegistryConnection {
    fn try_keep_alive(&self) -> bool {
        self.kept_alive.get().is_some()
            || self.share.kept_alive.clone().try_acquire_owned().is_ok_and(|permit| self.kept_alive.set(permit).is_ok())
    }
}

/// The middleware. It runs after the login, so clients without credentials take nothing.
pub async fn limit(request: Request, next: Next) -> Response {
    let connection = request.extensions().get::<Arc<RegistryConnection>>().cloned();
    let is_registry = is_registry_path(request.uri().path());
    let Some(connection) = connection.filter(|connection| is_registry && !connection.try_keep_alive()) else {
        return next.run(request).await;
    };
    let tenant = request.extensions().get::<Caller>().map(Tenant::from).unwrap_or_default();
    let mut response = match connection.share.single_use.try_take(tenant) {
        Some(_slot) => next.run(request).await,
        None => {
            metrics::counter!("rookery_admin_requests_refused_total").increment(1);
            let detail = "this port has too many schema registry requests: retry, or use schema.registry.listener";
            Problem::unavailable(detail).into_response()
        }
    };
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
