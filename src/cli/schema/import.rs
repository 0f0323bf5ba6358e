//! `rookery schema import` and `export`: copy a whole schema registry, with its ids.
//!
//! An import reads all of its source first. It then writes versions, configs and modes, in that
//! order and only where they differ, so it can be repeated.

use super::archive::{Archive, RegistryReader, with_retries};
use super::import_report::{ImportReport, RefusedSetting, scope_name};
use super::import_target::{DryRun, ImportTarget, is_refusal};
use super::import_versions::{key, write_versions};
use super::source::{SourceFlags, SourceRegistry};
use super::{
    LATEST, if_present, parse_json, qualify, qualify_beside, read_text, setting_path, split_context, unusable,
};
use crate::exit::WrongUsage;
use crate::http::HttpAddress;
use crate::output::{OutputArgument, Results, counted, say};
use anyhow::{Context, Result};
use clap::Args;
use rookery_api::{ImportedSchemas, SchemaBody};
use rookery_base::text::escape;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write};
use std::path::Path;

/// The size limit for input that has no length, such as a pipe. An export can be larger than its
/// registry.
const STREAM_BYTES_MAX: u64 = 1 << 30;

/// Copy another registry or an exported file, with the same ids and versions
#[derive(Args)]
#[command(after_help = "\
Repeat the command to copy what was added since. A version whose number is taken here gets a new number, and is \
soft-deleted. A version that is copied but will not work is a warning.

A version is refused if its id has another schema here, or if it is invalid Avro or JSON. So is a version that \
references a refused one, unless that number has the same text here. The command then copies the other versions but \
no configs or modes. It lists all refusals at the end, and exits with 1.

--dry-run needs Alter on the cluster, and does not test the ACLs for changing a subject's config or mode. It cannot \
check a version that exceeds 3 MiB together with its references.

The source never gets this cluster's credentials. Pass an export of over 1 GiB as a file, not through a pipe.

  rookery schema import http://registry:8081 --dry-run
  rookery schema import http://registry:8081
  rookery schema import https://registry:8081 --source-user KEY --source-password-file secret.txt
  rookery schema import schemas.json")]
pub struct ImportArguments {
    /// A registry with Confluent's API, a file from `export`, or - for standard input
    #[arg(value_name = "URL|FILE")]
    source: String,
    /// Report what the import would do, with its exit code, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    flags: SourceFlags,
}

pub fn export(http: &HttpAddress) -> Result<()> {
    let archive = RegistryReader(&|path| Ok(http.get::<Value>(path)?.json)).read()?;
    let mut out = BufWriter::new(Results::new());
    serde_json::to_string_pretty(&archive)?.lines().try_for_each(|line| writeln!(out, "{}", escape(line)))?;
    out.flush()?;
    say(format_args!("exported {}", counted(archive.schemas.len(), "version")));
    Ok(())
}

pub fn import(arguments: &ImportArguments, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    http.discover()?;
    let archive = load(arguments)?;
    let versions = references_first(&archive.schemas)?;
    let mut target = ImportTarget { http, dry_run: arguments.dry_run.then(DryRun::default) };
    let mut report = ImportReport { dry_run: arguments.dry_run, ..ImportReport::default() };
    let mut written = write_versions(&mut target, &versions, &mut report);
    // After a refusal this may be the wrong source, and a read-only mode would block a retry.
    if written.is_ok() && report.refused.is_empty() {
        written = write_settings(&mut target, &archive, &mut report);
    }
    if let Some(dry_run) = target.dry_run {
        report.unusable = Some(dry_run.unusable);
        report.unchecked = dry_run.unchecked;
    } else if written.is_ok() {
        report.unusable = unusable::list(http);
    }
    if let Some(unusable) = &mut report.unusable {
        let copied: BTreeSet<_> = versions.iter().map(|body| (key(body).0, body.id)).collect();
        unusable.retain(|version| copied.contains(&(version.subject.clone(), Some(version.id))));
        unusable.sort();
        unusable.dedup();
    }
    report.finish(written, output)
}

