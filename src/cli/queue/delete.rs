//! `rookery queue purge` and `delete`: show what is lost, confirm, and call the HTTP API. A queue
//! is a share group with its topic and usually a dead-letter topic.

use crate::confirm::Confirm;
use crate::dual_address::DualAddress;
use crate::http::{CHANGE_MAX, Typed};
use crate::output::{OutputArgument, counted};
use anyhow::Result;
use clap::Args;
use rookery_api::{DeleteQueueResponse, PurgeResponse, ShareGroupData};
use rookery_base::text::escape;
use serde_json::json;

/// Discard a queue's unfinished records; its consumers may keep running
#[derive(Args)]
pub struct PurgeArguments {
    /// Queue name
    queue: String,
    #[command(flatten)]
    confirm: Confirm,
}

/// Delete a queue, and the topics QUEUE and dlq.QUEUE that it created, unless others use them
#[derive(Args)]
pub struct DeleteArguments {
    /// Queue name
    queue: String,
    /// Delete no topic
    #[arg(long)]
    keep_topics: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub fn purge(arguments: &PurgeArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    let PurgeArguments { queue, confirm } = arguments;
    let path = address.queue_path(queue)?;
    let lag = address.http.get::<ShareGroupData>(&path)?.body.total_lag;
    let records = lag.map_or("all unfinished records".to_owned(), |lag| counted(lag, "unfinished record"));
    confirm.ask([format!("purging queue {queue} discards {records}")], &format!("Purge queue {queue}?"))?;
    let response = address.http.post(&format!("{path}/purge"), &json!({}), CHANGE_MAX)?;
    let done = Typed::<PurgeResponse>::parse(response)?.body;
    output.show(&done, || format!("{} purged", counted(done.purged, "record")))
}

pub fn delete(arguments: &DeleteArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    let DeleteArguments { queue, keep_topics, confirm } = arguments;
    let path = format!("{}/delete", address.queue_path(queue)?);
    let send = |dry_run: bool| -> Result<DeleteQueueResponse> {
        let request = json!({ "keep_topics": keep_topics, "dry_run": dry_run });
        Ok(Typed::parse(address.http.post(&path, &request, CHANGE_MAX)?)?.body)
    };
    let plan = send(true)?;
    let mut lines = vec![format!("deleting queue {queue} removes its delivery state and configs")];
    lines.extend(plan.deleted_topics.iter().map(|topic| format!("it also removes topic {topic} with all records")));
    lines.extend(plan.kept_topics.iter().map(|kept| format!("topic {} stays: {}", kept.topic_name, kept.reason)));
    confirm.ask_on_terminal(lines, &format!("Delete queue {queue}?"))?;
    output.show(&send(false)?, || format!("deleted queue {}", escape(queue)))
}
