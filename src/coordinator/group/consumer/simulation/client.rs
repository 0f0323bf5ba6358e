//! A simulated consumer, with at most one request in flight.

use super::ensure;
use crate::group::consumer::classic_members::Subscription;
use crate::group::consumer::fixture::{self, Fixture, GROUP, Request, partitions_in};
use crate::group::consumer::heartbeat::HeartbeatResult;
use crate::group::consumer::member::{LEAVE_EPOCH, Partitions, STATIC_LEAVE_EPOCH};
use crate::group::consumer::migration::parse_assignment;
use crate::group::consumer::request::Heartbeat;
use crate::group::modern::heartbeat_access;
use crate::group::{GroupRequest, GroupResponse, JoinGroupRequest, JoinGroupResponse, JoinProtocol, MemberId, bench};
use crate::{CoordinatorError, RequestId};
use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use rookery_testing::invariants::Violation;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Only this pattern matches `c`, which is deleted and recreated. The classic protocol has no topic
/// ids, so it cannot tell such topics apart.
const PATTERN: &str = "[bc]";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Consumer,
    /// Classic; revokes everything before it rejoins.
    Eager,
    /// Classic; revokes only what its assignment lacks, then rejoins (KIP-429).
    Cooperative,
}

#[derive(Debug)]
enum InFlight {
    /// `is_full`: the heartbeat has all fields. `reports`: it lists the owned partitions.
    Consumer {
        reply: oneshot::Receiver<Result<HeartbeatResult, CoordinatorError>>,
        is_full: bool,
        reports: bool,
    },
    Classic(RequestId),
}

#[derive(Debug)]
pub(super) struct Client {
    pub protocol: Protocol,
    pub id: MemberId,
    pub epoch: i32,
    /// The partitions that it uses, each with the epoch in which it got it.
    pub owned: BTreeMap<TopicIdPartition, i32>,
    pub assigned: Partitions,
    /// It sends heartbeats, but neither consumes nor revokes until it is fenced.
    pub is_hung: bool,
    /// Where it reads. Only the simulation in `control.rs` adds positions.
    pub positions: BTreeMap<TopicIdPartition, i64>,
    /// Like kafka-python, it sends subscription version 0, and keeps its positions when it rejoins.
    pub keeps_positions: bool,
    instance_id: Option<String>,
    topics: &'static [&'static str],
    uses_pattern: bool,
    in_flight: Option<InFlight>,
    /// Its next request is a JoinGroup, or a heartbeat with all fields.
    must_resend: bool,
    /// It must report what it owns. For a classic member, this lasts until its SyncGroup succeeds.
    must_acknowledge: bool,
    /// The JoinGroup response for which it has not sent SyncGroup yet.
    unsynced: Option<JoinGroupResponse>,
    is_leader: bool,
}

impl Client {
    pub fn new(slot: usize, protocol: Protocol, random: &mut StdRng) -> Self {
        let mut client = Self {
            protocol,
            id: if protocol == Protocol::Consumer { format!("m{}", random.random::<u32>()).into() } else { "".into() },
            epoch: 0,
            owned: BTreeMap::new(),
            assigned: Partitions::new(),
            is_hung: false,
            positions: BTreeMap::new(),
            keeps_positions: false,
            instance_id: (slot == 0).then(|| "static".to_owned()),
            topics: &[],
            uses_pattern: false,
            in_flight: None,
            must_resend: true,
            must_acknowledge: false,
            unsynced: None,
            is_leader: false,
        };
        client.resubscribe(random);
        client
    }

    pub fn owned(&self) -> Partitions {
        self.owned.keys().copied().collect()
    }

    pub fn subscribed(&self) -> Vec<&str> {
        [self.topics, if self.uses_pattern { &["b", "c"] } else { &[] }].concat()
    }

    pub fn resubscribe(&mut self, random: &mut StdRng) {
        self.topics = [&["a"][..], &["a", "b"], &["a", "b"], &["b"]][random.random_range(0..4)];
        self.uses_pattern = self.protocol == Protocol::Consumer && random.random_bool(0.3);
        self.must_resend = true;
    }

