//! `rookery group pause|resume|skip`, and the part of `reset` that moves a running group.
//!
//! The coordinator does the work. A command starts an operation, polls its status, and succeeds
//! only if the coordinator has seen every member *follow*: release its partitions and, unless the
//! group is paused, continue from the group's offsets. A *move* changes the offsets of a running
//! group.

use super::confirm::{Confirm, abridged};
use super::exit::Failure;
use super::http::{CHANGE_MAX, HttpAddress, Refusal, Typed, segment};
use super::output::{OutputArgument, counted, say};
use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;
use rookery_api::{
    ControlledMember, GroupControl, GroupPauseRequest, GroupSkip, GroupSkipRequest, RELEASE_TIMEOUT_MS,
    RELEASE_TIMEOUTS_MS,
};
use rookery_client::ClientError;
use rookery_raft::image::config_def::units;
use rookery_raft::shell;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use ureq::http::StatusCode;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a command waits beyond two timeouts. The coordinator abandons a move before that.
const REBALANCE_WAIT: Duration = Duration::from_secs(90);
/// After this time, a command says which members it waits for.
const SILENT_WAIT: Duration = Duration::from_secs(7);
/// What a skip or a reset has done, for [`verdict`].
pub const OFFSETS_CHANGED: &str = "the offsets were changed";

// The `--timeout` flag of the commands that take partitions from members.
#[derive(Args, Clone, Copy)]
pub struct ReleaseTimeout {
    /// Remove a member that has not released its partitions after this long [default: 15s]
    #[arg(long = "timeout", value_name = "TIME", value_parser = timeout_ms)]
    pub timeout_ms: Option<u32>,
}

#[derive(Args)]
pub struct PauseArguments {
    /// Group id
    group: String,
    #[command(flatten)]
    timeout: ReleaseTimeout,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

/// Skip the next record of a partition, even while the consumers run
#[derive(Args)]
pub struct SkipArguments {
    /// Group id
    group: String,
    /// The partition, such as orders:3
    #[arg(value_name = "TOPIC:PARTITION", value_parser = topic_partition)]
    partition: (String, i32),
    /// Number of records to skip
    #[arg(long, value_name = "N", default_value_t = 1)]
    count: u32,
    /// Show which records would be skipped
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    timeout: ReleaseTimeout,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

fn timeout_ms(text: &str) -> Result<u32, &'static str> {
    let ms = units::duration(text).and_then(|duration| u32::try_from(duration.as_millis()).ok());
    ms.filter(|ms| RELEASE_TIMEOUTS_MS.contains(ms)).ok_or("expected a duration from 1s to 1h")
}

fn topic_partition(text: &str) -> Result<(String, i32), &'static str> {
    let (topic, number) = text.split_once(':').unwrap_or_default();
    let is_plain = !topic.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    let partition = number.parse().ok().filter(|_| is_plain).ok_or("expected TOPIC:PARTITION, such as orders:3")?;
    Ok((topic.to_owned(), partition))
}

/// Takes the partitions from the group's members until it is resumed.
pub fn pause(arguments: PauseArguments) -> Result<()> {
    let PauseArguments { group, timeout, confirm, output, address } = arguments;
    confirm.ask_on_terminal([""; 0], &format!("Pause group {group}?"))?;
    let operation = Operation { address: &address, group: &group, timeout };
    let started = operation.post("pause", &GroupPauseRequest { timeout_ms: timeout.timeout_ms })?;
    let control = operation.follow(Typed::parse(started)?.body)?;
    let resume = shell::command("rookery group resume {}", &[&group]);
    output.show(&with_control(json!({ "group": group }), &control), || {
        format!("group {group} is paused until `{resume}`; {}", summary(&control))
    })?;
    verdict(&control, "the group is paused")
}

/// Gives the members of a paused group their partitions again.
pub fn resume(arguments: PauseArguments) -> Result<()> {
    let PauseArguments { group, timeout, confirm, output, address } = arguments;
    confirm.ask_on_terminal([""; 0], &format!("Resume group {group}?"))?;
    let operation = Operation { address: &address, group: &group, timeout };
    let started = operation.post("resume", &GroupPauseRequest { timeout_ms: timeout.timeout_ms })?;
    let control = operation.follow(Typed::parse(started)?.body)?;
    output.show(&with_control(json!({ "group": group }), &control), || {
        format!("group {group} is no longer paused; {}", summary(&control))
    })?;
    verdict(&control, "the group is no longer paused")
}

