//! A model test of cluster mirroring in the controller: random commands, some delayed, while
//! brokers fail and controllers lose the end of a batch.
//!
//! The assertions refer to the numbered invariants of `crate::mirror`.

use super::*;
use crate::mutation::Mutation;
use crate::record::decode_records;
use std::collections::BTreeSet;

const TOPICS: [&str; 3] = ["t", "u", "v"];

fn pick<T: Clone>(random: &mut StdRng, items: &[T]) -> T {
    items[random.random_range(0..items.len())].clone()
}

fn random_command(cluster: &Cluster, random: &mut StdRng) -> MirrorCommand {
    let name = pick(random, &TOPICS);
    let Some(topic) = cluster.image.topics.by_name(name) else { return cluster.coordinated(new_topic(name, 1)) };
    let count = topic.partitions.len();
    let id = TopicIdPartition { topic_id: topic.id, partition: random.random_range(0..count) as i32 };
    let flag = random.random_bool(0.5);
    let offset: i64 = random.random_range(0..20);
    let actions = [Pause, Resume, Resync, Promote { fence: flag }, Failover, Return { finish: flag }];
    let changes = [
        TopicChange::Grow { partitions: 2 },
        stop(pick(random, &[StopCause::InvalidBatch, StopCause::Diverged])),
        TopicChange::Returned,
    ];
    let copied = CoordinatorChange::Copied { entry: CopiedEntry::Acl("a".into()), exists: flag };
    match random.random_range(0..20) {
        0 => creation(&[name]),
        19 if flag => cluster.attachment(&[id]),
        1 => pick(random, &[deletion(), cluster.coordinated(CoordinatorChange::Close), cluster.coordinated(copied)]),
        2..4 => cluster.claim(random.random_range(1..=3)),
        4 => action(ALL_TOPICS, pick(random, &actions)),
        5 => action(&[name, pick(random, &TOPICS)], pick(random, &actions)),
        6..9 => action(&[name], pick(random, &actions)),
        9..11 => cluster.topic_change(id, pick(random, &changes)),
        11 => cluster.switch(cluster.image.mirrors().promoted_with("m", &[topic.id].into())),
        12 => cluster.topic_change(id, TopicChange::Switch),
        13..16 => cluster.topic_change(id, resynced(count, flag.then_some(offset))),
        _ => cluster.leader_report(id, sealed(offset, flag.into())),
    }
}

/// The entries of a command, one for each decision.
fn entries(cluster: &mut Cluster, command: &MirrorCommand) -> Vec<bytes::Bytes> {
    let mut batch = Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, cluster.image.clone());
    batch.limits.entry_target = 1;
    let response = cluster.controller.mirror_command(&mut batch, command.clone());
    assert!(!format!("{response:?}").contains("cannot be applied"), "{response:?}");
    assert!(response.is_ok_and(|refusals| refusals.is_empty()) || batch.records().is_empty());
    batch.encoded_entries().collect()
}

fn is_mirrored(mode: WriteMode) -> bool {
    matches!(mode, WriteMode::Mirrored { .. } | WriteMode::Switching)
}

/// The topics of one promotion switch together. Only a failover takes a topic out of it.
fn check_promotions(before: &MetadataImage, after: &MetadataImage, command: &MirrorCommand) {
    let state = |id: &TopicId| &after.mirrors().topic(*id).unwrap().state;
    let mut sets = before.mirrors().promotions("m");
    if let MirrorCommand::Act { topics, action: Promote { .. }, .. } = command {
        let is_named = |id| topics.is_empty() || topics.iter().any(|name| before.topics.id_of(name) == Some(id));
        let named = before.mirrors().topics_of("m").filter(|(id, topic)| is_named(*id) && topic.state.is_mirrored());
        sets.push(named.map(|(id, _)| id).collect());
    }
    let promotions = after.mirrors().promotions("m");
    for set in sets {
        let remaining = set.iter().filter(|id| *state(id) != TopicState::Switching(SwitchKind::Failover));
        let fates: BTreeSet<_> =
            remaining.map(|id| (state(id).is_mirrored(), promotions.iter().position(|it| it.contains(id)))).collect();
        assert!(fates.len() <= 1, "invariant 7: {command:?}");
    }
}

/// An attach reopens the mirror, changes only finished topics that it names, and keeps their switch
/// offsets.
fn check_attachment(before: &MetadataImage, after: &MetadataImage, command: &MirrorCommand) {
    let MirrorCommand::Attach { revisions, .. } = command else { return };
    assert_ne!(after.mirrors().get("m").unwrap().phase, MirrorPhase::Closed, "invariant 8");
    for (id, _) in before.topics.partitions() {
        let [Some(old), Some(new)] = [before, after].map(|image| image.mirrors().topic(id.topic_id)) else { continue };
        if old != new {
            assert!(old.state.is_finished() && revisions.contains(&(id.topic_id, old.revision)), "invariant 8");
            let switch_offset = |image: &MetadataImage| image.mirrors().history(id)?.switch_offset;
            assert_eq!(switch_offset(after), switch_offset(before).or(Some(0)), "invariant 8");
        }
    }
}

#[derive(Default)]
struct Model {
    /// Whether each leader epoch so far was mirrored.
    epochs: BTreeMap<(TopicIdPartition, LeaderEpoch), bool>,
    /// The partitions whose resync has begun and not ended.
    uncompared: BTreeSet<TopicIdPartition>,
}

