//! `rookery schema status`, `config`, `adopt`, `release` and `skip-ids`: the schema registry's
//! state and settings, and which registry may write to `_schemas`.

use super::{if_present, setting_path, subject, unusable};
use crate::confirm::Confirm;
use crate::http::{CHANGE_MAX, HttpAddress};
use crate::output::{OutputArgument, counted, joined, or_dash, row, say, table};
use anyhow::{Context, Result};
use clap::Args;
use indicatif::BinaryBytes;
use rookery_api::{RegistryOwnership, RegistryStatus, SchemaConfig, SchemaMode};
use serde_json::{Map, Value, json};

const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

/// Show or change the compatibility level and the mode
#[derive(Args)]
pub struct ConfigArguments {
    /// A subject, or a context as :.CONTEXT: [default: the whole registry]
    #[arg(value_parser = subject)]
    subject: Option<String>,
    /// Compatibility level for new versions
    #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = LEVELS)]
    compatibility: Option<String>,
    /// For JSON Schema; LENIENT assumes that writers send only declared properties
    #[arg(long, ignore_case = true, value_parser = ["STRICT", "LENIENT"])]
    policy: Option<String>,
    /// Which writes are allowed
    #[arg(long, ignore_case = true, value_parser = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"])]
    mode: Option<String>,
    /// Remove the config and the mode, so that both are inherited again
    #[arg(long, conflicts_with_all = ["compatibility", "policy", "mode"])]
    reset: bool,
}

pub fn config(arguments: &ConfigArguments, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let scope = arguments.subject.as_deref().unwrap_or_default();
    let config_path = setting_path("config", scope);
    let mode_path = setting_path("mode", scope);
    if arguments.reset {
        if_present(http.delete(&mode_path))?;
        if_present(http.delete(&config_path))?;
    }
    let upper = |name: &Option<String>| name.as_deref().map(str::to_ascii_uppercase);
    let config = SchemaConfig {
        compatibility: upper(&arguments.compatibility),
        compatibility_policy: upper(&arguments.policy),
        ..SchemaConfig::default()
    };
    let mut updates = Vec::from_iter((config != SchemaConfig::default()).then(|| (&config_path, json!(config))));
    if let Some(mode) = upper(&arguments.mode) {
        // A read-only scope refuses a new config.
        let position = if mode.starts_with("READONLY") { updates.len() } else { 0 };
        updates.insert(position, (&mode_path, json!({ "mode": mode })));
    }
    for (path, body) in updates {
        http.put(path, &body).with_context(|| format!("cannot set {body}"))?;
    }
    let inherited = [("defaultToGlobal", "true".to_owned())];
    let mut settings = http.get_with::<Map<String, Value>>(&config_path, &inherited)?.body;
    settings.insert("mode".to_owned(), http.get_with::<SchemaMode>(&mode_path, &inherited)?.body.mode.into());
    output.show(&settings, || {
        let mut table = table(["setting", "value"]);
        for (name, value) in &settings {
            table.add_row(row(&[name, &value.as_str().map_or_else(|| value.to_string(), str::to_owned)]));
        }
        table.to_string()
    })
}

pub fn status(http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let mut status = http.get_within::<RegistryStatus>("/admin/v1/schemas", &[], CHANGE_MAX)?;
    let owner = match status.ownership {
        RegistryOwnership::Unused => "none; the first registration creates _schemas",
        RegistryOwnership::Owned => "this cluster",
        RegistryOwnership::External => "another registry; read-only until `rookery schema adopt`",
        RegistryOwnership::Mirrored => "a mirror; read-only",
        RegistryOwnership::Unknown => "unknown to this version",
    };
    let mut fields = vec![
        ("owner", owner.to_owned()),
        ("leader", or_dash(&status.leader)),
        ("subjects", status.subjects.to_string()),
        ("versions", status.versions.to_string()),
        ("schemas", status.schemas.to_string()),
        ("size", format!("{} of {}", BinaryBytes(status.bytes as u64), BinaryBytes(status.bytes_max as u64))),
        ("largest subject", or_dash(&status.largest_subject)),
    ];
    let unusable = status.error.is_none().then(|| unusable::list(http)).flatten();
    fields.push(("unusable", or_dash(&unusable.as_ref().map(|versions| counted(versions.len(), "version")))));
    if let Some(json) = status.json.as_object_mut() {
        json.insert("unusable".to_owned(), json!(unusable));
    }
    for (name, count, last) in [
        ("skipped records", status.skipped_records, &status.last_skipped),
        ("id conflicts", status.id_conflicts, &status.last_id_conflict),
    ] {
        fields.extend((count > 0).then(|| (name, format!("{count}; the last: {}", or_dash(last)))));
    }
    fields.extend(status.error.is_some().then(|| ("error", or_dash(&status.error))));
    output.show(&status, || joined(fields.iter().map(|(name, value)| format!("{name:<16} {value}")), "\n"))
}

/// Takes over `_schemas` from another registry. Names what will not work before it prompts.
pub fn adopt(confirm: Confirm, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let status = http.get_within::<RegistryStatus>("/admin/v1/schemas", &[], CHANGE_MAX)?;
    let unusable = status.error.is_none().then(|| unusable::list(http)).flatten();
    unusable.iter().flatten().for_each(unusable::warn);
    if let Some(last) = &status.last_skipped {
        let records = counted(status.skipped_records, "skipped record");
        say(format_args!("warning: _schemas has {records}, whose content is not served; the last: {last}"));
    }
    ADOPT.request(confirm, http)?;
    output.show(&json!({ "action": ADOPT.name, "unusable": unusable }), || ADOPT.done.to_owned())
}

/// A confirmed request without a body.
pub struct RegistryAction {
    name: &'static str,
    effect: &'static str,
    question: &'static str,
    done: &'static str,
}

const ADOPT: RegistryAction = RegistryAction {
    name: "adopt",
    effect: "no other registry will be able to write to _schemas: stop it first",
    question: "Adopt _schemas?",
    done: "this cluster owns _schemas",
};

pub const RELEASE: RegistryAction = RegistryAction {
    name: "release",
    effect: "this cluster will refuse new schemas, and Kafka clients will be able to write to _schemas or delete it",
    question: "Release _schemas?",
    done: "_schemas is released",
};

pub const SKIP_IDS: RegistryAction = RegistryAction {
    name: "skip-ids",
    effect: "every context will skip at least 100,000 ids; existing ids do not change",
    question: "Skip these ids?",
    done: "new schemas get ids after the gap",
};

impl RegistryAction {
    pub fn run(&self, confirm: Confirm, http: &HttpAddress, output: OutputArgument) -> Result<()> {
        self.request(confirm, http)?;
        output.show(&json!({ "action": self.name }), || self.done.to_owned())
    }

    fn request(&self, confirm: Confirm, http: &HttpAddress) -> Result<()> {
        confirm.ask_on_terminal([self.effect], self.question)?;
        http.post(&format!("/admin/v1/schemas/{}", self.name), &json!({}), CHANGE_MAX).map(drop)
    }
}
