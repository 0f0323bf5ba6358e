//! A run's history, indexed for the checkers: the sends and their outcomes, the reads, and the
//! faults.

use crate::exactly_once::{Ledger, Workload};
use crate::history::{Batch, FaultPhase, History, Offset, Op, Outcome, Phase, Time, Value};
use crate::schedule::NONE;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

/// An acknowledged value.
#[derive(Debug, Clone, Copy)]
pub struct Ack {
    /// When the client reported the acknowledgement.
    pub t: Time,
    /// When the application passed it to the client.
    pub sent: Time,
    /// The value.
    pub v: Value,
    /// The partition.
    pub p: i32,
    /// The offset, or -1 if the acknowledgement had none.
    pub o: Offset,
}

/// A whole partition as it was read after healing.
#[derive(Debug, Clone)]
pub struct Read<'a> {
    /// When the read ended.
    pub t: Time,
    /// The number of the pass over all partitions, from 0.
    pub pass: u32,
    /// The partition.
    pub p: i32,
    pub leader: i32,
    /// The offset and value of every record.
    pub rows: Vec<(Offset, Value)>,
    pub batches: &'a [Batch],
}

impl Read<'_> {
    /// The producer id and epoch that wrote an offset.
    pub fn producer_of(&self, offset: Offset) -> Option<(i64, i16)> {
        let next = self.batches.partition_point(|(base_offset, ..)| *base_offset <= offset);
        self.batches.get(next.checked_sub(1)?).map(|&(_, _, _, producer_id, epoch, _)| (producer_id, epoch))
    }
}

/// Records that a consumer received, in order.
#[derive(Debug, Clone)]
pub struct Poll<'a> {
    /// When the consumer received them.
    pub t: Time,
    /// The client process.
    pub by: &'a str,
    /// The partition.
    pub p: i32,
    pub rows: &'a [(Offset, Value)],
}

/// A group's offset commit, or a read of its committed offset.
#[derive(Debug, Clone)]
pub struct Register<'a> {
    /// When the operation began.
    pub since: Time,
    /// When it ended; [`NEVER`] if its outcome is unknown.
    pub until: Time,
    pub group: &'a str,
    /// The partition.
    pub p: i32,
    /// The committed offset.
    pub o: Offset,
}

/// A fault of the run.
#[derive(Debug, Clone, Default)]
pub struct Injected {
    /// Its number in the run.
    pub id: u32,
    pub name: String,
    /// The affected nodes and the fault's parameters.
    pub detail: String,
    /// When it began.
    pub inject: Time,
    /// The evidence that it took effect.
    pub effect: Option<String>,
    pub heal: Option<Time>,
    /// When the cluster reported that it was healthy again.
    pub normal: Option<Time>,
}

/// A condition that the run waited for.
#[derive(Debug, Clone)]
pub struct Awaited<'a> {
    /// When the wait ended.
    pub t: Time,
    /// The condition.
    pub what: &'a str,
    /// Whether the condition was met.
    pub reached: bool,
    /// The result of the last check.
    pub detail: &'a str,
}

