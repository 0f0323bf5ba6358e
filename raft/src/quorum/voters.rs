//! The voters: as metadata, and how an operator changes them.
//!
//! A node's *standing* says whether it has joined a cluster (`Joined`), and whether as a voter
//! (`Formed`).
//!
//! Raft stores its membership in its own log entries. The image, and so every broker, receives each
//! as a `MetadataRecord::Voters` derived from that entry, so the two cannot disagree.
//!
//! # A change
//!
//! The active controller makes one change at a time (`VoterChangeLock`). A new voter first catches
//! up as a learner, because one that cannot write would block later commits. One change then adds
//! it and removes the identity of that node's lost disk, if any.
//!
//! If every majority of the old voters overlaps every majority of the new ones, as when one voter
//! is added or removed, a change is one Raft entry. Otherwise it uses joint consensus: two entries,
//! and a leader failure or a timeout can come between them. Until the second, every decision needs
//! both voter sets, so the active controller completes any unfinished change (`joint_consensus`).
//!
//! A change is refused if it removes the last voter, or if no majority of the new set responds. A
//! leader that is to be removed transfers leadership first, and its successor removes it.
//!
//! # A removed voter
//!
//! The leader stops replicating to it, without sending it the removal. The node finds out through
//! its observer (`standby`), and then follows the log like a broker. It may campaign until then,
//! but cannot win: the current voters hear their leader, and have longer logs.

use super::error::QuorumError;
use super::feature_poll::{poll_node, poll_voters};
use super::formation::{Report, Standing};
use super::joint_consensus::{UNCONFIRMED, change_failed, finish, target_voters};
use super::membership::{votes, without_vote};
use super::network::fetch_report;
use super::quorum::{CATCH_UP, MetadataQuorum, UNREACHABLE_AFTER};
use super::raft_handle::Raft;
use super::types::QuorumNode;
use crate::controller::VoterFeatures;
use crate::ids::{DirectoryId, NodeId, QuorumNodeId};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use openraft::{AsyncRuntime, ChangeMembers};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// How long a change may take to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A node with the controller role that is not a voter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NoVote {
    /// Whether the quorum still lists this node, under a former directory id.
    pub is_missed: bool,
    /// The cause and the remedy, for operators.
    pub why: String,
}

impl fmt::Display for NoVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl<Rt: AsyncRuntime> MetadataQuorum<Rt> {
    /// Requests the identity and formation state of the node at this address.
    pub async fn identify(&self, node_id: NodeId, node: &QuorumNode) -> Option<Report> {
        fetch_report::<Rt>(&self.run().service.peers, node_id, node).await.map(|(report, _)| report)
    }

    /// Polls the voters for the feature levels that they support; takes at most a second.
    pub async fn voter_features(&self) -> VoterFeatures {
        poll_voters::<Rt>(&self.run().service.peers, self.image().cluster.voters()).await
    }

    /// Why this node is not a voter. `None` if it is one, or the cluster is not formed yet.
    pub fn no_vote(&self) -> Option<NoVote> {
        let me = self.run().service.peers.me;
        let image = self.image();
        let standing = self.run().service.formation.standing();
        let is_out = match standing {
            Standing::Joined(_) => true,
            Standing::Formed(_) => !image.cluster.voters().is_empty() && !votes(&image, me),
            Standing::Empty | Standing::Prepared(_) => false,
        };
        if !is_out {
            return None;
        }
        let is_missed = match image.cluster.voters() {
            [] => self.lists(me.node_id),
            voters => voters.iter().any(|voter| voter.id.node_id == me.node_id),
        };
        let why = without_vote(me);
        Some(NoVote { is_missed, why })
    }

    /// Makes a node a voter, replacing any earlier directory id of that node. Works only on the
    /// active controller. Returns whether anything changed.
    pub async fn add_voter(&self, new: QuorumNodeId, node: QuorumNode) -> Result<bool, QuorumError> {
        self.add(new, node, |_| Ok(())).await
    }

    /// Like [`Self::add_voter`], but fails unless the node id still votes when the change is made.
    pub async fn replace_voter(&self, new: QuorumNodeId, node: QuorumNode) -> Result<bool, QuorumError> {
        let still_votes = |raft: &Raft<Rt>| match target_voters(raft).0.iter().any(|id| id.node_id == new.node_id) {
            true => Ok(()),
            false => Err(QuorumError::Voters(format!("node {} was removed from the voters", new.node_id))),
        };
        self.add(new, node, still_votes).await
    }

