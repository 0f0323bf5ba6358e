//! Extractors that reject a request with a [`Problem`], where axum's respond with plain text.
//!
//! They run in the order of a handler's parameters. A handler that must report another error first
//! takes `Result<_, Problem>` instead.

use crate::{Api, Problem};
use axum::extract::{self, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

/// The parameters in the path.
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send> FromRequestParts<Api> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        Ok(Self(extract::Path::<T>::from_request_parts(parts, api).await?.0))
    }
}

/// The query parameters.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned> FromRequestParts<Api> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, Problem> {
        Ok(Self(extract::Query::<T>::try_from_uri(&parts.uri)?.0))
    }
}

/// Refuses any query. Ignoring `?dry_run=true` would change more than the caller intends.
pub struct NoQuery;

impl FromRequestParts<Api> for NoQuery {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, Problem> {
        match parts.uri.query().filter(|query| !query.is_empty()) {
            Some(query) => Err(Problem::bad_request(format!("this request takes no query parameters: `{query}`"))),
            None => Ok(Self),
        }
    }
}

/// The request body.
pub struct JsonBody<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Api> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Problem> {
        Ok(Self(axum::Json::<T>::from_request(request, api).await?.0))
    }
}
