//! Merges the image, the leaders' progress and the coordinator's report into a mirror's status.
//!
//! It never contacts the source. What a broker does not report in time is null.

use crate::context::MirrorContext;
use crate::coordinator::{CoordinatorReport, notice, problem, writable};
use crate::error::MirrorError;
use crate::fetcher::PartitionProgress;
use crate::groups::ReplacedOffsets;
use crate::lag::LagSum;
use crate::rpc::{ReadReport, Reported};
use futures_util::future::join;
use rookery_api::{MirrorPartitionStatus, MirrorSettings, MirrorStatus, MirrorTopicStatus};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::mirror::{Mirror, MirrorPhase, MirrorSpec, MirroredTopic, TopicState, WriteMode};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What this cluster knows about one mirror.
pub struct MirrorView {
    name: String,
    image: Arc<MetadataImage>,
    mirror: Mirror,
    progress: BTreeMap<TopicIdPartition, PartitionProgress>,
    /// If the coordinator did not respond, it has only findings (errors and notices).
    pub report: CoordinatorReport,
}

pub async fn gather(context: &MirrorContext, name: &str) -> Result<MirrorView, MirrorError> {
    let reading = context.call_coordinator(name, ReadReport { mirror: name.to_owned() });
    let (progress, report) = join(context.progress(name), reading).await;
    let image = context.image();
    let mirror = image.mirrors().get(name).cloned().ok_or_else(|| MirrorError::unknown_mirror(name))?;
    let report = match report {
        Ok(Reported { mut report, topics }) => {
            // This node may not have applied the topics that the coordinator has just created.
            report.has_polled &= image.mirrors().topics_of(name).count() >= topics;
            report
        }
        Err(error) => {
            let mut findings = vec![notice("source", name, error)];
            findings.extend(ReplacedOffsets::default().finding(&image, name));
            CoordinatorReport { findings, ..Default::default() }
        }
    };
    Ok(MirrorView { name: name.to_owned(), image, mirror, progress, report })
}

impl MirrorView {
    pub fn status(&self, with_partitions: bool) -> MirrorStatus {
        let Self { name, image, mirror, report, .. } = self;
        let is_open = mirror.phase != MirrorPhase::Closed;
        let is_unlisted = is_open && !report.has_polled;
        // Stopped topics are summed apart, so that the status can also show the lag without them.
        let mut running: Option<LagSum> = None;
        let mut stopped = (is_open && !report.uncreated.is_empty()).then(LagSum::default);
        let mut topics = BTreeMap::new();
        for (name, cause) in &report.uncreated {
            let error = Some(cause.clone());
            let status = MirrorTopicStatus { name: name.clone(), state: "stopped".into(), error, ..Default::default() };
            topics.insert(name.as_str(), status);
        }
        let mut switched = Vec::new();
        for (id, mirrored) in image.mirrors().topics_of(name) {
            let Some(topic) = image.topics.by_id(id) else { continue };
            switched.extend(matches!(mirrored.state, TopicState::Switched(_)).then(|| topic.name.to_string()));
            let lag = self.topic_lag(topic, &mirrored.state);
            let sum = if matches!(mirrored.state, TopicState::Stopped { .. }) { &mut stopped } else { &mut running };
            *sum = sum.take().into_iter().chain(lag).reduce(LagSum::and);
            topics.insert(&topic.name, self.topic(topic, mirrored, lag.unwrap_or_default(), with_partitions));
        }
        // Until the source's topics are listed, some may be missing from every sum.
        let base = if is_unlisted { LagSum::default() } else { LagSum::ZERO };
        let total = is_open.then_some(base).into_iter().chain(running).chain(stopped).reduce(LagSum::and);
        let source_error =
            report.source_error.iter().map(|error| problem("source", mirror.spec.source.join(","), error));
        switched.sort();
        let unwritable = writable::notices(image, &switched);
        let mut groups = report.groups.clone();
        groups.read_ms = groups.read_ms.max(mirror.groups_read_ms);
        MirrorStatus {
            name: name.clone(),
            settings: settings_of(mirror.spec.clone()),
            source_cluster_id: mirror.source_cluster_id.clone(),
            phase: mirror.phase.name().to_owned(),
            coordinator: mirror.coordinator.map(|id| id.0),
            lag: total.unwrap_or_default().lag(),
            lag_without_stopped: stopped.and(running).map(|sum| sum.and(base).lag()),
            topics: topics.into_values().collect(),
            groups,
            findings: source_error.chain(report.findings.iter().cloned()).chain(unwritable).collect(),
        }
    }

