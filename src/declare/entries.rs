//! Splits the files that a broker applies at startup into entries, and records the applied ones.
//!
//! An entry is a topic, queue or group with its configs, a user, or one membership, password,
//! cluster config, ACL, quota or schema. Its *mark* is a hash of its name and content. A *past*
//! mark is that of an entry which has since been replaced or removed. A topic of
//! `KAFKA_CREATE_TOPICS` has another mark than the same one in a file.
//!
//! The marks of passwords would let a reader test guesses, so they are in a config that no request
//! shows.

use crate::admin::Admin;
use crate::change::{Change, Key, Step, acl_name, entity_name};
use crate::marks::{Kind, Mark};
use crate::model::{Configs, Declarations, Schema, Topic};
use crate::ownership::{MARKS_MAX, Ownership};
use crate::{Error, Problem};
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{APPLY_CREATED, APPLY_PASSWORDS};
use rookery_raft::record::ConfigResourceType::{Group, Topic as OfTopic};
use rookery_raft::record::{FeatureLevel, ScramMechanism, UserGroups};
use rookery_security::sasl::scram::salted_password;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The owner name under which applied entries are recorded. No file can use it, because of the dot.
pub const RECORD: &str = ".start";
/// The iterations of a password's hash. Stored marks depend on this number.
const PASSWORD_ITERATIONS: u32 = 4096;

/// The resource of each entry.
pub type Entries = BTreeMap<Mark, Key>;

pub fn member(user: &str, group: &str) -> Mark {
    Mark::entry("member", &json!([user, group]).to_string(), "null")
}

/// Keeps the entries that `keep` accepts, and returns them. The texts that are hashed here are
/// stored: after a change to one, every cluster applies those entries again.
pub fn retain(declared: &mut Declarations, topic_kind: &str, keep: impl Fn(Mark, &Key) -> bool) -> Entries {
    let mut kept = Entries::new();
    let mut record_if_kept = |mark: Mark, key: Key| {
        keep(mark, &key) && {
            kept.insert(mark, key);
            true
        }
    };
    let mut keeps_entry = |kind: &'static str, name: &str, content: Value| {
        let hashed = match kind {
            "topic" => topic_kind,
            "subject" => "schema",
            other => other,
        };
        record_if_kept(Mark::entry(hashed, name, &content.to_string()), (kind, name.to_owned()))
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
            _ => set.retain(|name, config| keeps_entry("cluster", name, json!(config.value))),
        }
    }
    named.retain(|(kind, name), content| {
        keeps_entry(if *kind == Group { "group" } else { "topic" }, name, content.take())
    });
    topics.retain(|name, _| named.contains_key(&(OfTopic, name.clone())));
    queues.retain(|name, _| named.contains_key(&(Group, name.clone())));
    configs.retain(|resource, _| {
        !matches!(resource.kind, OfTopic | Group) || named.contains_key(&(resource.kind, resource.name.clone()))
    });
    users.retain(|name, password| {
        keeps_entry("user", name, json!([password.value.is_some(), members.get(name).map(|groups| &groups.value)]))
    });
    acls.retain(|acl, _| keeps_entry("acl", &acl_name(acl), json!(null)));
    quotas.retain(|entity, limits| {
        let limits = Vec::from_iter(limits.iter().map(|(name, limit)| (name, limit.value)));
        keeps_entry("quota", &entity_name(entity), json!(limits))
    });
    schemas.retain(|subject, schema| {
        let Schema { format, text, references, compatibility } = &schema.value;
        let references = Vec::from_iter(references.iter().map(|to| (&to.name, &to.subject, to.version)));
        keeps_entry("subject", subject, json!([format, text, references, compatibility]))
    });
    members.retain(|name, groups| {
        let kept_groups =
            groups.value.names().filter(|group| record_if_kept(member(name, group), ("member", name.clone())));
        groups.value = UserGroups::stored(Vec::from_iter(kept_groups));
        !groups.value.is_empty() || users.contains_key(name)
    });
    kept
}

/// The entries of the passwords that can be read.
pub fn passwords(declared: &Declarations) -> Entries {
    let entries = declared.users.iter().filter_map(|(name, user)| {
        let password = user.value.as_ref()?.read().ok()?;
        let password = password.expose().as_bytes();
        let salted = salted_password(ScramMechanism::Sha256, password, name.as_bytes(), PASSWORD_ITERATIONS);
        Some((Mark::entry("user", name, &BASE64_STANDARD.encode(&*salted)), ("user", name.clone())))
    });
    entries.collect()
}

/// The [names](Mark::entry_name) of the entries whose resources a change removes, at least in part.
pub fn removed_by(change: &Change) -> Vec<Mark> {
    let named = |kind: &str, name: &str| Mark::entry(kind, name, "").entry_name();
    match &change.step {
        Step::LeaveGroups(groups) => groups.names().map(|group| member(&change.name, group).entry_name()).collect(),
        Step::Configure(_, values) if change.kind == "cluster" => {
            values.keys().map(|it| named("cluster", it)).collect()
        }
        _ => vec![named(change.key().0, &change.name)],
    }
}

/// The current and the past marks of entries.
pub struct Record(Ownership);

impl Record {
    pub fn of_entries(image: &MetadataImage) -> Self {
        Self(Ownership::in_image(image, RECORD, APPLY_CREATED))
    }

