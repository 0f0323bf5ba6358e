//! How a long list is cut into pages: each goes on behind the last key of the one before, whatever has come or gone
//! meanwhile.

use super::Problem;
use super::named;
use serde::Deserialize;
use std::fmt;
use std::str::FromStr;
use utoipa::IntoParams;

/// One page of what comes in the order of its keys, behind that key; and the last key, if there is more.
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
    /// That page of what comes in the order of its keys, and `next`.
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

/// The key that stands in `after`.
pub fn after<K: FromStr>(asked: Option<&str>) -> Result<Option<K>, Problem> {
    let key = asked.map(str::parse).transpose();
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
