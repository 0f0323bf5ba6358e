//! `rookery mirror promote`, its dry run, and `resume`, which cancels it.
//!
//! A promotion *switches* mirrored topics: it makes them writable here once all their records are
//! copied. It first *fences* them, which blocks writes on the source cluster, where it can. A
//! *finding* is an obstacle or a note.

use super::settings::PLAN_TIMEOUT;
use super::waiting::{self, Goal};
use super::{MirrorScope, status};
use crate::http::{HttpAddress, Typed};
use crate::output::{OutputArgument, counted, say};
use anyhow::{Result, ensure};
use clap::Args;
use rookery_api::{MirrorActionRequest, MirrorPromotionPreview};

#[derive(Args, Clone, Copy)]
pub(super) struct FenceFlags {
    /// Exit with 1 if a topic cannot be fenced on the source
    #[arg(long)]
    fence: bool,
    /// Add no ACL to a Kafka source, and accept its recent writes; stop its producers first
    #[arg(long, conflicts_with = "fence")]
    no_fence: bool,
}

impl FenceFlags {
    fn request(self, scope: &MirrorScope) -> MirrorActionRequest {
        MirrorActionRequest { topics: scope.topics.clone(), fence: self.fence, no_fence: self.no_fence, finish: false }
    }
}

pub(super) fn run(
    http: &HttpAddress,
    scope: &MirrorScope,
    fencing: FenceFlags,
    no_wait: bool,
    output: OutputArgument,
) -> Result<()> {
    http.post(&format!("{}/promote", scope.path()), &fencing.request(scope), PLAN_TIMEOUT)?;
    say(format_args!("the promotion continues without this command; {} cancels it", scope.command("resume")));
    if no_wait {
        return scope.report(http, output, "not waiting");
    }
    let with_partitions = false;
    let status = waiting::until(http, scope, Goal::Switched, with_partitions)?;
    status.findings.iter().filter(|finding| finding.is_error || finding.kind == "acl").for_each(say);
    let topics = counted(status.topics.iter().filter(|topic| topic.has_switched()).count(), "topic");
    output.show(&status, || format!("Promoted {topics}. Clients can now write to this cluster."))
}

pub(super) fn preview(
    http: &HttpAddress,
    scope: &MirrorScope,
    fencing: FenceFlags,
    output: OutputArgument,
) -> Result<()> {
    let request = fencing.request(scope);
    let path = format!("{}/promote/preview", scope.path());
    let preview = Typed::<MirrorPromotionPreview>::parse(http.post(&path, &request, PLAN_TIMEOUT)?)?;
    let errors = preview.findings.iter().filter(|finding| finding.is_error).count();
    let obstacles = counted(errors, "obstacle");
    let topics = counted(preview.topics.len(), "topic");
    let shown =
        output.show(&preview, || format!("To promote: {topics}, {obstacles}\n{}", status::findings(&preview.findings)));
    // The obstacles take precedence over a closed standard output, which would exit with 0.
    ensure!(errors == 0, "the dry run found {obstacles}");
    shown
}

pub(super) fn resume(http: &HttpAddress, scope: &MirrorScope, output: OutputArgument) -> Result<()> {
    scope.post(http, "resume")?;
    let status = scope.status(http, false)?;
    let done = match status.topics.iter().filter(|topic| topic.has_switched() || topic.state == "switching").count() {
        0 => "resumed".to_owned(),
        count => format!("resumed, except for {} that had already switched", counted(count, "topic")),
    };
    scope.report(http, output, &done)
}
