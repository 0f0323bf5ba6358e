//! Explains why a consumer group makes no progress, for `rookery why group`. A `Scene` is this
//! node's view of the cluster at the time of the request.

use super::chain::Chain;
use super::partition::{partition, serves};
use super::{Reason, Scene, Why};
use crate::Problem;
use crate::backlog::{Backlog, OVERDUE_MINUTES};
use crate::positions::{Position, Positions};
use crate::previews::words::counted;
use crate::stalls::ClusterStalls;
use rookery_api::inert;
use rookery_client::ClientError;
use rookery_client::group_description::{GroupDescription, GroupType, PAUSED_STATE};
use rookery_coordinator::group::partition_of;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_groups::DescribedGroup;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::shell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const REBALANCING: &str = "it is rebalancing";

/// What is known of a group whose coordinator responds.
pub struct GroupState {
    /// The group's state and members.
    pub described: DescribedGroup,
    /// Its committed offsets, and the ends of those partitions.
    pub positions: Result<Positions, ClientError>,
    pub backlog: Backlog,
    /// The partitions of each member.
    pub assignments: BTreeMap<SmolStr, BTreeSet<TopicPartition>>,
    /// The records beyond the ends in `positions`, which open transactions hold back.
    pub held_back: i64,
}

impl GroupState {
    /// The members whose partitions have unread records, the furthest behind first, and the others.
    fn members(&self) -> (Vec<Reason>, Vec<Reason>) {
        let mut members = Vec::new();
        for member in &self.described.members {
            let assigned = self.assignments.get(&member.member_id).into_iter().flatten();
            let position = |id: &TopicPartition| Some((id.clone(), *self.positions.as_ref().ok()?.get(id)?));
            let positions: Positions = assigned.clone().filter_map(position).collect();
            let uncommitted = assigned.filter_map(|id| self.backlog.uncommitted.get_key_value(id)).next();
            let fault = match behind(&positions) {
                Some(behind) => Some(format!(" is {behind}")),
                None => uncommitted.map(|(id, _)| format!(" has committed no offset for {id}")),
            };
            let lag = positions.into_values().map(Position::lag).fold(0, i64::saturating_add);
            members.push((member, fault, lag));
        }
        members.sort_by_key(|(_, fault, lag)| Reverse((fault.is_some(), *lag)));
        let (mut lagging, mut others) = (Vec::new(), Vec::new());
        for (member, fault, _) in members.into_iter().take(MEMBERS_LISTED_MAX) {
            let list = if fault.is_some() { &mut lagging } else { &mut others };
            let (id, client) = (inert(&member.member_id), inert(&member.client_id));
            let text = format!("member {id} of client {client} at {}{}", member.client_host, fault.unwrap_or_default());
            list.push(Reason { time: None, event: None, text });
        }
        (lagging, others)
    }
}

/// The leader of the partition a group's state is in: its coordinator. `None` while there is none.
fn coordinator(scene: &Scene, partition: i32) -> Option<NodeId> {
    let topic = scene.image.topics.by_name(GROUP_METADATA_TOPIC)?;
    topic.partition(partition).map(|p| p.leader).filter(|leader| *leader != NodeId::NONE)
}

/// Describes a group's lag; `None` if it has none.
fn behind(positions: &Positions) -> Option<String> {
    let lags = positions.iter().map(|(partition, position)| (position.lag(), partition)).filter(|(lag, _)| *lag > 0);
    let all: i64 = positions.values().copied().map(Position::lag).fold(0, i64::saturating_add);
    lags.max().map(|(most, partition)| match most == all {
        true => format!("{} behind in {partition}", counted(all, "record")),
        false => format!("{all} records behind, {most} of them in {partition}"),
    })
}

/// Signs that a group does not keep up, beyond the lag that any active consumer has.
fn concerns(positions: &Positions, backlog: &Backlog) -> Vec<String> {
    let mut concerns = Vec::new();
    if backlog.lag_seconds > OVERDUE_MINUTES * 60 {
        concerns.push(format!("the oldest unread record has waited for {} minutes", backlog.lag_seconds / 60));
    }
    if let Some((largest, _)) = backlog.uncommitted.iter().max_by_key(|(_, records)| **records) {
        let records = backlog.uncommitted.values().copied().fold(0, i64::saturating_add);
        let partitions = match backlog.uncommitted.len() {
            1 => largest.to_string(),
            count => format!("{count} partitions, such as {largest}"),
        };
        concerns.push(format!("{} may be unread: no offset is committed for {partitions}", counted(records, "record")));
    }
    if let Some((id, at)) = positions.iter().find(|(_, at)| is_beyond_end(at)) {
        concerns.push(format!(
            "committed offset {} is beyond the end of {id} ({}), so records may be skipped",
            at.committed, at.end
        ));
    }
    concerns
}

