//! Keeps users whom the source denies from reading a topic here while its ACLs are not copied.
//!
//! A topic is created, and a resync or an adoption ends, only after a copy of the ACLs that began
//! after the source had listed that topic. No earlier copy counts, so a new coordinator or another
//! selection needs no state.
//!
//! A topic that already fetches continues, because stopping it would add to what a failover loses.
//! The first copy that leaves it exposed sets its *read limits*, beyond which consumers get no
//! records, to the log ends. Only a copy that protects it lifts them. So a failure hides no record
//! that a consumer could have read before.

use super::acls::{self, AclChanges, Acls, is_deny};
use crate::coordinator::MirrorRun;
use crate::error::MirrorError;
use rookery_api::AclBinding;
use rookery_client::acls::{RESOURCE_TYPES, binding};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{MirrorPhase, MirroredTopic, TopicChange, TopicState};
use rookery_raft::record::{FeatureLevel, PatternType, ResourceType};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::collections::{BTreeMap, BTreeSet};

/// The outcome of one copy of the ACLs. A topic is *exposed* if a denied user could read it.
pub struct Protection(Result<UncopiedAcls, MirrorError>);

impl Protection {
    /// Copies the ACLs. The result holds for the topics that the source listed before this call.
    pub async fn establish(run: &MirrorRun) -> Self {
        if run.mirror().is_some_and(|mirror| !mirror.spec.acls || mirror.phase == MirrorPhase::Closed) {
            return Self(Ok(UncopiedAcls::default()));
        }
        Self(acls::copy_and_report(run).await.and_then(|copy| {
            let copy = copy.ok_or_else(|| MirrorError::Unavailable("the mirror has just changed".to_owned()))?;
            Ok(UncopiedAcls::new(&copy))
        }))
    }

    /// Fails if the topic is exposed. The error quotes no ACL, because the topic's status shows it.
    pub fn check(&self, image: &MetadataImage, topic: &str) -> Result<(), MirrorError> {
        let cause = match &self.0 {
            Ok(uncopied) if !uncopied.exposes(image, topic) => return Ok(()),
            Ok(_) => "the mirror's findings have the cause".to_owned(),
            Err(error) if error.is_retriable() => {
                return Err(MirrorError::Unavailable(format!("its ACLs are not copied ({error})")));
            }
            Err(error) => error.to_string(),
        };
        Err(MirrorError::Invalid(format!(
            "held until the ACLs that protect it are copied ({cause}); fix that, or copy without ACLs after \
             `rookery mirror alter NAME --acls=false`"
        )))
    }
}

/// Sets or lifts the read limits after a `copy` of the ACLs, which is `None` if paused or slow.
pub async fn limit_reads(run: &MirrorRun, copy: &Result<Option<AclChanges>, MirrorError>) -> Result<(), MirrorError> {
    let image = run.ctx.image();
    let level = FeatureLevel::METADATA_9;
    if !image.features.is_finalized(level) {
        return Err(MirrorError::Invalid(format!("withholding their records needs {level}")));
    }
    let Some(mirror) = run.mirror() else { return Ok(()) };
    let uncopied = copy.iter().flatten().next().map(UncopiedAcls::new);
    let (exposed, protected): (Vec<_>, Vec<_>) = run.topics(|_| true).into_iter().partition(|topic| {
        mirror.spec.acls
            && topic.mirrored.state.is_mirrored()
            && uncopied.as_ref().is_none_or(|uncopied| uncopied.exposes(&image, &topic.name))
    });
    let lifted = protected.iter().filter(|topic| !topic.mirrored.read_limits.is_empty());
    let mut changes = Vec::from_iter(lifted.map(|topic| topic.change(TopicChange::ReadLimits(Vec::new()))));
    // A resync gains no records, and must read the whole log.
    let incomplete = Vec::from_iter(exposed.iter().filter(|topic| {
        let MirroredTopic { state, read_limits, .. } = &topic.mirrored;
        *state != TopicState::Resyncing && (read_limits.is_empty() || read_limits.contains(&None))
    }));
    let progress = if incomplete.is_empty() { BTreeMap::new() } else { run.ctx.progress(&run.name).await };
    for topic in incomplete {
        let mut limits = topic.mirrored.read_limits.clone();
        if limits.is_empty() {
            limits.resize(topic.image.partitions.len(), None);
        }
        for (limit, (id, _)) in limits.iter_mut().zip(topic.partitions()) {
            *limit = limit.or_else(|| Some(topic.progress(id, &progress)?.log_end));
        }
        changes.extend((limits != topic.mirrored.read_limits).then(|| topic.change(TopicChange::ReadLimits(limits))));
    }
    run.change_all(changes).await
}

/// The topics of the source's ACLs that this cluster lacks, and of revocations that wait.
#[derive(Default)]
struct UncopiedAcls {
    /// Whether any ACL is missing, on any resource.
    exist: bool,
    has_stale_members: bool,
    /// Those that let a denied user in, whatever else protects the topic.
    denies: ResourcePatterns,
    all: ResourcePatterns,
}

