//! [`FaultyBucket`]: an in-memory bucket with seeded faults, shared by simulated nodes.

use crate::bucket::{Attempt, Backend, Store};
use crate::failure::Failure;
use crate::{Bucket, RemoteError};
use futures_util::TryStreamExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::time::Duration;

/// Clones share objects and faults. Faults apply to each attempt, below [`Bucket`]'s retries.
#[derive(Clone, Debug)]
pub struct FaultyBucket {
    store: Arc<InMemory>,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Debug)]
struct Faults {
    random: StdRng,
    latency: Duration,
    loss: f64,
    is_down: bool,
    freezes_after: Option<u32>,
    is_frozen: bool,
}

impl Faults {
    /// Counts a request or a response, and returns whether it hangs.
    fn hangs(&mut self) -> bool {
        self.is_frozen |= self.freezes_after == Some(0);
        self.freezes_after = self.freezes_after.and_then(|messages| messages.checked_sub(1));
        self.is_frozen
    }
}

impl FaultyBucket {
    /// An empty bucket without faults.
    pub fn new(seed: u64) -> Self {
        let faults = Faults {
            random: StdRng::seed_from_u64(seed),
            latency: Duration::ZERO,
            loss: 0.0,
            is_down: false,
            freezes_after: None,
            is_frozen: false,
        };
        Self { store: Arc::default(), faults: Arc::new(Mutex::new(faults)) }
    }

    /// A handle for one node, with its own counters.
    pub fn bucket(&self) -> Bucket {
        Bucket::new("memory://", Backend::Faulty(self.clone()), self.faults.lock().random.random())
    }

    /// The same objects with separate faults: for checking invariants, or for isolating one node.
    pub fn view(&self, seed: u64) -> Self {
        Self { store: Arc::clone(&self.store), ..Self::new(seed) }
    }

    /// Delays each request and each response by up to half of `max`.
    pub fn set_latency(&self, max: Duration) {
        self.faults.lock().latency = max;
    }

    pub fn set_down(&self, is_down: bool) {
        self.faults.lock().is_down = is_down;
    }

    /// The probability that a request is applied but its response is lost.
    pub fn set_loss(&self, probability: f64) {
        self.faults.lock().loss = probability;
    }

    /// Lets this many requests and responses pass. Later ones hang without a timeout, so that a
    /// simulation can kill the node at exactly that step. `None` cancels the countdown.
    pub fn freeze_after(&self, messages: Option<u32>) {
        self.faults.lock().freezes_after = messages;
    }

    /// Whether a request or a response hangs. New ones pass again after this call.
    pub fn take_frozen(&self) -> bool {
        std::mem::take(&mut self.faults.lock().is_frozen)
    }

    /// All keys, sorted.
    pub async fn keys(&self) -> Vec<String> {
        let objects: Vec<ObjectMeta> = self.store.list(None).try_collect().await.expect("memory does not fail");
        objects.iter().map(|object| object.location.to_string()).collect()
    }

    /// Flips a bit at `position` modulo the object's length. A second call repairs the object.
    pub async fn damage(&self, key: &str, position: usize) {
        let path = Path::from(key);
        let object = self.store.get(&path).await.expect("the object exists");
        let mut content = object.bytes().await.expect("memory does not fail").to_vec();
        let position = position % content.len();
        content[position] ^= 1;
        self.store.put(&path, content.into()).await.expect("memory does not fail");
    }

    pub async fn remove(&self, key: &str) {
        self.store.delete(&Path::from(key)).await.expect("memory does not fail");
    }

    pub(crate) async fn run<T>(&self, attempt: impl FnOnce(Store) -> Attempt<T>) -> Result<T, Failure> {
        self.transmit().await?;
        let result = attempt(Store { objects: self.store.clone(), pages: None }).await;
        self.transmit().await?;
        let faults = &mut *self.faults.lock();
        if faults.random.random_bool(faults.loss) {
            return Err(RemoteError::Unavailable("simulated loss of the response".to_owned()).into());
        }
        result
    }

    async fn transmit(&self) -> Result<(), RemoteError> {
        let delay = {
            let faults = &mut *self.faults.lock();
            faults.latency.mul_f64(faults.random.random_range(0.0..0.5))
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let hangs = self.faults.lock().hangs();
        if hangs {
            std::future::pending::<()>().await;
        }
        if self.faults.lock().is_down { Err(RemoteError::Unavailable("simulated outage".to_owned())) } else { Ok(()) }
    }
}
