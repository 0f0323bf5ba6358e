//! Lists what the caller may do with a resource, so that a client can offer only that.

use crate::Caller;
use rookery_client::acls::OPERATIONS;
use rookery_raft::record::{AclOperation, ResourceType};
use rookery_security::acl::Action;

/// The operations that apply to a type of resource.
pub fn operations_on(resource_type: ResourceType) -> &'static [AclOperation] {
    use AclOperation::*;
    match resource_type {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

/// Kafka's names of the caller's operations on a resource, by this node's ACLs. Records no denial.
pub fn authorized_operations(caller: &Caller, resource_type: ResourceType, name: &str) -> Vec<String> {
    let operations = operations_on(resource_type).iter().copied();
    let allowed = operations.filter(|&operation| caller.may(Action { operation, resource_type, name }));
    allowed.map(|operation| OPERATIONS.name(operation as i8)).collect()
}