/// The indexed history of one run.
#[derive(Debug, Default)]
pub struct Facts<'a> {
    /// The send time, partition and client process of every value.
    pub sent: HashMap<Value, (Time, i32, &'a str)>,
    /// The acknowledged values, in time order.
    pub acks: Vec<Ack>,
    /// Values that were certainly never sent.
    pub failed: HashSet<Value>,
    /// Values whose send ended with an unknown outcome, and when.
    pub unknown: HashMap<Value, Time>,
    /// The records that consumers without a group received.
    pub polls: Vec<Poll<'a>>,
    /// The records that group members received, with the group.
    pub delivered: Vec<(&'a str, Poll<'a>)>,
    /// The offset commits that were acknowledged, or whose outcome is unknown.
    pub commits: Vec<Register<'a>>,
    /// Reads of committed offsets.
    pub committed: Vec<Register<'a>>,
    /// Topic creation requests.
    pub created: Vec<(Time, &'a str, Outcome)>,
    /// The topics that existed at the end of the run.
    pub topics: Option<(Time, HashSet<&'a str>)>,
    /// Partitions as read after healing.
    pub reads: Vec<Read<'a>>,
    /// Where the records that faults wrote to their own topics were found.
    pub accounts: Vec<(Time, &'a crate::faults::Account)>,
    /// The conditions that the run waited for.
    pub awaited: Vec<Awaited<'a>>,
    /// Errors that clients reported: time, client and text.
    pub troubles: Vec<(Time, &'a str, &'a str)>,
    /// The faults in the order of their injection.
    pub faults: Vec<Injected>,
    /// Faults that cannot be injected on this machine, each with the reason.
    pub not_here: Vec<(&'a str, &'a str)>,
    /// When each part of the run began.
    pub phases: Vec<(Time, Phase)>,
    /// Whether the run was meant to have no faults.
    pub is_control: bool,
    pub clients: &'a [String],
    pub workloads: &'a [Workload],
    /// The events of the transactional and compacted workloads.
    pub ledger: Ledger<'a>,
    pub queue: crate::queue::Ledger<'a>,
    pub administration: crate::administration::Ledger<'a>,
    pub mirror: crate::mirror::Ledger<'a>,
    pub schema: crate::schema::Ledger<'a>,
}

/// The end time of an operation whose outcome is unknown.
pub const NEVER: Time = Time::MAX;

impl<'a> Facts<'a> {
    pub fn of(history: &'a History) -> Facts<'a> {
        let header = &history.header;
        let mut facts = Facts {
            is_control: header.faults == [NONE],
            clients: &header.clients,
            workloads: &header.workloads,
            ..Facts::default()
        };
        let mut faults: BTreeMap<u32, Injected> = BTreeMap::new();
        let mut acks = Vec::new();
        for (by, line) in history.lines() {
            let t = line.t;
            match &line.op {
                Op::Send { p, v } => {
                    facts.sent.insert(*v, (t, *p, by));
                }
                Op::Ack { v, p, o } => acks.push((t, *v, *p, *o)),
                Op::Fail { v, .. } => {
                    facts.failed.insert(*v);
                }
                Op::Unknown { v, .. } => {
                    facts.unknown.insert(*v, t);
                }
                Op::Poll { p, rows } => facts.polls.push(Poll { t, by, p: *p, rows }),
                Op::Deliver { group, p, rows } => facts.delivered.push((group, Poll { t, by, p: *p, rows })),
                Op::Commit { group, since, offsets, outcome } => {
                    let until = if *outcome == Outcome::Ok { t } else { NEVER };
                    let register = |&(p, o)| Register { since: *since, until, group, p, o };
                    facts.commits.extend(offsets.iter().map(register));
                }
                Op::Committed { group, since, p, o } => {
                    facts.committed.push(Register { since: *since, until: t, group, p: *p, o: *o });
                }
                Op::CreateTopic { name, outcome, .. } => facts.created.push((t, name, *outcome)),
                Op::Topics { names } => facts.topics = Some((t, names.iter().map(String::as_str).collect())),
                Op::Read { pass, p, leader, rows, batches, .. } => {
                    facts.reads.push(Read { t, pass: *pass, p: *p, leader: *leader, rows: rows.clone(), batches });
                }
                Op::Trouble { error } | Op::Notice { error } => facts.troubles.push((t, by, error)),
                Op::ExactlyOnce(event) => facts.ledger.add(t, by, event),
                Op::Queue(event) => facts.queue.add(t, by, event),
                Op::Administration(event) => facts.administration.add(t, event),
                Op::Mirror(event) => facts.mirror.add(t, event),
                Op::Schema(event) => facts.schema.add(t, event),
                Op::Account(account) => facts.accounts.push((t, account)),
                Op::Phase { name } => facts.phases.push((t, *name)),
                Op::Awaited { what, reached, detail, .. } => {
                    facts.awaited.push(Awaited { t, what, reached: *reached, detail });
                }
                Op::Fault { name, phase: FaultPhase::NotHere, detail, .. } => facts.not_here.push((name, detail)),
                Op::Fault { id, name, phase, detail } => {
                    let fault = faults.entry(*id).or_default();
                    match phase {
                        FaultPhase::Inject => {
                            (fault.id, fault.name, fault.detail, fault.inject) = (*id, name.clone(), detail.clone(), t);
                        }
                        FaultPhase::Effect => fault.effect = Some(detail.clone()),
                        FaultPhase::Heal => fault.heal = Some(t),
                        FaultPhase::Normal => fault.normal = Some(t),
                        FaultPhase::NotHere => {}
                    }
                }
            }
        }
        facts.faults = faults.into_values().collect();
        facts.queue.link_redrives();
        // An ack for a value that was never sent uses its own time as the send time. A checker
        // reports it.
        let sent = |v: Value, t: Time| facts.sent.get(&v).map_or(t, |(sent_at, ..)| *sent_at);
        facts.acks = acks.into_iter().map(|(t, v, p, o)| Ack { t, sent: sent(v, t), v, p, o }).collect();
        facts.acks.sort_by_key(|a| a.t);
        facts
    }

    /// Every observation of a value at an offset, as (time, observer, partition, offset, value).
    pub fn observations(&self) -> impl Iterator<Item = (Time, String, i32, Offset, Value)> + '_ {
        let acks = self.acks.iter().filter(|a| a.o >= 0).map(|a| (a.t, "an ack".to_owned(), a.p, a.o, a.v));
        let row = |t: Time, who: String, p: i32| move |&(o, v): &(Offset, Value)| (t, who.clone(), p, o, v);
        let polls = self.polls.iter().chain(self.delivered.iter().map(|(_, poll)| poll));
        let polls = polls.flat_map(move |poll| poll.rows.iter().map(row(poll.t, poll.by.to_owned(), poll.p)));
        let reads = self.reads.iter();
        let reads = reads
            .flat_map(move |r| r.rows.iter().map(row(r.t, format!("read {} of leader {}", r.pass, r.leader), r.p)));
        acks.chain(polls).chain(reads)
    }

    /// Offsets that are known to hold a record, by partition.
    pub fn occupied_offsets(&self) -> HashMap<i32, HashSet<Offset>> {
        let mut held: HashMap<i32, HashSet<Offset>> = HashMap::new();
        for (_, _, p, o, _) in self.observations() {
            held.entry(p).or_default().insert(o);
        }
        held
    }

    /// The period from the first fault until all faults are healed.
    pub fn fault_period(&self) -> Range<Time> {
        self.phase(Phase::Faults).unwrap_or(0)..self.phase(Phase::Settle).unwrap_or(NEVER)
    }

    /// When a part of the run began.
    pub fn phase(&self, sought: Phase) -> Option<Time> {
        self.phases.iter().find(|(_, p)| *p == sought).map(|(t, _)| *t)
    }
}
