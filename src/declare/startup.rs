//! What a broker applies when it starts: the files of `apply.files`, and `KAFKA_CREATE_TOPICS`.
//!
//! An entry is a topic, queue or group with its configs, a user with its groups, or one cluster
//! config, ACL, quota or schema. The cluster records a hash of each entry once it is applied, in
//! the form of `ownership`. A topic in the variable and the same one in a file are two entries.
//!
//! # Invariants
//!
//! 1. A recorded entry is skipped, so a restart undoes no later change by an operator.
//! 2. An entry's hash is replaced only by that of the same entry with other content. So brokers
//!    with different entries do not make each other apply theirs again.
//! 3. Entries are recorded only after all changes of their set have succeeded.
//! 4. Nothing is deleted, and no change that loses records is made.

use crate::admin::Admin;
use crate::change::{Change, acl_name, entity_name};
use crate::model::{Configs, Declarations, Schema, Topic};
use crate::ownership::{Mark, Ownership};
use crate::plan::{Options, plan};
use crate::read::Reader;
use crate::{Error, state};
use rookery_raft::record::ConfigResourceType::{Group, Topic as OfTopic};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// No file can name this owner, because it has a dot.
const RECORD: &str = ".start";
const VARIABLE: &str = "KAFKA_CREATE_TOPICS";

/// The entries that are not known to be applied.
#[derive(Default)]
pub struct Startup {
    sets: Vec<Set>,
    /// For the caller to take and log.
    pub warnings: Vec<String>,
}

/// Declarations that are checked together, and succeed or fail together.
struct Set {
    declared: Declarations,
    /// Leaves an existing topic as it is.
    only_creates: bool,
}

