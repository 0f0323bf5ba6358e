//! `rookery mirror attach`: prints what each topic loses, and makes it follow the source again.
//!
//! A mirror copies topics from a source cluster. A topic *switches* when a promotion or failover
//! makes it writable here, and attaching removes its records since then. A *finding* is an obstacle
//! or a note.

use super::MirrorScope;
use super::settings::PLAN_TIMEOUT;
use crate::confirm::{Confirm, abridged};
use crate::http::{HttpAddress, Typed};
use crate::output::{OutputArgument, counted, say};
use anyhow::{Result, bail, ensure};
use clap::Args;
use rookery_api::{AttachMirror, AttachedMirrorTopic, MirrorAttachPlan};
use std::cmp::Reverse;

/// Follow the source again after a drill or a return, removing the records since the switch
#[derive(Args)]
pub(super) struct AttachArguments {
    #[command(flatten)]
    scope: MirrorScope,
    /// Accept the removal of records that may exist only here; a writable topic needs this
    #[arg(long)]
    discard: bool,
    /// Only list what each topic would lose; exits with 1 if there is an obstacle
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) fn run(http: &HttpAddress, arguments: &AttachArguments, output: OutputArgument) -> Result<()> {
    let scope = &arguments.scope;
    let path = format!("{}/attach", scope.path());
    let send = |request: &AttachMirror| Typed::<MirrorAttachPlan>::parse(http.post(&path, request, PLAN_TIMEOUT)?);
    let mut request = AttachMirror::new(scope.topics.clone(), arguments.discard);
    request.dry_run = true;
    let plan = send(&request)?;
    let errors = plan.findings.iter().filter(|finding| finding.is_error).count();
    let obstacles = counted(errors, "obstacle");
    let topics = counted(plan.topics.len(), "topic");
    let mut losses: Vec<_> = plan.topics.iter().collect();
    losses.sort_by_key(|topic| Reverse(topic.removed_records));
    let losses = losses.into_iter().map(loss);
    if arguments.dry_run {
        let lines = losses.chain(consequences(&plan)).collect::<Vec<_>>().join("\n");
        let shown = output.show(&plan, || format!("To attach: {topics}, {obstacles}\n{lines}"));
        // The obstacles take precedence over a closed standard output, which would exit with 0.
        ensure!(errors == 0, "the dry run found {obstacles}");
        return shown;
    }
    let lines = abridged(losses).into_iter().chain(consequences(&plan));
    if errors > 0 {
        lines.for_each(say);
        bail!("nothing was attached: {obstacles}");
    }
    if plan.topics.is_empty() && !plan.reopens {
        return output.show(&plan, || "No topic needs to be attached.".to_owned());
    }
    arguments.confirm.ask_if(arguments.discard, lines, &format!("Attach {topics}?"))?;
    // A topic that switches during the prompt is not confirmed.
    let confirmed = plan.topics.iter().map(|topic| topic.name.clone()).collect();
    let plan = send(&AttachMirror::new(confirmed, arguments.discard))?;
    output.show(&plan, || format!("Attaching {topics}; see {}.", scope.command("status")))
}

fn loss(topic: &AttachedMirrorTopic) -> String {
    let records = counted(topic.removed_records, "record");
    match topic.state.as_str() {
        "returned" => format!("topic {} (returned) replaces {records} here with the source's", topic.name),
        state => format!("topic {} ({}) loses {records} here", topic.name, state.replace('_', " ")),
    }
}

fn consequences(plan: &MirrorAttachPlan) -> Vec<String> {
    let mut lines = Vec::new();
    if !plan.topics.is_empty() {
        lines.push("each replica saves the records that it removes; `rookery saved-tails` exports them".to_owned());
    }
    if plan.reopens {
        let active = "the mirror becomes active: it copies new topics again, and any ACLs, users and quotas that it \
                      selects, which can restore access that was revoked here";
        lines.push(active.to_owned());
    }
    let label = |is_error| if is_error { "obstacle" } else { "note" };
    lines.extend(plan.findings.iter().map(|finding| format!("{}: {finding}", label(finding.is_error))));
    lines
}
