//! `rookery schema list`, `get`, `diff` and `delete`.

use super::fetch::format_of;
use super::{announce_alias, if_present, qualify, read_alias, subject, version, version_path, versions_path};
use crate::confirm::Confirm;
use crate::http::{HttpAddress, segment};
use crate::output::{OutputArgument, counted, or_dash, row, say, table};
use anyhow::{Context, Result, bail};
use clap::Args;
use rookery_api::{SchemaBody, SchemaDiff, SubjectList};
use rookery_base::text::escape;
use serde_json::json;

const PAGE_SUBJECTS: usize = 10_000;

/// List the subjects of all contexts
#[derive(Args)]
pub struct ListArguments {
    /// Only subjects that contain this text
    search: Option<String>,
    /// Include soft-deleted subjects
    #[arg(long)]
    deleted: bool,
}

/// Print a schema
#[derive(Args)]
#[command(disable_version_flag = true)]
pub struct GetArguments {
    /// Subject name
    #[arg(required_unless_present = "id", value_parser = subject)]
    subject: Option<String>,
    /// Version of the subject
    #[arg(long, default_value = "latest", value_parser = version)]
    version: String,
    /// Schema id, in place of a subject
    #[arg(long, value_name = "N", conflicts_with_all = ["subject", "version"])]
    id: Option<i32>,
    /// Context of --id; each context has its own ids
    #[arg(long, conflicts_with = "subject")]
    context: Option<String>,
}

/// Compare two versions of a subject
#[derive(Args)]
pub struct DiffArguments {
    /// Subject name
    #[arg(value_parser = subject)]
    subject: String,
    /// Older version [default: the one before the latest]
    from: Option<i32>,
    /// Newer version
    #[arg(default_value = "latest", value_parser = version)]
    to: String,
}

/// Delete a subject or one version; without --permanent, its records can still be decoded
#[derive(Args)]
#[command(disable_version_flag = true)]
pub struct DeleteArguments {
    /// Subject name
    #[arg(value_parser = subject)]
    subject: String,
    /// A number or `latest` [default: all versions]
    #[arg(long, value_parser = version)]
    version: Option<String>,
    /// Also remove the schemas, so that their ids no longer resolve; includes the soft deletion
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub fn list(arguments: &ListArguments, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let mut subjects = Vec::new();
    let mut sent = Vec::new();
    loop {
        let mut parameters = vec![
            ("deleted", arguments.deleted.to_string()),
            ("offset", subjects.len().to_string()),
            ("limit", PAGE_SUBJECTS.to_string()),
        ];
        parameters.extend(arguments.search.clone().map(|text| ("search", text)));
        let page = http.get_with::<SubjectList>("/admin/v1/schemas/subjects", &parameters)?;
        let is_last = page.subjects.len() < PAGE_SUBJECTS;
        sent.extend(page.json["subjects"].as_array().into_iter().flatten().cloned());
        subjects.extend(page.body.subjects);
        if is_last {
            break;
        }
    }
    output.show(&sent, || {
        let mut table = table(["subject", "type", "versions", "latest", "id", "compatibility"]);
        for found in &subjects {
            let latest = format!("{}{}", found.latest_version, if found.deleted { " (deleted)" } else { "" });
            let level = &found.compatibility;
            table.add_row(row(&[
                &found.subject,
                &found.schema_type,
                &found.versions,
                &latest,
                &found.latest_id,
                level,
            ]));
        }
        table.to_string()
    })
}

pub fn get(arguments: &GetArguments, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let scope = qualify(arguments.context.as_deref().unwrap_or_default(), "");
    let found = http.get::<SchemaBody>(&match arguments.id {
        Some(id) => format!("/schemas/ids/{id}?subject={}", segment(&scope)),
        None => version_path(arguments.subject.as_deref().unwrap_or_default(), &arguments.version),
    })?;
    if let Some(subject) = &arguments.subject {
        announce_alias(subject, &found);
    }
    let format = format_of(&found)?;
    output.show(&found, || {
        // Standard output has only the schema, so that `register` can read it.
        let version = found.version.map(|number| format!(", version {number}")).unwrap_or_default();
        let deleted = if found.deleted { ", soft-deleted" } else { "" };
        say(format_args!("{}, id {}{version}{deleted}", format.name(), or_dash(&found.id)));
        for reference in &found.references {
            say(format_args!("reference {}={}:{}", reference.name, reference.subject, reference.version));
        }
        without_tabs(&format.pretty(&found.schema))
    })
}

/// Replaces tabs with spaces. An imported schema may be indented with tabs, which would be printed
/// as `\t`.
fn without_tabs(text: &str) -> String {
    text.replace('\t', "  ")
}

pub fn diff(arguments: &DiffArguments, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let DiffArguments { subject, from, to } = arguments;
    let mut parameters = Vec::from_iter(from.map(|number| ("from", number.to_string())));
    parameters.extend((to != "latest").then(|| ("to", to.clone())));
    let path = format!("/admin/v1/schemas/subjects/{}/diff", segment(subject));
    let diff = http.get_with::<SchemaDiff>(&path, &parameters)?;
    output.show(&diff, || {
        let name = escape(&diff.subject);
        let mut lines = vec![format!("--- {name} version {}\n+++ {name} version {}", diff.from, diff.to)];
        for line in &diff.lines {
            let sign = match line.change.as_str() {
                "added" => '+',
                "removed" => '-',
                _ => ' ',
            };
            lines.push(format!("{sign}{}", without_tabs(&line.text)));
        }
        lines.join("\n")
    })
}

pub fn delete(arguments: &DeleteArguments, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let DeleteArguments { subject, version, permanent, confirm } = arguments;
    // The node refuses too, but only after a prompt that has counted the target's versions.
    if let Some(target) = read_alias(http, subject)? {
        bail!(
            "subject {subject} is an alias of {target}, so nothing is deleted; to delete its own versions, first \
             remove its settings with `rookery schema config SUBJECT --reset`"
        );
    }
    let (path, what) = if let Some(version) = version {
        // After the soft deletion, `latest` is another version.
        let number = http.get::<SchemaBody>(&version_path(subject, version))?.version;
        let number = number.context("the response has no version")?;
        (format!("{}/{number}", versions_path(subject)), format!("version {number} of subject {subject}"))
    } else {
        let count = http.get::<Vec<i32>>(&format!("{}?deleted={permanent}", versions_path(subject)))?.len();
        (format!("/subjects/{}", segment(subject)), format!("subject {subject} with {}", counted(count, "version")))
    };
    let loss = match permanent {
        true => "its records can no longer be decoded, unless another subject has the same schema",
        false => "producers no longer find it; its records can still be decoded",
    };
    confirm.ask_on_terminal([format!("deleting {what}: {loss}")], &format!("Delete {what}?"))?;
    let mut deleted = http.delete(&path);
    if *permanent {
        // 404 means that it was already soft-deleted.
        if_present(deleted)?;
        deleted = http.delete(&format!("{path}?permanent=true")).context("it is soft-deleted, but not removed");
    }
    let deleted = deleted?;
    let versions = if deleted.is_array() { deleted } else { json!([deleted]) };
    let result = json!({ "subject": subject, "versions": versions, "permanent": permanent });
    output.show(&result, || format!("deleted {}", escape(&what)))
}
