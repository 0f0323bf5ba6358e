//! Runs many SWIM state machines in virtual time, over a network with delays, loss and partitions.
//! The same seed gives the same run.
//!
//! An *accusation* is an event that reports a node as suspect or down. A node is *lonely* when it
//! hears from no other.

use super::codec::tests::identity;
use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::{ClusterId, IncarnationId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uuid::Uuid;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(7));

struct World {
    start: Instant,
    now: Instant,
    rng: SmallRng,
    nodes: BTreeMap<i32, Node>,
    // Each node's next timer, earliest first.
    deadlines: BTreeSet<(Instant, i32)>,
    // Datagrams, ordered by arrival time and then by send order.
    in_flight: BTreeMap<(Instant, u64), (SocketAddr, bytes::Bytes)>,
    sent: u64,
    loss: f64,
    // Datagrams between these and the rest are lost.
    cut_off: BTreeSet<i32>,
    events: Vec<(i32, GossipEvent)>,
}

struct Node {
    swim: Swim,
    // This node's entry in `World::deadlines`.
    deadline: Option<Instant>,
    // A paused process: datagrams wait in its socket, its timers do not fire.
    paused: bool,
    inbox: Vec<bytes::Bytes>,
    bytes_sent: u64,
    datagrams_sent: u64,
}

impl World {
    fn new(seed: u64, size: i32) -> Self {
        let start = Instant::now();
        let rng = SmallRng::seed_from_u64(seed);
        let mut world = World {
            start,
            now: start,
            rng,
            nodes: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            loss: 0.0,
            cut_off: BTreeSet::new(),
            events: Vec::new(),
        };
        (1..=size).for_each(|node| world.boot(identity(node, 1)));
        world
    }

    // A cluster whose nodes all see each other as alive.
    fn settled(seed: u64, size: i32) -> Self {
        let mut world = World::new(seed, size);
        let took = world.run_until(Duration::from_secs(30), World::everybody_is_alive);
        assert!(took.is_some(), "the cluster does not come together");
        // Let the suspicions from startup expire.
        world.run(Duration::from_secs(3));
        world.events.clear();
        world
    }

    // A cluster in which every node already knows every other.
    fn fully_introduced(seed: u64, size: i32) -> Self {
        let mut world = World::new(seed, size);
        world.in_flight.clear();
        for node in 1..=size {
            let others = (1..=size).filter(|other| *other != node).map(|other| identity(other, 1));
            world.on(node, |swim, now| swim.introduce(others, now));
        }
        world.run(Duration::from_secs(2));
        world
    }

    fn boot(&mut self, identity: GossipIdentity) {
        let config = SwimConfig { identity, cluster_id: CLUSTER, profile: GossipProfile::LAN, seed: self.rng.random() };
        let mut swim = Swim::new(config, self.now);
        let seeds = (1..=3).map(|node| (NodeId(node), super::codec::tests::identity(node, 0).address)).collect();
        swim.set_seeds(seeds, self.now);
        let node = identity.node_id.0;
        let (inbox, deadline) = (Vec::new(), None);
        let started = Node { swim, deadline, paused: false, inbox, bytes_sent: 0, datagrams_sent: 0 };
        self.forget_deadline(node);
        self.nodes.insert(node, started);
        self.collect(node);
    }

    fn forget_deadline(&mut self, node: i32) {
        if let Some(at) = self.nodes.get_mut(&node).and_then(|node| node.deadline.take()) {
            self.deadlines.remove(&(at, node));
        }
    }

    fn kill(&mut self, node: i32) {
        self.forget_deadline(node);
        self.nodes.remove(&node).expect("a running node");
    }

    fn pause(&mut self, node: i32) {
        self.forget_deadline(node);
        self.nodes.get_mut(&node).expect("a running node").paused = true;
    }

