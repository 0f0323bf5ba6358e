//! The requests that list, create and delete ACLs, with Kafka's names for their enums.

use super::{ClientError, check};
use rookery_api::AclBinding;
use rookery_protocol::messages::create_acls::AclCreation;
use rookery_protocol::messages::delete_acls::DeleteAclsFilter;
use rookery_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use rookery_raft::image::{AclFilter, PatternFilter};
use rookery_raft::record::{AccessControlEntry, AclOperation, AclPermission, PatternType, ResourceType};

/// In a filter, matches every value of an enum.
pub const ANY: &str = "ANY";

/// One of Kafka's ACL enums.
pub struct Names {
    field: &'static str,
    /// In the order of their wire ids, from 1.
    names: &'static [&'static str],
}

pub const RESOURCE_TYPES: Names = Names {
    field: "resource_type",
    names: &[ANY, "TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"],
};
pub const PATTERN_TYPES: Names = Names { field: "pattern_type", names: &[ANY, "MATCH", "LITERAL", "PREFIXED"] };
pub const PERMISSIONS: Names = Names { field: "permission", names: &[ANY, "DENY", "ALLOW"] };
pub const OPERATIONS: Names = Names {
    field: "operation",
    names: &[
        ANY,
        "ALL",
        "READ",
        "WRITE",
        "CREATE",
        "DELETE",
        "ALTER",
        "DESCRIBE",
        "CLUSTER_ACTION",
        "DESCRIBE_CONFIGS",
        "ALTER_CONFIGS",
        "IDEMPOTENT_WRITE",
        "CREATE_TOKENS",
        "DESCRIBE_TOKENS",
        "TWO_PHASE_COMMIT",
    ],
};

impl Names {
    /// Accepts `DESCRIBE_CONFIGS`, `DescribeConfigs` and `describe-configs`.
    pub fn id(&self, text: &str) -> Result<i8, ClientError> {
        let letters = text.replace(['_', '-'], "");
        let found = self.names.iter().zip(1..).find(|(name, _)| name.replace('_', "").eq_ignore_ascii_case(&letters));
        found.map(|(_, id)| id).ok_or_else(|| {
            ClientError::Invalid(format!(
                "{}: expected one of {}, not `{text}`",
                self.field,
                self.names[1..].join(", ")
            ))
        })
    }

    /// Refuses the values that only a filter can have.
    pub fn concrete_id(&self, text: &str) -> Result<i8, ClientError> {
        let id = self.id(text)?;
        match self.name(id).as_str() {
            name @ (ANY | "MATCH") => {
                Err(ClientError::Invalid(format!("{}: {name} is valid only in a filter", self.field)))
            }
            _ => Ok(id),
        }
    }

    pub fn name(&self, id: i8) -> String {
        self.names.iter().zip(1..).find(|(_, known)| id == *known).map_or("UNKNOWN", |(name, _)| name).to_owned()
    }
}

pub fn binding(entry: &AccessControlEntry) -> AclBinding {
    AclBinding {
        resource_type: RESOURCE_TYPES.name(entry.resource_type as i8),
        resource_name: entry.resource_name.clone(),
        pattern_type: PATTERN_TYPES.name(entry.pattern_type as i8),
        principal: entry.principal.clone(),
        host: entry.host.clone(),
        operation: OPERATIONS.name(entry.operation as i8),
        permission: PERMISSIONS.name(entry.permission as i8),
    }
}

/// Selects ACLs. `None` matches every value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Filter<'a> {
    pub resource_type: Option<&'a str>,
    pub resource_name: Option<&'a str>,
    pub pattern_type: Option<&'a str>,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: Option<&'a str>,
    pub permission: Option<&'a str>,
}

impl<'a> Filter<'a> {
    /// The filter that matches only this ACL.
    pub fn exact(acl: &'a AclBinding) -> Self {
        Self {
            resource_type: Some(&acl.resource_type),
            resource_name: Some(&acl.resource_name),
            pattern_type: Some(&acl.pattern_type),
            principal: Some(&acl.principal),
            host: Some(&acl.host),
            operation: Some(&acl.operation),
            permission: Some(&acl.permission),
        }
    }
}

pub fn describe(filter: Filter<'_>) -> Result<DescribeAclsRequest, ClientError> {
    Ok(DescribeAclsRequest {
        resource_type_filter: RESOURCE_TYPES.id(filter.resource_type.unwrap_or(ANY))?,
        resource_name_filter: filter.resource_name.map(Into::into),
        pattern_type_filter: PATTERN_TYPES.id(filter.pattern_type.unwrap_or(ANY))?,
        principal_filter: filter.principal.map(Into::into),
        host_filter: filter.host.map(Into::into),
        operation: OPERATIONS.id(filter.operation.unwrap_or(ANY))?,
        permission_type: PERMISSIONS.id(filter.permission.unwrap_or(ANY))?,
    })
}

