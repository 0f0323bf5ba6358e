//! Extractors that reject a request with a [`Problem`], where axum's respond with plain text.
//!
//! They run in the order of a handler's parameters. A handler that must report another error first
//! takes `Result<_, Problem>` instead.

use crate::{Api, Problem};
use axum::extract::{self, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use serde::de::{DeserializeOwned, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;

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

/// The first `MAX` items of a JSON array. A large body of tiny items would otherwise take many
/// times its size in memory before the route can refuse it.
pub struct Prefix<T, const MAX: usize> {
    pub items: Vec<T>,
    /// The length of the whole array.
    pub total: usize,
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for Prefix<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self { items: Vec::new(), total: 0 })
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Prefix<T, MAX> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut sequence: A) -> Result<Self, A::Error> {
        while self.total < MAX {
            let Some(item) = sequence.next_element()? else { return Ok(self) };
            self.items.push(item);
            self.total += 1;
        }
        while sequence.next_element::<IgnoredAny>()?.is_some() {
            self.total += 1;
        }
        Ok(self)
    }
}