    // The socket is read before the timers, as the driver does.
    fn resume(&mut self, node: i32) {
        let running = self.nodes.get_mut(&node).expect("a running node");
        running.paused = false;
        for datagram in std::mem::take(&mut running.inbox) {
            let _ = running.swim.handle_datagram(&datagram, self.now);
        }
        running.swim.handle_timers(self.now);
        self.collect(node);
    }

    // Calls a node's state machine, and collects its output.
    fn on(&mut self, node: i32, act: impl FnOnce(&mut Swim, Instant)) {
        act(&mut self.nodes.get_mut(&node).expect("a running node").swim, self.now);
        self.collect(node);
    }

    // Collects a node's outgoing datagrams and events.
    fn collect(&mut self, node: i32) {
        self.forget_deadline(node);
        let running = self.nodes.get_mut(&node).expect("a running node");
        running.deadline = running.swim.next_deadline();
        self.deadlines.extend(running.deadline.map(|at| (at, node)));
        while let Some((to, datagram)) = running.swim.pop_datagram() {
            assert!(datagram.len() <= PACKET_MAX);
            running.bytes_sent += datagram.len() as u64;
            running.datagrams_sent += 1;
            let target = node_at(to);
            let is_partitioned = self.cut_off.contains(&node) != self.cut_off.contains(&target);
            let lost = self.rng.random_bool(self.loss);
            let delay = Duration::from_micros(self.rng.random_range(100..2000));
            if !is_partitioned && !lost {
                self.sent += 1;
                self.in_flight.insert((self.now + delay, self.sent), (to, datagram));
            }
        }
        while let Some(event) = running.swim.pop_event() {
            self.events.push((node, event));
        }
    }

    // Runs the next timer or delivery, if it is due by `end`.
    fn step(&mut self, end: Instant) -> bool {
        let timer = self.deadlines.first().copied();
        let arrival = self.in_flight.first_key_value().map(|((at, _), _)| *at);
        let next = [timer.map(|(at, _)| at), arrival].into_iter().flatten().min();
        let Some(next) = next.filter(|next| *next <= end) else {
            self.now = end;
            return false;
        };
        self.now = self.now.max(next);
        if arrival == Some(next) {
            let (_, (to, datagram)) = self.in_flight.pop_first().expect("it was the first");
            let id = node_at(to);
            match self.nodes.get_mut(&id) {
                Some(node) if node.paused => node.inbox.push(datagram),
                Some(_) => self.on(id, |swim, now| {
                    let _ = swim.handle_datagram(&datagram, now);
                }),
                None => {}
            }
        } else if let Some((_, id)) = timer {
            self.on(id, |swim, now| swim.handle_timers(now));
        }
        true
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.step(end) {}
    }

    // The time until the condition holds, checked every 5 ms; `None` if that is longer than
    // `limit`.
    fn run_until(&mut self, limit: Duration, holds: impl Fn(&World) -> bool) -> Option<Duration> {
        let begin = self.now;
        while !holds(self) {
            if self.now - begin > limit {
                return None;
            }
            self.run(Duration::from_millis(5));
        }
        Some(self.now - begin)
    }

    fn everybody_is_alive(&self) -> bool {
        self.all_see(|liveness| liveness == Some(Liveness::Alive))
    }

    // Whether `check` holds for every running node's view of every other running node.
    fn all_see(&self, check: impl Fn(Option<Liveness>) -> bool) -> bool {
        self.nodes.iter().all(|(me, node)| {
            self.nodes
                .keys()
                .filter(|other| *other != me)
                .all(|other| check(node.swim.view().members.get(&NodeId(*other)).map(|member| member.liveness)))
        })
    }

    fn others_see(&self, about: i32, sought: Liveness) -> bool {
        self.nodes.iter().filter(|(me, _)| **me != about).all(|(_, node)| {
            node.swim.view().members.get(&NodeId(about)).is_some_and(|member| member.liveness == sought)
        })
    }

    fn accusations(&self, sought: Liveness) -> usize {
        self.events.iter().filter(|(_, event)| event.liveness == sought).count()
    }
}

