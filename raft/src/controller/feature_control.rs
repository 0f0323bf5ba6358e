//! The upgrade gate: finalizes feature levels (KIP-584) once every node supports them.
//!
//! [`FeatureLevel`] declares the levels. A broker reports what it supports in its registration.
//! Voters need not be brokers, so the quorum polls them for each request ([`VoterFeatures`]).
//!
//! # States of a level
//!
//! | state | meaning | next |
//! |---|---|---|
//! | blocked | a node lacks the level, or a voter does not respond | ready |
//! | ready | every node supports it; nothing is written in its formats | blocked, finalized |
//! | finalized | an UpdateFeatures request has put it in the log | none |
//!
//! A new cluster finalizes every level that all its first voters support. No broker has registered
//! by then, so an older broker cannot join a cluster that newer voters formed.
//!
//! # Invariants
//!
//! 1. Every registered broker, fenced or not, supports every finalized level. Finalization and
//!    registration check each other, in log order.
//! 2. Every voter has reported support for every finalized level, either for the request that
//!    finalized it or when it became a voter. A voter without a report blocks finalization.
//! 3. A finalized level never decreases.
//! 4. Every level that a finalized level requires is finalized.
//! 5. A node stops at a `metadata.version` that it does not support, in the log or in a snapshot.
//!
//! Invariant 5 covers the nodes that the controller cannot check: learners, unregistered observers,
//! and a node that is rolled back after its report. They are unavailable until they are upgraded,
//! but never apply metadata that they could misread.

use super::{
    Batch, ControllerError, ControllerResponse, ControllerResult, FeatureDirection, FeatureUpdate,
    UpdateFeaturesRequest,
};
use crate::ids::{NodeId, QuorumNodeId};
use crate::image::{MetadataImage, SupportedFeatures, supported_features, supports};
use crate::record::{Cause, FeatureLevel, MetadataRecord};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The result of one poll of the voters: what each supports, or `None` if it did not respond.
#[derive(Clone, Debug, Default)]
pub struct VoterFeatures(pub(crate) BTreeMap<QuorumNodeId, Option<SupportedFeatures>>);

/// The nodes that prevent a finalization.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpgradeBlockers {
    /// Brokers and voters that do not support a level.
    pub outdated: BTreeSet<NodeId>,
    /// Voters that did not report what they support.
    pub unreachable: BTreeSet<NodeId>,
}

impl UpgradeBlockers {
    /// Checks the brokers and voters of `image`, and any other polled voter, against `levels`.
    pub fn find(image: &MetadataImage, voters: &VoterFeatures, levels: impl IntoIterator<Item = FeatureLevel>) -> Self {
        let brokers = image.cluster.brokers().map(|broker| (broker.id(), Some(&broker.record.features)));
        let voter_ids = image.cluster.voters().iter().map(|voter| &voter.id).chain(voters.0.keys());
        let reports = voter_ids.map(|id| (id.node_id, voters.0.get(id).and_then(Option::as_ref)));
        let nodes: Vec<_> = brokers.chain(reports).collect();
        let mut blockers = Self::default();
        for feature in levels {
            for &(id, supported) in &nodes {
                match supported {
                    Some(supported) if supports(supported, feature.name, feature.level) => continue,
                    Some(_) => blockers.outdated.insert(id),
                    None => blockers.unreachable.insert(id),
                };
            }
        }
        blockers
    }

    /// Whether the levels can be finalized.
    pub fn is_empty(&self) -> bool {
        self.outdated.is_empty() && self.unreachable.is_empty()
    }
}

impl fmt::Display for UpgradeBlockers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = [("nodes on an older version", &self.outdated), ("unreachable voters", &self.unreachable)];
        let mut separator = "";
        for (label, nodes) in groups.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
            let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            write!(f, "{separator}{label}: {}", ids.join(", "))?;
            separator = "; ";
        }
        Ok(())
    }
}

pub(super) struct FeatureControl<'a> {
    /// [`FeatureLevel::ALL`], except in tests.
    table: &'a [FeatureLevel],
    voters: &'a VoterFeatures,
}