    /// The lag of the cluster that follows the other. `None` if neither does.
    fn topic_lag(&self, topic: &TopicImage, state: &TopicState) -> Option<LagSum> {
        if matches!(state, TopicState::Returning { .. }) {
            let lag = self.report.notes.get(&topic.id).and_then(|note| note.lag);
            return Some(lag.map(LagSum::of_lag).unwrap_or_default());
        }
        state.is_mirrored().then(|| ids(topic).map(|id| self.partition_lag(id)).fold(LagSum::ZERO, LagSum::and))
    }

    fn partition_lag(&self, id: TopicIdPartition) -> LagSum {
        self.progress.get(&id).map(LagSum::of_partition).unwrap_or_default()
    }

    fn topic(
        &self,
        topic: &TopicImage,
        mirrored: &MirroredTopic,
        lag: LagSum,
        with_partitions: bool,
    ) -> MirrorTopicStatus {
        let state = &mirrored.state;
        let note = self.report.notes.get(&topic.id).cloned().unwrap_or_default();
        let partitions: Vec<_> = ids(topic).map(|id| self.partition(id, state)).collect();
        let failure = partitions
            .iter()
            .find_map(|status| Some(format!("partition {}: {}", status.partition, status.error.as_ref()?)));
        // `None` sorts first, so one partition without a time leaves the topic without one.
        let caught_up_ms = ids(topic).map(|id| self.progress.get(&id)?.caught_up_ms).min().flatten();
        MirrorTopicStatus {
            name: topic.name.to_string(),
            state: state.name().to_owned(),
            error: match state {
                TopicState::Stopped { message, .. } => Some(message.clone()),
                _ => note.error.or(failure),
            },
            waiting_for: note.waiting_for.or_else(|| ids(topic).find_map(|id| self.waiting_for(id))),
            lag: lag.lag(),
            // Until the metadata has a time, a new leader would continue as in a first copy.
            caught_up_ms: mirrored.caught_up_ms.and(caught_up_ms).max(mirrored.caught_up_ms),
            is_compacted: self.image.is_compacted(&topic.name),
            partition_count: i32::try_from(partitions.len()).expect("partition numbers are i32"),
            partitions: if with_partitions { partitions } else { Vec::new() },
        }
    }

    fn waiting_for(&self, id: TopicIdPartition) -> Option<String> {
        let number = id.partition;
        match self.image.write_mode(id) {
            WriteMode::Switching | WriteMode::Mirrored { is_fetching: true, .. }
                if !self.progress.contains_key(&id) =>
            {
                Some(format!("the leader of partition {number} to report"))
            }
            WriteMode::Switching => Some(format!("partition {number} to replicate its last records and markers")),
            _ => None,
        }
    }

    fn partition(&self, id: TopicIdPartition, state: &TopicState) -> MirrorPartitionStatus {
        let progress = self.progress.get(&id);
        let mut status = MirrorPartitionStatus {
            partition: id.partition,
            high_watermark: progress.map(|progress| progress.high_watermark),
            ..Default::default()
        };
        if state.is_mirrored() {
            status.source_high_watermark = progress.and_then(|progress| progress.source_high_watermark);
            status.lag = self.partition_lag(id).lag();
        } else if let Some(history) = self.image.mirrors().history(id) {
            status.source_high_watermark = history.source_end_at_switch;
            status.switch_offset = history.switch_offset;
            status.aborted_transactions = history.aborted_transactions;
        }
        if state.is_fetching() || matches!(state, TopicState::Switching(_)) {
            let is_offline = self.image.partition(id).is_some_and(|partition| !partition.has_leader());
            let offline = is_offline.then(|| "it has no leader in this cluster".to_owned());
            status.error = offline.or_else(|| progress?.error.clone());
        }
        status
    }
}

fn ids(topic: &TopicImage) -> impl Iterator<Item = TopicIdPartition> {
    topic.iter().map(move |(partition, _)| TopicIdPartition { topic_id: topic.id, partition })
}

fn settings_of(spec: MirrorSpec) -> MirrorSettings {
    MirrorSettings {
        source: spec.source,
        topics: spec.topics,
        exclude_topics: spec.exclude_topics,
        groups: spec.groups,
        exclude_groups: spec.exclude_groups,
        acls: Some(spec.acls),
        quotas: spec.quotas,
        throttle: spec.throttle,
        local_retention: spec.local_retention,
        users: spec.users,
    }
}
