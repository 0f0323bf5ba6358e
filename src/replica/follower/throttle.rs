//! Limits the rate at which replicas catch up (KIP-73). This broker's
//! `follower.replication.throttled.rate` applies to the replicas that a topic lists in
//! `follower.replication.throttled.replicas`.
//!
//! After each response, the partition pauses in proportion to the bytes copied. Replicas in the ISR
//! are never throttled, because that would delay producers. There is no leader-side throttle:
//! setting both rates, as `kafka-reassign-partitions --throttle` does, limits the traffic into each
//! broker.

pub use rookery_base::throttle::{Throttle, UNLIMITED};