impl<'a> FeatureControl<'a> {
    pub(super) fn new(voters: &'a VoterFeatures) -> Self {
        Self { table: FeatureLevel::ALL, voters }
    }

    /// The records that set the levels of a new cluster: the lowest, if no voter was polled.
    pub(super) fn initial_levels(&self, image: &MetadataImage) -> Vec<MetadataRecord> {
        let is_supported = |feature: &FeatureLevel| {
            !self.voters.0.is_empty() && UpgradeBlockers::find(image, self.voters, [*feature]).is_empty()
        };
        // A prefix of the table contains everything that its levels require.
        let supported = self.table.iter().copied().take_while(is_supported);
        let levels = [FeatureLevel::METADATA_1].into_iter().chain(supported);
        records(levels.map(|feature| (feature.name, feature.level)).collect())
    }

    /// Applies all updates or none. An update to the current level succeeds and writes nothing.
    pub(super) fn update(&self, batch: &mut Batch, request: &UpdateFeaturesRequest) -> ControllerResult {
        let image = batch.image().clone();
        let mut raised = BTreeMap::new();
        for update in &request.updates {
            let name = update.feature.as_str();
            let current = raised.get(name).copied().unwrap_or_else(|| image.features.level(name));
            self.check(batch, update, current).map_err(|why| invalid(name, update.level, &why))?;
            if update.level != current {
                raised.insert(name, update.level);
            }
        }
        let will_be_finalized = |feature: &&FeatureLevel| {
            image.features.is_finalized(**feature) || raised.get(feature.name) >= Some(&feature.level)
        };
        for feature in self.table.iter().filter(will_be_finalized) {
            if let Some(missing) = feature.requires.iter().find(|required| !will_be_finalized(required)) {
                return Err(invalid(feature.name, feature.level, &format!("It requires {missing}.")));
            }
        }
        if !request.validate_only {
            batch.push(Cause::ConfigsRequested, records(raised))?;
        }
        Ok(ControllerResponse::Done)
    }

    fn check(&self, batch: &Batch, update: &FeatureUpdate, current: i16) -> Result<(), String> {
        let FeatureUpdate { feature: name, level, direction } = update;
        if *level < 0 {
            return Err("A feature version cannot be less than 0.".to_owned());
        }
        let feature = self.table.iter().copied().find(|feature| feature.name == name && feature.level == *level);
        let local = supported_features();
        if feature.is_none() && !supports(&local, name, *level) {
            let controller = batch.author.controller;
            return Err(match local.get(name) {
                Some(range) => {
                    format!("Local controller {controller} only supports versions {}-{}", range.min, range.max)
                }
                None => format!("Local controller {controller} does not support this feature."),
            });
        }
        match (level.cmp(&current), direction) {
            (Ordering::Equal, _) => Ok(()),
            (Ordering::Less, _) => Err(format!("Level {current} is finalized and cannot be downgraded.")),
            (Ordering::Greater, FeatureDirection::SafeDowngrade | FeatureDirection::UnsafeDowngrade) => {
                Err("Can't downgrade to a newer version.".to_owned())
            }
            (Ordering::Greater, FeatureDirection::Upgrade) => {
                let blockers = UpgradeBlockers::find(batch.image(), self.voters, feature);
                if blockers.is_empty() { Ok(()) } else { Err(format!("Blocked by {blockers}.")) }
            }
        }
    }
}

fn records(levels: BTreeMap<&str, i16>) -> Vec<MetadataRecord> {
    levels.into_iter().map(|(name, level)| MetadataRecord::FeatureLevel { name: name.to_owned(), level }).collect()
}

