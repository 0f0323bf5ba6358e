//! `rookery apply` and `rookery export`: their flags and output. `rookery_declare` does the work.

use crate::client::KafkaClient;
use crate::confirm::abridged;
use crate::dual_address::DualAddress;
use crate::exit::{Drift, WrongUsage};
use crate::http::{CHANGE_MAX, HttpAddress, Refusal};
use crate::output::{self, OutputArgument, counted, joined, say};
use anyhow::{Result, bail};
use clap::Args;
use indicatif::ProgressBar;
use rookery_api::{ChangePreviews, PreviewRequest};
use rookery_base::text::escape;
use rookery_client::ClientError;
use rookery_client::retry::Retries;
use rookery_declare::{Admin, Declarations, Error, Method, Options, Reader, SECTIONS, Undeclared};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Request;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Make the cluster match files that declare topics, queues, users, ACLs, quotas and schemas
#[derive(Args)]
#[command(after_help = "\
The files are YAML or JSON, in Rookery's format or as Strimzi's KafkaTopic and KafkaUser.
All of them are checked before the first change. After a failure, run the command again.

The command never prompts. It exits with 2 if a file is invalid, and with 1 if the cluster cannot match the files.

  rookery apply shop.yaml --dry-run      print the difference; exit code 5 if there is one
  rookery apply shop.yaml
  rookery apply kafka/ --owner shop --prune --accept-data-loss")]
pub struct ApplyArguments {
    /// Files, directories of .yaml, .yml and .json files, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print the difference and change nothing; exit code 5 if there is one
    #[arg(long)]
    dry_run: bool,
    /// Name of the owner that holds what these files declare [default: `owner` in the files]
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Remove what the owner's files no longer declare, and undeclared configs of its topics
    #[arg(long)]
    prune: bool,
    /// Keep what the files no longer declare, without an owner
    #[arg(long, conflicts_with = "prune")]
    disown: bool,
    /// Allow changes that lose records, such as deleting a topic or shortening its retention
    #[arg(long)]
    accept_data_loss: bool,
    /// Allow --prune to delete a Deny, or a membership in a group that a Deny names
    #[arg(long)]
    lift_denies: bool,
    /// Set the passwords that the cluster cannot compare, and fail for one that cannot be read
    #[arg(long)]
    update_passwords: bool,
    /// Directory with the Kubernetes secrets of KafkaUser resources, as files SECRET/KEY
    #[arg(long, value_name = "DIR")]
    secrets_dir: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: DualAddress,
}

/// Print the cluster's topics, queues, users, ACLs, quotas and schemas as a file for `apply`
#[derive(Args)]
#[command(after_help = "\
Prints YAML, or JSON with --output json. Passwords, and internal and mirrored topics, are left out.

  rookery export > cluster.yaml
  rookery export --only topics,acls")]
pub struct ExportArguments {
    /// Export only these sections, comma-separated
    #[arg(long, value_name = "SECTION", value_delimiter = ',', value_parser = SECTIONS)]
    only: Vec<String>,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: DualAddress,
}

pub async fn apply(arguments: ApplyArguments) -> Result<()> {
    let declared = read(&arguments)?;
    let ApplyArguments { dry_run, prune, disown, accept_data_loss, lift_denies, update_passwords, .. } = arguments;
    let ApplyArguments { output, address, .. } = arguments;
    let undeclared = match () {
        () if prune => Undeclared::Prune,
        () if disown => Undeclared::Disown,
        () => Undeclared::Keep,
    };
    let mut session = Session::connect(address).await?;
    let planned = rookery_declare::plan(&mut session, &declared, Options { undeclared, update_passwords }).await;
    session.bar.finish_and_clear();
    let mut plan = planned.map_err(explain)?;
    plan.warnings.iter().for_each(|warning| say(format_args!("warning: {warning}")));
    let losses =
        plan.changes.iter().flat_map(|change| change.losses.iter().map(|loss| format!("{}: {loss}", change.title())));
    let losses = abridged(losses);
    losses.iter().for_each(say);
    if !losses.is_empty() && !accept_data_loss && !dry_run {
        bail!("these changes lose records, so they need --accept-data-loss; nothing was changed");
    }
    let lifted = plan.changes.iter().filter(|change| change.lifts_deny);
    let lifted = abridged(lifted.map(|change| format!("{}: removing it lifts a Deny", change.title())));
    lifted.iter().for_each(say);
    if !lifted.is_empty() && !lift_denies && !dry_run {
        bail!("these changes can widen access, so they need --lift-denies; nothing was changed");
    }

    let mut lines = Vec::new();
    let mut changes = Vec::new();
    let mut record = |change: &rookery_declare::Change| match output.is_json() {
        true => changes.push(json!(change)),
        false => lines.push(escape(&change.to_string()).into_owned()),
    };
    let mut result = Ok(());
    if dry_run {
        plan.changes.iter().for_each(record);
    } else {
        let known = plan.warnings.len();
        result = plan.apply(&mut session, &mut record).await;
        session.bar.finish_and_clear();
        plan.warnings[known..].iter().for_each(|warning| say(format_args!("warning: {warning}")));
    }
    let report = json!({ "dry_run": dry_run, "changes": changes, "drift": plan.drift, "warnings": plan.warnings });
    let shown = output.show(&report, || {
        let drift = plan.drift.iter().map(|what| format!("! {}: not declared; --prune removes it", escape(what)));
        let summary = match () {
            () if !plan.changes.is_empty() && !dry_run => Some(format!("made {}", counted(lines.len(), "change"))),
            () if !plan.changes.is_empty() || !plan.drift.is_empty() => None,
            () if plan.uncompared > 0 => Some(format!("{} not compared", counted(plan.uncompared, "password"))),
            () => Some("no changes".to_owned()),
        };
        joined(lines.iter().cloned().chain(drift).chain(summary), "\n")
    });
    // A closed pipe must not turn a failure or drift into success.
    result.map_err(explain)?;
    let differences = plan.changes.len() + plan.drift.len();
    if dry_run && differences > 0 {
        bail!(Drift(format!("the cluster differs from the files: {} to make", counted(differences, "change"))));
    }
    shown
}

