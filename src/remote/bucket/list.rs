//! Lists of a folder. Each page is a request with its own timeout and retries.
//!
//! A page may have any number of objects, including none: a versioned bucket returns empty pages
//! while it skips delete markers. Only a page without a token ends a list. A list that fails before
//! that returns no objects, and never an error that describes an object.

use super::{Attempt, BULK_BYTES, Bucket, Operation, Store, next, with_timeout};
use crate::failure::Failure;
use crate::{RemoteError, keys};
use futures_util::stream::{self, StreamExt};
use object_store::ListResult;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::{DELIMITER, Path};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedObject {
    pub key: String,
    pub bytes: u64,
}

impl ListedObject {
    /// The key without its folder.
    pub fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

/// The page at which a list of one folder continues. The default is the first.
#[derive(Clone, Debug, Default)]
pub struct ListPosition(Option<String>);

/// A cloud's client, which lists one page at a time and does not know the prefix.
#[derive(Clone)]
pub(crate) struct PagedStore {
    pub client: Arc<dyn PaginatedListStore>,
    pub prefix: Path,
}

/// The objects to keep from a list.
#[derive(Clone)]
struct Selection {
    matches: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    limit: usize,
    /// Whether the list goes on after `limit` matches, to sum all sizes.
    measures: bool,
}

/// What a page, or a whole list, has yielded.
#[derive(Default)]
struct SelectedObjects {
    objects: Vec<ListedObject>,
    /// Includes the objects that do not match.
    bytes: u64,
}

struct Page<T> {
    content: T,
    next_token: Option<String>,
}

impl Bucket {
    /// Every object below `folder`, sorted by key.
    pub async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, RemoteError> {
        self.list_matching(folder, &mut ListPosition::default(), usize::MAX, |_| true).await
    }

