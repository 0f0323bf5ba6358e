//! Keeps the [cluster-wide defaults](config_def::CLUSTER_WIDE) in line with the brokers' settings.
//!
//! Brokers [declare](retention_defaults) these settings when they register, with an empty value for
//! one that is not set. Replicas must agree on the result, so the controller writes it as a config
//! of the cluster. From `metadata.version` 9, the entry `source:NAME` of [`StateTable::Bootstrap`]
//! says whether the `settings` or an `operator` supplied that config.
//!
//! # Invariants
//!
//! - A value that an operator has set never changes by itself. Neither does one of unknown origin,
//!   until the brokers' settings agree with it.
//! - Any other `min.insync.replicas` or `unclean.leader.election.enable` is at least as safe as the
//!   setting of every registered broker, from the entry that registers it.
//! - It becomes less safe by itself only if every expected broker sets such a value explicitly.
//! - `log.cleanup.policy` never changes by itself once a broker has registered, because each policy
//!   deletes records that the other keeps. A broker that sets another one is refused.

use super::cluster_control::ClusterControl;
use super::partition_control::PartitionControl;
use super::{Batch, ControllerError, RegisterBrokerRequest};
use crate::image::config_def::{self, LOG_CLEANUP_POLICY, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE};
use crate::image::{MetadataImage, retention_defaults};
use crate::record::{Cause, ConfigResource, ConfigResourceType, FeatureLevel, MetadataRecord, StateTable};
use crate::shell;
use std::collections::{BTreeMap, BTreeSet};

const SETTINGS: &str = "settings";
const OPERATOR: &str = "operator";

/// The records of a new cluster's first configs. `image` has the cluster's feature levels.
pub(super) fn first_records(image: &MetadataImage, configs: &BTreeMap<String, String>) -> Vec<MetadataRecord> {
    let sources = configs.keys().filter(|_| can_record_sources(image)).map(|name| source_record(name, SETTINGS));
    configs.iter().map(|(name, value)| config_record(name, value)).chain(sources).collect()
}

/// Refuses a starting broker that sets another cleanup policy than the cluster has. As in Kafka, a
/// value that an operator has set for all brokers overrides the setting. A cluster that dedicated
/// controllers have formed adopts the policy of its first broker; the result is the records for
/// that.
pub(super) fn check_cleanup_policy(
    image: &MetadataImage,
    request: &RegisterBrokerRequest,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let is_running = image.cluster.broker(request.id).is_some_and(|old| old.record.incarnation == request.incarnation);
    let setting = retention_defaults::declared(&request.features, LOG_CLEANUP_POLICY).unwrap_or_default();
    let current = current(image, LOG_CLEANUP_POLICY);
    let is_overridden = source(image, LOG_CLEANUP_POLICY) == Some(OPERATOR);
    if is_running || is_overridden || setting.is_empty() || policies(setting) == policies(current) {
        return Ok(Vec::new());
    }
    // Evidence: no topic exists, so the policy applies to no record yet.
    let is_new = image.topics.is_empty() && image.cluster.brokers().next().is_none();
    if is_new && image.configs.cluster(LOG_CLEANUP_POLICY).is_none() {
        return Ok(first_records(image, &BTreeMap::from([(LOG_CLEANUP_POLICY.to_owned(), setting.to_owned())])));
    }
    Err(ControllerError::InvalidRegistration(format!(
        "this node sets {LOG_CLEANUP_POLICY}={setting}, but the cluster's topics inherit `{current}`: remove the \
         setting. To change the policy of those topics, then run `{}`",
        shell::command("rookery config set broker all {}={}", &[&LOG_CLEANUP_POLICY, &setting])
    )))
}

