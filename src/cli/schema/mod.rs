//! `rookery schema`, and the schemas of `produce --schema` and `consume --decode`.
//!
//! | file | job |
//! |---|---|
//! | `subjects`, `register` | read, delete, register and test versions |
//! | `settings` | status, configs, modes and ownership |
//! | `source`, `archive`, `import` | connect to a registry, read all of it, and write that here |
//! | `import_versions`, `import_target` | resolve conflicts; send or preview the requests |
//! | `import_report`, `unusable` | print the result, and the versions that do not work |
//! | `fetch`, `encode`, `decode` | convert records between JSON and their schema's encoding |
//! | `mapping` | gives copied records the schema ids of their new cluster |

mod archive;
mod decode;
mod encode;
mod fetch;
mod import;
mod import_report;
mod import_target;
mod import_versions;
mod mapping;
mod register;
mod settings;
mod source;
mod subjects;
mod unusable;

pub use decode::{Decoder, decoded_text};
pub use encode::{Encoder, SchemaFlags};
pub use mapping::SubjectMapper;
pub use source::{PASSWORD_VARIABLE, TOKEN_VARIABLE};

use crate::confirm::Confirm;
use crate::exit::WrongUsage;
use crate::http::{HttpAddress, Refusal, segment};
use crate::output::{OutputArgument, say};
use anyhow::Result;
use clap::{Args, Subcommand};
use rookery_api::{SchemaBody, SchemaConfig};
use serde::de::DeserializeOwned;
use std::path::Path;

/// The version of a reference to the latest version.
const LATEST: i32 = -1;
const JSON_DEPTH_MAX: usize = 128;

/// Manage the schema registry
#[derive(Args)]
#[command(after_help = "\
The subject of a topic's values is usually TOPIC-value. Write a subject in a context as :.CONTEXT:SUBJECT.

  rookery schema register orders-value order.avsc
  rookery schema check orders-value order.avsc     exit code 1 if it is incompatible
  rookery schema get orders-value --version 1
  rookery schema diff orders-value                 compare the last two versions
  rookery schema config orders-value --compatibility FULL
  rookery schema import http://registry:8081       copy another registry with its ids
  rookery schema export > schemas.json")]
pub struct SchemaArguments {
    #[command(subcommand)]
    command: SchemaCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum SchemaCommand {
    /// Show the registry's owner, size and problems
    Status,
    List(subjects::ListArguments),
    Get(subjects::GetArguments),
    /// Add a version to a subject, unless the subject already has the schema
    #[command(after_help = "\
The file may be UTF-8, or UTF-16 or UTF-32 with a byte-order mark, and have any line ends.")]
    Register {
        #[command(flatten)]
        arguments: register::RegisterArguments,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Test whether a schema is compatible with a subject; exit code 1 if not
    Check(register::RegisterArguments),
    Diff(subjects::DiffArguments),
    Delete(subjects::DeleteArguments),
    Config(settings::ConfigArguments),
    Import(import::ImportArguments),
    /// Print all versions, configs and modes as the JSON that `import` reads
    #[command(after_help = "\
An export fits into a new registry if its source was within the same schema.registry.max.bytes.")]
    Export,
    /// Take over a _schemas topic that another registry or a mirror has written
    Adopt(Confirm),
    /// Leave _schemas to another registry, and serve it read-only
    Release(Confirm),
    /// Skip the ids that lost registrations may have used
    SkipIds(Confirm),
}

pub fn run(SchemaArguments { command, output, address: http }: &SchemaArguments) -> Result<()> {
    let output = *output;
    match command {
        SchemaCommand::Status => settings::status(http, output),
        SchemaCommand::List(arguments) => subjects::list(arguments, http, output),
        SchemaCommand::Get(arguments) => subjects::get(arguments, http, output),
        SchemaCommand::Register { arguments, confirm } => register::register(arguments, *confirm, http, output),
        SchemaCommand::Check(arguments) => register::check(arguments, http, output),
        SchemaCommand::Diff(arguments) => subjects::diff(arguments, http, output),
        SchemaCommand::Delete(arguments) => subjects::delete(arguments, http, output),
        SchemaCommand::Config(arguments) => settings::config(arguments, http, output),
        SchemaCommand::Import(arguments) => import::import(arguments, http, output),
        SchemaCommand::Export => import::export(http),
        SchemaCommand::Adopt(confirm) => settings::adopt(*confirm, http, output),
        SchemaCommand::Release(confirm) => settings::RELEASE.run(*confirm, http, output),
        SchemaCommand::SkipIds(confirm) => settings::SKIP_IDS.run(*confirm, http, output),
    }
}

/// Refuses an empty subject: an unset shell variable must not select the whole registry.
fn subject(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("the subject is empty") } else { Ok(text.to_owned()) }
}

fn version(text: &str) -> Result<String, &'static str> {
    match text.parse::<i32>() {
        Ok(number @ 1..) => Ok(number.to_string()),
        _ if text == "latest" => Ok(text.to_owned()),
        _ => Err("expected a version number or `latest`"),
    }
}

