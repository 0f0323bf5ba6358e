//! What a broker applies when it starts: the files of `apply.files`, and `KAFKA_CREATE_TOPICS`.
//!
//! The cluster records the [`entries`] that any start has applied. An entry is one item of those
//! files, such as an ACL or a topic with its configs. Each node also has a record like that of an
//! owner (a named set of files), of what its own files declared when it last started. Both hold
//! *marks*, which are hashes. A `Key` is the kind and the name of a resource.
//!
//! # Invariants
//!
//! 1. A recorded entry is skipped, so a restart undoes no later change by an operator.
//! 2. An entry is recorded as soon as its own changes have succeeded. A refused one holds back only
//!    what would be wrong without it.
//! 3. A node removes only what its own files declared before, so one that has yet to get an edit
//!    revokes nothing.
//! 4. Files that a start has seen before never restore an entry that was replaced or removed since.
//!    Nor does any file restore a password.
//! 5. No change loses records or lifts a Deny, and no topic, queue or subject is deleted.

use crate::admin::Admin;
use crate::change::{Action, Change, Key, Phase, Refusal, Step};
use crate::entries::{self, Entries, RECORD, Record};
use crate::marks::{Kind, Mark};
use crate::model::Declarations;
use crate::ownership::Ownership;
use crate::plan::{Options, Plan, Purpose, Undeclared, compare, record_of_owner};
use crate::read::Reader;
use crate::test_node::TestNode;
use crate::{Error, Problem};
use rookery_client::ClientError;
use rookery_client::share_groups::DEAD_LETTER_TOPIC;
use rookery_raft::controller::topic_rules;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::APPLY_CREATED;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

const VARIABLE: &str = "KAFKA_CREATE_TOPICS";
const FILES_ARE_OLDER: &str =
    "these files are older than the ones that the cluster has applied; to go back, use `rookery apply`";

pub struct Startup {
    /// The owner's name in this node's record.
    node: String,
    sets: Vec<Set>,
    /// The declared topics, also of invalid files, as far as they could be read.
    pub topics: BTreeSet<String>,
    /// For the caller to take and log.
    pub warnings: Vec<String>,
}

/// The files, or one item of the variable.
struct Set {
    declared: Declarations,
    entries: Entries,
    passwords: Entries,
    /// `None` for the variable, which only creates topics.
    version: Option<Mark>,
}

/// One attempt to apply what is left.
struct Attempt<'a, A, F> {
    admin: &'a mut A,
    on_change: F,
    record: Record,
    passwords: Option<Record>,
    problems: Vec<Problem>,
    /// The first retriable failure.
    interruption: Option<ClientError>,
    warnings: &'a mut Vec<String>,
}

impl Startup {
    pub fn new(node: NodeId) -> Self {
        Self { node: format!("{RECORD}-{node}"), sets: Vec::new(), topics: BTreeSet::new(), warnings: Vec::new() }
    }

