//! The broker config of *saved tails*: the records that a broker copies to a file before it
//! truncates a log. Kafka does not have it.
//!
//! `live` defines a config that can change while the cluster runs. `Does` describes what a config
//! does here.

use super::ConfigDef;
use super::ConfigType::Long;
use super::Effect::Does;
use super::broker::live;

pub const SAVED_TAIL_RETENTION: &str = "log.saved.tail.retention.ms";

#[rustfmt::skip]
pub(super) const CONFIGS: &[ConfigDef] = &[
    live(SAVED_TAIL_RETENTION, Long(1000, 10 * 365 * 86_400_000), "604800000", Does("Rookery extension: how long a broker keeps the records that it saved before a truncation, in milliseconds; a change applies to later files")),
];
