//! The part of a plan that has configs: the cluster, topics, queues and groups.
//!
//! A declared config is set on its resource even if it equals the default, which may change.
//!
//! An *owner* is the name under which a set of files is applied, and a *mark* is the hash that
//! records one of its resources. *Drift* is a resource or config of the owner's that its files do
//! not declare. A *queue* is a share group with its topics.

use crate::admin::{Admin, call, unless};
use crate::apply::changes_rules;
use crate::change::{Action, Change, Refusal, Step, resource_kind, resource_name};
use crate::holding::Desired;
use crate::marks::{ConfigKey, Kind, Mark};
use crate::model::{Configs, Located, Topic, definitions, is_internal};
use crate::plan::{Planner, Purpose};
use crate::state::{self, LiveTopic, Metadata, is_own};
use crate::{Error, Problem};
use rookery_api::segment;
use rookery_client::check;
use rookery_client::configs::of_group;
use rookery_client::queue_setup::{
    DEAD_LETTER_ENABLE, DELAY_HEADER_ENABLE, QUEUE_CONFIG_PREFIXES, QueueAdmin, READ_COMMITTED, check_names,
};
use rookery_client::retry::Repeat;
use rookery_client::share_groups::{CURSOR_PREFIX, DEAD_LETTER_TOPIC};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::CreatePartitionsRequest;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopic;
use rookery_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use rookery_protocol::messages::describe_configs::DescribeConfigsResourceResult as Described;
use rookery_raft::controller::topic_rules::{self, DELETION_PROTECTION};
use rookery_raft::image::config_def::{self, ConfigDef, ConfigType, DURABILITY, OFFSET_RESET};
use rookery_raft::image::retention_hold::{HOLD_BYTES, HOLD_GROUPS};
use rookery_raft::mirror::{GROWTH_REMEDY, READ_ONLY};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use rookery_raft::tiering::REMOTE_STORAGE_ENABLE;
use std::collections::{BTreeMap, BTreeSet};

/// The warning for a topic that gets more partitions.
pub const KEYS_MOVE: &str = "most keys now map to other partitions, so their old and new records are not read in order";
/// Topic configs that are no drift: protections, and what the cluster sets by itself.
const NEVER_DRIFT: [&str; 5] = [DELETION_PROTECTION, HOLD_BYTES, HOLD_GROUPS, READ_ONLY, REMOTE_STORAGE_ENABLE];
/// What the setup of a queue sets on its dead-letter topic.
const DEAD_LETTER_TOPIC_CONFIGS: [&str; 6] =
    [DEAD_LETTER_ENABLE, DURABILITY, "cleanup.policy", "max.message.bytes", "retention.bytes", "retention.ms"];
/// The configs that a new queue gets by default. Pruning them would leave a plain share group,
/// which discards its dead letters.
pub const QUEUE_DEFAULTS: [&str; 4] = [OFFSET_RESET, DELAY_HEADER_ENABLE, READ_COMMITTED.0, DEAD_LETTER_TOPIC];
/// The most topics in one request of `Planner::mirrored`.
const PROBED_MAX: usize = 1000;
static NO_CONFIGS: Configs = Configs::new();

fn config_keys(kind: ConfigResourceType) -> Vec<(&'static str, ConfigKey)> {
    definitions(kind).into_iter().map(|def| (def.name, ConfigKey::of(def.name))).collect()
}

fn is_same(def: &ConfigDef, present: &str, desired: &str) -> bool {
    let items = |list: &str| BTreeSet::from_iter(list.split(',').map(|item| item.trim().to_owned()));
    let present = def.normalize(present);
    match def.kind {
        ConfigType::ListOf(_) => items(&present) == items(desired),
        ConfigType::Double(..) => present.parse::<f64>().ok() == desired.parse().ok(),
        _ => present == desired,
    }
}

