//! What all `/v3` resources have in common, and how a long list is cut into pages.

use super::super::{Api, Problem, pages, segment};
use super::scope::Scope;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
pub use rookery_api::{Link, List, ListMetadata, Metadata};
use serde::Deserialize;
use std::fmt;
use std::str::FromStr;
use utoipa::IntoParams;

/// Selects a page of a list.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Page {
    /// The maximum number of resources, from 1 to 10000 (default 2000).
    page_size: Option<usize>,
    /// The token from `metadata.next` of the previous page.
    page_token: Option<String>,
}

impl Page {
    /// The default size: served in milliseconds, yet large enough for clients that do not page.
    const SIZE: usize = 2000;
    const SIZE_MAX: usize = 10_000;

    /// The maximum number of resources on the page.
    pub fn size(&self) -> usize {
        self.page_size.unwrap_or(Self::SIZE)
    }

    /// The last key of the previous page, parsed from `page_token`.
    pub fn after<K: FromStr>(&self) -> Result<Option<K>, Problem> {
        let parsed = self.page_token.as_deref().map(str::parse).transpose();
        parsed.map_err(|_| {
            Problem::bad_request("page_token: expected the token from `metadata.next` of the previous page")
        })
    }

    /// Builds the requested page of `items`, which must be sorted by key.
    pub fn list<T, K: FromStr + Ord + fmt::Display, R>(
        &self,
        scope: &Scope,
        (kind, path): (&str, &str),
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> K,
        shown: impl Fn(T) -> R,
    ) -> Result<List<R>, Problem> {
        let size = self.size();
        let (page, last) = pages::cut(items, key, self.after()?.as_ref(), size);
        Ok(self.with_token(scope, (kind, path), page.into_iter().map(shown).collect(), last))
    }

    /// A page that the caller has cut, with the token of the next one.
    pub fn with_token<R>(
        &self,
        scope: &Scope,
        (kind, path): (&str, &str),
        data: Vec<R>,
        token: Option<impl fmt::Display>,
    ) -> List<R> {
        let size = self.size();
        let this = scope.url(path);
        let next = token.map(|token| format!("{this}?page_size={size}&page_token={}", segment(&token.to_string())));
        List { kind: format!("{kind}List"), metadata: ListMetadata { this, next }, data }
    }
}

impl FromRequestParts<Api> for Page {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let query = Query::<Page>::from_request_parts(parts, api).await;
        let Query(page) = query?;
        match page.page_size {
            Some(size) if !(1..=Self::SIZE_MAX).contains(&size) => {
                Err(Problem::bad_request(format!("page_size must be from 1 to {}, not {size}", Self::SIZE_MAX)))
            }
            _ => Ok(page),
        }
    }
}
