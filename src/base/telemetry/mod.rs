//! The process's log output and its metrics.
//!
//! In: `tracing` events and `metrics` from every module. Out: lines on standard error, as text or
//! JSON, and the body of `GET /metrics`. Every module may use this one, and it makes no decisions
//! for them.

pub mod catalogue;
mod escaping;
mod histograms;
mod targets;

use escaping::{EscapedFields, EscapedLine};
use histograms::{Histograms, SplitRecorder};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::Mutex;
use std::sync::OnceLock;
use targets::PublicTarget;
use tracing_subscriber::{EnvFilter, fmt, reload};

/// Why logging or metrics could not be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log filter is invalid.
    #[error("log.level = `{filter}`: {reason}")]
    Filter {
        /// The configured filter.
        filter: String,
        /// Why it is invalid.
        reason: String,
    },
    /// Logging or metrics were initialized twice in one process.
    #[error("logging or metrics are already initialized: {0}")]
    AlreadyInitialized(String),
    /// Logging was never initialized.
    #[error("logging is not initialized in this process")]
    NoLog,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The log filter, which can be replaced while the process runs.
struct LogFilter {
    current: Mutex<String>,
    replace: Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>,
}

/// A process has one filter, because `tracing` has one global subscriber.
static LOG: OnceLock<LogFilter> = OnceLock::new();

/// Sends the process's log to standard error.
pub fn init_log(format: LogFormat, filter: &str) -> Result<(), TelemetryError> {
    // Reporting a failed write on stderr would panic, for example after the terminal has closed.
    let builder = fmt().with_env_filter(parsed(filter)?).with_writer(std::io::stderr).log_internal_errors(false);
    let (replace, result) = match format {
        LogFormat::Json => {
            let line = |format| EscapedLine(PublicTarget { format, prefix: r#""target":""# });
            let builder = builder.json().flatten_event(true).map_event_format(line).with_filter_reloading();
            (replacing(builder.reload_handle()), builder.try_init())
        }
        LogFormat::Text => {
            let color = std::io::IsTerminal::is_terminal(&std::io::stderr());
            let line = PublicTarget { format: fmt::format().with_ansi(color), prefix: "" };
            let builder = builder.with_ansi(color).fmt_fields(EscapedFields).event_format(line).with_filter_reloading();
            (replacing(builder.reload_handle()), builder.try_init())
        }
    };
    result.map_err(|e| TelemetryError::AlreadyInitialized(e.to_string()))?;
    LOG.get_or_init(|| LogFilter { current: Mutex::new(filter.to_owned()), replace });
    Ok(())
}

/// The current log filter; `None` if logging was never initialized.
pub fn log_level() -> Option<String> {
    LOG.get().map(|log| log.current.lock().clone())
}

/// Replaces the log filter of the running process.
pub fn set_log_level(filter: &str) -> Result<(), TelemetryError> {
    let replacement = parsed(filter)?;
    let log = LOG.get().ok_or(TelemetryError::NoLog)?;
    let mut current = log.current.lock();
    (log.replace)(replacement).map_err(|_| TelemetryError::NoLog)?;
    filter.clone_into(&mut current);
    drop(current);
    tracing::info!(level = filter, "the log level was changed");
    Ok(())
}

fn parsed(filter: &str) -> Result<EnvFilter, TelemetryError> {
    let wrong = |reason: String| TelemetryError::Filter { filter: filter.to_owned(), reason };
    // `tracing` would read a mistyped level as a target, and silence all other targets.
    let is_level = |word: &str| word.parse::<tracing::level_filters::LevelFilter>().is_ok();
    let is_known = |part: &&str| part.is_empty() || part.contains(['=', '[', ':']) || is_level(part);
    let parts: Vec<&str> = filter.split(',').map(str::trim).collect();
    if let Some(unknown) = parts.iter().find(|part| !is_known(part)) {
        return Err(wrong(format!("unknown log level `{unknown}`: use off, error, warn, info, debug or trace")));
    }
    let directives: Vec<String> = parts.into_iter().flat_map(targets::with_internal).collect();
    EnvFilter::try_new(directives.join(",")).map_err(|e| wrong(e.to_string()))
}

fn replacing<S: 'static>(
    handle: reload::Handle<EnvFilter, S>,
) -> Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync> {
    Box::new(move |filter| handle.reload(filter))
}

/// The handle of a metric with constant labels, looked up once, for code that runs per request:
/// `cached!(Counter, metrics::counter!(NAME)).increment(1)`.
///
/// A handle that is first used before the recorder is installed never records. The server installs
/// the recorder before it starts a node.
#[macro_export]
macro_rules! cached {
    ($kind:ident, $register:expr) => {{
        static HANDLE: std::sync::LazyLock<::metrics::$kind> = std::sync::LazyLock::new(|| $register);
        &*HANDLE
    }};
}
pub use cached;

/// Bucket bounds in seconds, from a cache hit to a wait that a user would abandon.
const TIMES: [f64; 15] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];
const COUNTS: [f64; 10] = [1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0];
/// Histograms with this suffix use [`TIMES`], and all others [`COUNTS`].
const TIMES_SUFFIX: &str = "_seconds";

static HISTOGRAMS: Histograms = Histograms::new();

fn exporter() -> PrometheusBuilder {
    let builder = PrometheusBuilder::new().set_buckets(&COUNTS);
    let builder = builder.and_then(|b| b.set_buckets_for_metric(Matcher::Suffix(TIMES_SUFFIX.to_owned()), &TIMES));
    builder.expect("there are buckets")
}

/// Collects the server's metrics for [`render_metrics`]. Needs no background task.
pub fn init_server_metrics() -> Result<PrometheusHandle, TelemetryError> {
    let recorder = SplitRecorder { exporter: exporter().build_recorder(), histograms: &HISTOGRAMS };
    let handle = recorder.exporter.handle();
    metrics::set_global_recorder(recorder).map_err(|e| TelemetryError::AlreadyInitialized(e.to_string()))?;
    catalogue::describe();
    metrics::gauge!("process_start_time_seconds").set(crate::clock::unix_time().as_secs_f64());
    Ok(handle)
}

/// The body of `GET /metrics`.
pub fn render_metrics(handle: &PrometheusHandle) -> String {
    let mut text = handle.render();
    HISTOGRAMS.render(&mut text);
    text
}
