//! `rookery user`: manages SCRAM users over the Kafka protocol. No flag takes a password, and only
//! its salted hash leaves the process.

mod groups;
mod import;
mod kafka_dump;
mod password;
mod recovery;

use super::ClusterAddress;
use super::client::KafkaClient;
use super::confirm::Confirm;
use super::exit::WrongUsage;
use super::http::{HttpAddress, segment};
use super::output::{OutputArgument, table};
use super::preview::confirm_access;
use super::tries::NotThere;
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use password::PasswordSource;
use rookery_api::ProposedAccess;
use rookery_base::config::Secret;
use rookery_base::text::escape;
use rookery_client::ClientError;
use rookery_client::users::{self, Credentials};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::AlterUserScramCredentialsRequest;
use serde_json::json;
use std::collections::BTreeMap;

/// Create, import, list and delete users, set their groups, and recover from a lockout
#[derive(Args)]
#[command(after_help = "\
A user can log in with SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and HTTP Basic. `rookery acl` grants it access.

  rookery user create alice                        prompt for the password, or read standard input
  rookery user create billing --generate           print a random password
  rookery user set-password alice --password-file alice.password
  rookery user add-group alice ops                 the ACLs of Group:ops then apply to alice
  rookery user import metadata.txt --dry-run       the output of kafka-dump-log --cluster-metadata-decoder
  rookery user recover admin --secret-file cluster.secret --peer node1:9192")]
pub struct UserArguments {
    #[command(subcommand)]
    command: UserCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: ClusterAddress,
}

