//! What a modern (consumer, share or streams) group uses of its shard, the state of its
//! `__consumer_offsets` partition, while it handles one event.

use super::records::encode;
use super::{GroupError, GroupTimer, GroupType, ModernGroup, ProtocolConfigs};
use crate::group::admission::{admit, join_refusal};
use crate::group::rebalances::{Cause, GroupEvent, RebalanceLog};
use crate::group::shard::GroupShard;
use crate::group::timer_key::TimerKey;
use crate::group::types::GroupId;
use crate::{CoordinatorRecord, Effects, Now, ShardOutput, Timers};
use rand::rngs::StdRng;
use rookery_base::state_budget::{Growth, StateBudget};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Message;
use rookery_raft::image::MetadataImage;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The heartbeat interval right after a group changed.
const SHORTEST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Lengthens the short heartbeat interval, so that a group sends at most 1,000 per second.
const HEARTBEAT_BACKOFF_PER_MEMBER: Duration = Duration::from_millis(4);
/// The most memory of one group, which includes its record keys. One event may write all of a
/// group's records, and must fit in a batch of 100 MiB.
const GROUP_BYTES_MAX: usize = 80 << 20;
/// A share group's delivery state may fill half of that, because one event may move all its records
/// to other keys.
pub(in crate::group) const DELIVERY_BYTES_MAX: usize = GROUP_BYTES_MAX / 2;

pub(in crate::group) struct GroupContext<'a> {
    pub now: Now,
    pub image: &'a Arc<MetadataImage>,
    pub random: &'a mut StdRng,
    pub out: &'a mut ShardOutput<GroupShard>,
    /// The largest value that a client may make the group write, in bytes.
    pub record_bytes_max: usize,
    /// Whether the members must get no partitions (`control/mod.rs`).
    pub is_held: bool,
    pub(super) group_id: GroupId,
    /// Dangles once the group is removed, even if another one takes its id.
    pub(super) alive: Weak<()>,
    /// The memory of the group itself, if this event creates it.
    pub(super) new_group_bytes: Option<usize>,
    /// The [`ModernGroup::event_bytes`] of the group before this event.
    pub(super) group_bytes: usize,
    pub(super) configs: &'a ProtocolConfigs,
    pub(super) budget: &'a StateBudget,
    pub(super) timers: &'a mut Timers<TimerKey>,
    pub(super) effects: &'a mut Effects<GroupShard>,
    pub(super) rebalances: &'a mut RebalanceLog,
}

/// The key of a record without a Kafka schema.
pub(in crate::group) fn fields_key(record_type: i16, group_id: &str, fields: &[u8]) -> Vec<u8> {
    [&record_type.to_be_bytes(), &(group_id.len() as u16).to_be_bytes(), group_id.as_bytes(), fields].concat()
}

impl<'a> GroupContext<'a> {
    /// Writes a record. All its strings must satisfy [`fits_in_key`](super::fits_in_key).
    pub fn put(&mut self, record_type: i16, key: &impl Message, value: &impl Message) {
        self.out.write_record(CoordinatorRecord { key: encode(record_type, key), value: Some(encode(0, value)) });
    }

    pub fn tombstone(&mut self, record_type: i16, key: &impl Message) {
        self.out.write_record(CoordinatorRecord { key: encode(record_type, key), value: None });
    }

    /// Writes a record without a Kafka schema, or its tombstone. See `ModernRecord::fields`.
    pub fn put_fields(&mut self, record_type: i16, key: &[u8], value: Option<&[u8]>) {
        let key = fields_key(record_type, &self.group_id, key);
        let value = value.map(|value| [&0i16.to_be_bytes(), value].concat().into());
        self.out.write_record(CoordinatorRecord { key: key.into(), value });
    }

    /// Adds a member's change to the group's history.
    pub fn record_event(&mut self, cause: Cause, member_id: &str, client_id: &str, client_host: &str) {
        self.rebalances
            .record_event(&self.group_id, GroupEvent::new(self.now, cause, member_id, client_id, client_host));
    }

    /// Counts a new group epoch, in the history and in the metrics.
    pub fn count_rebalance(&mut self, group_type: GroupType) {
        self.rebalances.count(self.now, &self.group_id, group_type.name());
    }

