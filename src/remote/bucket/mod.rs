//! [`Bucket`]: requests to an object store, with timeouts, retries and counters.
//!
//! A key never changes its content, so every request can be repeated. A few quick retries bridge a
//! closed connection, and a throttled request is repeated for [`TIMEOUT`]. The caller reports a
//! longer outage and backs off. Work that would have to start over uses a [`Bucket::retrying`]
//! handle instead.
//! Dropping a call cancels its request. Callers count the buffers against their own pools.

mod delete;
mod list;
#[cfg(test)]
mod tests;

pub(crate) use list::PagedStore;
pub use list::{ListPosition, ListedObject};

use crate::RemoteError;
use crate::failure::Failure;
use crate::provider::Provider;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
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

/// The timeout of a request without a large body. A failure this long after the first attempt is
/// final.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// Extends the timeout: 32 MiB may take four and a half minutes.
const SLOWEST_BYTES_PER_SECOND: u64 = 128 << 10;
/// The size whose timeout applies to work inside the store: copies, bulk deletes, lists.
const BULK_BYTES: u64 = 8 << 20;
const RETRY_DELAYS_MS: [u64; 3] = [25, 100, 400];
/// The delays after the quick retries. Jitter adds as much again.
const EXTENDED_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// How long a later page of a list is repeated: giving up would discard the earlier ones. It
/// exceeds two timeouts of a page.
const CONTINUATION_LIMIT: Duration = Duration::from_secs(180);
/// The longest `Retry-After` that is obeyed in full.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
const COPY_POLLS: usize = 60;

pub(crate) type Attempt<T> = BoxFuture<'static, Result<T, Failure>>;

/// The client for one attempt. Its keys are relative to the prefix.
#[derive(Clone)]
pub(crate) struct Store {
    pub objects: Arc<dyn ObjectStore>,
    /// `None` for a directory.
    pub pages: Option<PagedStore>,
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Put,
    Get,
    Copy,
    Delete,
    List,
    /// A page of a list after the first.
    ContinueList,
}

impl Operation {
    /// The label in metrics.
    fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Copy => "copy",
            Self::Delete => "delete",
            Self::List | Self::ContinueList => "list",
        }
    }
}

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
            self.request(Operation::Put, key, move |store, path| {
                Box::pin(async move {
                    with_timeout(&path, bytes, store.objects.put_opts(&path, payload, mode.into())).await
                })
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
            let request = self.request(Operation::Get, key, move |store, path| {
                Box::pin(async move {
                    let response =
                        with_timeout(&path, 0, store.objects.get_opts(&path, GetOptions::new().with_range(range)))
                            .await?;
                    let bytes = response.range.end.saturating_sub(response.range.start);
                    if bytes > max_bytes {
                        let reason = format!("it exceeds {max_bytes} bytes");
                        return Err(RemoteError::damaged(path.to_string(), reason).into());
                    }
                    with_timeout(&path, bytes, response.bytes()).await
                })
            });
            let content: Bytes = request.await?;
            self.shared.stats.lock().bytes_read += content.len() as u64;
            metrics::counter!("rookery_remote_read_bytes_total").increment(content.len() as u64);
            Ok(content)
        })
    }

    /// Copies an object, which must not be empty, without downloading it.
    pub async fn copy(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let target = Path::from(to);
        self.request(Operation::Copy, from, move |store, path| {
            Box::pin(async move {
                with_timeout(&path, BULK_BYTES, store.objects.copy_opts(&path, &target, CopyOptions::default())).await
            })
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

    /// Runs `attempt`, and repeats it while the store is unavailable, as the module doc describes.
    fn request<'a, T: Send + 'static>(
        &'a self,
        operation: Operation,
        key: &'a str,
        attempt: impl FnOnce(Store, Path) -> Attempt<T> + Clone + Send + 'static,
    ) -> BoxFuture<'a, Result<T, RemoteError>> {
        Box::pin(async move {
            // How long to retry beyond the quick retries. Without it, only throttling extends them.
            let mut patience = self.retries.as_ref().map(|retries| retries.limit);
            if operation == Operation::ContinueList {
                patience = patience.max(Some(CONTINUATION_LIMIT));
            }
            let deadline = Instant::now() + patience.unwrap_or(TIMEOUT);
            let mut backoff = EXTENDED_BACKOFF;
            let writes = matches!(operation, Operation::Put | Operation::Copy);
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
                self.record(operation.name(), started.elapsed(), result.as_ref().err().map(|failure| &failure.error));
                let Failure { error, retry_after } = match result {
                    Ok(value) => return Ok(value),
                    Err(failure) => failure,
                };
                if !matches!(error, RemoteError::Unavailable(_)) || Instant::now() >= deadline {
                    return Err(error);
                }
                let delay_ms = match delays.next() {
                    Some(delay_ms) => delay_ms,
                    None if patience.is_none() && retry_after.is_none() => return Err(error),
                    None => {
                        if let Some(retries) = &self.retries {
                            (retries.report)(&error);
                        }
                        backoff.next_delay().as_millis() as u64
                    }
                };
                let delay = Duration::from_millis(delay_ms).max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
                sleep(delay + Duration::from_millis(self.unique() % delay_ms)).await;
            }
        })
    }

    fn record(&self, operation: &'static str, latency: Duration, error: Option<&RemoteError>) {
        let error = error.filter(|error| {
            matches!(error, RemoteError::Denied(_) | RemoteError::Unavailable(_) | RemoteError::Refused(_))
        });
        let errors = u64::from(error.is_some());
        metrics::counter!("rookery_remote_requests_total", "operation" => operation).increment(1);
        metrics::histogram!("rookery_remote_request_seconds", "operation" => operation).record(latency.as_secs_f64());
        metrics::counter!("rookery_remote_request_errors_total", "operation" => operation).increment(errors);
        let mut stats = self.shared.stats.lock();
        stats.requests += 1;
        stats.errors += errors;
    }
}

/// Awaits one step of a request, which transfers `bytes`.
async fn with_timeout<T>(
    path: &Path,
    bytes: u64,
    step: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Failure> {
    let limit = TIMEOUT + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND);
    let result = timeout(limit, step).await.map_err(|_| timed_out(limit))?;
    result.map_err(|error| Failure::from_store(path.as_ref(), &error))
}

/// Like [`with_timeout`], for the next item of a stream.
fn next<'a, T: Send + 'static>(
    path: &'a Path,
    bytes: u64,
    items: &'a mut BoxStream<'static, object_store::Result<T>>,
) -> BoxFuture<'a, Result<Option<T>, Failure>> {
    Box::pin(with_timeout(path, bytes, items.try_next()))
}

pub(crate) fn timed_out(limit: Duration) -> RemoteError {
    RemoteError::Unavailable(format!("no response within {} s", limit.as_secs()))
}
