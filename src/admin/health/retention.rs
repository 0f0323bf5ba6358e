//! Reports brokers whose retention defaults differ.

use super::{HealthCheck, HealthStatus, list};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::retention_defaults::{self, OF_OFFSETS, OF_RECORDS};
use rookery_raft::shell;

/// Reports `at risk` if the defaults differ, because removing a broker can shorten the retention.
pub fn check(image: &MetadataImage) -> Option<HealthCheck> {
    let names = OF_RECORDS.into_iter().chain([OF_OFFSETS]);
    let (found, repairs): (Vec<_>, Vec<_>) = names.filter_map(|name| difference(image, name)).unzip();
    (!found.is_empty())
        .then(|| HealthCheck::new("retention", HealthStatus::AtRisk, found.join("; ")).with_repair(repairs.join("; ")))
}

/// How the brokers' values of the config `name` differ, and the repair.
fn difference(image: &MetadataImage, name: &str) -> Option<(String, String)> {
    let limits = || retention_defaults::limits(image, name);
    let (longest_broker, longest) = limits().max_by_key(|(_, limit)| *limit)?;
    let shorter: Vec<_> = limits().filter(|(_, limit)| *limit < longest).map(|(id, _)| id).collect();
    // An unlimited retention is shown as Kafka's -1.
    let value = i64::try_from(longest).unwrap_or(-1);
    let found = format!(
        "brokers differ in {name}, so the longest applies: {value} of broker {longest_broker} (shorter on: {})",
        list(&shorter)
    );
    let set = shell::command("rookery config set broker all {}={}", &[&name, &value]);
    let repair = match name {
        OF_OFFSETS => format!("give all brokers the same {name}"),
        _ => format!("give all brokers the same {name}, or run `{set}`"),
    };
    (!shorter.is_empty()).then_some((found, repair))
}
