//! The `balancer.*` configs: the cluster's dynamic value, else the active controller's setting.

use super::planner::Settings;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// `balancer.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    Off,
    Advise,
    Heal,
    Full,
}

impl Mode {
    pub(crate) const ALL: [Self; 4] = [Self::Off, Self::Advise, Self::Heal, Self::Full];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Advise => "advise",
            Self::Heal => "heal",
            Self::Full => "full",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Config {
    pub mode: Mode,
    pub interval: Duration,
    pub load_window: Duration,
    pub heal_delay: Duration,
    pub settle: Duration,
    pub cooldown: Duration,
    pub stuck_timeout: Duration,
    pub bytes_per_hour: u64,
    pub planner: Settings,
}

impl Config {
    pub fn read(configs: &BrokerConfigs, image: &MetadataImage) -> Self {
        let number = |name| u64::try_from(configs.number(image, name)).unwrap_or_default();
        let millis = |name| Duration::from_millis(number(name));
        let percent = |name| u8::try_from(number(name)).unwrap_or(u8::MAX);
        let mode = configs.text(image, "balancer.mode");
        Self {
            mode: Mode::ALL.into_iter().find(|known| known.as_str() == mode).unwrap_or(Mode::Off),
            interval: millis("balancer.interval.ms"),
            load_window: millis("balancer.load.window.ms"),
            heal_delay: millis("balancer.heal.delay.ms"),
            settle: millis("balancer.settle.ms"),
            cooldown: millis("balancer.cooldown.ms"),
            stuck_timeout: millis("balancer.stuck.timeout.ms"),
            bytes_per_hour: number("balancer.bytes.per.hour"),
            planner: Settings {
                disk_limit_percent: percent("balancer.disk.max.percent"),
                imbalance_percent: percent("balancer.imbalance.percent"),
                imbalance_delay: millis("balancer.imbalance.duration.ms"),
                traffic_floor: number("balancer.imbalance.min.bytes.per.second"),
                size_floor: number("balancer.imbalance.min.bytes"),
                bytes_per_second: number("balancer.bytes.per.second"),
                copies_per_broker: number("balancer.copies.per.broker") as usize,
            },
        }
    }

    /// The interval between polls while moves run, and the delay of a plan after a broker changes.
    pub fn short_interval(&self) -> Duration {
        self.interval.min(Duration::from_secs(1))
    }
}
