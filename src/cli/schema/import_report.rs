//! The result of `rookery schema import` or its dry run. Its fields are those of `--output json`.

use super::unusable;
use crate::output::{OutputArgument, counted, say};
use anyhow::{Context, Result, ensure};
use rookery_api::{SubjectVersion, UnusableVersion};
use serde::Serialize;

#[derive(Default, Serialize)]
pub struct ImportReport {
    pub dry_run: bool,
    pub imported: usize,
    pub unchanged: usize,
    pub settings: usize,
    pub renumbered: Vec<RenumberedVersion>,
    /// `None` if the node could not list them.
    pub unusable: Option<Vec<UnusableVersion>>,
    pub unchecked: Vec<SubjectVersion>,
    pub refused: Vec<RefusedVersion>,
    pub refused_settings: Vec<RefusedSetting>,
}

#[derive(Serialize)]
pub struct RenumberedVersion {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub new_version: i32,
    pub deleted: bool,
}

#[derive(Serialize)]
pub struct RefusedVersion {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub reason: String,
}

#[derive(Serialize)]
pub struct RefusedSetting {
    pub scope: String,
    /// `config` or `mode`.
    pub setting: &'static str,
    pub reason: String,
}

pub fn scope_name(scope: &str) -> &str {
    if scope.is_empty() { "the registry" } else { scope }
}

impl ImportReport {
    /// Prints the report. Fails if `written` has stopped the import, or if anything is refused.
    pub fn finish(&self, written: Result<()>, output: OutputArgument) -> Result<()> {
        self.print_problems();
        let versions = counted(self.imported, "version");
        let done = format!("{versions} {}", if self.dry_run { "to import" } else { "imported" });
        written.with_context(|| format!("stopped with {done}"))?;
        // A closed standard output counts as success, so it must not hide a refusal.
        let shown = output.show(self, || {
            let verb = if self.dry_run { "dry run: would import" } else { "imported" };
            let settings = counted(self.settings, "setting");
            let mut parts = vec![format!("{verb} {versions} and {settings}")];
            parts.push(format!("{} unchanged", counted(self.unchanged, "version")));
            let unusable = self.unusable.as_ref().map_or(0, Vec::len);
            for (count, state) in [(unusable, "unusable"), (self.unchecked.len(), "not checked")] {
                parts.extend((count > 0).then(|| format!("{} {state}", counted(count, "version"))));
            }
            parts.join("; ")
        });
        let refused = counted(self.refused.len(), "version");
        ensure!(self.refused.is_empty(), "{done}, {refused} refused; configs and modes are not copied");
        ensure!(
            self.refused_settings.is_empty(),
            "{done}, {} refused",
            counted(self.refused_settings.len(), "setting")
        );
        shown
    }

    fn print_problems(&self) {
        let verb = if self.dry_run { "would be" } else { "is" };
        for RenumberedVersion { subject, version, id, new_version, deleted } in &self.renumbered {
            let state = if *deleted { "soft-deleted " } else { "" };
            say(format_args!(
                "version {version} of subject {subject} is taken, so id {id} {verb} its {state}version {new_version}"
            ));
        }
        self.unusable.iter().flatten().for_each(unusable::warn);
        for SubjectVersion { subject, version } in &self.unchecked {
            say(format_args!(
                "warning: version {version} of subject {subject} is not checked: it does not fit into one request \
                 with the versions that it depends on"
            ));
        }
        for RefusedVersion { subject, version, id, reason } in &self.refused {
            say(format_args!(
                "version {version} of subject {subject} {verb} refused: {}. So consumers of records with id {id} may \
                 get no schema or a wrong one.",
                reason.trim_end_matches('.')
            ));
        }
        for RefusedSetting { scope, setting, reason } in &self.refused_settings {
            say(format_args!("the {setting} of {} {verb} refused: {reason}", scope_name(scope)));
        }
    }
}
