//! `rookery user import`: creates the users in a dump of Kafka's metadata.

use super::kafka_dump::KafkaDump;
use crate::http::{CHANGE_MAX, HttpAddress, Refusal, Typed};
use crate::output::{OutputArgument, counted, say, table};
use crate::text_file;
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use rookery_api::{IMPORTED_USERS_MAX, ImportUsers, ImportedUser, ImportedUsers};
use rookery_base::text::escape;
use serde_json::json;
use std::path::PathBuf;

const FILE_BYTES_MAX: u64 = 1 << 30;

#[derive(Args)]
#[command(after_help = "\
An existing user is never changed. If a user is refused, the command still creates the others, and exits with 1.

Dump the newest snapshot and the log segments of a Kafka controller:

  cd KAFKA_LOG_DIR/__cluster_metadata-0
  kafka-dump-log --cluster-metadata-decoder --files $(ls *.checkpoint *.log | paste -sd,) > ~/metadata.txt")]
pub(super) struct ImportArguments {
    /// Output of `kafka-dump-log --cluster-metadata-decoder`, in any order; `-` is standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Only show what would happen to each user
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(http: &HttpAddress, arguments: &ImportArguments, output: OutputArgument) -> Result<()> {
    let mut dump = KafkaDump::default();
    for path in &arguments.files {
        let text = text_file::read(path, FILE_BYTES_MAX);
        text.and_then(|text| dump.add(&text)).with_context(|| format!("cannot read {}", path.display()))?;
    }
    let (users, end_offset) = dump.into_users()?;
    ensure!(!users.is_empty(), "the dump has no SCRAM users before offset {end_offset}");
    // A node refuses a connection without TLS. This request finds that out before a key is sent.
    send(http, &ImportUsers::new(Vec::new(), true))?;
    let mut results = Vec::new();
    for chunk in users.chunks(IMPORTED_USERS_MAX) {
        let sent = send(http, &ImportUsers::new(chunk.to_vec(), arguments.dry_run));
        results.extend(sent.context("the import is incomplete, and can be repeated")?);
    }
    let shown = output
        .show(&json!({ "dry_run": arguments.dry_run, "end_offset": end_offset, "users": results }), || {
            describe(&results, arguments.dry_run)
        });
    let count = |outcome: &str| results.iter().filter(|user| user.outcome == outcome).count();
    let verb = if arguments.dry_run { "would create" } else { "created" };
    say(format_args!("{verb} {} from Kafka's metadata before offset {end_offset}", counted(count("created"), "user")));
    // Checked first, because a closed standard output would exit with 0.
    ensure!(count("refused") == 0, "{} cannot be imported", counted(count("refused"), "user"));
    shown
}

fn send(http: &HttpAddress, request: &ImportUsers) -> Result<Vec<ImportedUser>> {
    let response = http.post("/admin/v1/user-imports", request, CHANGE_MAX).map_err(|error| {
        match error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.status == 404) {
            true => anyhow!("the node cannot import users: upgrade the cluster"),
            false => error,
        }
    })?;
    Ok(Typed::<ImportedUsers>::parse(response)?.body.users)
}

fn describe(users: &[ImportedUser], is_dry_run: bool) -> String {
    let mut rows = table(["user", "outcome", "note"]);
    for user in users {
        let outcome = if is_dry_run && user.outcome == "created" { "to create" } else { &user.outcome };
        let kept = (user.outcome == "kept").then_some("it exists here, and keeps its own password");
        rows.add_row([&*escape(&user.name), outcome, user.message.as_deref().or(kept).unwrap_or_default()]);
    }
    rows.to_string()
}
