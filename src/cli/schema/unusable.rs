//! Lists the schema versions that the registry serves but cannot use, for `rookery schema status`,
//! `adopt` and `import`.

use super::archive::with_retries;
use super::if_present;
use crate::http::{CHANGE_MAX, HttpAddress, Typed};
use crate::output::say;
use anyhow::{Context, Result};
use rookery_api::{UnusableVersion, UnusableVersions};
use serde_json::Value;

/// Reads all unusable versions. After a failure it warns and returns `None`, because no command's
/// own work depends on the list.
pub fn list(http: &HttpAddress) -> Option<Vec<UnusableVersion>> {
    read_pages(http).inspect_err(|error| say(format_args!("warning: the schemas are not checked: {error:#}"))).ok()
}

fn read_pages(http: &HttpAddress) -> Result<Vec<UnusableVersion>> {
    let mut versions = Vec::new();
    let mut query = Vec::new();
    loop {
        let page =
            with_retries(&|| Ok(http.get_within::<Value>("/admin/v1/schemas/unusable", &query, CHANGE_MAX)?.json));
        let page = Typed::<UnusableVersions>::parse(if_present(page)?.context("the node runs an older release")?)?.body;
        versions.extend(page.versions);
        let Some(next) = page.next else { return Ok(versions) };
        query = vec![("after_subject", next.subject), ("after_version", next.version.to_string())];
    }
}

pub fn warn(UnusableVersion { subject, version, id, deleted, reason, consequence }: &UnusableVersion) {
    let state = if *deleted { "soft-deleted " } else { "" };
    say(format_args!(
        "warning: {state}version {version} of subject {subject} (id {id}) is unusable: {reason}. So {consequence}."
    ));
}