    /// Any `limit` of the objects below `folder` whose key `matches`, sorted by key.
    ///
    /// Moves `position` past the pages whose matches have all been returned. A caller that deletes
    /// them can continue there, instead of listing their delete markers.
    pub async fn list_matching(
        &self,
        folder: &str,
        position: &mut ListPosition,
        limit: usize,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<Vec<ListedObject>, RemoteError> {
        let selection = Selection { matches: Arc::new(matches), limit, measures: false };
        let mut objects = self.select(folder, position, selection).await?.objects;
        // A directory lists in no particular order.
        objects.sort_unstable();
        Ok(objects)
    }

    /// Returns the total size of the objects below `folder`, and up to `limit` keys that `matches`
    /// accepts.
    pub async fn measure(
        &self,
        folder: &str,
        limit: usize,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<(u64, Vec<String>), RemoteError> {
        let selection = Selection { matches: Arc::new(matches), limit, measures: true };
        let SelectedObjects { objects, bytes } = self.select(folder, &mut ListPosition::default(), selection).await?;
        Ok((bytes, objects.into_iter().map(|object| object.key).collect()))
    }

    /// The sorted names of the folders directly below `folder`.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, RemoteError> {
        let mut names = BTreeSet::new();
        let mut token = None;
        loop {
            let page = self.page(folder, token, read_folders).await?;
            names.extend(page.content.iter().filter_map(Path::filename).map(str::to_owned));
            token = page.next_token;
            if token.is_none() {
                return Ok(names.into_iter().collect());
            }
        }
    }

    async fn select(
        &self,
        folder: &str,
        position: &mut ListPosition,
        selection: Selection,
    ) -> Result<SelectedObjects, RemoteError> {
        let mut all = SelectedObjects::default();
        let mut token = position.0.clone();
        loop {
            let rest = Selection { limit: selection.limit - all.objects.len(), ..selection.clone() };
            let read = move |store, path, token| read_objects(store, path, token, rest);
            let page = self.page(folder, token.clone(), read).await?;
            all.objects.extend(page.content.objects);
            all.bytes += page.content.bytes;
            if page.next_token.is_none() || selection.is_satisfied(&all) {
                *position = ListPosition(token);
                return Ok(all);
            }
            token = page.next_token;
        }
    }

    async fn page<T: Send + 'static>(
        &self,
        folder: &str,
        token: Option<String>,
        read: impl FnOnce(Store, Path, Option<String>) -> Attempt<Page<T>> + Clone + Send + 'static,
    ) -> Result<Page<T>, RemoteError> {
        let operation = if token.is_some() { Operation::ContinueList } else { Operation::List };
        let request = self.request(operation, folder, move |store, path| {
            let page = read(store, path, token);
            Box::pin(async move { page.await.map_err(without_object_errors) })
        });
        request.await
    }
}

impl Selection {
    fn is_satisfied(&self, selected: &SelectedObjects) -> bool {
        !self.measures && selected.objects.len() == self.limit
    }
}

/// Callers take these errors for the loss of an object, which a failed list does not show.
fn without_object_errors(failure: Failure) -> Failure {
    match failure.error {
        RemoteError::Missing { .. } | RemoteError::Damaged { .. } | RemoteError::Exists { .. } => {
            let cause = "it has taken a list for a request about an object; check remote.storage.endpoint";
            RemoteError::Unavailable(cause.to_owned()).into()
        }
        _ => failure,
    }
}

/// A directory has a single page, whose objects are not all held at once.
fn read_objects(
    store: Store,
    folder: Path,
    token: Option<String>,
    selection: Selection,
) -> Attempt<Page<SelectedObjects>> {
    Box::pin(async move {
        let (mut listing, next_token) = match &store.pages {
            Some(pages) => {
                let page = pages.read(&folder, token, PaginatedListOptions::default()).await?;
                (stream::iter(page.content.objects).map(Ok).boxed(), page.next_token)
            }
            None => (store.objects.list(Some(&folder)), None),
        };
        let mut selected = SelectedObjects::default();
        while !selection.is_satisfied(&selected) {
            let Some(object) = next(&folder, 0, &mut listing).await? else { break };
            selected.bytes += object.size;
            if selected.objects.len() < selection.limit && (selection.matches)(object.location.as_ref()) {
                selected.objects.push(ListedObject { key: object.location.to_string(), bytes: object.size });
            }
        }
        Ok(Page { content: selected, next_token })
    })
}

fn read_folders(store: Store, folder: Path, token: Option<String>) -> Attempt<Page<Vec<Path>>> {
    Box::pin(async move {
        let Some(pages) = &store.pages else {
            let all = with_timeout(&folder, BULK_BYTES, store.objects.list_with_delimiter(Some(&folder))).await?;
            return Ok(Page { content: all.common_prefixes, next_token: None });
        };
        let options = PaginatedListOptions { delimiter: Some(DELIMITER.into()), ..Default::default() };
        let page = pages.read(&folder, token, options).await?;
        Ok(Page { content: page.content.common_prefixes, next_token: page.next_token })
    })
}

impl PagedStore {
    /// One page, with the keys of its objects relative to the prefix.
    async fn read(
        &self,
        folder: &Path,
        token: Option<String>,
        options: PaginatedListOptions,
    ) -> Result<Page<ListResult>, Failure> {
        let prefix: String =
            self.prefix.parts().chain(folder.parts()).map(|part| part.as_ref().to_owned() + DELIMITER).collect();
        let options = PaginatedListOptions { page_token: token.clone(), ..options };
        // A store can spend long on the delete markers of one page. The owner's folder has few, and
        // its list is what detects an outage.
        let bytes = if folder.as_ref() == keys::OWNER { 0 } else { BULK_BYTES };
        let page = with_timeout(folder, bytes, self.client.list_paginated(Some(&prefix), options)).await?;
        let next_token = page.page_token.filter(|token| !token.is_empty());
        if next_token.is_some() && next_token == token {
            return Err(RemoteError::Unavailable("a list repeats its continuation token".to_owned()).into());
        }
        let mut content = page.result;
        for object in &mut content.objects {
            let relative: Option<Path> = object.location.prefix_match(&self.prefix).map(Iterator::collect);
            let outside = || RemoteError::Unavailable("a list has a key outside the requested prefix".to_owned());
            object.location = relative.ok_or_else(outside)?;
        }
        Ok(Page { content, next_token })
    }
}
