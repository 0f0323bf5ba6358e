//! What DescribeAcls, CreateAcls and DeleteAcls have in common.

use super::Handlers;
use super::errors::channel_code;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_acls::DeleteAclsFilter;
use rookery_raft::controller::security_control::{SecurityCommand, SecurityError, SecurityResponse};
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::image::{AclFilter, PatternFilter};
use rookery_raft::record::{AclOperation, AclPermission, PatternType, ResourceType};
use std::time::Duration;

/// The wire ids that only filters have.
const ANY: i8 = 1;
const MATCH: i8 = 2;
/// How long to wait for the controller. These requests have no timeout; clients wait 30 s or more.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The error of a request or of one of its entries.
#[derive(Clone)]
pub struct AclError {
    pub code: i16,
    pub message: SmolStr,
}

impl AclError {
    pub fn new(code: ErrorCode, message: impl AsRef<str>) -> Self {
        Self { code: code.code(), message: SmolStr::new(message) }
    }
}

pub fn check_enabled(handlers: &Handlers) -> Result<(), AclError> {
    let message = "no authorizer is configured: set authorizer.class.name=standard on every node";
    handlers.authorizer().map(|_| ()).ok_or_else(|| AclError::new(ErrorCode::SecurityDisabled, message))
}

/// Decodes the wire id of an enum. `field` names it in the error.
pub fn parse_id<T>(id: i8, from_id: fn(u8) -> Option<T>, field: &str) -> Result<T, AclError> {
    let invalid = || AclError::new(ErrorCode::InvalidRequest, format!("invalid {field}: {id}"));
    u8::try_from(id).ok().and_then(from_id).ok_or_else(invalid)
}

fn parse_id_or_any<T>(id: i8, from_id: fn(u8) -> Option<T>, field: &str) -> Result<Option<T>, AclError> {
    (id != ANY).then(|| parse_id(id, from_id, field)).transpose()
}

pub fn parse_filter(filter: DeleteAclsFilter) -> Result<AclFilter, AclError> {
    Ok(AclFilter {
        resource_type: parse_id_or_any(filter.resource_type_filter, ResourceType::from_id, "resource type")?,
        resource_name: filter.resource_name_filter.map(String::from),
        pattern: match filter.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            id => PatternFilter::Exactly(parse_id(id, PatternType::from_id, "pattern type")?),
        },
        principal: filter.principal_filter.map(String::from),
        host: filter.host_filter.map(String::from),
        operation: parse_id_or_any(filter.operation, AclOperation::from_id, "operation")?,
        permission: parse_id_or_any(filter.permission_type, AclPermission::from_id, "permission type")?,
    })
}

/// Sends the valid entries to the controller in one command. Returns a result for every entry.
pub async fn submit<E, T>(
    handlers: &Handlers,
    entries: Vec<Result<E, AclError>>,
    command: impl FnOnce(Vec<E>) -> SecurityCommand,
    results: impl FnOnce(SecurityResponse) -> Vec<Result<T, SecurityError>>,
) -> Vec<Result<T, AclError>> {
    if let Err(error) = check_enabled(handlers) {
        return entries.iter().map(|_| Err(error.clone())).collect();
    }
    let mut valid = Vec::new();
    let validations: Vec<_> = entries.into_iter().map(|entry| entry.map(|entry| valid.push(entry))).collect();
    let mut outcomes = Vec::new().into_iter();
    let mut failure = AclError::new(ErrorCode::UnknownServerError, "unexpected response from the controller");
    if !valid.is_empty() {
        match handlers.broker.command(ControllerCommand::Security(command(valid)), TIMEOUT).await {
            Ok(CommandResponse::Security(response)) => outcomes = results(response).into_iter(),
            Ok(_) => {}
            Err(error) => failure = AclError::new(channel_code(&error), error.to_string()),
        }
    }
    let mut next = || match outcomes.next() {
        Some(outcome) => outcome.map_err(|error| AclError { code: error.code(), message: error.to_string().into() }),
        None => Err(failure.clone()),
    };
    validations.into_iter().map(|validation| validation.and_then(|()| next())).collect()
}