/// Shows which records the group would skip and, once confirmed, skips exactly those.
pub fn skip(arguments: SkipArguments) -> Result<()> {
    let SkipArguments { group, partition: (topic, partition), count, dry_run, timeout, confirm, output, address } =
        arguments;
    let operation = Operation { address: &address, group: &group, timeout };
    let request = GroupSkipRequest {
        topic: topic.clone(),
        partition,
        count: Some(count),
        current_offset: None,
        dry_run: true,
        timeout_ms: timeout.timeout_ms,
    };
    let mut planned: GroupSkip = Typed::parse(operation.post("skip", &request)?)?.body;
    let mut control = None;
    if !dry_run {
        let (first, records) = (planned.first_offset, counted(count, "record"));
        let show = shell::command(
            "rookery consume {} --partition {} --offset {} --max-messages {}",
            &[&topic, &partition, &first, &count],
        );
        let loss = format!("group {group} skips {records} of {topic}-{partition} at offset {first}: see `{show}`");
        confirm.ask([loss], &format!("Skip {records}?"))?;
        let request = GroupSkipRequest { current_offset: Some(planned.current_offset), dry_run: false, ..request };
        planned = Typed::parse(operation.post("skip", &request)?)?.body;
        control = Some(operation.follow_move(planned.control.take().unwrap_or_default())?);
    }
    let GroupSkip { current_offset, first_offset, new_offset, .. } = planned;
    let result = json!({
        "group": group,
        "topic": topic,
        "partition": partition,
        "dry_run": dry_run,
        "old_offset": current_offset,
        "first_skipped_offset": first_offset,
        "offset": new_offset,
    });
    let change = format!("{topic}-{partition}: offset {current_offset} -> {new_offset}");
    let Some(control) = control else { return output.show(&result, || format!("{change}; nothing was changed")) };
    output.show(&with_control(result, &control), || format!("{change}; {}", summary(&control)))?;
    verdict(&control, OFFSETS_CHANGED)
}

/// The requests of one command.
pub struct Operation<'a> {
    pub address: &'a HttpAddress,
    pub group: &'a str,
    pub timeout: ReleaseTimeout,
}

impl Operation<'_> {
    fn path(&self, route: &str) -> String {
        format!("/admin/v1/groups/{}/{route}", segment(self.group))
    }

    pub fn post(&self, route: &str, body: &impl Serialize) -> Result<Value> {
        self.address.post(&self.path(route), body, CHANGE_MAX).map_err(|error| {
            let is_older_release = |it: &Refusal| {
                let is_unknown_route = it.status == StatusCode::NOT_FOUND && it.detail.contains("/openapi.json");
                is_unknown_route || it.detail.contains("unknown field `allow_running`")
            };
            match error.downcast_ref().is_some_and(is_older_release) {
                true => {
                    anyhow!("{} runs a release that cannot {route} a running group: upgrade the cluster", self.address)
                }
                false => error,
            }
        })
    }

    /// Like [`Self::follow`], but fails unless the offsets have moved.
    pub fn follow_move(&self, started: GroupControl) -> Result<GroupControl> {
        let control = self.follow(started)?;
        if let Some(refusal) = &control.refusal {
            bail!("no offset was changed: {refusal}");
        }
        if control.is_waiting {
            return Err(self.unknown_outcome("the offsets have not moved yet"));
        }
        Ok(control)
    }

    /// Polls until the operation is done, and returns its last status if that takes too long.
    fn follow(&self, mut control: GroupControl) -> Result<GroupControl> {
        let began = Instant::now();
        let timeout = Duration::from_millis(self.timeout.timeout_ms.unwrap_or(RELEASE_TIMEOUT_MS).into());
        let mut has_explained = false;
        let mut address = self.address.clone();
        while !control.is_done && control.refusal.is_none() && began.elapsed() < 2 * timeout + REBALANCE_WAIT {
            if began.elapsed() > SILENT_WAIT && !std::mem::replace(&mut has_explained, true) {
                let awaited = control.members.iter().filter(|member| concern(member).is_some());
                abridged(awaited.map(|member| format!("waiting for {}", name(member)))).into_iter().for_each(say);
            }
            std::thread::sleep(POLL_INTERVAL);
            match address.get::<GroupControl>(&self.path("control")) {
                Ok(status) if status.operation == control.operation => control = status.body,
                Ok(_) => return Err(self.unknown_outcome("another command or coordinator has taken over the group")),
                // The operation continues after a failover, and this node may have failed.
                Err(error) if Failure::of(&error) == Failure::Unreached => address = address.undiscovered(),
                Err(error) => return Err(error),
            }
        }
        Ok(control)
    }

    fn unknown_outcome(&self, reason: &str) -> anyhow::Error {
        let describe = shell::command("rookery group describe {}", &[&self.group]);
        ClientError::Interrupted(format!("the outcome is unknown, because {reason}: see `{describe}`")).into()
    }
}