fn read(arguments: &ApplyArguments) -> Result<Declarations> {
    let mut reader = Reader::new(arguments.owner.as_deref(), arguments.secrets_dir.clone());
    for path in &arguments.files {
        match path == Path::new("-") {
            true => reader.input("standard input", Path::new(""), std::io::stdin()),
            false => reader.path(path),
        }
    }
    reader.finish().map_err(explain)
}

pub async fn export(ExportArguments { only, output, address }: ExportArguments) -> Result<()> {
    let mut session = Session::connect(address).await?;
    // An export works without the HTTP API, so it does not wait for one.
    session.alternatives.clear();
    let is_selected = |section: &str| only.is_empty() || only.iter().any(|selected| selected == section);
    let exported = rookery_declare::export(&mut session, is_selected).await;
    session.bar.finish_and_clear();
    let export = exported.map_err(|error| explain(error).context("the export failed (--only skips sections)"))?;
    export.warnings.iter().for_each(|warning| say(format_args!("warning: {warning}")));
    output.show(&export.document, || export.yaml())
}

/// Prints the problems, and returns an error of the type that selects the exit code.
fn explain(error: Error) -> anyhow::Error {
    abridged(error.problems().iter().map(ToString::to_string)).into_iter().for_each(say);
    let summary = error.to_string();
    match error {
        Error::Invalid(_) => WrongUsage(summary).into(),
        Error::Conflict(_) => anyhow::Error::msg(summary),
        Error::Incomplete { source, .. } | Error::Request { source, .. } => anyhow::Error::new(source).context(summary),
    }
}

struct Session {
    kafka: KafkaClient,
    http: HttpAddress,
    /// Tried in turn when the node of `http` fails: any broker's API, and the given address.
    alternatives: Vec<HttpAddress>,
    bar: ProgressBar,
}

impl Session {
    async fn connect(address: DualAddress) -> Result<Self> {
        let http = address.http.clone();
        let cluster = address.kafka()?;
        let alternatives = vec![HttpAddress::through(cluster.clone()), http.clone()];
        let mut kafka = cluster.client();
        kafka.patiently(async |client| Ok(client.metadata(Some(&[])).await?)).await?;
        Ok(Self { kafka, http, alternatives, bar: output::progress(0, String::new()) })
    }
}

impl Admin for Session {
    type Queues = KafkaClient;

    async fn send<R: Request>(&mut self, broker: Option<i32>, request: &R) -> Result<R::Response, ClientError> {
        match broker {
            Some(broker) => self.kafka.cluster().send_to_node(broker, request, i16::MAX).await,
            None => self.kafka.send_to_any(request).await,
        }
    }

    async fn http(&mut self, method: Method, path: &str) -> Result<Value, ClientError> {
        let mut retries = self.retries();
        loop {
            let http = &self.http;
            let response = match &method {
                Method::Get => http.get_within::<serde::de::IgnoredAny>(path, &[], CHANGE_MAX).map(|found| found.json),
                Method::Post(body) => http.post(path, body, CHANGE_MAX),
                Method::Put(body) => http.put(path, body),
                Method::Delete => http.delete(path),
            };
            // A 404 becomes RESOURCE_NOT_FOUND, so that it differs from other failures.
            let response = response.map_err(|error| match error.downcast_ref::<Refusal>() {
                Some(refusal) if refusal.status.as_u16() == 404 => ClientError::Refused {
                    code: ErrorCode::ResourceNotFound.code(),
                    message: Some(refusal.detail.as_str().into()),
                },
                _ => Self::queue_error(error),
            });
            match response {
                Err(ClientError::Interrupted(_)) if !self.alternatives.is_empty() && retries.back_off().await => {
                    self.http = self.alternatives[0].clone();
                    self.alternatives.reverse();
                }
                response => return response,
            }
        }
    }

    async fn preview(&mut self, request: &PreviewRequest) -> Result<ChangePreviews, ClientError> {
        crate::preview::request(&self.kafka, &self.http, request).await
    }

    fn queues(&mut self) -> &mut KafkaClient {
        &mut self.kafka
    }

    fn queue_error(error: anyhow::Error) -> ClientError {
        match crate::exit::Failure::of(&error) {
            crate::exit::Failure::Unreached => ClientError::Interrupted(format!("{error:#}")),
            _ => ClientError::Invalid(format!("{error:#}")),
        }
    }

    fn retries(&self) -> Retries {
        Retries::new(self.kafka.retry_timeout())
    }

    fn progress(&mut self, activity: &'static str, done: usize, total: usize) {
        if self.bar.is_finished() {
            self.bar.reset();
        }
        self.bar.set_length(total as u64);
        self.bar.set_position(done as u64);
        self.bar.set_message(activity);
    }
}
