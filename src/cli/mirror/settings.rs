//! `rookery mirror create` and `alter`: set what a mirror copies from its source cluster.

use super::{MirrorScope, PATH, status, waiting};
use crate::exit::WrongUsage;
use crate::http::{HttpAddress, Typed};
use crate::output::{OutputArgument, counted, row, say, table};
use crate::reassign::{NewRate, rate_or_none};
use anyhow::{Result, ensure};
use clap::Args;
use rookery_api::MirrorPlan;
use rookery_client::Bootstrap;
use serde_json::{Value, json};
use std::time::Duration;

/// The timeout of a plan of what to copy, which reads all topics, groups and ACLs of the source.
pub(super) const PLAN_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Args, Default)]
pub(super) struct SettingFlags {
    /// Copy the topics whose whole name matches (repeatable)
    #[arg(long, value_name = "REGEX")]
    topics: Vec<String>,
    /// Leave out these topics (repeatable); '' for none
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Vec<String>,
    /// Copy the offsets of the groups whose whole id matches (repeatable); '' for none
    #[arg(long, value_name = "REGEX")]
    groups: Vec<String>,
    /// Leave out these groups (repeatable); '' for none
    #[arg(long, value_name = "REGEX")]
    exclude_groups: Vec<String>,
    /// Copy the SCRAM users of a Rookery source, over TLS
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    users: Option<bool>,
    /// Copy ACLs; a new mirror does so by default if the source enforces them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// Copy client quotas
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    quotas: Option<bool>,
    /// Bytes per second to each broker, such as 50MB, or `none`
    #[arg(long, value_name = "BYTES", value_parser = rate_or_none)]
    throttle: Option<NewRate>,
    /// Apply each topic's retention here, instead of deleting what the source deletes
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    local_retention: Option<bool>,
}

impl SettingFlags {
    /// Applies the flags to `settings`. Edits JSON, so that `alter` keeps the settings that only a
    /// newer node knows.
    fn apply(&self, source: Option<&Bootstrap>, mut settings: Value) -> Value {
        let patterns = |list: &[String]| {
            (!list.is_empty()).then(|| json!(list.iter().filter(|pattern| !pattern.is_empty()).collect::<Vec<_>>()))
        };
        for (name, value) in [
            ("source", source.map(|source| json!(source.addresses()))),
            ("topics", patterns(&self.topics)),
            ("exclude_topics", patterns(&self.exclude_topics)),
            ("groups", patterns(&self.groups)),
            ("exclude_groups", patterns(&self.exclude_groups)),
            ("users", self.users.map(Value::Bool)),
            ("acls", self.acls.map(Value::Bool)),
            ("quotas", self.quotas.map(Value::Bool)),
            ("throttle", self.throttle.as_ref().map(|rate| json!(rate.0))),
            ("local_retention", self.local_retention.map(Value::Bool)),
        ] {
            if let Some(value) = value {
                settings[name] = value;
            }
        }
        settings
    }
}

pub(super) fn create(
    http: &HttpAddress,
    name: &str,
    source: &Bootstrap,
    flags: &SettingFlags,
    dry_run: bool,
    output: OutputArgument,
) -> Result<()> {
    let settings = flags.apply(Some(source), json!({ "topics": [".*"], "groups": [".*"] }));
    let request = json!({ "name": name, "settings": settings, "dry_run": dry_run });
    let plan = Typed::<MirrorPlan>::parse(http.post(PATH, &request, PLAN_TIMEOUT)?)?;
    let shown = output.show(&plan, || describe(&plan));
    if dry_run {
        // The errors take precedence over a closed standard output, which would exit with 0.
        let errors = plan.findings.iter().filter(|finding| finding.is_error).count();
        ensure!(errors == 0, "the dry run found {}", counted(errors, "error"));
    } else {
        let scope = MirrorScope::whole(name);
        waiting::for_planned_topics(http, &scope, &plan);
        say(format_args!("created mirror {name}; see {}", scope.command("status")));
    }
    shown
}

pub(super) fn alter(
    http: &HttpAddress,
    name: &str,
    source: Option<&Bootstrap>,
    flags: &SettingFlags,
    output: OutputArgument,
) -> Result<()> {
    if flags.apply(source, Value::Null).is_null() {
        return Err(WrongUsage("name a setting to change, such as --throttle 50MB".to_owned()).into());
    }
    let scope = MirrorScope::whole(name);
    let current = scope.status(http, false)?.json["settings"].take();
    http.put(&scope.path(), &flags.apply(source, current))?;
    scope.report(http, output, "the settings are changed")
}

fn describe(plan: &MirrorPlan) -> String {
    let mut topics = table(["topic", "partitions", "records"]);
    for topic in &plan.topics {
        topics.add_row(row(&[&topic.name, &topic.partitions, &topic.records]));
    }
    let counts =
        [(plan.topics.len(), "topic"), (plan.groups.len(), "group"), (plan.acls, "ACL"), (plan.quotas, "quota")];
    let counts = counts.map(|(count, noun)| counted(count, noun)).join(", ");
    let users = if plan.users > 0 { format!(", {}", counted(plan.users, "user")) } else { String::new() };
    let head = status::lines([format!("To copy from cluster {}: {counts}{users}", plan.source_cluster_id)]);
    format!("{head}{topics}\n{}", status::findings(&plan.findings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_flags_change_settings() {
        let flags = SettingFlags { groups: vec![String::new()], throttle: Some(NewRate(None)), ..Default::default() };
        let current = json!({ "topics": ["a"], "groups": ["b"], "acls": true, "throttle": 1, "newer": 2 });
        let expected = json!({ "topics": ["a"], "groups": [], "acls": true, "throttle": null, "newer": 2 });
        assert_eq!(flags.apply(None, current), expected);
    }
}
