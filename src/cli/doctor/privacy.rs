//! The check of `rookery doctor` for directories with records that every account of this machine
//! can read.

use super::{Finding, Verdict};
use rookery_base::config::ServerConfig;
use rookery_base::config::remote::BucketLocation;
use rookery_raft::shell;
use rookery_remote::keys;
use rookery_storage::privacy::{is_open_to_others, open_folders};
use std::path::Path;

pub(super) fn check(config: &ServerConfig) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in config.log_dirs() {
        if path.join("directory.json").exists() && !open_folders(&path).is_empty() {
            findings.push(warning("log directory", &path, "make the node's account its owner"));
        }
    }
    if let Some(remote) = config.remote()
        && let BucketLocation::Directory(root) = &remote.location
        && keys::DATA.iter().any(|folder| is_open_to_others(&root.join(folder)))
    {
        findings.push(warning("bucket", root, "make each node's account its owner or a member of its group"));
    }
    findings
}

fn warning(kind: &str, path: &Path, first_step: &str) -> Finding {
    let chmod = shell::command("chmod o-rwx {}", &[&path.display()]);
    let found = format!("the {kind} {} is readable by every account: {first_step}, then run `{chmod}`", path.display());
    Finding { what: "permissions".to_owned(), verdict: Verdict::Warning, found }
}
