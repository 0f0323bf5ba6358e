//! The schema registry: Confluent's REST API at the root, and `/admin/v1/schemas`.
//!
//! | file | job |
//! |---|---|
//! | `dialect` | Confluent's paths, media types and error bodies |
//! | `connections` | the registry's share of a listener's connections |
//! | `access` | maps subjects to topic ACLs |
//! | `call` | the steps that routes share: authorize, catch up, list, change and audit |
//! | `disclosure` | the status that a caller may see |
//! | `parameters` | query parameters |
//! | `ids` | `/schemas` |
//! | `subjects` | `/subjects` and `/compatibility` |
//! | `settings` | `/config`, `/mode`, `/contexts` and `/v1/metadata` |
//! | `previews` | what a deletion would lose, for `/admin/v1/previews` |
//! | `administration`, `diff` | `/admin/v1/schemas` |
//!
//! # Invariants
//!
//! 1. Only a successful lookup by id or GUID is served without catching up with the leader.
//! 2. The state is never locked across an `await`, or while a response is serialized.
//! 3. A route acts on the `Subject` that it has authorized, and never parses its name again.

pub mod access;
mod administration;
mod call;
pub mod connections;
pub mod dialect;
mod diff;
pub mod disclosure;
mod ids;
mod parameters;
mod previews;
mod settings;
mod subjects;

pub(super) use previews::preview_deletion;

use crate::{Api, Problem};
use axum::http::StatusCode;
use rookery_registry::RegistryError;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    ids::routes()
        .merge(subjects::routes())
        .merge(settings::routes())
        .merge(administration::routes())
        .merge(diff::routes())
}

impl From<RegistryError> for Problem {
    fn from(error: RegistryError) -> Self {
        let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = error.body();
        Self { error_code: body.error_code, ..Self::new(status, body.message) }
    }
}
