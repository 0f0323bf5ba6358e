//! The steps of `rookery quorum recover` on the running, recovered cluster. `--adopt` makes a topic
//! of logs that the recovered metadata lacks, and `--finish` deletes the other such logs and ends
//! the recovery.

use super::QuorumRecoverArguments;
use super::plan::list;
use crate::http::CHANGE_MAX;
use crate::output::counted;
use anyhow::Result;
use rookery_api::{FinishRecovery, LogsToAdopt, RecoveryStatus};

const ROUTE: &str = "/admin/v1/quorum/recovery";

pub fn adopt(arguments: &QuorumRecoverArguments, logs: &LogsToAdopt) -> Result<()> {
    let adopted = arguments.address.post(&format!("{ROUTE}/adopt"), logs, CHANGE_MAX)?;
    arguments.output.show(&adopted, || {
        format!("adopted the logs as topic {}; check its configs, partition count and replicas", logs.topic)
    })
}

pub fn finish(arguments: &QuorumRecoverArguments) -> Result<()> {
    let QuorumRecoverArguments { address, output, confirm, dry_run, .. } = arguments;
    let mut status: RecoveryStatus = address.get(ROUTE)?.body;
    if !status.in_progress {
        return output.show(&status, || "no recovery is in progress: nothing to do".to_owned());
    }
    let request =
        FinishRecovery { without_brokers: arguments.without_brokers.clone(), listing_id: status.listing_id.clone() };
    // The node checks too, but only after the prompt.
    let checked = request.check(&status.unchecked_brokers);
    if *dry_run {
        let mut lines = effects(&status);
        lines.extend(checked.err().map(|cause| format!("it is refused now, because {cause}")));
        return output.show(&status, || lines.join("\n"));
    }
    checked.map_err(anyhow::Error::msg)?;
    confirm.ask(effects(&status), "Finish the recovery?")?;
    address.post(&format!("{ROUTE}/finish"), &request, CHANGE_MAX)?;
    status.in_progress = false;
    output.show(&status, || "the recovery is finished".to_owned())
}

fn effects(status: &RecoveryStatus) -> Vec<String> {
    let mut lines = vec![
        "finishing resumes retention, compaction and the balancer".to_owned(),
        "it deletes the records that are past retention.ms by now: after restoring old data, raise that first"
            .to_owned(),
    ];
    lines.extend(status.unknown_logs.iter().map(|logs| {
        format!(
            "it deletes {} of topic id {} ({}): partitions {} on brokers {}",
            counted(logs.bytes, "byte"),
            logs.topic_id,
            logs.topic.as_deref().unwrap_or("name unknown"),
            list(&logs.partitions),
            list(&logs.brokers)
        )
    }));
    if status.unknown_logs.iter().any(|logs| logs.adoptable) {
        lines
            .push("to keep a topic or its added partitions, run `rookery quorum recover --adopt TOPIC_ID=NAME`".into());
    }
    if !status.unchecked_brokers.is_empty() {
        let brokers = list(&status.unchecked_brokers);
        lines.push(format!(
            "brokers {brokers} are down or have an offline log directory; the unknown logs there are not listed, and \
             are deleted when they return"
        ));
    }
    if status.offline_partitions > 0 {
        let partitions = counted(status.offline_partitions, "partition");
        lines.push(format!("{partitions} without a leader will need `rookery topic elect --unclean`"));
    }
    lines
}