/// Whether a topic's own config counts as drift unless an owner declares it.
fn is_override(name: &str, all: &[Described]) -> bool {
    let takes_dead_letters = all.iter().any(|it| it.name == DEAD_LETTER_ENABLE && it.value.as_deref() == Some("true"));
    // Throttles belong to the reassignment that has set them.
    let is_throttle = config_def::topic_config(name).is_some_and(|def| def.kind == ConfigType::ThrottledReplicas);
    !(is_throttle || NEVER_DRIFT.contains(&name) || (takes_dead_letters && DEAD_LETTER_TOPIC_CONFIGS.contains(&name)))
}

/// How [`Planner::configure`] treats the configs that the files do not declare.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Resource {
    Plain,
    /// A topic all of whose configs the files must declare.
    OwnTopic,
    /// A topic that is paused or unmanaged.
    LeftAlone,
    Queue,
    /// A queue that does not exist yet. It will have other defaults than its group has now.
    NewQueue,
}

impl<'a> Planner<'a> {
    fn configs_of(&self, resource: &ConfigResource) -> &'a Configs {
        self.declared.configs.get(resource).unwrap_or(&NO_CONFIGS)
    }

    /// The configs of a resource that are declared, or that the owner has set.
    fn config_names(
        &self,
        resource: &ConfigResource,
        base: Mark,
        keys: &[(&'static str, ConfigKey)],
    ) -> Vec<&'static str> {
        let declared = self.configs_of(resource);
        let owned =
            keys.iter().filter(|(name, key)| self.ownership.has(base.config(*key)) && !declared.contains_key(name));
        declared.keys().copied().chain(owned.map(|(name, _)| *name)).collect()
    }

    /// Plans the changes to one resource's configs. `base` is the mark from which those of the
    /// resource's configs derive.
    fn configure(
        &mut self,
        resource: &ConfigResource,
        base: Mark,
        live: &[Described],
        treatment: Resource,
    ) -> Option<Change> {
        let declared = self.configs_of(resource);
        let is_queue = matches!(treatment, Resource::Queue | Resource::NewQueue);
        let find = |name: &str| live.iter().find(|config| config.name == name);
        let text = |name: &str| Some(find(name)?.value.as_deref().unwrap_or_default());
        let mut values: BTreeMap<SmolStr, Option<SmolStr>> = BTreeMap::new();
        let mut claims = Vec::new();
        let mut releases = Vec::new();
        let mut overwrites = Vec::new();
        let mut inherited = BTreeSet::new();
        for config in live.iter().filter(|config| is_own(resource, config)) {
            let name = config.name.as_str();
            let mark = base.config(ConfigKey::of(name));
            let stays = treatment == Resource::LeftAlone || (is_queue && QUEUE_DEFAULTS.contains(&name));
            let desired = Desired::new(declared.contains_key(name), stays);
            let what = || format!("{}: {name} {}", resource_name(resource), text(name).unwrap_or_default());
            let is_stray = treatment == Resource::OwnTopic && desired == Desired::No && !self.ownership.has(mark);
            if self.prunes(mark, desired, what)
                || (is_stray && is_override(name, live) && self.prunes_override(mark, what))
            {
                values.insert(config.name.clone(), None);
                releases.push(mark);
            }
        }
        for (&name, desired) in declared.iter().filter(|_| self.adds()) {
            let Some(def) = config_def::definition(resource.kind, name) else { continue };
            let own = find(name).filter(|config| is_own(resource, config));
            // A broker may cap the value that is set. The first synonym has it as it was set.
            let as_set = own.and_then(|config| config.synonyms.first()?.value.as_deref());
            let is_equal = text(name).into_iter().chain(as_set).any(|present| is_same(def, present, &desired.value));
            // An export spells these out for a plain share group, and their defaults cannot change.
            if is_equal && (own.is_some() || (treatment == Resource::Queue && QUEUE_DEFAULTS.contains(&name))) {
                continue;
            }
            values.insert(SmolStr::new(name), Some(SmolStr::new(&desired.value)));
            inherited.extend(is_equal.then_some(name));
            match own {
                Some(_) => overwrites.push((base.config(ConfigKey::of(name)), name)),
                None => claims.push(base.config(ConfigKey::of(name))),
            }
        }
        if values.is_empty() {
            return None;
        }
        let mut details = Vec::new();
        for (name, value) in &values {
            let old = text(name).filter(|_| !inherited.contains(name.as_str()));
            let [old, new] = [old, value.as_deref()].map(|value| match value {
                Some("") => "\"\"",
                other => other.unwrap_or("default"),
            });
            details.push(format!("{name} {old} -> {new}"));
        }
        let place = values.keys().find_map(|name| declared.get(name.as_str())).map(|config| &config.place);
        let step = Step::Configure(resource.clone(), values);
        let change = Change::new(Action::Update, resource_kind(resource), &resource.name, step, place);
        Some(Change { details, claims, releases, overwrites, ..change })
    }

    pub async fn cluster(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let cluster = ConfigResource::cluster();
        let base = Mark::named(Kind::ClusterConfig, "");
        let names = self.config_names(&cluster, base, &config_keys(cluster.kind));
        if names.is_empty() {
            return Ok(());
        }
        let live = state::configs(admin, None, &[(cluster.clone(), names.clone())]).await?;
        let Some(mut change) =
            self.configure(&cluster, base, live.get(&cluster).map_or(&[], Vec::as_slice), Resource::Plain)
        else {
            return Ok(());
        };
        let is_set = |name: &str| live.values().flatten().any(|config| config.name == name && is_own(&cluster, config));
        let mut rules = change.take_configs(base, |name| name.starts_with(topic_rules::PREFIX) && !is_set(name));
        rules.action = Action::Create;
        self.changes.extend([change, rules].into_iter().filter(|change| !change.details.is_empty()));
        Ok(())
    }

    pub async fn topics(&mut self, admin: &mut impl Admin, metadata: &Metadata) -> Result<(), Error> {
        let declared = self.declared;
        let keys =
            if self.ownership.has_any(Kind::TopicConfig) { config_keys(ConfigResourceType::Topic) } else { vec![] };
        let mut requested = Vec::new();
        let mut fully_read = Vec::new();
        let mut queried_marks = Vec::new();
        for (name, live) in metadata.topics.iter().filter(|(name, _)| !is_internal(name)) {
            let resource = ConfigResource::topic(name);
            let (created, base) = (Mark::with_id(Kind::Topic, live.id), Mark::with_id(Kind::TopicConfig, live.id));
            let is_named = declared.topics.contains_key(name) || declared.unmanaged.contains(name);
            // A previous apply has created the topic, but has not recorded its id.
            if is_named && self.ownership.has(Mark::named(Kind::NewTopic, name)) {
                self.ownership.insert(created);
                let configs = self.configs_of(&resource).keys();
                configs.for_each(|name| self.ownership.insert(base.config(ConfigKey::of(name))));
            }
            let may_be_pruned = !is_named && self.ownership.has(created) && self.purpose == Purpose::Command;
            if may_be_pruned || self.is_own_topic(name, live) {
                fully_read.push((resource.clone(), Vec::new()));
            }
            if declared.topics.get(name).is_some_and(|topic| size_conflict(topic.value, live).is_some()) {
                queried_marks.extend([created, created.adopted()]);
            }
            let names = self.config_names(&resource, base, &keys);
            if !names.is_empty() {
                requested.push((resource, names));
            }
        }
        let mut configs = state::configs(admin, None, &requested).await?;
        for (resource, own) in state::own_configs(admin, &fully_read).await? {
            let base = Mark::with_id(Kind::TopicConfig, metadata.topics[&resource.name].id);
            let known = configs.entry(resource).or_default();
            let more = Vec::from_iter(own.into_iter().filter(|own| known.iter().all(|known| known.name != own.name)));
            queried_marks.extend(more.iter().map(|config| base.config(ConfigKey::of(&config.name))));
            known.extend(more);
        }
        self.find_holders(admin, queried_marks).await?;

        let mut differences = BTreeMap::new();
        for (name, live) in metadata.topics.iter().filter(|(name, _)| !is_internal(name)) {
            let known = self.drift.len();
            let (changes, refusals) =
                self.topic(name, live, configs.get(&ConfigResource::topic(name)).map_or(&[], Vec::as_slice));
            let drift = self.drift.split_off(known);
            if !changes.is_empty() || !refusals.is_empty() || !drift.is_empty() {
                differences.insert(name.as_str(), (changes, refusals, drift));
            }
        }
        for name in self.mirrored(admin, differences.keys().map(SmolStr::new).collect()).await? {
            differences.remove(name.as_str());
            // The owner does not take over what a mirror has set.
            let Some(LiveTopic { id, .. }) = metadata.topics.get(name.as_str()) else { continue };
            let configs = self.configs_of(&ConfigResource::topic(name.as_str())).keys();
            let marks = configs.map(|name| Mark::with_id(Kind::TopicConfig, *id).config(ConfigKey::of(name)));
            for mark in marks.filter(|mark| !self.ownership.has(*mark)) {
                self.kept.remove(&mark);
            }
        }
        for (changes, refusals, drift) in differences.into_values() {
            let grown = changes.iter().filter(|change| matches!(change.step, Step::Grow(_)));
            self.warnings.extend(grown.map(|change| format!("{}: {KEYS_MOVE}", change.title())));
            self.changes.extend(changes);
            self.refusals.extend(refusals);
            self.drift.extend(drift);
        }
        if !self.adds() {
            return Ok(());
        }
        for (name, topic) in declared.topics.iter().filter(|(name, _)| !metadata.topics.contains_key(*name)) {
            self.changes.push(new_topic(name, topic, self.configs_of(&ConfigResource::topic(name))));
        }
        Ok(())
    }

    /// Whether the topic is this owner's. One that only a queue names may be another team's.
    fn is_own_topic(&self, name: &str, live: &LiveTopic) -> bool {
        let is_created = || self.ownership.has(Mark::with_id(Kind::Topic, live.id));
        self.purpose == Purpose::Command
            && self.declared.owner.is_some()
            && self.declared.topics.contains_key(name)
            && (!self.declared.implied_topics.contains(name) || is_created())
    }

    /// The changes and refusals for a topic that exists.
    fn topic(&mut self, name: &str, live: &LiveTopic, configs: &[Described]) -> (Vec<Change>, Vec<Refusal>) {
        let resource = ConfigResource::topic(name);
        let (created, base) = (Mark::with_id(Kind::Topic, live.id), Mark::with_id(Kind::TopicConfig, live.id));
        let marks = Vec::from_iter(configs.iter().map(|config| base.config(ConfigKey::of(&config.name))));
        let is_left_alone = self.declared.unmanaged.contains(name);
        let topic = self.declared.topics.get(name).filter(|_| !is_left_alone);
        if self.deletes(created, &marks, Desired::new(topic.is_some(), is_left_alone), || format!("topic {name}")) {
            self.kept.extend(marks.iter().filter(|mark| self.ownership.has(**mark)));
            let change = Change::new(Action::Delete, "topic", name, Step::DeleteTopic(live.id), None);
            let is_protected =
                configs.iter().any(|c| c.name == DELETION_PROTECTION && c.value.as_deref() == Some("true"));
            return (vec![Change { releases: marks, is_protected, ..change }.marked(created)], Vec::new());
        }
        let kind = match () {
            () if is_left_alone => Resource::LeftAlone,
            () if self.is_own_topic(name, live) => Resource::OwnTopic,
            () => Resource::Plain,
        };
        let mut changes = Vec::from_iter(self.configure(&resource, base, configs, kind));
        let Some(Located { place, value: size }) = topic.filter(|_| self.adds()) else { return (changes, Vec::new()) };
        if let Some(count) = size.partitions.filter(|count| *count > live.partitions) {
            let change = Change::new(Action::Update, "topic", name, Step::Grow(count), Some(place));
            changes.push(Change { details: vec![format!("partitions {} -> {count}", live.partitions)], ..change });
        }
        let refusal = size_conflict(*size, live).map(|cause| {
            let other =
                self.holder(&[created, created.adopted()]).map(|owner| format!("; owner {owner} declares it too"));
            (
                ("topic", name.to_owned()),
                place.problem(format_args!("topic {name} {cause}{}", other.unwrap_or_default())),
            )
        });
        (changes, Vec::from_iter(refusal))
    }

    /// Finds the mirrored topics. Kafka's protocol shows one only in the refusal to add partitions,
    /// so this makes a dry run of that, with a count that no topic can grow to.
    async fn mirrored(&mut self, admin: &mut impl Admin, names: Vec<SmolStr>) -> Result<Vec<SmolStr>, Error> {
        let mut mirrored = Vec::new();
        let mut unknown = 0;
        for names in names.chunks(PROBED_MAX) {
            let probes =
                names.iter().map(|name| CreatePartitionsTopic { name: name.clone(), count: 1, assignments: None });
            let request = CreatePartitionsRequest { topics: probes.collect(), timeout_ms: 15_000, validate_only: true };
            let probed = call(admin, None, &request, |response| {
                let mut errors = response.results.iter().filter_map(|result| check(result.error_code, None).err());
                let undecided = errors.find(|error| Repeat::Idempotent.allows(error, false));
                undecided.map_or(Ok(response), Err)
            });
            for result in probed.await.map_err(Error::cannot("check which topics are mirrored"))?.results {
                if result.error_message.is_some_and(|message| message.contains(GROWTH_REMEDY)) {
                    mirrored.push(result.name.clone());
                    self.warnings.push(format!("skipped topic {}, which a mirror copies from its source", result.name));
                }
                unknown += usize::from(result.error_code == ErrorCode::TopicAuthorizationFailed.code());
            }
        }
        if unknown > 0 {
            self.warnings
                .push(format!("cannot check whether a mirror copies {unknown} of the topics, without Alter on them"));
        }
        Ok(mirrored)
    }

    pub async fn groups(&mut self, admin: &mut impl Admin, metadata: &Metadata) -> Result<(), Error> {
        let declared = self.declared;
        let mut live = BTreeMap::new();
        let mut with_configs = BTreeSet::new();
        if !declared.queues.is_empty()
            || self.ownership.has_any(Kind::GroupConfig)
            || self.ownership.has_any(Kind::Queue)
        {
            live = state::groups(admin, metadata).await?;
            let listed = unless(ErrorCode::ClusterAuthorizationFailed, state::configured_groups(admin).await);
            with_configs = listed.map_err(Error::cannot("list the groups that have configs"))?.unwrap_or_default();
        }
        with_configs.append(&mut self.others.groups);
        let configured = declared.configs.keys().filter(|resource| resource.kind == ConfigResourceType::Group);
        let ids = configured.map(|group| &group.name).chain(live.keys()).chain(declared.queues.keys());
        let ids: BTreeSet<String> = ids.chain(&with_configs).cloned().collect();
        // No broker lists a group while its coordinator moves. Every queue has configs.
        for id in &ids {
            let mark = Mark::named(Kind::Queue, id);
            let is_owned = self.ownership.has(mark) || self.ownership.has(mark.adopted());
            let may_exist = is_owned || (declared.queues.contains_key(id) && with_configs.contains(id));
            if may_exist && !live.contains_key(id) && state::queue_topics(admin, id).await?.is_some() {
                live.insert(id.clone(), state::SHARE.into());
            }
        }
        let keys = config_keys(ConfigResourceType::Group);
        let base = |id: &str| Mark::named(Kind::GroupConfig, id);
        let requested = ids.iter().map(|id| {
            let mut names = self.config_names(&of_group(id), base(id), &keys);
            if self.ownership.has(Mark::named(Kind::Queue, id)) && !live.contains_key(id) {
                names = Vec::from_iter(BTreeSet::from_iter(names.into_iter().chain(QUEUE_DEFAULTS)));
            }
            (of_group(id), names)
        });
        let requested: Vec<_> = requested.filter(|(_, names)| !names.is_empty()).collect();
        let configs = state::configs(admin, None, &requested).await?;

        for id in &ids {
            let group = of_group(id);
            let mark = Mark::named(Kind::Queue, id);
            let exists = live.get(id).is_some_and(state::is_queue);
            let is_declared = declared.queues.contains_key(id);
            let configs = configs.get(&group).map_or(&[][..], Vec::as_slice);
            // An interrupted deletion has removed the group, but not yet its configs.
            let remains = !is_declared
                && !live.contains_key(id)
                && configs.iter().any(|it| is_own(&group, it) && QUEUE_DEFAULTS.contains(&it.name.as_str()));
            let is_deleted = (exists || remains)
                && self.deletes(mark, &[], Desired::new(is_declared, false), || format!("queue {id}"));
            let kind = match () {
                () if exists => Resource::Queue,
                () if is_declared => Resource::NewQueue,
                () => Resource::Plain,
            };
            let change = self.configure(&group, base(id), configs, kind);
            if is_deleted {
                let path = format!("/v3/clusters/{}/share-groups/{}/delete", metadata.cluster_id, segment(id));
                let step = Step::DeleteQueue { path, has_group: exists };
                let deletion = Change::new(Action::Delete, "queue", id, step, None).marked(mark);
                // The deletion removes the queue's configs, so it never runs without them. The next
                // run drops their marks.
                self.changes.extend(change.and_then(|change| without_queue_configs(change, base(id))));
                self.changes.push(deletion);
            } else if let Some(queue) = declared.queues.get(id).filter(|_| self.adds()) {
                if !exists && live.contains_key(id) {
                    self.refuse("queue", id, &queue.place, format_args!("group {id} exists and is not a share group"));
                    continue;
                }
                self.queue(admin, id, queue, exists, change).await?;
            } else {
                self.changes.extend(change);
            }
        }
        Ok(())
    }

    /// Refuses to delete a topic that a remaining queue needs, also one of another owner. It sees
    /// only the queues that the caller may describe.
    pub async fn guard_queue_topics<A: Admin>(&mut self, admin: &mut A, metadata: &Metadata) -> Result<(), Error> {
        let deleted = |kind: &str| -> BTreeSet<String> {
            let deletions = self.changes.iter().filter(|change| change.action == Action::Delete && change.kind == kind);
            deletions.map(|change| change.name.clone()).collect()
        };
        let [topics, queues] = ["topic", "queue"].map(deleted);
        if topics.is_empty() {
            return Ok(());
        }
        let mut live = state::groups(admin, metadata).await?;
        live.retain(|id, kind| state::is_queue(kind) && !queues.contains(id) && !id.starts_with(CURSOR_PREFIX));
        for id in live.keys() {
            let group = of_group(id);
            let configs = admin.queues().configs(&group).await.map_err(A::queue_error);
            let configs = unless(ErrorCode::GroupAuthorizationFailed, configs);
            let configs =
                configs.map_err(Error::cannot(format!("read the configs of queue {id}")))?.unwrap_or_default();
            let present = configs.into_iter().find(|config| config.name == DEAD_LETTER_TOPIC).and_then(|it| it.value);
            let desired = self.configs_of(&group).get(DEAD_LETTER_TOPIC).map(|config| config.value.clone());
            let mut needed = Vec::from_iter(desired.or(present.map(String::from)));
            // The files declare the topic of each of their own queues.
            if !self.declared.queues.contains_key(id) {
                needed.extend(state::queue_topics(admin, id).await?.unwrap_or_default());
            }
            for topic in needed.iter().filter(|topic| topics.contains(*topic)) {
                let remedy = "declare the topic again, keep it with --disown, or delete that queue first";
                let problem = Problem(format!("topic {topic}: queue {id} still uses it; {remedy}"));
                self.refusals.push((("topic", topic.clone()), problem));
            }
        }
        Ok(())
    }

    /// Plans one queue. `configure` has the difference in the configs of the queue's group.
    async fn queue<A: Admin>(
        &mut self,
        admin: &mut A,
        name: &str,
        queue: &Located<String>,
        exists: bool,
        configure: Option<Change>,
    ) -> Result<(), Error> {
        let topic = &queue.value;
        let consumed = if exists { state::queue_topics(admin, name).await?.unwrap_or_default() } else { Vec::new() };
        let declared = self.configs_of(&of_group(name));
        let sets_dead_letters = matches!(&configure, Some(Change { step: Step::Configure(_, values), .. })
            if values.contains_key(DEAD_LETTER_TOPIC));
        if consumed.contains(topic) && !sets_dead_letters {
            self.changes.extend(configure.map(|change| Change { kind: "queue", ..change }));
            return Ok(());
        }
        let prefix = admin.queues().dead_letter_prefix().await.map_err(A::queue_error);
        let prefix = prefix.map_err(Error::cannot("read the prefix of dead-letter topics"))?;
        let by_default = (!exists).then(|| format!("{prefix}{name}"));
        let dead_letters = declared.get(DEAD_LETTER_TOPIC).map(|config| config.value.clone()).or(by_default);
        if let Err(why) =
            check_names(topic, &consumed, dead_letters.as_deref().filter(|name| !name.is_empty()), &prefix)
        {
            self.refuse("queue", name, &queue.place, why);
        }
        if let Some(dead_letter_topic) = dead_letters.filter(|_| !changes_rules(&self.changes))
            && let Some(why) = state::name_refusal(admin, &dead_letter_topic).await?
        {
            self.refuse("queue", name, &queue.place, why);
        }
        let verb = if consumed.is_empty() { "" } else { "also consumes " };
        let mut details = Vec::from_iter((!consumed.contains(topic)).then(|| format!("{verb}topic {topic}")));
        let mut claims = Vec::new();
        let mut overwrites = Vec::new();
        let mut configs = BTreeMap::new();
        if let Some(mut configure) = configure
            && let Step::Configure(_, values) = &mut configure.step
        {
            claims.append(&mut configure.claims);
            overwrites.append(&mut configure.overwrites);
            // The setup only sets configs, so the removals stay a change of their own.
            for ((name, value), detail) in
                std::mem::take(values).into_iter().zip(std::mem::take(&mut configure.details))
            {
                if let Some(value) = value {
                    configs.insert(name, value);
                    details.push(detail);
                } else {
                    values.insert(name, None);
                    configure.details.push(detail);
                }
            }
            if !values.is_empty() {
                self.changes.push(Change { kind: "queue", ..configure });
            }
        }
        let action = if exists { Action::Update } else { Action::Create };
        let step = Step::SetUpQueue { topic: topic.clone(), configs };
        let change =
            Change { details, claims, overwrites, ..Change::new(action, "queue", name, step, Some(&queue.place)) };
        self.changes.push(change.marked(Mark::named(Kind::Queue, name)));
        Ok(())
    }
}