fn invalid(name: &str, level: i16, why: &str) -> ControllerError {
    ControllerError::InvalidFeatureLevel(format!("Invalid update version {level} for feature {name}. {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::Author;
    use crate::record::{METADATA_VERSION_FEATURE, Voter};

    const EXAMPLE: FeatureLevel = FeatureLevel { name: "example", level: 1, requires: &[FeatureLevel::METADATA_2] };

    fn batch_at_level_1() -> Batch {
        let mut image = (*MetadataImage::empty()).clone();
        image.features.levels.insert_mut(METADATA_VERSION_FEATURE.to_owned(), 1);
        Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, image.into())
    }

    fn apply(batch: &mut Batch, levels: &[(&str, i16)], direction: FeatureDirection) -> ControllerResult {
        let table = [FeatureLevel::METADATA_1, FeatureLevel::METADATA_2, EXAMPLE];
        let updates = levels.iter().map(|&(name, level)| FeatureUpdate { feature: name.to_owned(), level, direction });
        let request = UpdateFeaturesRequest { updates: updates.collect(), validate_only: false };
        FeatureControl { table: &table, voters: &VoterFeatures::default() }.update(batch, &request)
    }

    fn update(feature: &str, level: i16, direction: FeatureDirection) -> ControllerResult {
        let mut batch = batch_at_level_1();
        let result = apply(&mut batch, &[(feature, level)], direction);
        assert!(batch.records().is_empty(), "{:?}", batch.records());
        result
    }

    #[test]
    fn a_feature_needs_its_dependency_and_then_binds_every_node() {
        let error = update("example", 1, FeatureDirection::Upgrade).unwrap_err();
        assert!(error.to_string().ends_with("It requires metadata.version 2."), "{error}");

        let mut batch = batch_at_level_1();
        apply(&mut batch, &[("example", 1), (METADATA_VERSION_FEATURE, 2)], FeatureDirection::Upgrade).unwrap();
        assert!(apply(&mut batch, &[("example", 0)], FeatureDirection::UnsafeDowngrade).is_err());
        assert!(batch.image().features.is_finalized(EXAMPLE));
        let error = batch.image().features.check_node("node 4", &supported_features()).unwrap_err();
        assert_eq!(error, "the cluster runs example 1, node 4 does not support that feature");
    }

    #[test]
    fn one_request_cannot_raise_and_lower_a_level() {
        let mut batch = batch_at_level_1();
        let levels = [(METADATA_VERSION_FEATURE, 2), (METADATA_VERSION_FEATURE, 1)];
        assert!(apply(&mut batch, &levels, FeatureDirection::Upgrade).is_err());
        assert!(batch.records().is_empty());
    }

    #[test]
    fn a_voter_that_was_not_polled_blocks_finalization() {
        let mut batch = batch_at_level_1();
        let voter = Voter { id: QuorumNodeId { node_id: NodeId(7), ..Default::default() }, address: String::new() };
        batch.push(Cause::Formation, vec![MetadataRecord::Voters(vec![voter])]).unwrap();
        let error = apply(&mut batch, &[(METADATA_VERSION_FEATURE, 2)], FeatureDirection::Upgrade).unwrap_err();
        assert!(error.to_string().ends_with("Blocked by unreachable voters: 7."), "{error}");
    }

    #[test]
    fn only_levels_that_everybody_has_are_finalised() {
        let refused = |feature, level, direction, part: &str| match update(feature, level, direction) {
            Err(ControllerError::InvalidFeatureLevel(why)) => assert!(why.contains(part), "{why}"),
            other => panic!("{feature} {level}: {other:?}"),
        };
        use FeatureDirection::*;
        assert_eq!(update(METADATA_VERSION_FEATURE, 1, Upgrade), Ok(ControllerResponse::Done), "as it is");
        refused(METADATA_VERSION_FEATURE, 99, Upgrade, "Local controller 1 only supports versions 1-9");
        refused(METADATA_VERSION_FEATURE, 0, UnsafeDowngrade, "only supports versions 1-9");
        refused(METADATA_VERSION_FEATURE, -1, SafeDowngrade, "cannot be less than 0");
        refused("unknown.version", 2, Upgrade, "Local controller 1 does not support this feature");
        assert_eq!(update("unknown.version", 0, SafeDowngrade), Ok(ControllerResponse::Done), "not in force anyway");
    }
}