    /// Adds `new` as a learner, and then as a voter. `precondition` is checked before each step,
    /// while no other change can run.
    async fn add(
        &self,
        new: QuorumNodeId,
        node: QuorumNode,
        precondition: impl Fn(&Raft<Rt>) -> Result<(), QuorumError>,
    ) -> Result<bool, QuorumError> {
        let raft = self.raft_of_active()?;
        let (voters, is_settled) = target_voters(&raft);
        let known = raft.metrics().borrow_watched().membership_config.get_node(&new).cloned();
        let has_moved = known.is_some_and(|known| known != node);
        let votes = voters.contains(&new) && is_settled;
        if votes && !has_moved {
            return Ok(false);
        }
        let mine = self.status().cluster_id;
        match self.identify(new.node_id, &node).await {
            Some(report) if report.id == new && report.standing.cluster_id() == mine => {}
            Some(report) => {
                let what = format!(
                    "the node at {} is {} and stores {}, which does not match the requested voter and cluster",
                    node.address, report.id, report.standing
                );
                return Err(QuorumError::Voters(what));
            }
            None => return Err(QuorumError::Voters(format!("no response from {new} at {}", node.address))),
        }
        self.check_features(new, &node).await?;
        let one_at_a_time = self.begin_change(&raft).await?;
        precondition(&raft)?;
        if has_moved {
            let place = ChangeMembers::SetNodes([(new, node.clone())].into());
            raft.change_membership(place, false).await.map_err(|error| change_failed(&error))?;
            if votes {
                return Ok(true);
            }
        }
        let added = raft.add_learner(new, node.clone(), false).await.map_err(|error| change_failed(&error))?;
        drop(one_at_a_time); // other changes need not wait for the learner
        let caught_up = Rt::timeout(CATCH_UP, has_written(&raft, new, added.log_id.index)).await;
        let _one_at_a_time = self.begin_change(&raft).await?;
        match caught_up {
            Ok(caught_up) => caught_up?,
            Err(_) => {
                forget_learners(&raft, |id| *id == new).await?;
                return Err(QuorumError::Voters(format!("{new} did not catch up with the metadata log")));
            }
        }
        // A level may have been finalized while the learner caught up.
        if let Err(error) = self.check_features(new, &node).await.and_then(|()| precondition(&raft)) {
            forget_learners(&raft, |id| *id == new).await?;
            return Err(error);
        }
        let (mut voters, _) = target_voters(&raft);
        voters.retain(|id| id.node_id != new.node_id);
        voters.insert(new);
        self.change_to(&raft, voters, Some(new)).await?;
        forget_learners(&raft, |id| id.node_id == new.node_id).await?;
        Ok(true)
    }

    /// Removes a voter; [`DirectoryId::NONE`] matches any directory. Works only on the active
    /// controller. Returns whether the node was a member. To remove itself, the controller
    /// transfers leadership and returns `NotController`.
    pub async fn remove_voter(&self, requested: QuorumNodeId) -> Result<bool, QuorumError> {
        let raft = self.raft_of_active()?;
        let is_requested = |id: &QuorumNodeId| {
            id.node_id == requested.node_id && (requested.directory_id == DirectoryId::NONE || *id == requested)
        };
        if !raft.metrics().borrow_watched().membership_config.nodes().any(|(id, _)| is_requested(id)) {
            return Ok(false);
        }
        let _one_at_a_time = self.begin_change(&raft).await?;
        let (mut voters, _) = target_voters(&raft);
        voters.retain(|id| !is_requested(id));
        if voters.is_empty() {
            return Err(QuorumError::Voters(format!("node {} is the last voter", requested.node_id)));
        }
        self.check_majority(&raft, &voters, None)?;
        if is_requested(&self.run().service.peers.me) {
            self.transfer_leadership().await;
            return Err(QuorumError::NotController(self.leadership().borrow().leader.clone()));
        }
        self.change_to(&raft, voters, None).await?;
        forget_learners(&raft, is_requested).await?;
        Ok(true)
    }

    /// Checks that a future voter supports every finalized feature level.
    async fn check_features(&self, id: QuorumNodeId, node: &QuorumNode) -> Result<(), QuorumError> {
        // The formation records set the first levels.
        let mut images = self.images();
        let formed = async move { images.wait_for(|image| image.cluster.formation().is_some()).await.is_ok() };
        if !Rt::timeout(COMMIT_TIMEOUT, formed).await.unwrap_or(false) {
            return Err(QuorumError::Voters("the cluster is not formed yet".into()));
        }
        let Some(supported) = poll_node::<Rt>(&self.run().service.peers, id, node).await else {
            return Err(QuorumError::Voters(format!("no response from {id} at {}", node.address)));
        };
        self.image().features.check_node(&format!("node {}", id.node_id), &supported).map_err(QuorumError::Voters)
    }

