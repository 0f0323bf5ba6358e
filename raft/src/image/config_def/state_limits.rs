//! The broker configs that limit the memory of state that clients create. Kafka has none of them.
//!
//! `live` defines a config that can change while the cluster runs. `Does` describes what a config
//! does here.

use super::ConfigDef;
use super::ConfigType::{self, Long};
use super::Effect::Does;
use super::broker::live;

const BYTES: ConfigType = Long(1 << 16, 1 << 45);

/// Sorted by name.
#[rustfmt::skip]
pub(crate) const CONFIGS: &[ConfigDef] = &[
    live("group.state.max.bytes", BYTES, "425022805", Does("Rookery extension: memory for the groups, members and offsets that a broker coordinates, in bytes (by default a third of `memory.budget` beyond its first 64 MiB, and less in a small container)")),
    live("producer.state.max.bytes", BYTES, "425022805", Does("Rookery extension: memory for the idempotent producers of a broker's replicas, in bytes (by default a third of `memory.budget` beyond its first 64 MiB, and less in a small container)")),
    live("share.state.max.bytes", BYTES, "159383552", Does("Rookery extension: memory for the locked and waiting records of share groups on a broker, in bytes (by default an eighth of `memory.budget` beyond its first 64 MiB, and less in a small container)")),
    live("transaction.state.max.bytes", BYTES, "159383552", Does("Rookery extension: memory for the transactional ids that a broker coordinates, in bytes (by default an eighth of `memory.budget` beyond its first 64 MiB, and less in a small container)")),
];