    pub fn hang(&mut self) {
        self.is_hung = self.protocol == Protocol::Consumer;
    }

    /// Imitates a classic leader, which rejoins when the metadata of the topics changes.
    pub fn rejoin_if_leader(&mut self) {
        self.must_resend |= self.is_leader;
    }

    pub fn leave(mut self, fixture: &mut Fixture) {
        if self.protocol == Protocol::Consumer {
            self.epoch = if self.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
            self.send_heartbeat(fixture);
        } else if self.instance_id.is_none() {
            fixture.bench.send(bench::leave(GROUP, &self.id, None));
        }
    }

    /// Takes one step. `loss` is the probability that it abandons the request in flight.
    pub fn act(&mut self, fixture: &mut Fixture, random: &mut StdRng, loss: f64) -> Result<(), Violation> {
        // Like librdkafka, it takes partitions even during a request, and reports only changes.
        if self.protocol == Protocol::Consumer && random.random_bool(0.4) {
            self.must_acknowledge |= self.take_assigned();
        }
        let has_surplus = self.owned.keys().any(|partition| !self.assigned.contains(partition));
        match self.in_flight.take() {
            Some(InFlight::Consumer { is_full, reports, .. }) if random.random_bool(loss) => {
                // The Java client sends all fields next; librdkafka repeats the request.
                self.must_resend |= is_full || random.random_bool(0.3);
                self.must_acknowledge |= reports;
            }
            Some(InFlight::Classic(_)) if random.random_bool(loss) => self.must_resend |= self.must_acknowledge,
            Some(InFlight::Consumer { mut reply, is_full, reports }) => match reply.try_recv() {
                Ok(result) => self.heartbeat_done(result.unwrap_or_else(|error| Err(error.into())))?,
                Err(_) => self.in_flight = Some(InFlight::Consumer { reply, is_full, reports }),
            },
            Some(InFlight::Classic(request)) => match fixture.bench.take(request) {
                Some(result) => self.classic_done(fixture, result),
                None => self.in_flight = Some(InFlight::Classic(request)),
            },
            None if has_surplus && !self.is_hung && random.random_bool(0.5) => {
                self.owned.retain(|partition, _| self.assigned.contains(partition));
                self.positions.retain(|partition, _| self.assigned.contains(partition));
                self.must_acknowledge = true;
                self.must_resend |= self.protocol != Protocol::Consumer;
            }
            None if self.protocol == Protocol::Consumer => self.send_heartbeat(fixture),
            // A classic member sends nothing until it has revoked the partitions that it lost.
            None if has_surplus => {}
            None => self.send_classic(fixture),
        }
        Ok(())
    }

    /// Returns whether it took a new partition.
    fn take_assigned(&mut self) -> bool {
        let before = self.owned.len();
        for partition in &self.assigned {
            self.owned.entry(*partition).or_insert(self.epoch);
        }
        self.owned.len() > before
    }

    fn lose_partitions(&mut self) {
        self.owned.clear();
        self.assigned.clear();
        self.positions.clear();
    }

    fn send_heartbeat(&mut self, fixture: &mut Fixture) {
        let is_full = std::mem::take(&mut self.must_resend);
        let owned = (std::mem::take(&mut self.must_acknowledge) || is_full).then(|| self.owned());
        let mut request = fixture::heartbeat(&self.id, self.epoch, owned.as_ref());
        if is_full {
            request = Request {
                member_epoch: self.epoch,
                topic_partitions: request.topic_partitions,
                subscribed_topic_regex: Some(if self.uses_pattern { PATTERN } else { "" }.into()),
                ..fixture::join(&self.id, self.topics)
            };
        }
        request.instance_id = self.instance_id.as_deref().map(Into::into);
        let heartbeat = Heartbeat::new(&request, 1, "client".into(), "/127.0.0.1".into()).unwrap();
        let reply = fixture
            .bench
            .start_call(heartbeat_access(), |shard, now, out| shard.consumer_heartbeat(now, heartbeat, out));
        self.in_flight = Some(InFlight::Consumer { reply, is_full, reports: owned.is_some() });
    }