    /// Sets or moves a deadline.
    pub fn schedule(&mut self, timer: GroupTimer, after: Duration) {
        self.timers.schedule(TimerKey::Modern(self.group_id.clone(), timer), self.now.monotonic + after);
    }

    pub fn cancel(&mut self, timer: GroupTimer) {
        self.timers.cancel(&TimerKey::Modern(self.group_id.clone(), timer));
    }

    /// Checks that a request may add `bytes` of state, before it changes anything.
    pub fn admit(&self, bytes: usize) -> Result<(), GroupError> {
        self.admit_growth(Growth::Member, bytes, GROUP_BYTES_MAX)
    }

    /// Like [`admit`](Self::admit), for delivery state. It leaves space for members to join.
    pub fn admit_delivery_state(&self, bytes: usize) -> Result<(), GroupError> {
        self.admit_growth(Growth::Existing, bytes, DELIVERY_BYTES_MAX)
    }

    fn admit_growth(&self, growth: Growth, bytes: usize, group_bytes_max: usize) -> Result<(), GroupError> {
        if bytes > group_bytes_max.saturating_sub(self.group_bytes) {
            let message = format!("The group's state would exceed {} MiB.", group_bytes_max >> 20);
            return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let growth = if self.new_group_bytes.is_some() { Growth::New } else { growth };
        if admit(self.budget, &self.group_id, growth, bytes + self.new_group_bytes.unwrap_or(0)) {
            return Ok(());
        }
        let message = "The coordinator has reached group.state.max.bytes: delete unused groups or raise the limit.";
        Err(GroupError::new(join_refusal(growth).into(), message))
    }

    /// Runs `work` off the event loop, and `then` as a new event. Both are skipped once the group
    /// is gone. A group must bound the number of its unfinished calls.
    pub fn offload<G: ModernGroup, T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
        then: fn(&mut G, &mut GroupContext<'_>, T),
    ) {
        let group_id = self.group_id.clone();
        let alive = self.alive.clone();
        let work = move || (alive.strong_count() > 0).then(|| (work(), alive));
        self.effects.compute(work, move |shard: &mut GroupShard, now, result, out: &mut ShardOutput<GroupShard>| {
            let Some((result, alive)) = result else { return };
            shard.with_any_modern(now, &group_id, out, |group, cx| {
                if let Some(group) = group.downcast_mut().filter(|_| cx.alive.ptr_eq(&alive)) {
                    then(group, cx, result);
                }
            });
            shard.report_usage();
        });
    }

    pub fn broker_text(&self, name: &str) -> &'a str {
        self.configs.broker_text(self.image, name)
    }

    pub fn broker_number(&self, name: &str) -> i64 {
        self.configs.broker_number(self.image, name)
    }

    /// A config of this group, or the broker's default for it.
    pub fn group_text(&self, name: &str) -> &'a str {
        self.configs.group_text(self.image, &self.group_id, name)
    }

    pub fn group_number(&self, name: &str) -> i64 {
        self.configs.group_number(self.image, &self.group_id, name)
    }

    pub fn group_millis(&self, name: &str) -> Duration {
        Duration::from_millis(u64::try_from(self.group_number(name)).unwrap_or(0))
    }

    /// The heartbeat interval to return, in milliseconds.
    ///
    /// Members learn of changes only by heartbeat, and changes come in bursts. So the interval is a
    /// quarter of the time since the group last changed, up to `configured`. At the default 5 s,
    /// a change costs each member about 20 extra heartbeats, even if the group never settles.
    pub fn heartbeat_interval(&self, configured: Duration, changed_at: Option<Duration>, members: usize) -> i32 {
        let backoff = HEARTBEAT_BACKOFF_PER_MEMBER * members as u32;
        let quiet = changed_at.map_or(Duration::MAX, |at| self.now.monotonic.saturating_sub(at) + backoff);
        let interval = (quiet / 4).max(SHORTEST_HEARTBEAT_INTERVAL).min(configured);
        i32::try_from(interval.as_millis()).unwrap_or(i32::MAX)
    }
}