    /// Adds files, and directories of files. Without any document, they remove nothing.
    pub fn add_files<'a>(
        &mut self,
        paths: impl IntoIterator<Item = &'a Path>,
        test_node: Option<TestNode>,
    ) -> Result<(), Error> {
        let mut reader = Reader::default();
        reader.may_be_empty = true;
        paths.into_iter().for_each(|path| reader.path(path));
        self.topics.extend(reader.found.topics.keys().cloned());
        let has_document = reader.has_document;
        let mut declared = reader.finish()?;
        self.warnings.extend(test_node.and_then(|node| node.fit(&mut declared)));
        if has_document {
            self.add(declared, false);
        }
        Ok(())
    }

    /// Adds the items `NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]` of `KAFKA_CREATE_TOPICS`. As
    /// in the images that read the variable, an invalid item does not affect the others. Call it
    /// after [`Self::add_files`], whose topics it leaves out.
    pub fn add_topics(&mut self, list: &str, separator: &str) {
        for item in list.split(separator).flat_map(str::split_whitespace) {
            let mut parts = item.splitn(4, ':').map(|part| Some(part).filter(|part| !part.is_empty()));
            let mut topic = json!({});
            for key in ["name", "partitions", "replicas"] {
                if let Some(value) = parts.next().flatten() {
                    topic[key] = json!(value);
                }
            }
            if let Some(policy) = parts.next().flatten() {
                topic["config"] = json!({ "cleanup.policy": policy });
            }
            let mut reader = Reader::default();
            reader.input(VARIABLE, Path::new(""), json!({ "topics": [topic] }).to_string().as_bytes());
            match reader.finish() {
                Ok(declared) if declared.topics.keys().any(|name| self.topics.contains(name)) => {}
                Ok(declared) => self.add(declared, true),
                Err(error) => self.warnings.push(format!("skipped `{item}`: {}", error.summary())),
            }
        }
    }

    fn add(&mut self, mut declared: Declarations, is_variable: bool) {
        self.warnings.append(&mut declared.warnings);
        self.topics.extend(declared.topics.keys().cloned());
        let entries = entries::retain(&mut declared, if is_variable { VARIABLE } else { "topic" }, |_, _| true);
        let version = (!is_variable).then(|| Mark::version(entries.keys()));
        self.sets.push(Set { passwords: entries::passwords(&declared), declared, entries, version });
    }

    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Whether there is something that no broker has applied, and that only one should.
    pub fn has_new_entries(&self, image: &MetadataImage) -> bool {
        let (record, passwords) = (Record::of_entries(image), Record::of_passwords(image));
        self.sets.iter().any(|set| {
            set.entries.keys().chain(&set.version).any(|mark| !record.has(*mark))
                || passwords.as_ref().is_some_and(|record| set.passwords.keys().any(|mark| !record.has(*mark)))
        })
    }

    /// Applies what it can, and calls `on_change` for each. After an error, call it again with
    /// the current metadata.
    pub async fn apply(
        &mut self,
        admin: &mut impl Admin,
        image: &MetadataImage,
        on_change: impl FnMut(&Change),
    ) -> Result<(), Error> {
        let Self { node, sets, warnings, .. } = self;
        let (record, passwords) = (Record::of_entries(image), Record::of_passwords(image));
        let mut attempt =
            Attempt { admin, on_change, record, passwords, problems: Vec::new(), interruption: None, warnings };
        let mut errors = Vec::new();
        for set in &*sets {
            attempt.begin(set, image).await?;
            // Cluster configs come first, and one by one: a plan would set them in one change,
            // which is refused as a whole. The topic rules wait until the topics exist.
            let is_early = |(kind, name): &Key| *kind == "cluster" && !name.starts_with(topic_rules::PREFIX);
            for config in attempt.record.missing(&set.entries).values().filter(|key| is_early(key)) {
                errors.extend(attempt.add(set, |key| key == config).await.err());
            }
            // The registry may be unavailable, and nothing else must wait for it.
            errors.extend(attempt.add(set, |key| key.0 != "subject" && !is_early(key)).await.err());
            errors.extend(attempt.remove(set, Ownership::in_image(image, node, APPLY_CREATED)).await.err());
            errors.extend(attempt.add(set, |key| key.0 == "subject").await.err());
        }
        errors.extend(attempt.interruption.map(Error::cannot("make all changes")));
        errors.extend((!attempt.problems.is_empty()).then_some(Error::Conflict(attempt.problems)));
        errors.into_iter().next().map_or(Ok(()), Err)
    }
}