/// The part of a change of a group's configs that the deletion of its queue does not make.
fn without_queue_configs(mut change: Change, base: Mark) -> Option<Change> {
    let of_queue = |name: &str| QUEUE_CONFIG_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    if let Step::Configure(_, taken) = change.take_configs(base, of_queue).step {
        change.releases.retain(|mark| !taken.keys().any(|name| base.config(ConfigKey::of(name)) == *mark));
    }
    (!change.details.is_empty()).then_some(change)
}

fn size_conflict(Topic { partitions, replicas }: Topic, live: &LiveTopic) -> Option<String> {
    if let Some(count) = partitions.filter(|count| *count < live.partitions) {
        return Some(format!("has {} partitions, and cannot shrink to {count}", live.partitions));
    }
    let count = replicas.filter(|count| *count != live.replicas)?;
    Some(format!("has a replication factor of {}, not {count}; change it with `rookery reassign`", live.replicas))
}

fn new_topic(name: &str, topic: &Located<Topic>, configs: &Configs) -> Change {
    let Topic { partitions, replicas } = topic.value;
    let mut details = Vec::from_iter(partitions.map(|count| format!("partitions {count}")));
    details.extend(replicas.map(|count| format!("replicas {count}")));
    details.extend(configs.iter().map(|(name, config)| format!("{name} {}", config.value)));
    let configs = configs.iter().map(|(name, config)| CreatableTopicConfig {
        name: SmolStr::new(name),
        value: Some(SmolStr::new(&config.value)),
    });
    let step = Step::CreateTopic(CreatableTopic {
        name: name.into(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replicas.and_then(|count| count.try_into().ok()).unwrap_or(-1),
        configs: configs.collect(),
        ..Default::default()
    });
    let change = Change::new(Action::Create, "topic", name, step, Some(&topic.place));
    Change { details, ..change }.marked(Mark::named(Kind::NewTopic, name))
}
