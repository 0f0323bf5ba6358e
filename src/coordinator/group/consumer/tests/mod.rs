//! Tests consumer groups (KIP-848) on one shard. This file has the client that the tests share.

mod administration;
mod assignors;
mod membership;
mod migration;
mod read_only;
mod refusals;

use super::fixture::{Fixture, GROUP, REBALANCE_TIMEOUT, Request, heartbeat, join, partitions_in};
use super::member::Partitions;
use crate::CoordinatorError;
use crate::group::{GroupRequest, GroupResponse, bench};
use rookery_protocol::error::ErrorCode;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A member that applies each assignment at once and reports it with its next heartbeat.
#[derive(Debug, Default)]
struct Consumer {
    id: String,
    epoch: i32,
    owned: Partitions,
    interval_ms: i32,
}

impl Consumer {
    fn join(f: &mut Fixture, request: &Request) -> Self {
        let mut consumer = Self { id: request.member_id.to_string(), ..Self::default() };
        consumer.send(f, request);
        consumer
    }

    fn send(&mut self, f: &mut Fixture, request: &Request) {
        let response = f.send(request).unwrap();
        self.epoch = response.member_epoch;
        self.interval_ms = response.heartbeat_interval_ms;
        if let Some(assignment) = &response.assignment {
            self.owned = partitions_in(assignment);
        }
    }

    /// Sends a heartbeat, and returns the number of its partitions.
    fn beat(&mut self, f: &mut Fixture) -> usize {
        self.send(f, &heartbeat(&self.id, self.epoch, Some(&self.owned)));
        self.owned.len()
    }
}

fn as_static(request: Request) -> Request {
    Request { instance_id: Some("instance".into()), ..request }
}

fn join_by_pattern(member: &str, pattern: &str) -> Request {
    Request { subscribed_topic_regex: Some(pattern.into()), ..join(member, &[]) }
}

impl Fixture {
    /// The error of a heartbeat that must change nothing.
    #[track_caller]
    fn refusal(&mut self, request: &Request) -> ErrorCode {
        let state = |f: &Self| (f.bench.log_end(), f.describe(), f.bench.budget.usage());
        let before = state(self);
        let code = self.send(request).unwrap_err().code;
        assert_eq!(state(self), before);
        code
    }

    fn state(&self) -> String {
        self.describe().unwrap().group_state.into()
    }

    fn member_count(&self) -> usize {
        self.describe().unwrap().members.len()
    }

    /// A stable group of `x` and `y`, with two partitions each.
    fn pair(&mut self) -> (Consumer, Consumer) {
        let mut x = Consumer::join(self, &join("x", &["a"]));
        let mut y = Consumer::join(self, &join("y", &["a"]));
        assert_eq!([x.beat(self), x.beat(self), y.beat(self)], [2, 2, 2]);
        (x, y)
    }
}