    fn raft_of_active(&self) -> Result<Raft<Rt>, QuorumError> {
        let leadership = self.leadership().borrow().clone();
        if leadership.active { Ok(self.raft()) } else { Err(QuorumError::NotController(leadership.leader)) }
    }

    /// Takes the lock on voter changes, and completes any unfinished change.
    async fn begin_change(&self, raft: &Raft<Rt>) -> Result<OwnedMutexGuard<()>, QuorumError> {
        let guard = self.run().voter_change_lock.clone().lock_owned().await;
        match Rt::timeout(COMMIT_TIMEOUT, finish(raft)).await {
            Ok(finished) => finished.map(|()| guard),
            Err(_) => Err(QuorumError::Voters(UNCONFIRMED.into())),
        }
    }

    async fn change_to(
        &self,
        raft: &Raft<Rt>,
        voters: BTreeSet<QuorumNodeId>,
        new: Option<QuorumNodeId>,
    ) -> Result<(), QuorumError> {
        self.check_majority(raft, &voters, new)?;
        let names: Vec<String> = voters.iter().map(ToString::to_string).collect();
        let change = raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false);
        match Rt::timeout(COMMIT_TIMEOUT, change).await {
            Ok(changed) => changed.map(|_| ()).map_err(|error| change_failed(&error))?,
            Err(_) => return Err(QuorumError::Voters(UNCONFIRMED.into())),
        }
        tracing::info!(voters = names.join(", "), "the voters of the metadata quorum changed");
        // Trigger a batch, so that the controller writes the event before a next change removes it.
        self.observed(Vec::new());
        Ok(())
    }

    /// Fails unless a majority of `voters` has responded recently. `new` has just caught up.
    fn check_majority(
        &self,
        raft: &Raft<Rt>,
        voters: &BTreeSet<QuorumNodeId>,
        new: Option<QuorumNodeId>,
    ) -> Result<(), QuorumError> {
        let me = self.run().service.peers.me;
        let metrics = raft.metrics().borrow_watched().clone();
        let now = Rt::Instant::now();
        let has_responded = |id: &QuorumNodeId| {
            let sent = metrics.heartbeat.as_ref().and_then(|acknowledged| *acknowledged.get(id)?);
            sent.is_some_and(|sent| now - sent.into_inner() < UNREACHABLE_AFTER)
        };
        let silent: Vec<String> = voters
            .iter()
            .filter(|id| **id != me && Some(**id) != new && !has_responded(id))
            .map(|id| id.node_id.to_string())
            .collect();
        if silent.len() * 2 < voters.len() {
            return Ok(());
        }
        let (silent, all) = (silent.join(", "), voters.len());
        Err(QuorumError::Voters(format!(
            "the resulting {all} voters would have no reachable majority, because node {silent} does not respond: \
             start or remove it first"
        )))
    }
}

/// Waits until the learner `new` has written the log up to `index`.
async fn has_written<Rt: AsyncRuntime>(raft: &Raft<Rt>, new: QuorumNodeId, index: u64) -> Result<(), QuorumError> {
    let mut metrics = raft.metrics();
    loop {
        let written = {
            let metrics = metrics.borrow_and_update();
            let replication = metrics.replication.as_ref().ok_or(QuorumError::NotController(None))?;
            replication.get(&new).copied().flatten()
        };
        if written.is_some_and(|written| written.index >= index) {
            return Ok(());
        }
        metrics.changed().await.map_err(|_| QuorumError::Stopped("it was stopped".to_owned()))?;
    }
}

/// Removes the selected learners, which failed changes leave behind.
async fn forget_learners<Rt: AsyncRuntime>(
    raft: &Raft<Rt>,
    which: impl Fn(&QuorumNodeId) -> bool,
) -> Result<(), QuorumError> {
    let left: BTreeSet<QuorumNodeId> = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<QuorumNodeId> = metrics.membership_config.voter_ids().collect();
        let nodes = metrics.membership_config.nodes().map(|(id, _)| *id);
        nodes.filter(|id| which(id) && !voters.contains(id)).collect()
    };
    if left.is_empty() {
        return Ok(());
    }
    let forgotten = raft.change_membership(ChangeMembers::RemoveNodes(left), false).await;
    forgotten.map(|_| ()).map_err(|error| change_failed(&error))
}