impl Model {
    /// A leader epoch is mirrored or writable throughout, and the history lists the mirrored ones.
    fn check_epochs(&mut self, image: &MetadataImage) {
        for (id, partition) in image.topics.partitions().filter(|(_, partition)| partition.has_leader()) {
            let now = is_mirrored(image.write_mode(id));
            assert_eq!(*self.epochs.entry((id, partition.leader_epoch)).or_insert(now), now, "invariant 1");
        }
        self.epochs.retain(|(id, _), _| image.partition(*id).is_some());
        for (&(id, epoch), &was_mirrored) in &self.epochs {
            let mut ranges = image.mirrors().history(id).into_iter().flat_map(|history| &history.mirrored_epochs);
            let is_listed = ranges.any(|range| range.first <= epoch && range.end.is_none_or(|end| epoch < end));
            assert_eq!(is_listed, was_mirrored, "invariant 3");
        }
    }

    fn check_entry(&mut self, delta: &MetadataDelta, after: &MetadataImage, command: &MirrorCommand) {
        let before = delta.base();
        check_promotions(before, after, command);
        check_attachment(before, after, command);
        let mut is_resynced = false;
        if let MirrorCommand::Coordinator { coordinator_epoch, changes, .. } = command {
            assert_eq!(before.mirrors().get("m").unwrap().coordinator_epoch, *coordinator_epoch, "invariant 4");
            if let CoordinatorChange::Topic { id, revision, change } = &changes[0] {
                assert_eq!(before.mirrors().topic(*id).unwrap().revision, *revision, "invariant 4");
                is_resynced = matches!(change, TopicChange::Resynced { .. });
            }
        }
        for (id, partition) in before.topics.partitions() {
            let old = before.mirrors().history(id).cloned().unwrap_or_default();
            let new = after.mirrors().history(id).cloned().unwrap_or_default();
            if old != new || before.write_mode(id) != after.write_mode(id) {
                assert!(delta.mirror_changes().any(|topic| topic == id.topic_id));
            }
            if is_mirrored(before.write_mode(id)) && !is_mirrored(after.write_mode(id)) {
                let MirrorCommand::Leader { reports, .. } = command else { panic!("invariant 2: {command:?}") };
                assert_eq!((reports[0].partition, reports[0].leader_epoch), (id, partition.leader_epoch));
                assert_eq!(reports[0].revision, before.mirrors().topic(id.topic_id).unwrap().revision);
                assert!(matches!(reports[0].event, LeaderEvent::Sealed { open_transactions: 0, .. }));
            }
            if old.truncations != new.truncations {
                assert!(is_resynced, "invariant 5");
                assert!(new.truncations.is_sorted_by(|a, b| a.offset < b.offset && a.leader_epoch < b.leader_epoch));
                assert_eq!(after.topics.unclean_epoch(id), Some(partition.leader_epoch.next()));
                let now = after.partition(id).unwrap();
                assert_eq!((now.leader_epoch, now.isr.len(), now.elr.len()), (partition.leader_epoch.next(), 1, 0));
            }
            match after.mirrors().topic(id.topic_id).map(|topic| &topic.state) {
                Some(TopicState::Resyncing) => self.uncompared.extend([id]),
                Some(state) if state.is_fetching() => assert!(!self.uncompared.remove(&id) || is_resynced),
                _ => {}
            }
        }
    }
}

#[test]
fn random_histories_keep_the_invariants_after_every_entry() {
    let mut states = BTreeSet::new();
    for seed in 0..60 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (mut cluster, _) = Cluster::mirroring(2);
        cluster.create_on("u", &[3]);
        let mut model = Model::default();
        let mut sent = Vec::new();
        for _ in 0..400 {
            match random.random_range(0..100) {
                0..4 => cluster.beat(random.random_range(1..=3), |beat| beat.want_fence = true).map(drop).unwrap(),
                4..16 => cluster.heartbeat(random.random_range(1..=3)),
                16 => {
                    cluster
                        .request(ControllerRequest::DeleteTopics { topics: vec![TopicRef::Name("v".into())] })
                        .unwrap();
                }
                _ => {}
            }
            model.check_epochs(&cluster.image);
            sent.push(random_command(&cluster, random));
            // Sometimes an earlier command arrives instead of the newest.
            let window = if random.random_bool(0.2) { 30 } else { 1 };
            let command = pick(random, &sent[sent.len().saturating_sub(window)..]);
            let is_complete = random.random_bool(0.8);
            for entry in entries(&mut cluster, &command).into_iter().take(if is_complete { usize::MAX } else { 1 }) {
                let mut delta = MetadataDelta::new(cluster.image.clone());
                let offset = MetadataOffset(cluster.image.offset.0 + 1);
                decode_records(&entry).unwrap().iter().for_each(|record| delta.replay(offset, record).unwrap());
                cluster.image = Arc::new(delta.apply());
                model.check_entry(&delta, &cluster.image, &command);
                model.check_epochs(&cluster.image);
            }
            assert!(!is_complete || entries(&mut cluster, &command).is_empty(), "seed {seed} repeats {command:?}");
            states.extend(cluster.image.mirrors().topics_of("m").map(|(_, topic)| topic.state.name()));
        }
        // Also compares the image with its snapshot.
        cluster.send(MirrorCommand::Leader { broker: NodeId(1), reports: Vec::new() }).unwrap();
    }
    // The runs have reached every state of a mirrored topic.
    assert_eq!(states.len(), 11, "{states:?}");
}

#[test]
#[should_panic(expected = "invariant 7")]
fn random_histories_catch_a_split_promotion() {
    let _planted = crate::mutation::plant(Mutation::SplitPromotion);
    random_histories_keep_the_invariants_after_every_entry();
}