/// Adds what the coordinator has seen to a command's JSON output.
pub fn with_control(mut result: Value, control: &GroupControl) -> Value {
    result["paused"] = json!(control.paused_since_ms.is_some());
    result["members"] = json!(control.members);
    result["removed_members"] = json!(control.removed_members);
    result
}

/// Says how many members were seen to follow.
pub fn summary(control: &GroupControl) -> String {
    let present = control.members.iter().filter(|member| member.progress != "left");
    let followed = present.clone().filter(|member| concern(member).is_none()).count();
    match (present.count(), control.paused_since_ms) {
        (0, _) => "it has no members, and a consumer that assigns its own partitions is not affected".to_owned(),
        (all, Some(_)) => format!("{followed} of {} stopped reading", counted(all, "member")),
        (all, None) => format!("{followed} of {} continued from the group's offsets", counted(all, "member")),
    }
}

/// Names the members that were not seen to follow, and fails if there are any. The error begins
/// with `change`, so that the user does not repeat the command.
pub fn verdict(control: &GroupControl, change: &str) -> Result<()> {
    let lines = control.members.iter().filter_map(|member| Some(format!("{} {}", name(member), concern(member)?)));
    let lines = abridged(lines);
    lines.iter().for_each(say);
    let listed = control.members.iter().filter(|member| member.progress == "removed").count();
    let unlisted = (control.removed_members as usize).saturating_sub(listed);
    if unlisted > 0 {
        say(format_args!("an earlier coordinator removed {} that kept partitions", counted(unlisted, "member")));
    }
    let advice = match listed + unlisted {
        0 => "",
        _ => ": nothing more is needed for a removed member whose process has crashed or restarted",
    };
    ensure!(lines.is_empty() && unlisted == 0, "{change}, but not every member was seen to follow{advice}");
    ensure!(control.is_done, "{change}, but the group has not finished its rebalance");
    Ok(())
}

fn name(member: &ControlledMember) -> String {
    format!("member {} of client {} at {}", member.member_id, member.client_id, member.client_host)
}

/// What is wrong with a member, if anything.
fn concern(member: &ControlledMember) -> Option<&'static str> {
    match member.progress.as_str() {
        "released" | "moved" | "left" => None,
        "holding" => Some("still has its partitions"),
        "removed" => Some(
            "did not release its partitions, and was removed: if it still runs, it may process old records, or \
             rejoin and block other partitions, so restart it if it is stuck",
        ),
        "unconfirmed" => Some("did not fetch the new offsets, so it may keep its own position and commit that"),
        _ => Some("has not started from its new assignment yet"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn a_partition_is_a_topic_and_a_number_without_a_sign() {
        assert_eq!(topic_partition("shop.orders-1:12"), Ok(("shop.orders-1".to_owned(), 12)));
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..10_000 {
            let length = random.random_range(0..6);
            let text: String = (0..length).map(|_| *['t', ':', '-', '+', '7', 'é'].choose(random).unwrap()).collect();
            if let Ok((topic, partition)) = topic_partition(&text) {
                assert!(partition >= 0 && !topic.is_empty() && text == format!("{topic}:{partition}"), "{text}");
            }
        }
    }
}