impl ClusterControl {
    /// Applies the settings of the brokers in `registered`, which may be ahead of the batch.
    pub(super) fn follow_settings(&self, batch: &mut Batch, registered: &MetadataImage) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let mut records = Vec::new();
        for name in [MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE] {
            let Some(safest) = self.safest(registered, name).filter(|_| can_record_sources(&image)) else { continue };
            let change = safety(name, safest).cmp(&safety(name, current(&image, name)));
            let source = if image.configs.cluster(name).is_some() { source(&image, name) } else { Some(SETTINGS) };
            match source {
                // Evidence: a less safe value is in the settings of every broker.
                Some(SETTINGS) if change.is_gt() || (change.is_lt() && is_set_on_all(registered, name)) => {
                    tracing::info!(name, value = safest, "the brokers' settings change a cluster-wide default");
                    records.extend([config_record(name, safest), source_record(name, SETTINGS)]);
                }
                // A value of unknown origin that equals the settings follows them from now on.
                None if change.is_eq() => records.push(source_record(name, SETTINGS)),
                _ => {}
            }
        }
        if records.is_empty() {
            return Ok(());
        }
        let after = batch.preview(&records)?;
        records.extend(PartitionControl { cluster: self }.follow_configs(&image, &after, &ConfigResource::cluster()));
        batch.push_required(Cause::Registration, records)
    }

    /// Completes an operator's change of the cluster's configs to `desired`: a default that it
    /// removes returns to the brokers' settings. `named` are the configs that the request names.
    /// Returns the records of the new sources.
    pub(super) fn complete_defaults(
        &self,
        image: &MetadataImage,
        desired: &mut BTreeMap<String, String>,
        named: &BTreeSet<&str>,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        let mut records = Vec::new();
        for &name in config_def::CLUSTER_WIDE.iter().filter(|_| can_record_sources(image)) {
            let is_changed = desired.get(name).map(String::as_str) != image.configs.cluster(name);
            let new_source = match desired.contains_key(name) {
                true if is_changed || named.contains(name) => OPERATOR,
                false if is_changed => {
                    let setting = match name {
                        LOG_CLEANUP_POLICY => common_policy(image)?,
                        _ => self.safest(image, name),
                    };
                    let setting = setting.filter(|value| *value != built_in(name));
                    desired.extend(setting.map(|value| (name.to_owned(), value.to_owned())));
                    SETTINGS
                }
                _ => continue,
            };
            if source(image, name) != Some(new_source) {
                records.push(source_record(name, new_source));
            }
        }
        Ok(records)
    }

    /// The safest setting of the registered brokers. A dedicated controller's setting stands in for
    /// one that is not set, because Kafka's users give these settings to their controllers.
    fn safest<'a>(&'a self, image: &'a MetadataImage, name: &'a str) -> Option<&'a str> {
        let own = self.config.first_configs.get(name).filter(|_| self.config.is_dedicated);
        let unset = own.map_or(built_in(name), String::as_str);
        let values = settings(image, name).map(|value| if value.is_empty() { unset } else { value });
        values.max_by_key(|value| safety(name, value))
    }
}

fn settings<'a>(image: &'a MetadataImage, name: &'a str) -> impl Iterator<Item = &'a str> {
    image.cluster.brokers().filter_map(move |broker| retention_defaults::declared(&broker.record.features, name))
}

fn is_set_on_all(image: &MetadataImage, name: &str) -> bool {
    settings(image, name).filter(|value| !value.is_empty()).count() == image.cluster.expected_brokers()
}

/// The cleanup policy of the brokers that set one.
fn common_policy(image: &MetadataImage) -> Result<Option<&str>, ControllerError> {
    let mut set = settings(image, LOG_CLEANUP_POLICY).filter(|value| !value.is_empty());
    let Some(first) = set.next() else { return Ok(None) };
    match set.find(|other| policies(other) != policies(first)) {
        None => Ok(Some(first)),
        Some(other) => Err(ControllerError::InvalidConfig(format!(
            "{LOG_CLEANUP_POLICY} cannot be removed while the brokers' settings differ: `{first}` and `{other}`"
        ))),
    }
}

fn policies(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).collect()
}

/// Ranks a value of `min.insync.replicas` or `unclean.leader.election.enable`; higher is safer.
fn safety(name: &str, value: &str) -> i64 {
    match name {
        MIN_INSYNC_REPLICAS => value.trim().parse().unwrap_or(0),
        _ => i64::from(!value.trim().eq_ignore_ascii_case("true")),
    }
}

fn built_in(name: &str) -> &'static str {
    config_def::definition(ConfigResourceType::Broker, name).expect("cluster-wide configs are defined").default
}

fn current<'a>(image: &'a MetadataImage, name: &str) -> &'a str {
    image.configs.cluster(name).unwrap_or(built_in(name))
}

fn can_record_sources(image: &MetadataImage) -> bool {
    image.features.is_finalized(FeatureLevel::METADATA_9)
}

fn source<'a>(image: &'a MetadataImage, name: &str) -> Option<&'a str> {
    image.configs.table(StateTable::Bootstrap).get(&source_key(name))
}

fn source_record(name: &str, source: &str) -> MetadataRecord {
    StateTable::Bootstrap.put(source_key(name), source)
}

fn source_key(name: &str) -> String {
    format!("source:{name}")
}

fn config_record(name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config { resource: ConfigResource::cluster(), name: name.to_owned(), value: Some(value.to_owned()) }
}
