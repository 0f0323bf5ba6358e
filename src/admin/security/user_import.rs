//! Creates users from the salted keys of another cluster. It never changes an existing user.

use crate::extract::NoQuery;
use crate::{Caller, Problem};
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use rookery_api::{IMPORTED_USERS_MAX, ImportUsers, ImportedUser, ImportedUsers};
use rookery_base::principal::Principal;
use rookery_raft::controller::security_control::{ScramUser, SecurityCommand, SecurityError, SecurityResponse};
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_security::audit::AuditOutcome;
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(15);

/// Create the users that do not exist yet, from their salted keys
///
/// It never changes an existing user, and needs TLS or a loopback client. If it refuses every user,
/// the response is a problem, except in a dry run.
#[utoipa::path(
    post,
    path = "/admin/v1/user-imports",
    request_body = ImportUsers,
    responses((status = 200, body = ImportedUsers))
)]
pub async fn import_users(
    caller: Caller,
    _: NoQuery,
    body: Result<Json<ImportUsers>, JsonRejection>,
) -> Result<Json<ImportedUsers>, Problem> {
    let Json(request) = body.map_err(without_values)?;
    let security = caller.security()?;
    let identity = caller.identity();
    let has_kafka_tls = identity.kafka_listener().is_some_and(|name| security.tls.listener(name).is_some());
    if !has_kafka_tls && !identity.remote.is_confidential() {
        return Err(Problem::new(StatusCode::FORBIDDEN, "importing users needs TLS, or a client on the node's host"));
    }
    let names: BTreeSet<&String> = request.users.iter().map(|user| &user.name).collect();
    if request.users.len() > IMPORTED_USERS_MAX || names.len() < request.users.len() {
        return Err(Problem::bad_request(format!("users: expected at most {IMPORTED_USERS_MAX}, with distinct names")));
    }
    let image = caller.image();
    let empty_import = ControllerCommand::Security(SecurityCommand::ImportUsers(Vec::new()));
    empty_import.check_supported(&image).map_err(|error| Problem::conflict(error.to_string()))?;
    let mut results = Vec::new();
    let mut positions = Vec::new();
    let mut new = Vec::new();
    for user in &request.users {
        let stored = ScramUser::stored(&image, &user.name);
        let (outcome, message) = match user.decode() {
            Err(why) => ("refused", Some(why)),
            Ok(user) if user.credentials == stored.credentials => ("unchanged", None),
            Ok(_) if stored.exists() => ("kept", None),
            Ok(user) => {
                let is_super_user = security.http.is_super_user(&Principal::user(&user.name));
                positions.push(results.len());
                new.push(user);
                ("created", is_super_user.then(|| "it is a super user here".to_owned()))
            }
        };
        results.push(ImportedUser::new(&user.name, outcome, message));
    }
    if !request.dry_run && !new.is_empty() {
        for (position, result) in positions.into_iter().zip(create(&caller, new).await?) {
            let name = &request.users[position].name;
            match result {
                Ok(()) => {}
                Err(SecurityError::UserExists) => results[position] = ImportedUser::new(name, "kept", None),
                Err(error) => results[position] = ImportedUser::new(name, "refused", Some(error.to_string())),
            }
        }
    }
    let refusal = |user: &ImportedUser| {
        Problem::bad_request(format!("user {}: {}", user.name, user.message.as_deref().unwrap_or_default()))
    };
    if !request.dry_run
        && results.iter().all(|user| user.outcome == "refused")
        && let Some(problem) = Problem::of_all("users", results.iter().map(refusal))
    {
        return Err(problem);
    }
    Ok(Json(ImportedUsers::new(results)))
}

/// Creates the users, with one audit entry and one result for each.
async fn create(caller: &Caller, users: Vec<ScramUser>) -> Result<Vec<Result<(), SecurityError>>, Problem> {
    let resources: Vec<String> = users.iter().map(|user| format!("User:{}", user.name)).collect();
    let items = resources.iter().map(|resource| (resource.as_str(), "import"));
    let entries = caller.security()?.audit.begin_changes(caller.identity().actor(), caller.route(), items);
    let mut entries = entries.map_err(|error| Problem::unavailable(error.to_string()))?;
    let command = ControllerCommand::Security(SecurityCommand::ImportUsers(users));
    let response = caller.controller()?.command(command, TIMEOUT).await;
    let CommandResponse::Security(SecurityResponse::Results(results)) =
        response.map_err(|error| Problem::unavailable(error.to_string()))?
    else {
        return Err(Problem::unavailable("unexpected response from the controller"));
    };
    for (index, result) in results.iter().enumerate() {
        match result {
            Ok(()) => entries.set_outcome(index, AuditOutcome::Success, ""),
            Err(error) => entries.set_outcome(index, AuditOutcome::Failure, &error.to_string()),
        }
    }
    Ok(results)
}

/// The error for an invalid body. It names only the field, because the parser's message could quote
/// a key.
fn without_values(error: JsonRejection) -> Problem {
    let JsonRejection::JsonDataError(error) = error else { return error.into() };
    let text = error.body_text();
    let is_path = |part: &&str| part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.[]".contains(&byte));
    let field = text.split(": ").nth(1).filter(is_path).map(|path| format!("{path}: ")).unwrap_or_default();
    Problem::new(error.status(), format!("invalid body: {field}expected the fields of ImportUsers in /openapi.json"))
}