/// The filter for a node's own metadata.
pub fn parse_filter(filter: Filter<'_>) -> Result<AclFilter, ClientError> {
    let request = describe(filter)?;
    // `ANY` and `MATCH` are no values of these enums.
    let pattern = PatternType::from_id(request.pattern_type_filter.cast_unsigned());
    let is_match = PATTERN_TYPES.name(request.pattern_type_filter) == "MATCH";
    Ok(AclFilter {
        resource_type: ResourceType::from_id(request.resource_type_filter.cast_unsigned()),
        resource_name: filter.resource_name.map(str::to_owned),
        pattern: if is_match {
            PatternFilter::Match
        } else {
            pattern.map_or(PatternFilter::Any, PatternFilter::Exactly)
        },
        principal: filter.principal.map(str::to_owned),
        host: filter.host.map(str::to_owned),
        operation: AclOperation::from_id(request.operation.cast_unsigned()),
        permission: AclPermission::from_id(request.permission_type.cast_unsigned()),
    })
}

/// The ACLs in a response to [`describe`], sorted.
pub fn described(response: &DescribeAclsResponse) -> Result<Vec<AclBinding>, ClientError> {
    check(response.error_code, response.error_message.as_ref())?;
    let mut acls = Vec::new();
    for resource in &response.resources {
        acls.extend(resource.acls.iter().map(|acl| AclBinding {
            resource_type: RESOURCE_TYPES.name(resource.resource_type),
            resource_name: resource.resource_name.to_string(),
            pattern_type: PATTERN_TYPES.name(resource.pattern_type),
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: OPERATIONS.name(acl.operation),
            permission: PERMISSIONS.name(acl.permission_type),
        }));
    }
    acls.sort_unstable();
    Ok(acls)
}

pub fn create(acls: &[AclBinding]) -> Result<CreateAclsRequest, ClientError> {
    let creation = |acl: &AclBinding| {
        Ok(AclCreation {
            resource_type: RESOURCE_TYPES.concrete_id(&acl.resource_type)?,
            resource_name: acl.resource_name.as_str().into(),
            resource_pattern_type: PATTERN_TYPES.concrete_id(&acl.pattern_type)?,
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: OPERATIONS.concrete_id(&acl.operation)?,
            permission_type: PERMISSIONS.concrete_id(&acl.permission)?,
        })
    };
    Ok(CreateAclsRequest { creations: acls.iter().map(creation).collect::<Result<_, ClientError>>()? })
}

/// The first error. As in Kafka, the request's valid ACLs exist even then.
pub fn created(response: &CreateAclsResponse) -> Result<(), ClientError> {
    response.results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}

pub fn delete<'a>(filters: impl IntoIterator<Item = Filter<'a>>) -> Result<DeleteAclsRequest, ClientError> {
    let convert = |filter: DescribeAclsRequest| DeleteAclsFilter {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    };
    Ok(DeleteAclsRequest {
        filters: filters.into_iter().map(|filter| describe(filter).map(convert)).collect::<Result<_, _>>()?,
    })
}

pub fn deleted(response: DeleteAclsResponse) -> Result<Vec<AclBinding>, ClientError> {
    let mut acls = Vec::new();
    for result in response.filter_results {
        check(result.error_code, result.error_message.as_ref())?;
        for acl in result.matching_acls {
            check(acl.error_code, acl.error_message.as_ref())?;
            acls.push(AclBinding {
                resource_type: RESOURCE_TYPES.name(acl.resource_type),
                resource_name: acl.resource_name.into(),
                pattern_type: PATTERN_TYPES.name(acl.pattern_type),
                principal: acl.principal.into(),
                host: acl.host.into(),
                operation: OPERATIONS.name(acl.operation),
                permission: PERMISSIONS.name(acl.permission_type),
            });
        }
    }
    Ok(acls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::record::{AclOperation, AclPermission, PatternType, ResourceType};

    #[test]
    fn names_have_the_ids_of_the_stored_enums() {
        fn compare<T: std::fmt::Debug>(names: &Names, from_id: fn(u8) -> Option<T>) {
            for (id, value) in (0..100).filter_map(|id| Some((id, from_id(id)?))) {
                assert_eq!(names.concrete_id(&format!("{value:?}")), Ok(id.cast_signed()));
            }
            assert!(names.concrete_id("any").is_err() && names.id("").is_err());
        }
        compare(&RESOURCE_TYPES, ResourceType::from_id);
        compare(&PATTERN_TYPES, PatternType::from_id);
        compare(&OPERATIONS, AclOperation::from_id);
        compare(&PERMISSIONS, AclPermission::from_id);
    }
}