// An address encodes its node id.
fn node_at(address: SocketAddr) -> i32 {
    i32::from(u16::from_be_bytes(match address {
        SocketAddr::V4(address) => [address.ip().octets()[2], address.ip().octets()[3]],
        SocketAddr::V6(_) => unreachable!("the simulation speaks IPv4"),
    }))
}

const LIMIT: Duration = Duration::from_secs(20);

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| {
        let mut world = World::settled(seed, 8);
        world.loss = 0.2;
        world.run(Duration::from_secs(10));
        world.kill(2);
        world.run(Duration::from_secs(10));
        let events: Vec<_> =
            world.events.iter().map(|(on, e)| (*on, e.node_id, e.liveness, e.at - world.start)).collect();
        (world.sent, events)
    };
    assert_eq!(run(3), run(3));
    assert_ne!(run(3), run(4));
}

// Each of the two other nodes probes in reshuffled rounds. The bound is at most three periods from
// the end of one probe of the dead node to the start of the next, plus the probe itself, the
// suspicion time, and one period to spread the update and hear a witness.
#[test]
fn a_dead_node_among_three_is_down_everywhere_within_its_bound() {
    let GossipProfile { probe_period, suspicion, .. } = GossipProfile::LAN;
    let bound = probe_period * 5 + suspicion;
    let mut times: Vec<Duration> = (0..50)
        .map(|seed| {
            let mut world = World::settled(seed, 3);
            world.run(Duration::from_millis(seed * 7));
            world.kill(3);
            world.run_until(LIMIT, |world| world.others_see(3, Liveness::Down)).expect("detected")
        })
        .collect();
    times.sort();
    eprintln!(
        "3 nodes, death to Down everywhere: median {:?}, worst of 50 {:?}, bound {bound:?}",
        times[25], times[49]
    );
    assert!(times[49] <= bound, "{:?}", times[49]);
}

#[test]
fn an_acknowledged_probe_needs_no_second_timer() {
    let mut world = World::settled(1, 3);
    world.run(Duration::from_secs(5));
    let end = world.now + Duration::from_secs(10);
    let wake_ups = std::iter::repeat_with(|| world.step(end)).take_while(|stepped| *stepped).count();
    // Each probe takes a timer, a ping and an ack. Three nodes send 150 probes.
    assert!((3 * 150..4 * 150).contains(&wake_ups), "{wake_ups}");
}

#[test]
fn a_healthy_cluster_suspects_no_node() {
    for seed in 0..3 {
        let mut world = World::settled(seed, 12);
        world.run(Duration::from_secs(120));
        assert_eq!(world.events, []);
    }
}

#[test]
fn with_a_tenth_of_the_datagrams_lost_no_false_accusation_survives() {
    let (mut suspected, mut declared_down) = (0, 0);
    for seed in 0..5 {
        let mut world = World::settled(seed, 10);
        world.loss = 0.1;
        world.run(Duration::from_secs(60));
        suspected += world.accusations(Liveness::Suspect);
        declared_down += world.accusations(Liveness::Down);
        // Even at that loss rate, every accusation is withdrawn.
        let healed = world.run_until(LIMIT, World::everybody_is_alive);
        assert!(healed.is_some(), "seed {seed}");
        // The cluster still detects a real failure.
        world.kill(4);
        let took = world.run_until(LIMIT, |world| world.others_see(4, Liveness::Down));
        assert!(took.is_some_and(|took| took < Duration::from_secs(5)), "seed {seed}: {took:?}");
    }
    eprintln!(
        "10 nodes, 10 % loss, 5 × 60 s: {suspected} suspicions published, {declared_down} false convictions published"
    );
    // Five minutes of ten nodes with ten observers each.
    assert!(declared_down <= suspected / 10, "{declared_down} of {suspected}");
}