    /// The record of passwords; `None` until the cluster can store it.
    pub fn of_passwords(image: &MetadataImage) -> Option<Self> {
        let is_possible = image.features.is_finalized(FeatureLevel::METADATA_9);
        is_possible.then(|| Self(Ownership::in_image(image, RECORD, APPLY_PASSWORDS)))
    }

    pub fn has(&self, mark: Mark) -> bool {
        self.0.has(mark)
    }

    /// Whether a broker newer than 0.4.0 has recorded a version of its files.
    pub fn has_versions(&self) -> bool {
        self.0.has_any(Kind::Version)
    }

    pub fn is_past(&self, mark: Mark) -> bool {
        self.has(mark.with_kind(Kind::Past))
    }

    /// The [names](Mark::entry_name) of the entries that are applied in any version.
    pub fn names(&self) -> BTreeSet<Mark> {
        self.0.marks().filter(|mark| mark.is(Kind::Entry)).map(Mark::entry_name).collect()
    }

    pub fn missing(&self, entries: &Entries) -> Entries {
        entries.iter().filter(|(mark, _)| !self.has(**mark)).map(|(mark, key)| (*mark, key.clone())).collect()
    }

    /// Checks that `count` more marks fit; a full record first drops all but its current entries.
    /// Call it before making any change, because each retry would repeat an unrecorded change.
    pub fn reserve(&mut self, count: usize) -> Result<(), Error> {
        let is_full = |record: &Ownership| record.marks().len() + count >= MARKS_MAX;
        if is_full(&self.0) {
            self.0.remove_if(|mark| !mark.is(Kind::Entry));
        }
        let cause = format!("a cluster records at most {MARKS_MAX} applied entries; use `rookery apply`");
        if is_full(&self.0) { Err(Error::Conflict(vec![Problem(cause)])) } else { Ok(()) }
    }

    /// Records a version of the files that no broker has started with. That is an edit, so it may
    /// also restore past entries.
    pub fn add_version(&mut self, version: Mark, entries: &Entries) {
        entries.keys().for_each(|mark| self.0.remove(mark.with_kind(Kind::Past)));
        self.0.insert(version);
    }

    /// The other versions of these entries become past ones.
    pub fn add(&mut self, marks: &BTreeSet<Mark>) {
        self.retire(&marks.iter().map(|mark| mark.entry_name()).collect(), |mark| marks.contains(&mark));
        for mark in marks {
            self.0.remove(mark.with_kind(Kind::Past));
            self.0.insert(*mark);
        }
    }

    /// The entries with these names become past ones, except those that `stays` selects.
    pub fn retire(&mut self, names: &BTreeSet<Mark>, stays: impl Fn(Mark) -> bool) {
        let past = self.0.remove_if(|mark| mark.is(Kind::Entry) && names.contains(&mark.entry_name()) && !stays(mark));
        past.into_iter().for_each(|mark| self.0.insert(mark.with_kind(Kind::Past)));
    }

    /// Removes the current versions of the entries with these names.
    pub fn forget(&mut self, names: &BTreeSet<Mark>) {
        self.0.remove_if(|mark| mark.is(Kind::Entry) && names.contains(&mark.entry_name()));
    }

    pub async fn save(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        self.0.save(admin).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reader;
    use rookery_client::configs::of_group;
    use rookery_raft::delta::MetadataDelta;
    use rookery_raft::ids::MetadataOffset;
    use rookery_raft::record::MetadataRecord;
    use std::path::Path;

    #[test]
    fn a_password_keeps_its_stored_mark_until_it_changes() {
        let stored = MetadataRecord::Config {
            resource: of_group("__apply..start.0"),
            name: "rookery.apply.passwords".into(),
            value: Some("+QIjXFJbrsQ".into()),
        };
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        delta.replay(MetadataOffset(1), &stored).unwrap();
        let record = Record(Ownership::in_image(&delta.apply(), RECORD, APPLY_PASSWORDS));

        let file = tempfile::NamedTempFile::new().unwrap();
        let users = json!({ "users": [{ "name": "u", "password": { "file": file.path() } }] }).to_string();
        let mut reader = Reader::default();
        reader.input("f", Path::new(""), users.as_bytes());
        let declared = reader.finish().unwrap();
        for (password, missing) in [("only-for-tests", 0), ("edited", 1)] {
            std::fs::write(file.path(), password).unwrap();
            assert_eq!(record.missing(&passwords(&declared)).len(), missing, "{password}");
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
        let of_0_4 = retain(&mut read(file), "topic", |_, key| key.0 != "member");
        assert_eq!(of_0_4.len(), 9);
        assert_eq!(Mark::digest(of_0_4.into_keys()), 18_230_629_223_389_105_804, "clusters have stored these marks");
        let marks = retain(&mut read(file), "topic", |_, _| true);
        assert!(marks.contains_key(&member("u", "g")));
        assert_eq!(
            Mark::digest([member("u", "g"), Mark::version(&[member("u", "g")])]),
            2_077_403_406_137_116_994,
            "and these"
        );

        let mut changed = read(&file.replace("1h", "2h").replace("9d", "216h"));
        assert_eq!(retain(&mut changed, "topic", |mark, _| !marks.contains_key(&mark)).len(), 1);
        assert_eq!(Vec::from_iter(changed.topics.keys()), ["a"]);
        assert_eq!(changed.configs.values().map(Configs::len).sum::<usize>(), 1);
        assert!(changed.queues.is_empty() && changed.users.is_empty() && changed.acls.is_empty());
        assert!(changed.members.is_empty() && changed.quotas.is_empty() && changed.schemas.is_empty());
    }
}
