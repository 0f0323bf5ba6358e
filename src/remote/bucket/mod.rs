//! [`Bucket`]: requests to an object store, with timeouts, retries and counters.
//!
//! A key never changes its content, so every request can be repeated. Retries here only bridge a
//! closed connection or a throttled request; the caller reports a longer outage and backs off.
//! Work that would have to start over uses a [`Bucket::retrying`] handle instead.
//! Dropping a call cancels its request. Callers count the buffers against their own pools.

mod measure;
#[cfg(test)]
mod tests;

use crate::RemoteError;
use crate::provider::Provider;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{CopyOptions, GetOptions, ObjectStore, PutMode, PutPayload};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_base::backoff::Backoff;
use rookery_base::config::remote::RemoteSettings;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The timeout of a request without a large body. No retry starts later than this after the first
/// attempt.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// Extends the timeout: 32 MiB may take four and a half minutes.
const SLOWEST_BYTES_PER_SECOND: u64 = 128 << 10;
/// The size whose timeout applies to work inside the store: copies, bulk deletes, folder lists.
const BULK_BYTES: u64 = 8 << 20;
const RETRY_DELAYS_MS: [u64; 3] = [25, 100, 400];
/// The further delays of [`Bucket::retrying`]. Jitter adds as much again.
const EXTENDED_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// S3's limit for a page of a list, and for a bulk delete.
const KEYS_PER_REQUEST: usize = 1000;
const COPY_POLLS: usize = 60;

pub(crate) type Store = Arc<dyn ObjectStore>;
pub(crate) type Attempt<T> = BoxFuture<'static, Result<T, RemoteError>>;

pub(crate) enum Backend {
    Real(Box<Provider>),
    #[cfg(any(test, feature = "testing"))]
    Faulty(crate::testing::FaultyBucket),
}

/// Totals since the bucket was opened. Each retry counts as a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketStats {
    pub requests: u64,
    /// Excludes responses about one object: that it is missing, damaged or already exists.
    pub errors: u64,
    pub bytes_read: u64,
    pub bytes_written: u64,
}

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

/// A cheap handle to one prefix of a bucket.
#[derive(Clone)]
pub struct Bucket {
    shared: Arc<Shared>,
    retries: Option<Arc<ExtendedRetries>>,
}

struct ExtendedRetries {
    limit: Duration,
    report: Box<dyn Fn(&RemoteError) + Send + Sync>,
}

struct Shared {
    url: String,
    backend: Backend,
    random: Mutex<StdRng>,
    stats: Mutex<BucketStats>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url())
    }
}

impl Bucket {
    /// Reads the credentials. Sends no request, so a node can start during an outage.
    pub fn open(settings: &RemoteSettings) -> Result<Self, RemoteError> {
        let provider = Provider::new(&settings.location)
            .map_err(|reason| RemoteError::Refused(format!("cannot use {}: {reason}", settings.url)))?;
        Ok(Self::new(&settings.url, Backend::Real(Box::new(provider)), rand::random()))
    }

    pub(crate) fn new(url: &str, backend: Backend, seed: u64) -> Self {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let shared = Arc::new(Shared { url: url.to_owned(), backend, random, stats: Mutex::default() });
        Self { shared, retries: None }
    }

    /// A handle that repeats each request for up to `limit` while the store throttles or is down.
    /// `report` gets the failures that outlast the usual retries.
    pub fn retrying(&self, limit: Duration, report: impl Fn(&RemoteError) + Send + Sync + 'static) -> Self {
        Self {
            shared: self.shared.clone(),
            retries: Some(Arc::new(ExtendedRetries { limit, report: Box::new(report) })),
        }
    }

    pub fn url(&self) -> &str {
        &self.shared.url
    }

    pub fn stats(&self) -> BucketStats {
        self.shared.stats.lock().clone()
    }

    /// A random number for a new key. It is reproducible in a simulation.
    pub fn unique(&self) -> u64 {
        self.shared.random.lock().random()
    }

    /// Durably writes the concatenation of `parts`. No other content may ever have this key.
    pub async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<(), RemoteError> {
        self.write(key, PutPayload::from_iter(parts), PutMode::Overwrite).await
    }

    /// Fails with [`RemoteError::Exists`] if the key has other content. Equal content counts as
    /// written, because the response to an earlier attempt may have been lost.
    pub async fn create(&self, key: &str, content: Bytes) -> Result<(), RemoteError> {
        match self.write(key, content.clone().into(), PutMode::Create).await {
            Err(exists @ RemoteError::Exists { .. }) => match self.get(key, content.len() as u64).await {
                Ok(stored) if stored == content => Ok(()),
                Ok(_) | Err(RemoteError::Damaged { .. }) => Err(exists),
                Err(error) => Err(error),
            },
            result => result,
        }
    }