#[test]
fn an_isolated_node_is_declared_down_accuses_no_other_and_rejoins() {
    let mut world = World::settled(5, 5);
    world.cut_off.insert(5);
    let took = world.run_until(LIMIT, |world| world.others_see(5, Liveness::Down));
    assert!(took.is_some());
    world.run(Duration::from_secs(3));
    assert!(world.nodes[&5].swim.view().lonely);
    let accused_by_it: Vec<_> =
        world.events.iter().filter(|(on, event)| *on == 5 && event.liveness == Liveness::Down).collect();
    assert!(accused_by_it.is_empty(), "{accused_by_it:?}");

    world.cut_off.clear();
    let is_healed = |world: &World| world.everybody_is_alive() && !world.nodes[&5].swim.view().lonely;
    assert!(world.run_until(LIMIT, is_healed).is_some(), "the cluster heals");
}

#[test]
fn two_halves_find_each_other_again() {
    let mut world = World::settled(6, 6);
    world.cut_off = BTreeSet::from([1, 2, 3]);
    let detected_after = world.run_until(LIMIT, |world| {
        let sees_down =
            |me: i32, other: i32| world.nodes[&me].swim.view().members[&NodeId(other)].liveness == Liveness::Down;
        (1..=3).all(|a| (4..=6).all(|b| sees_down(a, b) && sees_down(b, a)))
    });
    assert!(detected_after.is_some());
    world.cut_off.clear();
    assert!(world.run_until(LIMIT, World::everybody_is_alive).is_some());
}

// The node is paused right after it has sent a datagram, often a ping. The ack waits in its socket,
// or is lost because the socket is full.
#[test]
fn a_paused_process_accuses_no_node_when_it_resumes() {
    for (seed, millis) in (0..30).zip([300, 1000, 5000].into_iter().cycle()) {
        let mut world = World::settled(seed, 5);
        let sent = world.nodes[&5].datagrams_sent;
        while world.nodes[&5].datagrams_sent == sent {
            world.step(world.now + LIMIT);
        }
        world.pause(5);
        world.run(Duration::from_millis(millis));
        if seed % 2 == 0 {
            world.nodes.get_mut(&5).expect("running").inbox.clear();
        }
        world.resume(5);
        world.run(Duration::from_secs(10));
        let accused_by_it: Vec<_> =
            world.events.iter().filter(|(on, event)| *on == 5 && event.liveness != Liveness::Alive).collect();
        assert!(accused_by_it.is_empty(), "seed {seed}, {millis} ms: {accused_by_it:?}");
        assert!(world.everybody_is_alive(), "seed {seed}, {millis} ms");
        assert_eq!(world.nodes[&5].swim.view().distrust, 0, "seed {seed}, {millis} ms");
    }
}

#[test]
fn a_suspect_that_is_alive_refutes() {
    let mut world = World::settled(9, 5);
    // Shorter than probe and suspicion together: suspected, never down.
    world.pause(3);
    let suspected = world.run_until(LIMIT, |world| world.accusations(Liveness::Suspect) > 0);
    assert!(suspected.is_some());
    world.resume(3);
    assert!(world.run_until(LIMIT, World::everybody_is_alive).is_some());
    assert_eq!(world.accusations(Liveness::Down), 0);
}

#[test]
fn a_suspect_that_refutes_in_time_keeps_its_identity() {
    for seed in 0..5 {
        let mut world = World::settled(seed, 5);
        let identity = *world.nodes[&3].swim.identity();
        world.pause(3);
        let is_suspected = |world: &World| world.nodes.values().any(|node| node.swim.suspects(NodeId(3)));
        assert!(world.run_until(LIMIT, is_suspected).is_some());
        world.resume(3);
        // Until every suspicion timer has fired.
        world.run(Duration::from_secs(5));
        assert_eq!(*world.nodes[&3].swim.identity(), identity, "seed {seed}");
        assert!(world.everybody_is_alive());
    }
}