fn versions_path(subject: &str) -> String {
    format!("/subjects/{}/versions", segment(subject))
}

/// The path of a version. A number also finds a soft-deleted version; `latest` does not.
fn version_path(subject: &str, version: &str) -> String {
    format!("{}/{version}?deleted={}", versions_path(subject), version != "latest")
}

/// The path of a scope's `setting`, which is `config` or `mode`. The empty scope is the whole
/// registry.
fn setting_path(setting: &str, scope: &str) -> String {
    if scope.is_empty() { format!("/{setting}") } else { format!("/{setting}/{}", segment(scope)) }
}

/// The context without its dot, if the subject names one, and the name.
fn split_context(subject: &str) -> (Option<&str>, &str) {
    let parts = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
    parts.map_or((None, subject), |(context, name)| (Some(context), name))
}

/// Spells a subject as registries list it. An unqualified one belongs to `context`.
fn qualify(context: &str, subject: &str) -> String {
    let (own, name) = split_context(subject);
    let bare = context.trim_matches(':');
    match own.unwrap_or(bare.strip_prefix('.').unwrap_or(bare)) {
        "" if !name.starts_with(":.") => name.to_owned(),
        context => format!(":.{context}:{name}"),
    }
}

/// Spells the subject of a reference, which is relative to the context of `referrer`.
fn qualify_beside(referrer: &str, subject: &str) -> String {
    qualify(&format!(".{}", split_context(referrer).0.unwrap_or_default()), subject)
}

/// The other subject that `subject` stands for. `None` also if the user may not read its config.
fn read_alias(http: &HttpAddress, subject: &str) -> Result<Option<String>> {
    let config = match if_present(http.get::<SchemaConfig>(&setting_path("config", subject))) {
        Err(error) if status_of(&error) == Some(403) => None,
        other => other?,
    };
    let alias = config.and_then(|config| config.body.alias).filter(|alias| !alias.is_empty());
    Ok(alias.map(|alias| qualify_beside(subject, &alias)).filter(|target| *target != qualify("", subject)))
}

/// The subject of a response, if an alias has led from `named` to another one.
fn alias_target<'a>(named: &str, found: &'a SchemaBody) -> Option<&'a str> {
    found.subject.as_deref().filter(|subject| qualify("", subject) != qualify("", named))
}

fn describe_alias(named: &str, target: &str) -> String {
    format!("subject {named} is an alias of {target}")
}

fn announce_alias(named: &str, found: &SchemaBody) {
    if let Some(target) = alias_target(named, found) {
        say(format_args!("{}", describe_alias(named, target)));
    }
}

fn status_of(error: &anyhow::Error) -> Option<u16> {
    error.downcast_ref::<Refusal>().map(|refusal| refusal.status.as_u16())
}

/// `None` if the registry lacks the item or the whole route.
fn if_present<T>(response: Result<T>) -> Result<Option<T>> {
    match response {
        Err(error) if matches!(status_of(&error), Some(404 | 405 | 501)) => Ok(None),
        other => other.map(Some),
    }
}

fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T> {
    rookery_schema::check_depth(text, JSON_DEPTH_MAX).map_err(anyhow::Error::msg)?;
    Ok(serde_json::from_str(text)?)
}

fn read_text(path: &Path, bytes_max: u64) -> Result<String, WrongUsage> {
    let text = crate::text_file::read(path, bytes_max);
    text.map_err(|error| WrongUsage(format!("cannot read {}: {error}", path.display())))
}