    fn heartbeat_done(&mut self, result: HeartbeatResult) -> Result<(), Violation> {
        self.must_resend |= result.is_err();
        match result.map_err(|error| error.code) {
            Ok(response) => {
                self.epoch = response.member_epoch;
                if let Some(assignment) = &response.assignment {
                    self.assigned = partitions_in(assignment);
                }
            }
            Err(
                ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::UnreleasedInstanceId,
            ) => {}
            Err(code) => {
                ensure(self.is_hung, "not_fenced", || format!("{code:?} for {self:?}"))?;
                self.lose_partitions();
                self.epoch = 0;
                self.is_hung = false;
            }
        }
        Ok(())
    }

    fn send_classic(&mut self, fixture: &mut Fixture) {
        let request = if let Some(joined) = self.unsynced.take() {
            GroupRequest::Sync(bench::sync(GROUP, &joined, assign(fixture, &joined)))
        } else if std::mem::take(&mut self.must_resend) {
            if self.protocol == Protocol::Eager {
                let kept = self.keeps_positions.then(|| self.positions.clone());
                self.lose_partitions();
                self.positions = kept.unwrap_or_default();
            }
            self.must_acknowledge = true;
            let mut join = fixture.classic_join(&self.id, self.topics, &self.owned());
            if self.keeps_positions {
                join.protocols[0].metadata = bench::subscription(self.topics);
            }
            GroupRequest::Join(JoinGroupRequest {
                group_instance_id: self.instance_id.as_deref().map(Into::into),
                requires_known_member_id: true,
                supports_skipping_assignment: true,
                ..join
            })
        } else {
            bench::beat(GROUP, self.epoch, &self.id)
        };
        self.in_flight = Some(InFlight::Classic(fixture.bench.send(request)));
    }

    fn classic_done(&mut self, fixture: &Fixture, result: bench::GroupResult) {
        match result {
            Ok(GroupResponse::Join(joined)) => {
                self.id = joined.member_id.clone();
                if let Some(error) = joined.error {
                    return self.classic_done(fixture, Err(error));
                }
                self.epoch = joined.generation;
                self.is_leader = joined.leader == self.id;
                self.unsynced = Some(joined);
            }
            Ok(GroupResponse::Sync(synced)) => {
                self.must_acknowledge = false;
                self.assigned = parse_assignment(&fixture.bench.image, "range", &synced.assignment).unwrap();
                self.take_assigned();
                self.positions.retain(|partition, _| self.owned.contains_key(partition));
            }
            Ok(_) => {}
            Err(error) => {
                self.must_resend = true;
                match error {
                    CoordinatorError::UnknownMemberId | CoordinatorError::FencedInstanceId => {
                        self.lose_partitions();
                        self.id = "".into();
                    }
                    CoordinatorError::IllegalGeneration => self.lose_partitions(),
                    _ => {}
                }
            }
        }
    }
}

/// A classic leader's round-robin assignment. It omits what another member still owns.
fn assign(fixture: &Fixture, joined: &JoinGroupResponse) -> Vec<(MemberId, Bytes)> {
    let protocols =
        joined.members.iter().map(|member| JoinProtocol { name: "".into(), metadata: member.metadata.clone() });
    let members: Vec<_> =
        protocols.map(|protocol| Subscription::parse(&fixture.bench.image, &protocol).unwrap()).collect();
    let mut shares = vec![Partitions::new(); members.len()];
    for topic in ["a", "b"] {
        let subscribers = (0..members.len()).filter(|member| members[*member].metadata.topics.contains(topic));
        for (partition, member) in fixture.partitions(&[topic]).into_iter().zip(subscribers.cycle()) {
            if (0..members.len()).all(|other| other == member || !members[other].owned.contains(&partition)) {
                shares[member].insert(partition);
            }
        }
    }
    let ids = joined.members.iter().map(|member| member.member_id.clone());
    ids.zip(shares.iter().map(|share| fixture.classic_assignment(share, None))).collect()
}
