//! `/admin/v1/users`: lists, sets and deletes the SCRAM credentials of users.

use crate::pages::PageQuery;
use crate::{Caller, Problem};
use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use rookery_base::config::Secret;
use rookery_client::{check, users};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::AlterUserScramCredentialsRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A page of users.
#[derive(Serialize, ToSchema)]
pub struct UserPage {
    /// Sorted by name.
    users: Vec<User>,
    /// The `after` value for the next page; null on the last page.
    next: Option<String>,
}

/// A user that can log in with a password.
#[derive(Serialize, ToSchema)]
struct User {
    name: String,
    /// The iteration count for each of the user's SCRAM mechanisms.
    mechanisms: BTreeMap<String, i32>,
}

/// A user's password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    #[schema(value_type = String, format = Password)]
    password: Secret,
    /// From 4096 (the default) to 16384.
    iterations: Option<i32>,
    /// Refuse a user that exists, instead of changing its password.
    #[serde(default)]
    only_new: bool,
}

/// List the users
#[utoipa::path(get, path = "/admin/v1/users", params(PageQuery), responses((status = 200, body = UserPage)))]
pub async fn list_users(
    caller: Caller,
    query: Result<Query<PageQuery>, QueryRejection>,
) -> Result<Json<UserPage>, Problem> {
    let Query(query) = query?;
    let probe = users::describe_none();
    let image = caller
        .image_for_page(query.after.is_none(), &probe, |response| {
            check(response.error_code, response.error_message.as_ref())
        })
        .await?;
    let all = users::stored(&image.scram, query.after.as_deref().unwrap_or_default());
    let (page, next) = query.cut(all, |(name, _)| name.clone())?;
    Ok(Json(UserPage { users: page.into_iter().map(|(name, mechanisms)| User { name, mechanisms }).collect(), next }))
}

/// Create a user, or change its password
#[utoipa::path(
    put,
    path = "/admin/v1/users/{user}",
    request_body = NewPassword,
    responses(
        (status = 204, description = "The password is set for both SCRAM mechanisms"),
        (status = 409, description = "With `only_new`, the user exists")
    )
)]
pub async fn set_user(
    caller: Caller,
    name: Result<Path<String>, PathRejection>,
    body: Result<Json<NewPassword>, JsonRejection>,
) -> Result<StatusCode, Problem> {
    let Path(name) = name?;
    if !caller.identity().remote.is_confidential() {
        return Err(Problem::new(StatusCode::FORBIDDEN, "setting a password needs HTTPS: set http.ssl.enable"));
    }
    let Json(NewPassword { password, iterations, only_new }) = body.map_err(without_values)?;
    let taken = format!("the user `{name}` already exists: change its password instead");
    // A node of 0.4.0 ignores the request's `only_new`.
    if only_new && all(&caller).await?.contains_key(&name) {
        return Err(Problem::conflict(taken));
    }
    let request = tokio::task::spawn_blocking(move || users::set_password(&name, &password, iterations)).await;
    let request = request.map_err(|_| interrupted())??;
    let per_mechanism = users::one_by_one(&request);
    let request = AlterUserScramCredentialsRequest { only_new, ..request };
    match caller.kafka().send_idempotent(&request, |response| users::altered(&response)).await {
        Err(error) if users::is_taken(&error) => Err(Problem::conflict(taken)),
        Err(error) if users::refuses_pair(&error) => alter(caller, per_mechanism).await,
        result => Ok(result.map(|()| StatusCode::NO_CONTENT)?),
    }
}

/// Delete a user, which ends its sessions, delegation tokens and memberships
///
/// Its ACLs stay, and so do its memberships in the groups that a Deny names.
#[utoipa::path(delete, path = "/admin/v1/users/{user}", responses((status = 204, description = "The user is deleted")))]
pub async fn delete_user(caller: Caller, name: Result<Path<String>, PathRejection>) -> Result<StatusCode, Problem> {
    let Path(name) = name?;
    let missing = || Problem::not_found(format!("there is no user `{name}`")).kafka(ErrorCode::ResourceNotFound);
    let credentials = all(&caller).await?.remove(&name).ok_or_else(missing)?;
    alter(caller, users::delete(&name, &credentials)).await
}

/// The error for an invalid body, without the parser's message, which could quote the password.
fn without_values(error: JsonRejection) -> Problem {
    let JsonRejection::JsonDataError(error) = error else { return error.into() };
    let detail = match error.body_text() {
        text if text.contains(" iterations: ") => "invalid body: iterations: expected a whole number",
        text if text.contains(" only_new: ") => "invalid body: only_new: expected true or false",
        _ => "invalid body: password: expected a string, and no other field than iterations and only_new",
    };
    Problem::new(error.status(), detail)
}

async fn all(caller: &Caller) -> Result<BTreeMap<String, users::Credentials>, Problem> {
    Ok(caller.kafka().send_idempotent(&users::describe_all(), users::described).await?)
}

/// Sends the requests from a task, so that a client that disconnects does not leave one mechanism
/// unchanged.
async fn alter(caller: Caller, requests: Vec<AlterUserScramCredentialsRequest>) -> Result<StatusCode, Problem> {
    let task = tokio::spawn(async move {
        for request in requests {
            // Setting a password is idempotent, but a repeated deletion would fail.
            match request.deletions.is_empty() {
                true => caller.kafka().send_idempotent(&request, |response| users::altered(&response)).await?,
                false => users::altered(&caller.kafka().send_to_any(&request).await?)?,
            }
        }
        Ok(StatusCode::NO_CONTENT)
    });
    task.await.map_err(|_| interrupted())?
}

fn interrupted() -> Problem {
    Problem::unavailable("the change was interrupted: retry")
}
