//! Splits long lists into pages.
//!
//! A list in a fixed order continues after the last key of the previous page ([`PageQuery`]), so no
//! item is missed or repeated when others come and go. A list of summaries can be sorted by values
//! that change all the time, so it is paged by position and reports a total ([`SummaryQuery`]).

use super::Problem;
use super::named;
use axum::extract::{FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use utoipa::IntoParams;

/// Returns up to `size` items with keys greater than `after`, and the page's last key if more items
/// follow. `items` must be sorted by key.
pub fn cut<T, K: Ord>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
    after: Option<&K>,
    size: usize,
) -> (Vec<T>, Option<K>) {
    let is_seen = |item: &T| after.is_some_and(|after| key(item) <= *after);
    let mut page: Vec<T> = items.into_iter().skip_while(is_seen).take(size + 1).collect();
    let is_more = page.len() > size;
    page.truncate(size);
    let last = page.last().filter(|_| is_more).map(&key);
    (page, last)
}

/// Selects a page of a list under `/admin/v1`.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct PageQuery {
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items, from 1 to 10000 (default 1000).
    pub limit: Option<usize>,
}

impl PageQuery {
    /// Returns the requested page of `items`, which must be sorted by key, and the `next` value.
    pub fn cut<T, K: FromStr + Ord + fmt::Display>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> K,
    ) -> Result<(Vec<T>, Option<String>), Problem> {
        let (after, limit) = (after(self.after.as_deref())?, named::limit(self.limit)?);
        let (page, last) = cut(items, key, after.as_ref(), limit);
        Ok((page, last.map(|key| key.to_string())))
    }
}

/// Parses the `after` parameter as a key.
pub fn after<K: FromStr>(token: Option<&str>) -> Result<Option<K>, Problem> {
    let key = token.map(str::parse).transpose();
    key.map_err(|_| Problem::bad_request("after: expected the `next` value of the previous page"))
}

/// A partition as the key of a list: `orders:3`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: String,
    pub partition: i32,
}

impl PartitionKey {
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition }
    }
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic, self.partition)
    }
}

impl FromStr for PartitionKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (topic, partition) = text.rsplit_once(':').ok_or(())?;
        Ok(Self { topic: topic.to_owned(), partition: partition.parse().map_err(drop)? })
    }
}

/// Searches, orders and pages a list of summaries. Routes get it from [`Listing`].
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SummaryQuery {
    /// Only names that contain this text, in any case.
    search: Option<String>,
    /// `asc` (default) or `desc`. Unknown values come last in both orders.
    #[param(value_type = Option<String>)]
    order: Option<Order>,
    /// The number of items to skip.
    offset: Option<usize>,
    /// The maximum number of items, from 1 to 10000 (default 1000).
    limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Order {
    Asc,
    Desc,
}

/// The value by which a summary is sorted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum SortKey<'a> {
    Text(&'a str),
    Number(i64),
}

impl SummaryQuery {
    const PARAMETERS: [&str; 4] = ["search", "order", "offset", "limit"];

    pub fn matches(&self, name: &str) -> bool {
        self.search.as_ref().is_none_or(|search| name.to_lowercase().contains(search.as_str()))
    }

    /// The number of items up to the end of the page, if it ascends and has no search.
    pub fn end(&self) -> Option<usize> {
        let end = self.offset.unwrap_or(0).saturating_add(self.limit.unwrap_or(named::LIMIT));
        (self.search.as_deref().is_none_or(str::is_empty) && self.order != Some(Order::Desc)).then_some(end)
    }

    /// Sorts `rows` and returns the requested page. Rows with equal keys keep their order.
    pub fn page<T>(&self, mut rows: Vec<T>, key: impl Fn(&T) -> Option<SortKey<'_>>) -> Vec<T> {
        rows.sort_by(|a, b| self.compare(key(a), key(b)));
        rows.into_iter().skip(self.offset.unwrap_or(0)).take(self.limit.unwrap_or(named::LIMIT)).collect()
    }

    fn compare(&self, a: Option<SortKey<'_>>, b: Option<SortKey<'_>>) -> Ordering {
        let by_value = if self.order == Some(Order::Desc) { b.cmp(&a) } else { a.cmp(&b) };
        a.is_none().cmp(&b.is_none()).then(by_value)
    }
}

/// Extracts the validated query string of a list of summaries.
pub struct Listing<F> {
    pub query: SummaryQuery,
    /// The route's own parameters, `sort` among them.
    pub filter: F,
}

impl<F: DeserializeOwned> Listing<F> {
    /// Parses the query. With `#[serde(flatten)]` instead, numbers would not parse and unknown
    /// names would pass.
    fn parse(uri: &Uri) -> Result<Self, Problem> {
        let Query(mut query) = Query::<SummaryQuery>::try_from_uri(uri)?;
        named::limit(query.limit)?;
        query.search = query.search.as_deref().map(str::to_lowercase);
        let mut own: Vec<_> = uri.query().unwrap_or_default().split('&').collect();
        own.retain(|pair| !SummaryQuery::PARAMETERS.contains(&pair.split('=').next().unwrap_or_default()));
        let own = Uri::try_from(format!("/?{}", own.join("&")));
        let Query(filter) = Query::<F>::try_from_uri(&own.map_err(|error| Problem::bad_request(error.to_string()))?)?;
        Ok(Self { query, filter })
    }
}

impl<F: DeserializeOwned, S: Sync> FromRequestParts<S> for Listing<F> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::parse(&parts.uri)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Filter {
        broker: Option<i32>,
    }

    fn listing(query: &str) -> Result<Listing<Filter>, Problem> {
        Listing::parse(&format!("/list?{query}").parse().unwrap())
    }

    #[test]
    fn ties_keep_their_order_and_unknown_values_come_last() {
        let names = |query: &str| -> String {
            let rows = vec![('a', Some(2)), ('b', None), ('c', Some(1)), ('d', Some(2))];
            let page = listing(query).unwrap().query.page(rows, |row| row.1.map(SortKey::Number));
            page.iter().map(|row| row.0).collect()
        };
        assert_eq!(names(""), "cadb");
        assert_eq!(names("order=desc"), "adcb");
        assert_eq!(names("order=desc&offset=1&limit=2"), "dc");
        assert_eq!(names(&format!("offset={}", usize::MAX)), "");
    }

    #[test]
    fn a_search_ignores_case_and_the_route_gets_its_own_parameters() {
        let Listing { query, filter } = listing("search=%C3%84B&broker=2&limit=5").unwrap();
        assert!(query.matches("xäBy") && !query.matches("ab"));
        assert_eq!(filter.broker, Some(2));
    }

    #[test]
    fn invalid_and_unknown_parameters_are_refused() {
        for query in ["limit=0", "limit=10001", "offset=-1", "order=up", "broker=x", "colour=red"] {
            assert_eq!(listing(query).err().map(|problem| problem.status), Some(400), "{query}");
        }
    }
}