    fn write<'a>(&'a self, key: &'a str, payload: PutPayload, mode: PutMode) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            let bytes = payload.content_length() as u64;
            self.request("put", key, move |store, path| {
                Box::pin(async move { within(&path, bytes, store.put_opts(&path, payload, mode.into())).await })
            })
            .await?;
            self.shared.stats.lock().bytes_written += bytes;
            metrics::counter!("rookery_remote_written_bytes_total").increment(bytes);
            Ok(())
        })
    }

    /// The whole object. One above `max_bytes` is [`RemoteError::Damaged`], and is not downloaded.
    pub async fn get(&self, key: &str, max_bytes: u64) -> Result<Bytes, RemoteError> {
        self.read(key, None, max_bytes).await
    }

    /// Exactly `range`. A shorter object is [`RemoteError::Damaged`].
    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, RemoteError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let length = range.end - range.start;
        let content = self.read(key, Some(range), length).await?;
        if content.len() as u64 == length { Ok(content) } else { Err(RemoteError::damaged(key, "it is truncated")) }
    }

    fn read<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        max_bytes: u64,
    ) -> BoxFuture<'a, Result<Bytes, RemoteError>> {
        Box::pin(async move {
            let request = self.request("get", key, move |store, path| {
                Box::pin(async move {
                    let response = within(&path, 0, store.get_opts(&path, GetOptions::new().with_range(range))).await?;
                    let bytes = response.range.end.saturating_sub(response.range.start);
                    if bytes > max_bytes {
                        return Err(RemoteError::damaged(path.to_string(), format!("it exceeds {max_bytes} bytes")));
                    }
                    within(&path, bytes, response.bytes()).await
                })
            });
            let content: Bytes = request.await?;
            self.shared.stats.lock().bytes_read += content.len() as u64;
            metrics::counter!("rookery_remote_read_bytes_total").increment(content.len() as u64);
            Ok(content)
        })
    }

    /// Every object below `folder`, sorted by key.
    pub async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, RemoteError> {
        self.list_matching(folder, usize::MAX, |_| true).await
    }

    /// Any `limit` of the objects below `folder` whose key `matches`, sorted by key.
    pub async fn list_matching(
        &self,
        folder: &str,
        limit: usize,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<Vec<ListedObject>, RemoteError> {
        let matches: Arc<dyn Fn(&str) -> bool + Send + Sync> = Arc::new(matches);
        let request = self.request("list", folder, move |store, path| {
            Box::pin(async move {
                let mut listing = store.list(Some(&path));
                let mut objects = Vec::new();
                let mut listed = 0_usize;
                while objects.len() < limit {
                    let Some(object) = next(&path, 0, &mut listing).await? else { break };
                    listed += 1;
                    if matches(object.location.as_ref()) {
                        objects.push(ListedObject { key: object.location.to_string(), bytes: object.size });
                    }
                }
                // A directory lists in no particular order.
                objects.sort_unstable();
                Ok((objects, listed))
            })
        });
        let (objects, listed): (Vec<ListedObject>, usize) = request.await?;
        self.count_requests("list", (listed.saturating_sub(1) / KEYS_PER_REQUEST) as u64);
        Ok(objects)
    }

    /// The sorted names of the folders directly below `folder`.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, RemoteError> {
        let request = self.request("list", folder, |store, path| {
            Box::pin(async move { within(&path, BULK_BYTES, store.list_with_delimiter(Some(&path))).await })
        });
        let mut folders = request.await?.common_prefixes;
        folders.sort_unstable();
        Ok(folders.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    /// Deletes in no particular order. A missing key is not an error.
    pub async fn delete(&self, keys: Vec<String>) -> Result<(), RemoteError> {
        for chunk in keys.chunks(KEYS_PER_REQUEST) {
            let paths: Vec<Path> = chunk.iter().map(|key| Path::from(key.as_str())).collect();
            self.request("delete", &chunk[0], move |store, first| {
                let mut results = store.delete_stream(stream::iter(paths).map(Ok).boxed());
                Box::pin(async move {
                    loop {
                        match next(&first, BULK_BYTES, &mut results).await {
                            Ok(Some(_)) | Err(RemoteError::Missing { .. }) => {}
                            Ok(None) => return Ok(()),
                            Err(error) => return Err(error),
                        }
                    }
                })
            })
            .await?;
        }
        Ok(())
    }

    /// Copies an object, which must not be empty, without downloading it.
    pub async fn copy(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let target = Path::from(to);
        self.request("copy", from, move |store, path| {
            Box::pin(
                async move { within(&path, BULK_BYTES, store.copy_opts(&path, &target, CopyOptions::default())).await },
            )
        })
        .await?;
        if !self.url().starts_with("az://") {
            return Ok(());
        }
        // Azure may respond before it has copied. The target is empty until then.
        for _ in 0..COPY_POLLS {
            match self.get_range(to, 0..1).await {
                Err(RemoteError::Damaged { .. }) => sleep(Duration::from_secs(1)).await,
                result => return result.map(drop),
            }
        }
        Err(RemoteError::Unavailable(format!("the copy to {to} is still pending")))
    }

    /// In a directory, removes the staging files of crashed writers, and `folder` if it is empty.
    pub async fn remove_leftovers(&self, folder: &str) -> Result<(), RemoteError> {
        match &self.shared.backend {
            Backend::Real(provider) => provider.remove_leftovers(folder).await,
            #[cfg(any(test, feature = "testing"))]
            Backend::Faulty(_) => Ok(()),
        }
    }

    fn request<'a, T: Send + 'static>(
        &'a self,
        operation: &'static str,
        key: &'a str,
        attempt: impl FnOnce(Store, Path) -> Attempt<T> + Clone + Send + 'static,
    ) -> BoxFuture<'a, Result<T, RemoteError>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.retries.as_ref().map_or(TIMEOUT, |retries| retries.limit);
            let mut backoff = EXTENDED_BACKOFF;
            let writes = matches!(operation, "put" | "copy");
            let mut delays = RETRY_DELAYS_MS.into_iter();
            loop {
                let started = Instant::now();
                let attempt = attempt.clone();
                let path = Path::from(key);
                let result = match &self.shared.backend {
                    Backend::Real(provider) => provider.run(key, writes, move |store| attempt(store, path)).await,
                    #[cfg(any(test, feature = "testing"))]
                    Backend::Faulty(faulty) => faulty.run(move |store| attempt(store, path)).await,
                };
                self.record(operation, started.elapsed(), result.as_ref().err());
                let is_retriable = matches!(result, Err(RemoteError::Unavailable(_))) && Instant::now() < deadline;
                let delay = match (delays.next(), &self.retries, result) {
                    (Some(delay), _, _) if is_retriable => delay,
                    (None, Some(retries), Err(error)) if is_retriable => {
                        (retries.report)(&error);
                        backoff.next_delay().as_millis() as u64
                    }
                    (_, _, result) => return result,
                };
                sleep(Duration::from_millis(delay + self.unique() % delay)).await;
            }
        })
    }

    fn count_requests(&self, operation: &'static str, count: u64) {
        self.shared.stats.lock().requests += count;
        metrics::counter!("rookery_remote_requests_total", "operation" => operation).increment(count);
    }

    fn record(&self, operation: &'static str, latency: Duration, error: Option<&RemoteError>) {
        let error = error.filter(|error| {
            matches!(error, RemoteError::Denied(_) | RemoteError::Unavailable(_) | RemoteError::Refused(_))
        });
        let errors = u64::from(error.is_some());
        self.count_requests(operation, 1);
        metrics::histogram!("rookery_remote_request_seconds", "operation" => operation).record(latency.as_secs_f64());
        metrics::counter!("rookery_remote_request_errors_total", "operation" => operation).increment(errors);
        self.shared.stats.lock().errors += errors;
    }
}

/// Awaits one step of a request, which transfers `bytes`.
async fn within<T>(
    path: &Path,
    bytes: u64,
    step: impl Future<Output = object_store::Result<T>>,
) -> Result<T, RemoteError> {
    let limit = TIMEOUT + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND);
    let result = timeout(limit, step).await.map_err(|_| timed_out(limit))?;
    result.map_err(|error| RemoteError::from_store(path.as_ref(), &error))
}

/// Like [`within`], for the next item of a stream.
fn next<'a, T: Send + 'static>(
    path: &'a Path,
    bytes: u64,
    items: &'a mut BoxStream<'static, object_store::Result<T>>,
) -> BoxFuture<'a, Result<Option<T>, RemoteError>> {
    Box::pin(within(path, bytes, items.try_next()))
}

pub(crate) fn timed_out(limit: Duration) -> RemoteError {
    RemoteError::Unavailable(format!("no response within {} s", limit.as_secs()))
}
