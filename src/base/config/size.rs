//! Sizes with a unit.

pub use rookery_raft::image::config_def::units::bytes;