impl<A: Admin, F: FnMut(&Change)> Attempt<'_, A, F> {
    /// Records the version of the files, and the entries that count as applied without any change.
    async fn begin(&mut self, set: &Set, image: &MetadataImage) -> Result<(), Error> {
        let Self { admin, record, passwords, .. } = self;
        record.reserve(record.missing(&set.entries).len())?;
        match set.version {
            Some(version) if record.has(version) => {}
            Some(version) => {
                // Release 0.4.0 recorded memberships only in the entry of their user.
                let is_upgrade = !record.has_versions();
                record.add_version(version, &set.entries);
                let users =
                    set.entries.iter().filter(|(mark, key)| is_upgrade && key.0 == "user" && record.has(**mark));
                let members = users.filter_map(|(_, (_, name))| set.declared.members.get_key_value(name));
                let marks = members.flat_map(|(name, groups)| groups.value.names().map(|it| entries::member(name, it)));
                record.add(&marks.collect());
            }
            None if set.declared.topics.keys().all(|name| image.topics.by_name(name).is_some()) => {
                record.add(&set.entries.keys().copied().collect());
            }
            None => {}
        }
        if let Some(passwords) = passwords {
            // Below `metadata.version` 9 no password was recorded, and an operator may have changed
            // it since.
            let users = set.entries.iter().filter(|(mark, key)| key.0 == "user" && record.has(**mark));
            let unknown = &BTreeSet::from_iter(users.map(|(mark, _)| mark.entry_name())) - &passwords.names();
            let is_unknown = |mark: &Mark| unknown.contains(&mark.entry_name());
            passwords.reserve(set.passwords.len())?;
            passwords.add(&set.passwords.keys().copied().filter(is_unknown).collect());
            passwords.save(*admin).await?;
        }
        record.save(*admin).await
    }

    /// Applies the selected entries that are not recorded.
    async fn add(&mut self, set: &Set, is_selected: impl Fn(&Key) -> bool) -> Result<(), Error> {
        let mut open = self.record.missing(&set.entries);
        let mut passwords = self.passwords.as_ref().map(|record| record.missing(&set.passwords)).unwrap_or_default();
        open.retain(|_, key| is_selected(key));
        passwords.retain(|_, key| is_selected(key));
        if open.is_empty() && passwords.is_empty() {
            return Ok(());
        }
        let changed = BTreeSet::from_iter(passwords.values().cloned());
        let mut declared = set.declared.clone();
        let topic_kind = if set.version.is_some() { "topic" } else { VARIABLE };
        entries::retain(&mut declared, topic_kind, |mark, key| open.contains_key(&mark) || changed.contains(key));
        let unchanged = declared.users.keys().filter(|name| !changed.contains(&("user", (*name).clone())));
        declared.kept_passwords = unchanged.cloned().collect();
        // An operator may have deleted a user whose password is applied.
        for (_, name) in set.passwords.values().filter(|key| self.passwords.is_some() && !changed.contains(*key)) {
            declared.users.remove(name);
        }

        let ownership = record_of_owner(self.admin, &declared).await?;
        let options = Options { update_passwords: true, ..Options::default() };
        let mut plan = compare(self.admin, &declared, ownership, options, Purpose::Additions).await?;
        let past = open.iter().filter(|(mark, _)| set.version.is_some() && self.record.is_past(**mark));
        let past_passwords = passwords.iter().filter(|(mark, _)| self.passwords.iter().any(|it| it.is_past(**mark)));
        let past = BTreeSet::from_iter(past.chain(past_passwords).map(|(_, key)| key));
        let older = plan.changes.iter().filter(|change| match change.kind {
            "cluster" => past.iter().any(|key| key.0 == "cluster"),
            _ => past.contains(&change.key()),
        });
        plan.refusals.extend(older.map(|change| change.refusal(FILES_ARE_OLDER)));

        let mut refused = BTreeSet::new();
        loop {
            let is_finished = self.make_round(&mut plan, &mut refused, |_| {}).await?;
            let unfinished = BTreeSet::from_iter(plan.changes.iter().map(Change::key).chain(refused.iter().cloned()));
            let waits = |kind: &'static str, name: &str| unfinished.contains(&(kind, name.to_owned()));
            let is_done = |_: &Mark, (kind, name): &mut Key| {
                !(waits(kind, name) || waits(kind, "") || (*kind == "user" && waits("member", name)))
            };
            // Passwords first: `begin` takes the password of a recorded user for applied.
            if let Some(record) = &mut self.passwords {
                record.add(&passwords.extract_if(.., is_done).map(|(mark, _)| mark).collect());
                record.save(self.admin).await?;
            }
            self.record.add(&open.extract_if(.., is_done).map(|(mark, _)| mark).collect());
            self.record.save(self.admin).await?;
            if is_finished {
                return plan.ownership.save(self.admin).await;
            }
        }
    }

    /// Removes what the node's record `held` has and its files no longer declare.
    async fn remove(&mut self, set: &Set, held: Ownership) -> Result<(), Error> {
        let Some(version) = set.version.filter(|version| !held.has(*version)) else { return Ok(()) };
        let options = Options { undeclared: Undeclared::Prune, ..Options::default() };
        let mut plan = compare(self.admin, &set.declared, held, options, Purpose::Removals).await?;
        // A topic or a group that has left the files keeps its configs.
        let named = BTreeSet::from_iter(set.entries.values());
        let has_left = |change: &Change| ["topic", "group"].contains(&change.key().0) && !named.contains(&change.key());
        for change in plan.changes.extract_if(.., |change| has_left(change)) {
            change.releases.iter().for_each(|mark| plan.ownership.remove(*mark));
        }
        plan.refusals.retain(|(key, _)| plan.changes.iter().any(|change| change.key() == *key));

        // A Deny that returns to the files must be applied again, also if a command removed it.
        let dropped_entries = plan.ownership.remove_if(|mark| mark.is(Kind::Entry) && !set.entries.contains_key(&mark));
        let lifted = plan.changes.iter().filter(|change| change.lifts_deny).flat_map(entries::removed_by);
        self.record.retire(&dropped_entries.into_iter().map(Mark::entry_name).chain(lifted).collect(), |_| false);
        set.entries.iter().filter(|(_, key)| is_deny(key)).for_each(|(mark, _)| plan.ownership.insert(*mark));
        plan.ownership.remove_if(|mark| mark.is(Kind::Version));

        let problems_before = self.problems.len();
        let mut refused = BTreeSet::new();
        loop {
            let mut removed = BTreeSet::new();
            let result = self.make_round(&mut plan, &mut refused, |it| removed.extend(entries::removed_by(it))).await;
            self.record.retire(&removed, |mark| set.entries.contains_key(&mark));
            self.record.save(self.admin).await?;
            if let Some(passwords) = &mut self.passwords {
                passwords.forget(&removed);
                passwords.save(self.admin).await?;
            }
            if result? {
                break;
            }
        }
        // What the files declare but the cluster still lacks is marked by a later attempt.
        if self.problems.len() == problems_before
            && self.record.missing(&set.entries).values().all(|key| key.0 == "subject")
        {
            plan.ownership.insert(version);
        }
        plan.ownership.save(self.admin).await
    }

    /// Makes some changes, and takes them and the refused ones out of the plan. Returns whether
    /// none is left.
    async fn make_round(
        &mut self,
        plan: &mut Plan,
        refused: &mut BTreeSet<Key>,
        mut on_change: impl FnMut(&Change),
    ) -> Result<bool, Error> {
        self.drop_refused(plan, refused);
        if !plan.changes.is_empty() {
            let outcomes = plan.make_round(self.admin, 0).await?;
            let mut interruption = None;
            let attempted = Vec::from_iter(plan.changes.drain(..outcomes.len()));
            for (change, outcome) in attempted.into_iter().zip(outcomes) {
                match outcome {
                    Ok(()) => {
                        on_change(&change);
                        (self.on_change)(&change);
                    }
                    Err(error) => {
                        plan.refusals.push(change.refusal(&error));
                        interruption = interruption.or(Some(error).filter(|error| error.is_retriable()));
                    }
                }
            }
            self.drop_refused(plan, refused);
            if let Some(source) = interruption {
                // The other changes would wait as long for the same cause.
                refused.extend(plan.changes.drain(..).map(|change| change.key()));
                self.interruption.get_or_insert(source);
            }
        }
        self.warnings.append(&mut plan.warnings);
        Ok(plan.changes.is_empty())
    }

    /// Takes out of the plan the changes that are refused, lose data or lift a Deny, and those that
    /// depend on them.
    fn drop_refused(&mut self, plan: &mut Plan, refused: &mut BTreeSet<Key>) {
        let mut refusals = std::mem::take(&mut plan.refusals);
        refusals.extend(plan.changes.iter().filter_map(loss));
        let lifts = plan.changes.extract_if(.., |change| change.lifts_deny);
        self.problems.extend(lifts.map(|change| change.problem("removing it lifts a Deny, so do that by a command")));
        for (key, problem) in refusals {
            refused.insert(key);
            self.problems.push(problem);
        }
        let lacks_deny = refused.iter().any(is_deny);
        plan.changes.retain(|change| {
            let is_refused = |kind: &'static str, name: &str| refused.contains(&(kind, name.to_owned()));
            let is_held_back = match &change.step {
                // The setup would create these topics with other configs.
                Step::SetUpQueue { topic, configs } => {
                    is_refused("topic", topic)
                        || configs.get(DEAD_LETTER_TOPIC).is_some_and(|it| is_refused("topic", it))
                }
                _ if change.action == Action::Delete => false,
                // No intermediate state may allow more than the old or the new one.
                Step::Credentials(_) if change.action == Action::Create => {
                    lacks_deny || is_refused("member", &change.name)
                }
                _ => lacks_deny && [Phase::Members, Phase::AddAllow].contains(&change.phase()),
            };
            if is_held_back {
                refused.insert(change.key());
            }
            !refused.contains(&change.key())
        });
    }
}

fn is_deny((kind, name): &Key) -> bool {
    *kind == "acl" && name.starts_with("deny ")
}

fn loss(change: &Change) -> Option<Refusal> {
    change.losses.first().map(|loss| change.refusal(format_args!("{loss}, which needs --accept-data-loss")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_items_of_the_variable_are_read_one_by_one() {
        let mut startup = Startup::new(NodeId(1));
        startup.add_topics(" a:3:1:compact,delete;b\n c::2;;d:many:1;e/f:1:1;g:1:1:tidy", ";");
        let topics = startup.sets.iter().flat_map(|set| &set.declared.topics);
        let topics = topics.map(|(name, topic)| (name.as_str(), topic.value.partitions, topic.value.replicas));
        assert_eq!(Vec::from_iter(topics), [("a", Some(3), Some(1)), ("b", None, None), ("c", None, Some(2))]);
        assert_eq!(startup.sets[0].declared.configs.values().next().unwrap()["cleanup.policy"].value, "compact,delete");
        assert_eq!(startup.warnings.len(), 3);
        for (warning, cause) in startup.warnings.iter().zip(["partitions", "not a valid topic name", "tidy"]) {
            assert!(warning.contains(VARIABLE) && warning.contains(cause), "{warning}");
        }
    }
}