impl Startup {
    /// Adds files, and directories of files. They may be empty.
    pub fn add_files<'a>(&mut self, paths: impl IntoIterator<Item = &'a Path>) -> Result<(), Error> {
        let mut reader = Reader::default();
        reader.may_be_empty = true;
        paths.into_iter().for_each(|path| reader.path(path));
        self.add(reader.finish()?, false);
        Ok(())
    }

    /// Adds the items `NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]` of `KAFKA_CREATE_TOPICS`. As
    /// in the images that read the variable, an invalid item does not affect the others.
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
                Ok(declared) => self.add(declared, true),
                Err(error) => self.warnings.push(format!("skipped `{item}`: {}", error.summary())),
            }
        }
    }

    fn add(&mut self, mut declared: Declarations, only_creates: bool) {
        self.warnings.append(&mut declared.warnings);
        declared.is_partial = true;
        let mut set = Set { declared, only_creates };
        if !set.retain(|_| true).is_empty() {
            self.sets.push(set);
        }
    }

    pub fn is_done(&self) -> bool {
        self.sets.is_empty()
    }

    /// Drops the entries that any broker has applied.
    pub async fn skip_applied(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let record = Ownership::load(admin, RECORD).await?;
        self.sets.retain_mut(|set| !set.retain(|mark| !record.has(mark)).is_empty());
        Ok(())
    }

    /// Applies and records each set, and calls `made` for each change. The sets that fail remain,
    /// and the error is that of the first.
    pub async fn apply(&mut self, admin: &mut impl Admin, mut made: impl FnMut(&Change)) -> Result<(), Error> {
        let mut first_error = None;
        for mut set in std::mem::take(&mut self.sets) {
            match set.apply(admin, &mut made).await {
                Ok(warnings) => self.warnings.extend(warnings),
                Err(error) => {
                    first_error.get_or_insert(error);
                    self.sets.push(set);
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }
}

impl Set {
    fn retain(&mut self, is_wanted: impl Fn(Mark) -> bool) -> BTreeSet<Mark> {
        retain(&mut self.declared, if self.only_creates { VARIABLE } else { "topic" }, is_wanted)
    }

    /// Returns the warnings.
    async fn apply(&mut self, admin: &mut impl Admin, made: impl FnMut(&Change)) -> Result<Vec<String>, Error> {
        let marks = self.retain(|_| true);
        // A full record must fail before the changes, which every retry would repeat.
        Ownership::load(admin, RECORD).await?.replace_entries(&marks)?;
        let mut warnings = Vec::new();
        let exists = self.only_creates && {
            let live = state::metadata(admin).await?.topics;
            self.declared.topics.keys().all(|name| live.contains_key(name))
        };
        if !exists {
            let mut plan = plan(admin, &self.declared, Options::default()).await?;
            let losses = plan.changes.iter().flat_map(|change| {
                change.losses.iter().map(|loss| change.problem(format_args!("{loss}, which needs --accept-data-loss")))
            });
            let losses = Vec::from_iter(losses);
            if !losses.is_empty() {
                return Err(Error::Conflict(losses));
            }
            plan.apply(admin, made).await?;
            warnings = plan.warnings;
        }
        let mut record = Ownership::load(admin, RECORD).await?;
        record.replace_entries(&marks)?;
        record.save(admin).await?;
        Ok(warnings)
    }
}

/// Keeps the entries whose marks `is_wanted` accepts, and returns those marks. The texts that are
/// hashed here are stored: after a change to one, every cluster applies those entries again.
fn retain(declared: &mut Declarations, topic_kind: &str, is_wanted: impl Fn(Mark) -> bool) -> BTreeSet<Mark> {
    let mut kept = BTreeSet::new();
    let mut keeps = |kind: &str, name: &str, content: serde_json::Value| {
        let mark = Mark::entry(kind, name, &content.to_string());
        is_wanted(mark) && {
            kept.insert(mark);
            true
        }
    };
    let values = |configs: &Configs| json!(Vec::from_iter(configs.iter().map(|(name, set)| (name, &set.value))));
    let Declarations { topics, queues, configs, users, members, acls, quotas, schemas, .. } = declared;
    // A topic or a queue is one entry with its configs, so that it is never created without them.
    let mut named = BTreeMap::new();
    for (name, topic) in &*topics {
        let Topic { partitions, replicas } = topic.value;
        named.insert((OfTopic, name.clone()), json!([[partitions, replicas], []]));
    }
    for (name, topic) in &*queues {
        named.insert((Group, name.clone()), json!([topic.value, []]));
    }
    for (resource, set) in &mut *configs {
        match resource.kind {
            OfTopic | Group => {
                named.entry((resource.kind, resource.name.clone())).or_insert(json!([null, []]))[1] = values(set);
            }
            _ => set.retain(|name, config| keeps("cluster", name, json!(config.value))),
        }
    }
    named
        .retain(|(kind, name), content| keeps(if *kind == Group { "group" } else { topic_kind }, name, content.take()));
    topics.retain(|name, _| named.contains_key(&(OfTopic, name.clone())));
    queues.retain(|name, _| named.contains_key(&(Group, name.clone())));
    configs.retain(|resource, _| {
        !matches!(resource.kind, OfTopic | Group) || named.contains_key(&(resource.kind, resource.name.clone()))
    });
    // Not the password: a hash of it would let a reader of the record test guesses.
    users.retain(|name, password| {
        keeps("user", name, json!([password.value.is_some(), members.get(name).map(|groups| &groups.value)]))
    });
    members.retain(|name, _| users.contains_key(name));
    acls.retain(|acl, _| keeps("acl", &acl_name(acl), json!(null)));
    quotas.retain(|entity, limits| {
        let limits = Vec::from_iter(limits.iter().map(|(name, limit)| (name, limit.value)));
        keeps("quota", &entity_name(entity), json!(limits))
    });
    schemas.retain(|subject, schema| {
        let Schema { format, text, references, compatibility } = &schema.value;
        let references = Vec::from_iter(references.iter().map(|to| (&to.name, &to.subject, to.version)));
        keeps("schema", subject, json!([format, text, references, compatibility]))
    });
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_items_of_the_variable_are_read_one_by_one() {
        let mut startup = Startup::default();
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

    #[test]
    fn an_entry_keeps_its_stored_mark_until_its_own_content_changes() {
        let read = |file: &str| {
            let mut reader = Reader::default();
            reader.input("f", Path::new(""), file.as_bytes());
            reader.finish().unwrap()
        };
        let file = "{cluster: {config: {log.retention.ms: 9d}}, users: [{name: u, groups: g}], queues: [{name: q}],
            topics: [{name: a, partitions: 2, config: {segment.ms: 1h}}, {name: b}],
            acls: [{principal: u, allow: read, topic: a}], quotas: [{user: u, producer_byte_rate: 1000}],
            schemas: [{subject: s, type: avro, schema: '\"int\"'}]}";
        let marks = retain(&mut read(file), "topic", |_| true);
        assert_eq!(marks.len(), 9);
        assert_eq!(Mark::digest(&marks), 18_230_629_223_389_105_804, "clusters have stored these marks");

        let mut changed = read(&file.replace("1h", "2h").replace("9d", "216h"));
        assert_eq!(retain(&mut changed, "topic", |mark| !marks.contains(&mark)).len(), 1);
        assert_eq!(Vec::from_iter(changed.topics.keys()), ["a"]);
        assert_eq!(changed.configs.values().map(Configs::len).sum::<usize>(), 1);
        assert!(changed.queues.is_empty() && changed.users.is_empty() && changed.acls.is_empty());
        assert!(changed.members.is_empty() && changed.quotas.is_empty() && changed.schemas.is_empty());
    }
}