#[test]
fn a_restarted_node_is_the_old_one_down_and_the_new_one_alive() {
    // The cases: the clock advanced or was set back, and the node restarted after or before its
    // failure was detected.
    for (generation, wait) in [(2, 5000), (0, 5000), (2, 0), (0, 0)] {
        let mut world = World::settled(10, 4);
        let before = *world.nodes[&2].swim.identity();
        world.kill(2);
        world.run(Duration::from_millis(wait));
        let after = GossipIdentity { incarnation: IncarnationId(Uuid::from_u128(99)), generation, ..before };
        world.boot(after);
        let is_back = |world: &World| {
            world.everybody_is_alive()
                && [1, 3, 4]
                    .iter()
                    .all(|node| world.nodes[node].swim.view().members[&NodeId(2)].incarnation == after.incarnation)
        };
        let took = world.run_until(LIMIT, is_back);
        assert!(took.is_some(), "generation {generation}, after {wait} ms");
        for node in [1, 3, 4] {
            let observed: Vec<_> = world
                .events
                .iter()
                .filter(|(on, event)| *on == node && event.node_id == NodeId(2))
                .filter(|(_, event)| event.liveness != Liveness::Suspect)
                .map(|(_, event)| (event.incarnation, event.liveness))
                .collect();
            let expected = [(before.incarnation, Liveness::Down), (after.incarnation, Liveness::Alive)];
            assert_eq!(observed, expected, "on node {node}, generation {generation}, after {wait} ms");
        }
        assert_eq!(world.nodes[&2].swim.identity().incarnation, after.incarnation);
    }
}

#[test]
fn a_graceful_leave_is_seen_as_leaving_and_then_down_without_suspicion() {
    let mut world = World::settled(11, 6);
    world.on(2, |swim, now| swim.announce_leaving(now));
    let announced_after = world.run_until(LIMIT, |world| world.others_see(2, Liveness::Leaving));
    assert!(announced_after.is_some_and(|took| took < Duration::from_secs(1)), "{announced_after:?}");
    world.run(Duration::from_secs(5));
    assert!(world.others_see(2, Liveness::Leaving), "it still responds");
    world.on(2, |swim, now| swim.leave(now));
    let left = world.run_until(LIMIT, |world| world.others_see(2, Liveness::Down));
    assert!(left.is_some_and(|left| left < Duration::from_secs(1)), "{left:?}");
    world.run(Duration::from_secs(5));
    assert!(world.others_see(2, Liveness::Down), "it stays away");
    assert_eq!(world.accusations(Liveness::Suspect), 0);
}

#[test]
fn mutated_datagrams_never_panic() {
    let mut world = World::settled(12, 4);
    let mut rng = SmallRng::seed_from_u64(1);
    world.loss = 0.3; // suspicions and refutations are on their way, too
    for _ in 0..20_000 {
        world.step(world.now + LIMIT);
        let Some((_, (to, datagram))) = world.in_flight.last_key_value() else { continue };
        let Ok(packet::Packet::Swim(payload)) = packet::decode(CLUSTER, datagram) else { continue };
        let mut payload = payload.to_vec();
        for _ in 0..rng.random_range(1..4) {
            let at = rng.random_range(0..payload.len());
            payload[at] = rng.random();
        }
        payload.truncate(rng.random_range(payload.len() / 2..payload.len() * 2));
        let mutated = (*to, packet::encode(CLUSTER, &packet::Packet::Swim(&payload)));
        world.sent += 1;
        world.in_flight.insert((world.now, world.sent), mutated);
    }
    assert!(world.nodes.values().all(|node| node.swim.view().members.len() <= MEMBERS_MAX));
}