#[derive(Subcommand)]
enum UserCommand {
    /// List the users
    List,
    /// Create a user
    #[command(after_help = "\
The command hashes the password locally, and sends only the result to the cluster.")]
    Create(NewPassword),
    /// Change the password of a user
    #[command(after_help = "\
Open connections and delegation tokens stay. After a leak, next run `rookery clients close --user NAME`, and then \
`rookery user revoke NAME`.")]
    SetPassword(NewPassword),
    /// Delete a user with its tokens and connections; its ACLs, quotas and denied groups stay
    Delete {
        /// User name
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// End the delegation tokens and HTTP sessions of any user, also one without a password
    Revoke {
        /// User name
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// List the stored groups of users
    Groups(groups::Selection),
    /// Add a user to groups
    AddGroup(groups::Memberships),
    /// Remove a user from groups, which also affects its open connections
    RemoveGroup(groups::Memberships),
    /// Create Kafka's SCRAM users with their passwords, from a dump of its metadata
    Import(import::ImportArguments),
    /// Create or reset an administrator with the cluster secret instead of a login
    Recover(recovery::RecoverArguments),
}

#[derive(Args)]
struct NewPassword {
    /// User name
    name: String,
    #[command(flatten)]
    source: PasswordSource,
    /// PBKDF2 iterations, from 4096 (the default) to 16384
    #[arg(long, value_name = "N")]
    iterations: Option<i32>,
}

impl NewPassword {
    /// Reads the password. Returns it with the request that sets it.
    fn prepare(&self) -> Result<(Secret, AlterUserScramCredentialsRequest)> {
        let password = self.source.read()?;
        let request = users::set_password(&self.name, &password, self.iterations)
            .map_err(|error| WrongUsage(error.to_string()))?;
        Ok((password, request))
    }

    /// Prints a generated password.
    fn report(&self, password: &Secret, output: OutputArgument) -> Result<()> {
        let generated = self.source.generate.then(|| password.expose());
        output.show(&json!({ "name": self.name, "password": generated }), || generated.unwrap_or_default().to_owned())
    }
}

pub async fn run(UserArguments { command, output, cluster }: UserArguments) -> Result<()> {
    let only_new = matches!(command, UserCommand::Create(_));
    let mut client = cluster.clone().client();
    let new = match command {
        UserCommand::Recover(arguments) => return recovery::run(arguments, output).await,
        UserCommand::Import(arguments) => return import::run(&HttpAddress::through(cluster), &arguments, output),
        UserCommand::Groups(selection) => return groups::list(&HttpAddress::through(cluster), &selection, output),
        UserCommand::AddGroup(change) => return groups::alter(cluster, "add", &change, output).await,
        UserCommand::RemoveGroup(change) => return groups::alter(cluster, "remove", &change, output).await,
        UserCommand::List => return show(&all(&mut client).await?, output),
        UserCommand::Delete { name, confirm } => {
            existing(&mut client, &name).await?;
            confirm.ask_on_terminal(
                [format!("deleting user {name} disconnects its clients and removes its memberships and the delegation tokens that it owns, requested or may renew; its ACLs, its quotas and the groups that a Deny names stay")],
                "Delete the user?",
            )?;
            let access = ProposedAccess { delete_users: vec![name.clone()], ..Default::default() };
            confirm_access(&cluster, access, confirm).await?;
            // The login's own mechanism goes last, because its deletion can close this connection.
            let mut requests = users::delete(&name, &existing(&mut client, &name).await?);
            if cluster.properties.security.uses_scram_sha256() {
                requests.reverse();
            }
            alter(&mut client, requests, cluster.properties.security.is_password_of(&name)).await?;
            return output.show_json(&json!({ "name": name }));
        }
        UserCommand::Revoke { name, confirm } => {
            confirm.ask_on_terminal(
                [format!(
                    "jobs that use a delegation token that {name} owns, requested or may renew lose their access"
                )],
                "Revoke them?",
            )?;
            HttpAddress::through(cluster).delete(&format!("/admin/v1/users/{}/sessions", segment(&name)))?;
            return output.show_json(&json!({ "name": name }));
        }
        UserCommand::Create(new) => {
            let exists = all(&mut client).await?.contains_key(&new.name);
            ensure!(!exists, "user {} exists: use `rookery user set-password`", new.name);
            new
        }
        UserCommand::SetPassword(new) => {
            existing(&mut client, &new.name).await?;
            new
        }
    };
    let (password, request) = new.prepare()?;
    // Kept in case the cluster refuses to set both SCRAM mechanisms in one request.
    let mut requests = users::one_by_one(&request);
    let request = AlterUserScramCredentialsRequest { only_new, ..request };
    let ends_login = false;
    match alter(&mut client, vec![request], ends_login).await {
        Err(error) if error.downcast_ref().is_some_and(users::refuses_pair) => {}
        result => return result.and_then(|()| new.report(&password, output)),
    }
    // The first request removes the other credential. If the second fails, an admin that changes
    // its own password must know the new one and have it for its mechanism.
    if cluster.properties.security.uses_scram_sha256() {
        requests.reverse();
    }
    let second = requests.split_off(1);
    alter(&mut client, requests, ends_login).await?;
    let completed = alter(&mut client, second, ends_login).await;
    if completed.is_ok() || new.source.generate {
        new.report(&password, output)?;
    }
    completed.context("the new password may be set for only one of the two SCRAM mechanisms: set it again")
}

async fn all(client: &mut KafkaClient) -> Result<BTreeMap<String, Credentials>> {
    client.patiently(async |client| Ok(users::described(client.send_to_any(&users::describe_all()).await?)?)).await
}

async fn existing(client: &mut KafkaClient, name: &str) -> Result<Credentials> {
    Ok(all(client).await?.remove(name).ok_or_else(|| NotThere(format!("there is no user {name}")))?)
}

/// Sends the requests in order, with retries. With `ends_login`, the last request deletes the
/// command's own user. The broker may then close the connection before it responds, and the refused
/// login of the retry confirms the deletion.
async fn alter(
    client: &mut KafkaClient,
    requests: Vec<AlterUserScramCredentialsRequest>,
    ends_login: bool,
) -> Result<()> {
    for (index, request) in requests.iter().enumerate() {
        let ends_login = ends_login && index + 1 == requests.len();
        let result = client.patiently(async |client| {
            match client.send_to_any(request).await.and_then(|response| users::altered(&response)) {
                // A deletion that was retried.
                Err(error) if error.kafka() == Some(ErrorCode::ResourceNotFound) => Ok(()),
                Err(error) if ends_login && is_refused_login(&error) => Ok(()),
                result => Ok(result?),
            }
        });
        match index {
            0 => result.await?,
            _ => result.await.context("the change may have reached only one of the two SCRAM mechanisms")?,
        }
    }
    Ok(())
}

fn is_refused_login(error: &ClientError) -> bool {
    match error {
        ClientError::All(failures) => failures.iter().any(is_refused_login),
        error => error.kafka() == Some(ErrorCode::SaslAuthenticationFailed),
    }
}

fn show(all: &BTreeMap<String, Credentials>, output: OutputArgument) -> Result<()> {
    let users: Vec<_> =
        all.iter().map(|(name, mechanisms)| json!({ "name": name, "mechanisms": mechanisms })).collect();
    output.show(&users, || {
        let mut table = table(["user", "mechanisms (iterations)"]);
        for (name, mechanisms) in all {
            let mechanisms: Vec<_> =
                mechanisms.iter().map(|(name, iterations)| format!("{name} ({iterations})")).collect();
            table.add_row([escape(name).into_owned(), mechanisms.join(", ")]);
        }
        table.to_string()
    })
}