impl UncopiedAcls {
    fn new(copy: &AclChanges) -> Self {
        let AclChanges { missing, kept, has_stale_members, .. } = copy;
        let denies = missing.iter().filter(|acl| is_deny(acl)).chain(kept.iter().filter(|acl| !is_deny(acl)));
        Self {
            exist: !missing.is_empty(),
            has_stale_members: *has_stale_members,
            denies: ResourcePatterns::new(ResourceType::Topic, denies),
            all: ResourcePatterns::new(ResourceType::Topic, missing.iter()),
        }
    }

    /// Whether a user whom the source denies could read `topic` here.
    fn exposes(&self, image: &MetadataImage, topic: &str) -> bool {
        let Some((_, settings)) = image.cluster.authorizers().next() else { return self.exist };
        // `_schemas` holds the schemas of every topic.
        if self.has_stale_members || (topic == SCHEMAS_TOPIC && !self.denies.is_empty()) {
            return true;
        }
        let is_open = settings.allows_without_acl && !image.acls.covers(ResourceType::Topic, topic);
        if is_open { self.all.covers(topic) } else { self.denies.covers(topic) }
    }
}

/// The `stale` ACLs that must stay until the `missing` ones are copied. With
/// `allow.everyone.if.no.acl.found`, removing a resource's last ACL would open it to everyone.
pub fn last_acls(image: &MetadataImage, missing: &Acls, stale: &[AclBinding]) -> Acls {
    let mut kept = Acls::new();
    if stale.is_empty() || !image.cluster.authorizers().any(|(_, settings)| settings.allows_without_acl) {
        return kept;
    }
    let stale: BTreeSet<&AclBinding> = stale.iter().collect();
    for kind in (0..=u8::MAX).filter_map(ResourceType::from_id) {
        let restricted = ResourcePatterns::new(kind, missing.iter());
        // Each name, and whether it is a prefix. Only topics need to be created before use.
        let resources: BTreeSet<(&str, bool)> = if kind == ResourceType::Topic {
            image.topics.iter_by_name().map(|topic| (&*topic.name, false)).collect()
        } else {
            let named = of_kind(kind, missing.iter().chain(stale.iter().copied()));
            named.map(|acl| (acl.resource_name.as_str(), acl.pattern_type == "PREFIXED")).collect()
        };
        for (name, is_prefix) in resources.into_iter().filter(|(name, _)| restricted.covers(name)) {
            let mut entries = image.acls.applying_to(None, kind, name);
            entries.retain(|entry| {
                !is_prefix || entry.pattern_type == PatternType::Prefixed || entry.resource_name == "*"
            });
            let bindings = || entries.iter().map(|entry| binding(entry));
            if bindings().all(|acl| stale.contains(&acl) && !kept.contains(&acl)) {
                kept.extend(bindings().min_by_key(|acl| !is_deny(acl)));
            }
        }
    }
    kept
}

/// The `acls` that apply to one of `topics`.
pub fn on_topics<'a>(acls: impl Iterator<Item = &'a AclBinding>, topics: &[String]) -> Vec<&'a AclBinding> {
    let applies = |acl: &&AclBinding| {
        let patterns = ResourcePatterns::new(ResourceType::Topic, std::iter::once(*acl));
        topics.iter().any(|topic| patterns.covers(topic))
    };
    acls.filter(applies).collect()
}

fn of_kind<'a>(kind: ResourceType, acls: impl Iterator<Item = &'a AclBinding>) -> impl Iterator<Item = &'a AclBinding> {
    let name = RESOURCE_TYPES.name(kind as i8);
    acls.filter(move |acl| acl.resource_type == name)
}

/// The resources of one type that some ACLs match.
#[derive(Default)]
struct ResourcePatterns {
    names: BTreeSet<String>,
    prefixes: BTreeSet<String>,
}

impl ResourcePatterns {
    fn new<'a>(kind: ResourceType, acls: impl Iterator<Item = &'a AclBinding>) -> Self {
        let mut patterns = Self::default();
        for acl in of_kind(kind, acls) {
            match acl.pattern_type.as_str() {
                "LITERAL" if acl.resource_name != "*" => patterns.names.insert(acl.resource_name.clone()),
                "PREFIXED" => patterns.prefixes.insert(acl.resource_name.clone()),
                // The wildcard, or an unknown pattern type.
                _ => patterns.prefixes.insert(String::new()),
            };
        }
        patterns
    }

    fn is_empty(&self) -> bool {
        self.names.is_empty() && self.prefixes.is_empty()
    }

    fn covers(&self, name: &str) -> bool {
        let mut prefixes = (0..=name.len()).filter_map(|end| name.get(..end));
        self.names.contains(name) || prefixes.any(|prefix| self.prefixes.contains(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fence::deny_writes;

    #[test]
    fn a_wildcard_or_an_unknown_pattern_covers_every_topic() {
        for (pattern, name, expected) in [
            ("LITERAL", "pay", [true, false, false]),
            ("PREFIXED", "pay", [true, true, false]),
            ("LITERAL", "*", [true; 3]),
            ("UNKNOWN", "pay", [true; 3]),
        ] {
            let acl = AclBinding { pattern_type: pattern.into(), ..deny_writes(name) };
            let patterns = ResourcePatterns::new(ResourceType::Topic, [acl].iter());
            assert_eq!(["pay", "payroll", "orders"].map(|topic| patterns.covers(topic)), expected, "{pattern} {name}");
        }
    }
}
