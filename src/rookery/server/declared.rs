//! Applies `apply.files` and `KAFKA_CREATE_TOPICS` once a broker serves. [`Startup`] decides what
//! is left to do; this module decides when, and reports the outcome.
//!
//! Brokers take turns by id. For each unfenced broker with a lower id, a broker waits until the
//! metadata has been unchanged for one more [`TURN`]. So it applies its files only if those brokers
//! have failed or have different files. An overlap repeats idempotent requests.
//!
//! The broker is not ready until its first attempt has ended, so that a client which waits for
//! readiness finds its topics. A failure is only reported, as a *finding* (a problem shown in the
//! node's status): it must not take a broker out of service.

use super::context::NodeContext;
use super::endpoints;
use super::error::StartError;
use super::view::View;
use parking_lot::Mutex;
use rookery_admin::{LocalAdmin, NodeView};
use rookery_base::config::ServerConfig;
use rookery_base::findings::{Code, Finding};
use rookery_base::text::escape;
use rookery_broker::{Broker, Metadata};
use rookery_declare::{Error, Startup, TestNode};
use rookery_raft::record::FeatureLevel;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

const FILES: &str = "apply.files";
const TURN: Duration = Duration::from_secs(2);
/// The longest wait for a turn, and for brokers that are down.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// The longest time for which the files keep a broker from being ready.
const UNREADY_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The progress and errors of applying the files, for the node's readiness and findings.
#[derive(Default)]
pub struct ApplyStatus {
    unready_until: Mutex<Option<Instant>>,
    /// The files are read only once, so this lasts until the next start.
    invalid_files: Mutex<Option<String>>,
    failure: Mutex<Option<String>>,
}

impl ApplyStatus {
    pub fn not_ready(&self) -> Option<String> {
        let is_applying = self.unready_until.lock().is_some_and(|until| Instant::now() < until);
        is_applying.then(|| "applying the declared resources".to_owned())
    }

    pub fn finding(&self) -> Option<Finding> {
        let cause = self.invalid_files.lock().clone().or_else(|| self.failure.lock().clone())?;
        Some(Finding::new(Code::ApplyFailed, cause))
    }
}

/// The resources in `apply.files` and `KAFKA_CREATE_TOPICS`, as read at startup.
pub struct Declared {
    startup: Startup,
    invalid_files: Option<String>,
}

impl Declared {
    /// Reads the declarations. Invalid files stop only a new node. One that has data keeps serving
    /// it.
    pub fn read(config: &ServerConfig, is_new: bool, is_ephemeral: bool) -> Result<Self, StartError> {
        let mut declared = Self { startup: Startup::new(config.node_id), invalid_files: None };
        if !config.is_broker {
            return Ok(declared);
        }
        let paths = config.settings.text(FILES).split(',').map(str::trim).filter(|path| !path.is_empty());
        let test_node = is_ephemeral.then(|| TestNode {
            has_authorizer: !config.settings.text("authorizer.class.name").trim().is_empty(),
            has_bucket: config.remote().is_some(),
        });
        if let Err(error) = declared.startup.add_files(paths.map(Path::new), test_node) {
            let cause = format!("{FILES}: {}", escape(&error.summary()));
            if is_new {
                return Err(StartError::Refused(cause));
            }
            tracing::error!("{cause}");
            declared.invalid_files = Some(cause);
        }
        if let Some((list, separator)) = config.settings.topics_to_create() {
            declared.startup.add_topics(list, separator);
        }
        log_warnings(&mut declared.startup);
        Ok(declared)
    }

    /// Keeps the broker from auto-creating the declared topics. Call it before the broker serves
    /// requests.
    pub fn reserve_topics(&mut self, broker: &Broker) {
        broker.declare_topics(std::mem::take(&mut self.startup.topics));
    }

