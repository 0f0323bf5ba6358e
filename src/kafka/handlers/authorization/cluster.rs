//! Authorizes the APIs that need a right on the cluster, and those for delegation tokens.

use super::caller::Caller;
use super::{CLUSTER_DENIED, Ruling, message};
use crate::net::LoginKind;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_client_quotas::ResponseEntryData;
use rookery_protocol::messages::alter_partition_reassignments::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use rookery_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use rookery_protocol::messages::alter_user_scram_credentials::AlterUserScramCredentialsResult;
use rookery_protocol::messages::create_acls::AclCreationResult;
use rookery_protocol::messages::delete_acls::DeleteAclsFilterResult;
use rookery_protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsResult;
use rookery_protocol::messages::elect_leaders::{PartitionResult, ReplicaElectionResult};
use rookery_protocol::messages::list_partition_reassignments::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation::{self, Alter, AlterConfigs, CreateTokens, Describe, DescribeConfigs};
use rookery_raft::record::ResourceType;
use rookery_security::acl::Action;
use std::collections::BTreeSet;

fn require<R>(caller: &Caller<'_>, operation: AclOperation, refusal: impl FnOnce(i16) -> R) -> Ruling<R> {
    Ruling::require(caller.may(Action::cluster(operation)), || refusal(CLUSTER_DENIED))
}

pub(super) fn describe_cluster(_: &Caller<'_>, _: &DescribeClusterRequest) -> Ruling<DescribeClusterResponse> {
    Ruling::amend(|caller, response: &mut DescribeClusterResponse| {
        caller.restrict_on_cluster(&mut response.cluster_authorized_operations)
    })
}