/// The remedy for a committed offset beyond the end of its log, as after a restore.
fn rewind(group: &str, positions: &Positions) -> Option<String> {
    let (id, _) = positions.iter().find(|(_, at)| is_beyond_end(at))?;
    let reset =
        shell::command("rookery group reset {} {} --partition {} --to earliest", &[&group, &id.topic, &id.partition]);
    Some(format!("`{reset}` makes it read {id} again"))
}

fn is_beyond_end(at: &Position) -> bool {
    at.committed > at.end && at.end > 0
}

/// Explains a group's state. Only its coordinator knows its members: `state` is from its response.
pub fn group(scene: &Scene, id: &str, state: Result<GroupState, ClientError>) -> Result<Why, Problem> {
    let Some(topic) = scene.image.topics.by_name(GROUP_METADATA_TOPIC) else {
        let why = format!(
            "there is no group `{id}`: {GROUP_METADATA_TOPIC} does not exist, because no client has used a \
             consumer group yet"
        );
        return Err(Problem::not_found(why));
    };
    let number = partition_of(id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
    let state_location = format!("its state is in {GROUP_METADATA_TOPIC}-{number}");
    let offsets_partition = partition(scene, GROUP_METADATA_TOPIC, number, &ClusterStalls::default())?;
    let subject = format!("group {}", inert(id));
    let Some(coordinator) = coordinator(scene, number) else {
        let summary = format!("no coordinator: {state_location}, which has no leader; {}", offsets_partition.summary);
        return Ok(Why { subject, summary, ..offsets_partition });
    };
    let unknown = || {
        Err(Problem::not_found(format!(
            "there is no group `{id}`: its coordinator, broker {coordinator}, does not know it"
        )))
    };
    let mut label = "healthy";
    let (healthy, condition, waiting_for) = match &state {
        Err(error) => match error.kafka() {
            Some(ErrorCode::GroupIdNotFound) => return unknown(),
            Some(ErrorCode::CoordinatorLoadInProgress) => (
                false,
                "its coordinator is still loading the group's state".to_owned(),
                Some("the coordinator to finish loading"),
            ),
            Some(ErrorCode::NotCoordinator) => {
                (false, "its coordinator has not taken over yet".to_owned(), Some("the coordinator to take over"))
            }
            Some(_) => (false, format!("its coordinator returned an error: {error}"), None),
            None => (false, format!("its coordinator does not respond: {error}"), None),
        },
        Ok(GroupState { described, positions, backlog, held_back, .. }) => match described.group_state.as_str() {
            "Dead" => return unknown(),
            "PreparingRebalance" => (false, REBALANCING.to_owned(), Some("every member to rejoin")),
            "CompletingRebalance" => (false, REBALANCING.to_owned(), Some("the group leader to assign partitions")),
            "Assigning" => (false, REBALANCING.to_owned(), Some("the coordinator to compute an assignment")),
            "Reconciling" => (false, REBALANCING.to_owned(), Some("every member to acknowledge its assignment")),
            PAUSED_STATE => (false, "it is paused".to_owned(), Some("a user to resume it")),
            "NotReady" => (
                false,
                "its topology is not ready, so no task is assigned".to_owned(),
                Some("its topics to exist with matching partition counts; the application's log names them"),
            ),
            state => {
                let is_empty = state == "Empty";
                let condition = if is_empty { "it has no members".to_owned() } else { format!("it is {state}") };
                let concerns = positions.as_ref().map(|positions| concerns(positions, backlog)).unwrap_or_default();
                match positions.as_ref().map(behind) {
                    Ok(behind) if !concerns.is_empty() => {
                        let lag = behind.map(|behind| format!(", and is {behind}")).unwrap_or_default();
                        let summary = format!("lagging: {condition}{lag}; {}", concerns.join("; "));
                        let awaited = if is_empty { "a consumer to join" } else { "its members to read and commit" };
                        (false, summary, Some(awaited))
                    }
                    Ok(None) if positions.as_ref().is_ok_and(Positions::is_empty) => {
                        (true, format!("{condition}, and has no committed offsets, so its lag is unknown"), None)
                    }
                    Ok(None) if *held_back > 0 => {
                        label = "behind";
                        (true, format!("{condition}, and has read all that it can"), None)
                    }
                    Ok(None) => (true, format!("{condition}, and has no unread records"), None),
                    Ok(Some(behind)) if is_empty => {
                        (false, format!("not consuming: {condition}, and is {behind}"), Some("a consumer to join"))
                    }
                    Ok(Some(behind)) => {
                        label = "behind";
                        (true, format!("{condition}, and {behind}"), None)
                    }
                    Err(error) => (false, format!("{condition}, and its lag is unknown: {error}"), None),
                }
            }
        },
    };
    // These conditions do not mention the lag yet, so it is appended.
    let omits_lag = |state: &&GroupState| {
        condition == REBALANCING || matches!(&*state.described.group_state, "NotReady" | PAUSED_STATE)
    };
    let lag = state.as_ref().ok().filter(omits_lag).map(|state| match &state.positions {
        Ok(positions) => {
            let behind = behind(positions).into_iter().map(|behind| format!(", and is {behind}"));
            let concerns = concerns(positions, &state.backlog).into_iter().map(|concern| format!("; {concern}"));
            behind.chain(concerns).collect::<String>()
        }
        Err(error) => format!(", and its lag is unknown: {error}"),
    });
    let held_back = state.as_ref().ok().map(|state| state.held_back).filter(|records| *records > 0);
    let held_back = held_back.map(|records| format!("; an open transaction holds back {}", counted(records, "record")));
    let condition = format!("{condition}{}{}", lag.unwrap_or_default(), held_back.unwrap_or_default());
    let what_to_do = state.as_ref().ok().and_then(|state| rewind(id, state.positions.as_ref().ok()?));
    let is_paused = state.as_ref().is_ok_and(|state| state.described.group_state == PAUSED_STATE);
    let resume = || format!("`{}` lets it read again", shell::command("rookery group resume {}", &[&id]));
    let what_to_do = what_to_do.or_else(|| is_paused.then(resume));
    let (lagging, context) = state.as_ref().map(GroupState::members).unwrap_or_default();
    let description = match state.as_ref().map_or(0, |state| state.described.members.len()) {
        0 => format!("{condition}; coordinated by broker {coordinator}: {state_location}"),
        count => {
            format!("{condition}; {}; coordinated by broker {coordinator}: {state_location}", counted(count, "member"))
        }
    };
    // A problem of the offsets partition concerns the group only if it blocks offset commits.
    let registration = topic.partition(number).expect("it was found");
    let offsets_partition = (!serves(scene, GROUP_METADATA_TOPIC, registration)).then_some(offsets_partition);
    let (healthy, summary) = match &offsets_partition {
        Some(offsets_partition) => (false, format!("{description}; {}", offsets_partition.summary)),
        None if healthy => (true, format!("{label}: {description}")),
        None => (false, description),
    };
    let waiting_for = waiting_for.map(str::to_owned);
    let explanation = match offsets_partition {
        Some(offsets_partition) => {
            Why { subject, waiting_for: waiting_for.or(offsets_partition.waiting_for.clone()), ..offsets_partition }
        }
        None => Why { waiting_for, what_to_do, ..Chain::default().into_why(scene, subject, String::new(), None) },
    };
    let because = explanation.because.into_iter().chain(lagging).collect();
    Ok(Why { healthy, summary, because, context, ..explanation })
}

/// Adds the type of a group that is not classic, and the members that hold up its rebalance.
pub fn group_protocol(group: &GroupDescription, why: &mut Why) {
    let protocol = match group.group_type {
        GroupType::Classic => None,
        GroupType::Consumer if group.has_classic_members => {
            Some("the group uses the consumer protocol (KIP-848), and has members that use the classic protocol")
        }
        GroupType::Consumer => Some("the group uses the consumer protocol (KIP-848)"),
        GroupType::Streams => Some("the group uses the streams protocol (KIP-1071)"),
        GroupType::Share => Some("the group is a share group (KIP-932)"),
    };
    let behind = group.members_behind.iter().take(MEMBERS_LISTED_MAX);
    let behind = behind.map(|id| format!("member {} is away or has not acknowledged the latest assignment", inert(id)));
    let reason = |text| Reason { time: None, event: None, text };
    why.because.extend(behind.map(reason));
    why.context.extend(protocol.map(str::to_owned).map(reason));
}

/// The maximum number of members that are listed.
const MEMBERS_LISTED_MAX: usize = 20;