    /// Spawns the task that applies the declarations. Call it once the broker serves requests, and
    /// before it is ready. A permanent failure stops an ephemeral node.
    pub fn spawn(self, node: &NodeContext, view: &Arc<View>, is_ephemeral: bool) {
        let Self { mut startup, invalid_files } = self;
        *view.applying.invalid_files.lock() = invalid_files;
        if startup.is_empty() {
            return;
        }
        *view.applying.unready_until.lock() = Some(Instant::now() + UNREADY_MAX);
        let (config, services) = endpoints::admin_parts(node, view);
        let view = view.clone();
        let vital = node.tasks.vital.clone();
        let task = async move || {
            let mut admin = LocalAdmin::new(config, view.clone(), view.clone(), services);
            wait_until_able_to_apply(&view).await;
            loop {
                let records_passwords = view.image().features.is_finalized(FeatureLevel::METADATA_9);
                let mut pause = POLL;
                while let Err(error) = attempt(&view, &mut admin, &mut startup).await {
                    let cause = escape(&error.summary()).into_owned();
                    if !error.is_retriable() {
                        if is_ephemeral {
                            return vital.end(StartError::Refused(format!("{FILES}: {cause}")));
                        }
                        view.applying.unready_until.lock().take();
                    }
                    // While the broker is not ready yet, a retriable failure is expected.
                    let is_reportable = view.applying.not_ready().is_none();
                    if is_reportable && view.applying.failure.lock().replace(cause.clone()).as_ref() != Some(&cause) {
                        tracing::error!("cannot apply the declared resources, and will retry: {cause}");
                    }
                    sleep(pause).await;
                    pause = (pause * 2).min(RETRY_MAX);
                }
                view.applying.failure.lock().take();
                view.applying.unready_until.lock().take();
                if records_passwords {
                    return;
                }
                // Otherwise the next start could not tell whether a password has been edited.
                wait_for_level(&view, FeatureLevel::METADATA_9).await;
            }
        };
        // On its own thread, because comparing large files would delay the clients' requests.
        let stop = node.tasks.stop_token();
        let runtime = Handle::current();
        node.tasks.group.tracker.spawn_blocking(move || runtime.block_on(stop.run_until_cancelled(task())));
    }
}

fn log_warnings(startup: &mut Startup) {
    startup.warnings.drain(..).for_each(|warning| tracing::warn!("{}", escape(&warning)));
}

async fn wait_for_level(view: &View, level: FeatureLevel) {
    if view.metadata.images().wait_for(|image| image.features.is_finalized(level)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until this broker serves, and the cluster can record what is applied.
async fn wait_until_able_to_apply(view: &View) {
    if !view.image().features.is_finalized(FeatureLevel::METADATA_8) {
        tracing::warn!("{FILES} and KAFKA_CREATE_TOPICS take effect after `rookery cluster finalize-upgrade`");
        view.applying.unready_until.lock().take();
    }
    wait_for_level(view, FeatureLevel::METADATA_8).await;
    let mut images = view.metadata.images();
    let _ = images.wait_for(|image| image.cluster.broker(view.node).is_some_and(|me| !me.fenced)).await.map(drop);
}

/// Waits for this broker's turn, then applies what is left to do.
async fn attempt(view: &View, admin: &mut LocalAdmin, startup: &mut Startup) -> Result<(), Error> {
    let began = Instant::now();
    let mut changed = began;
    let mut seen = None;
    let mut needs_turn = true;
    loop {
        let image = view.image();
        if seen.replace(image.offset) != Some(image.offset) {
            changed = Instant::now();
            needs_turn = startup.has_new_entries(&*admin.current_image().await?);
        }
        let serving = Vec::from_iter(image.cluster.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id()));
        let wait: Duration = serving.iter().filter(|id| **id < view.node).map(|_| TURN).sum();
        // With fewer brokers, the replicas of new topics would be placed unevenly.
        let is_turn = serving.len() >= image.cluster.expected_brokers() && changed.elapsed() >= wait;
        if !needs_turn || is_turn || began.elapsed() >= WAIT_MAX + wait {
            break;
        }
        sleep(POLL).await;
    }
    let applied = admin.apply(startup).await;
    log_warnings(startup);
    applied
}