#[test]
fn a_flood_of_made_up_nodes_stays_within_bounds() {
    let mut world = World::settled(12, 3);
    for node in 0..MEMBERS_MAX as i32 + 100 {
        let header = foca::Header {
            src: identity(10 + node, 1),
            src_incarnation: 0,
            dst: *world.nodes[&1].swim.identity(),
            message: foca::Message::Gossip,
        };
        let mut payload = Vec::new();
        foca::Codec::encode_header(&mut super::codec::SwimCodec, &header, &mut payload).expect("the header fits");
        let datagram = packet::encode(CLUSTER, &packet::Packet::Swim(&payload));
        let swim = &mut world.nodes.get_mut(&1).expect("running").swim;
        let handled = swim.handle_datagram(&datagram, world.now);
        // Below the limit, made-up nodes are indistinguishable from real ones.
        let expected = if swim.view().members.len() < MEMBERS_MAX { Ok(()) } else { handled };
        assert_eq!(handled, expected);
        while swim.pop_datagram().is_some() || swim.pop_event().is_some() {}
    }
    assert_eq!(world.nodes[&1].swim.view().members.len(), MEMBERS_MAX);
}

#[test]
fn a_datagram_from_another_cluster_is_dropped() {
    let mut world = World::settled(13, 3);
    let foreigner = SwimConfig {
        identity: identity(9, 1),
        cluster_id: ClusterId(Uuid::from_u128(8)),
        profile: GossipProfile::LAN,
        seed: 1,
    };
    let mut foreigner = Swim::new(foreigner, world.now);
    foreigner.set_seeds(BTreeMap::from([(NodeId(1), identity(1, 1).address)]), world.now);
    let (_, greeting) = foreigner.pop_datagram().expect("it greets its seed");
    world.on(1, |swim, now| assert_eq!(swim.handle_datagram(&greeting, now), Err(DropReason::ForeignCluster)));
    assert_eq!(world.nodes[&1].swim.view().members.len(), 2);
}

// A node's traffic per second, and the time until the first node and all nodes know of a failure.
struct Cost {
    bytes: u64,
    datagrams: u64,
    first: Duration,
    all: Duration,
}

fn cost_of(mut world: World) -> Cost {
    const SECONDS: u64 = 3;
    let size = world.nodes.len() as u64;
    let sum = |world: &World, of: fn(&Node) -> u64| world.nodes.values().map(of).sum::<u64>();
    let sent: [fn(&Node) -> u64; 2] = [|node| node.bytes_sent, |node| node.datagrams_sent];
    let before = sent.map(|of| sum(&world, of));
    world.run(Duration::from_secs(SECONDS));
    let after = sent.map(|of| sum(&world, of));
    let [bytes, datagrams] = [0, 1].map(|i| (after[i] - before[i]) / SECONDS / size);
    let victim = 7.min(size as i32);
    world.events.clear();
    world.kill(victim);
    let is_detected = |world: &World| world.accusations(Liveness::Down) > 0;
    let first = world.run_until(LIMIT, is_detected).expect("detected");
    let rest = world.run_until(LIMIT, |world| world.others_see(victim, Liveness::Down)).expect("everybody hears of it");
    assert!(world.events.iter().all(|(_, event)| event.node_id == NodeId(victim)), "no other node is accused");
    Cost { bytes, datagrams, first, all: first + rest }
}

#[test]
fn the_load_of_a_node_stays_flat_with_a_hundred_nodes() {
    let (few, many) = (cost_of(World::settled(14, 3)).bytes, cost_of(World::settled(14, 100)).bytes);
    assert!(many <= few * 2, "{few} bytes per second of three nodes, {many} of a hundred");
}

// Run by `make growth`. It takes minutes, and checks nothing that the test above does not check
// with fewer nodes.
#[test]
#[ignore = "a measurement"]
fn growth() {
    eprintln!("| nodes | sent by each, a second | first node knows of a death, s | all nodes, s |\n|---|---|---|---|");
    for size in [3, 10, 100, 1000] {
        let Cost { bytes, datagrams, first, all } = cost_of(World::fully_introduced(14, size));
        eprintln!(
            "| {size} | {bytes} bytes in {datagrams} datagrams | {:.2} | {:.2} |",
            first.as_secs_f64(),
            all.as_secs_f64()
        );
    }
}
