//! The broker configs of the balancer, which Kafka does not have.
//!
//! `live` defines a config that can change while the cluster runs. `Does` describes what a config
//! does here.

use super::ConfigType::{Int, Long, OneOf};
use super::Effect::Does;
use super::broker::live;
use super::{ConfigDef, LONG};

/// Every config of the balancer starts with this, including the topic config.
pub(crate) const BALANCER_PREFIX: &str = "balancer.";

const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// Sorted by name.
#[rustfmt::skip]
pub(super) const CONFIGS: &[ConfigDef] = &[
    live("balancer.bytes.per.hour", Long(0, LONG), "1099511627776", Does("Rookery extension: bytes that the balancer may copy per hour to even out load; healing is not limited")),
    live("balancer.bytes.per.second", Long(1024, LONG), "52428800", Does("Rookery extension: maximum rate at which a broker copies existing records for the balancer and for topics that grow by themselves, in bytes per second")),
    live("balancer.cooldown.ms", Long(0, YEAR_MS), "3600000", Does("Rookery extension: how long the balancer leaves a reassigned partition alone, except for repair, in milliseconds")),
    live("balancer.copies.per.broker", Int(1, 1000), "2", Does("Rookery extension: maximum number of replicas that the balancer copies to a broker at once")),
    live("balancer.disk.max.percent", Int(1, 100), "80", Does("Rookery extension: disk use above which the balancer moves replicas off a broker")),
    live("balancer.heal.delay.ms", Long(0, YEAR_MS), "900000", Does("Rookery extension: how long a broker is down before its replicas are rebuilt elsewhere, in milliseconds")),
    live("balancer.imbalance.duration.ms", Long(0, YEAR_MS), "300000", Does("Rookery extension: how long an imbalance lasts before the balancer acts, in milliseconds")),
    live("balancer.imbalance.min.bytes", Long(0, LONG), "1073741824", Does("Rookery extension: smallest difference in stored bytes that counts as an imbalance")),
    live("balancer.imbalance.min.bytes.per.second", Long(0, LONG), "1048576", Does("Rookery extension: smallest difference in traffic that counts as an imbalance")),
    live("balancer.imbalance.percent", Int(2, 250), "20", Does("Rookery extension: distance of a broker's load from the mean at which balancing starts; it stops at half of that")),
    live("balancer.interval.ms", Long(50, 3_600_000), "10000", Does("Rookery extension: interval at which the balancer measures load and plans, in milliseconds")),
    live("balancer.load.window.ms", Long(1, YEAR_MS), "300000", Does("Rookery extension: time over which the balancer averages traffic, in milliseconds")),
    live("balancer.mode", OneOf(&["off", "advise", "heal", "full"]), "heal", Does("Rookery extension: `advise` only plans; `heal` replaces failed brokers and fixes racks and full disks; `full` also evens out load")),
    live("balancer.settle.ms", Long(0, YEAR_MS), "300000", Does("Rookery extension: how long load balancing waits after a broker joins or returns, in milliseconds")),
    live("balancer.stuck.timeout.ms", Long(100, YEAR_MS), "300000", Does("Rookery extension: time without progress after which the balancer cancels a copy, in milliseconds")),
];
