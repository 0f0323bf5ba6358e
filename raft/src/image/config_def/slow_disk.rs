//! The broker config of slow-disk detection, which Kafka does not have.
//!
//! `live` defines a config that can change while the cluster runs. `Does` describes what a config
//! does here.

use super::ConfigDef;
use super::ConfigType::Int;
use super::Effect::Does;
use super::broker::live;

pub const SLOW_DISK_THRESHOLD: &str = "slow.disk.threshold.ms";

#[rustfmt::skip]
pub(super) const CONFIGS: &[ConfigDef] = &[
    live(SLOW_DISK_THRESHOLD, Int(0, 60_000), "40", Does("Rookery extension: time per sync above which a broker that is also five times slower than its peers hands over leadership and leaves ISRs, in milliseconds; 0 disables this")),
];