pub(super) fn add_raft_voter(caller: &Caller<'_>, _: &AddRaftVoterRequest) -> Ruling<AddRaftVoterResponse> {
    require(caller, Alter, |error_code| AddRaftVoterResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

pub(super) fn remove_raft_voter(caller: &Caller<'_>, _: &RemoveRaftVoterRequest) -> Ruling<RemoveRaftVoterResponse> {
    require(caller, Alter, |error_code| RemoveRaftVoterResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

pub(super) fn unregister_broker(caller: &Caller<'_>, _: &UnregisterBrokerRequest) -> Ruling<UnregisterBrokerResponse> {
    require(caller, Alter, |error_code| UnregisterBrokerResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

pub(super) fn update_features(caller: &Caller<'_>, _: &UpdateFeaturesRequest) -> Ruling<UpdateFeaturesResponse> {
    require(caller, Alter, |error_code| UpdateFeaturesResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

pub(super) fn describe_acls(caller: &Caller<'_>, _: &DescribeAclsRequest) -> Ruling<DescribeAclsResponse> {
    require(caller, Describe, |error_code| DescribeAclsResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

pub(super) fn describe_quorum(caller: &Caller<'_>, _: &DescribeQuorumRequest) -> Ruling<DescribeQuorumResponse> {
    require(caller, Describe, |error_code| DescribeQuorumResponse {
        error_code,
        error_message: message(error_code),
        ..Default::default()
    })
}

pub(super) fn describe_log_dirs(caller: &Caller<'_>, _: &DescribeLogDirsRequest) -> Ruling<DescribeLogDirsResponse> {
    require(caller, Describe, |error_code| DescribeLogDirsResponse { error_code, ..Default::default() })
}

pub(super) fn list_config_resources(
    caller: &Caller<'_>,
    _: &ListConfigResourcesRequest,
) -> Ruling<ListConfigResourcesResponse> {
    require(caller, DescribeConfigs, |error_code| ListConfigResourcesResponse { error_code, ..Default::default() })
}

pub(super) fn describe_client_quotas(
    caller: &Caller<'_>,
    _: &DescribeClientQuotasRequest,
) -> Ruling<DescribeClientQuotasResponse> {
    require(caller, DescribeConfigs, |error_code| DescribeClientQuotasResponse {
        error_code,
        error_message: message(error_code),
        entries: None,
        ..Default::default()
    })
}

pub(super) fn alter_client_quotas(
    caller: &Caller<'_>,
    request: &AlterClientQuotasRequest,
) -> Ruling<AlterClientQuotasResponse> {
    require(caller, AlterConfigs, |error_code| {
        let entries = request.entries.iter().map(|entry| ResponseEntryData {
            error_code,
            error_message: message(error_code),
            entity: entry.entity.clone(),
        });
        AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
    })
}

pub(super) fn create_acls(caller: &Caller<'_>, request: &CreateAclsRequest) -> Ruling<CreateAclsResponse> {
    require(caller, Alter, |error_code| {
        let result = AclCreationResult { error_code, error_message: message(error_code) };
        CreateAclsResponse { results: vec![result; request.creations.len()], ..Default::default() }
    })
}

pub(super) fn delete_acls(caller: &Caller<'_>, request: &DeleteAclsRequest) -> Ruling<DeleteAclsResponse> {
    require(caller, Alter, |error_code| {
        let result = DeleteAclsFilterResult { error_code, error_message: message(error_code), ..Default::default() };
        DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
    })
}

pub(super) fn describe_user_scram_credentials(
    caller: &Caller<'_>,
    request: &DescribeUserScramCredentialsRequest,
) -> Ruling<DescribeUserScramCredentialsResponse> {
    require(caller, Describe, |error_code| {
        let error_message = message(error_code);
        let result = DescribeUserScramCredentialsResult {
            error_code,
            error_message: error_message.clone(),
            ..Default::default()
        };
        let results = vec![result; request.users.as_ref().map_or(0, Vec::len)];
        DescribeUserScramCredentialsResponse { error_code, error_message, results, ..Default::default() }
    })
}

pub(super) fn alter_user_scram_credentials(
    caller: &Caller<'_>,
    request: &AlterUserScramCredentialsRequest,
) -> Ruling<AlterUserScramCredentialsResponse> {
    require(caller, Alter, |error_code| {
        let deleted = request.deletions.iter().map(|deletion| &deletion.name);
        let users: BTreeSet<_> = deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
        let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code,
            error_message: message(error_code),
        });
        AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
    })
}

pub(super) fn list_partition_reassignments(
    caller: &Caller<'_>,
    request: &ListPartitionReassignmentsRequest,
) -> Ruling<ListPartitionReassignmentsResponse> {
    require(caller, Describe, |error_code| {
        let partition = |&partition_index: &i32| OngoingPartitionReassignment { partition_index, ..Default::default() };
        let topics = request.topics.iter().flatten().map(|topic| OngoingTopicReassignment {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
        });
        ListPartitionReassignmentsResponse {
            error_code,
            error_message: message(error_code),
            topics: topics.collect(),
            ..Default::default()
        }
    })
}

pub(super) fn alter_partition_reassignments(
    caller: &Caller<'_>,
    request: &AlterPartitionReassignmentsRequest,
) -> Ruling<AlterPartitionReassignmentsResponse> {
    require(caller, Alter, |error_code| {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code,
                error_message: message(error_code),
            });
            ReassignableTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
        });
        AlterPartitionReassignmentsResponse {
            error_code,
            error_message: message(error_code),
            responses: topics.collect(),
            ..Default::default()
        }
    })
}

pub(super) fn alter_replica_log_dirs(
    caller: &Caller<'_>,
    request: &AlterReplicaLogDirsRequest,
) -> Ruling<AlterReplicaLogDirsResponse> {
    require(caller, Alter, |error_code| {
        let partition = |&partition_index: &i32| AlterReplicaLogDirPartitionResult { partition_index, error_code };
        let results = request.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
        });
        AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
    })
}

pub(super) fn elect_leaders(caller: &Caller<'_>, request: &ElectLeadersRequest) -> Ruling<ElectLeadersResponse> {
    require(caller, Alter, |error_code| {
        let partition =
            |&partition_id: &i32| PartitionResult { partition_id, error_code, error_message: message(error_code) };
        let results = request.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: topic.partitions.iter().map(partition).collect(),
        });
        ElectLeadersResponse {
            error_code: if caller.version >= 1 { error_code } else { 0 },
            replica_election_results: results.collect(),
            ..Default::default()
        }
    })
}

/// Requires CreateTokens on the token's owner, unless that is the caller (KIP-373).
pub(super) fn create_delegation_token(
    caller: &Caller<'_>,
    request: &CreateDelegationTokenRequest,
) -> Ruling<CreateDelegationTokenResponse> {
    let requester = caller.access.principal();
    let principal_type = request.owner_principal_type.clone().unwrap_or_default();
    let principal_name = request.owner_principal_name.clone().unwrap_or_default();
    let owner = format!("{principal_type}:{principal_name}");
    if principal_name.is_empty() || owner == requester.as_str() {
        return Ruling::Proceed;
    }
    let action = Action { operation: CreateTokens, resource_type: ResourceType::User, name: &owner };
    let error = match caller.context.session.login {
        LoginKind::Sasl | LoginKind::Certificate => ErrorCode::DelegationTokenAuthorizationFailed,
        _ => ErrorCode::DelegationTokenRequestNotAllowed,
    };
    Ruling::require(caller.may(action), || CreateDelegationTokenResponse {
        error_code: error.code(),
        principal_type,
        principal_name,
        token_requester_principal_type: "User".into(),
        token_requester_principal_name: requester.name().into(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..Default::default()
    })
}
