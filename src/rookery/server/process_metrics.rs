//! The metrics of the process, under the names that Prometheus's client libraries use. Those that
//! need `/proc` are absent without it.

use metrics::gauge;
use rookery_storage::open_files::soft_limit;
use rookery_storage::process::process_cpu_time;
use std::fs;

/// Sets the gauges, before a scrape.
pub fn measure() {
    gauge!("rookery_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
    };
    for (name, value) in [
        ("process_resident_memory_bytes", field("VmRSS:").map(|kibibytes| kibibytes << 10)),
        ("process_virtual_memory_bytes", field("VmSize:").map(|kibibytes| kibibytes << 10)),
        ("process_threads", field("Threads:")),
        ("process_open_fds", open_files()),
        ("process_max_fds", soft_limit()),
    ] {
        if let Some(value) = value {
            gauge!(name).set(value as f64);
        }
    }
}

/// The CPU time in the text format. The recorder's counters hold only integers.
pub fn render_cpu_time() -> String {
    let name = "process_cpu_seconds_total";
    let seconds = process_cpu_time().as_secs_f64();
    format!("# HELP {name} user and system CPU time\n# TYPE {name} counter\n{name} {seconds}\n")
}

/// Since Linux 6.2 the directory's size is the count, which saves listing every connection.
fn open_files() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    match fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}