fn write_settings(target: &mut ImportTarget<'_>, archive: &Archive, report: &mut ImportReport) -> Result<()> {
    let verb = if report.dry_run { "would be" } else { "is" };
    // Returns whether the node has accepted it.
    let mut write = |setting: &'static str, scope: &str, fields: Map<String, Value>| -> Result<bool> {
        let reply = write_setting(target, setting, scope, fields)
            .with_context(|| format!("cannot copy the {setting} of {}", scope_name(scope)))?;
        let is_accepted = reply.is_ok();
        match reply {
            Ok(differed) => report.settings += usize::from(differed),
            Err(reason) => report.refused_settings.push(RefusedSetting { scope: scope.to_owned(), setting, reason }),
        }
        Ok(is_accepted)
    };
    let mut unconfigured = BTreeSet::new();
    for (scope, config) in &archive.configs {
        if !write("config", scope, config.clone())? {
            unconfigured.insert(scope);
        } else if let Some(alias) = config.get("alias").and_then(Value::as_str).filter(|alias| !alias.is_empty()) {
            say(format_args!("subject {scope} {verb} an alias of {alias}, as in the source"));
        }
    }
    for (scope, mode) in &archive.modes {
        let is_writable = mode == "READWRITE";
        // IMPORT, and a read-only mode of a context or the registry, were set for the migration,
        // and would stop the producers here. A read-only subject whose config was refused would
        // also refuse the corrected config.
        if mode == "IMPORT" || (!is_writable && (split_context(scope).1.is_empty() || unconfigured.contains(scope))) {
            say(format_args!("the mode {mode} of {} is not copied", scope_name(scope)));
        } else if !scope.is_empty() {
            let fields = Map::from_iter([("mode".to_owned(), json!(mode))]);
            if write("mode", scope, fields)? && !is_writable {
                say(format_args!("subject {scope} {verb} {mode}, as in the source"));
            }
        }
    }
    Ok(())
}

fn load(ImportArguments { source, flags, .. }: &ImportArguments) -> Result<Archive> {
    let path = Path::new(source);
    // Also `user:password@host`, which must not be printed as the name of a missing file.
    if source.contains(':') && !path.exists() {
        let registry = SourceRegistry::new(source, flags)?;
        return RegistryReader(&|path| registry.get(path)).read().with_context(|| format!("cannot read {source}"));
    }
    let bytes_max = path.metadata().map_or(0, |file| file.len()).max(STREAM_BYTES_MAX);
    let archive = parse_json::<Archive>(&read_text(path, bytes_max)?);
    Ok(archive.map_err(|error| WrongUsage(format!("{source} is not from `rookery schema export`: {error}")))?)
}

/// Orders the versions so that each follows those that it references. Missing and cyclic references
/// are left for the node to judge.
fn references_first(schemas: &[SchemaBody]) -> Result<Vec<&SchemaBody>> {
    let mut unvisited = BTreeMap::<(String, i32), &SchemaBody>::new();
    for (index, body) in schemas.iter().enumerate() {
        let invalid = |problem: &str| WrongUsage(format!("schemas[{index}] {problem}"));
        let (Some(subject), Some(version), Some(_)) = (&body.subject, body.version, body.id) else {
            return Err(invalid("needs a subject, a version and an id").into());
        };
        if unvisited.insert((qualify("", subject), version), body).is_some() {
            return Err(invalid("repeats a version").into());
        }
    }
    let mut ordered = Vec::new();
    while let Some((_, root)) = unvisited.pop_first() {
        let mut stack = vec![(root, root.references.iter())];
        while let Some((body, mut references)) = stack.pop() {
            let subject = body.subject.as_deref().unwrap_or_default();
            let next = references.find_map(|reference| {
                let target = qualify_beside(subject, &reference.subject);
                let mut version = reference.version;
                if version == LATEST {
                    let mut versions = unvisited.range((target.clone(), 1)..=(target.clone(), i32::MAX));
                    version = versions.rfind(|(_, found)| !found.deleted)?.1.version?;
                }
                unvisited.remove(&(target, version))
            });
            match next {
                Some(used) => stack.extend([(body, references), (used, used.references.iter())]),
                None => ordered.push(body),
            }
        }
    }
    Ok(ordered)
}

/// Writes a config or mode. Returns whether it differed, or the reason for its refusal.
fn write_setting(
    target: &mut ImportTarget<'_>,
    setting: &str,
    scope: &str,
    mut fields: Map<String, Value>,
) -> Result<Result<bool, String>> {
    let http = target.http;
    let path = setting_path(setting, scope);
    let current = match if_present(with_retries(&|| Ok(http.get::<Value>(&path)?.json))) {
        Err(error) if is_refusal(&error) => return Ok(Err(format!("{error:#}"))),
        current => current?.unwrap_or_default(),
    };
    if fields.iter().all(|(name, value)| current.get(name) == Some(value)) {
        return Ok(Ok(false));
    }
    if let Some(level) = fields.remove("compatibilityLevel") {
        fields.insert("compatibility".to_owned(), level);
    }
    let update = Value::Object(fields);
    let value = if setting == "mode" { &update["mode"] } else { &update };
    let settings = json!({ "scope": scope, setting: value });
    if target.dry_run.is_some() {
        return Ok(target.send_settings(&settings)?.map(|_| true));
    }
    match with_retries(&|| http.put(&path, &update)) {
        // Only an import may use the reserved memory, or carry a config that took several requests
        // to build. Version 0.3.0 ignores its settings, and counts none.
        Err(error) if is_refusal(&error) => Ok(match target.send_settings(&settings)? {
            Ok(counts) if counts == ImportedSchemas::default() => Err(format!("{error:#}")),
            reply => reply.map(|_| true),
        }),
        response => response.map(|_| Ok(true)),
    }
}
