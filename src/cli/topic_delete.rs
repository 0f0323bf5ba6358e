//! `rookery topic delete`: reports what the topic holds, confirms, and deletes it.

use super::client::{KafkaClient, check};
use super::confirm::Confirm;
use super::output::OutputArgument;
use super::topic::CHANGE_MAX_MS;
use super::{ClusterAddress, preview};
use anyhow::{Context, Result};
use clap::Args;
use rookery_api::ProposedChange;
use rookery_client::retry::Repeat;
use rookery_protocol::messages::DeleteTopicsRequest;
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use serde_json::json;

/// Delete a topic and all its records
#[derive(Args)]
pub struct DeleteArguments {
    /// Topic name
    name: String,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: ClusterAddress,
}

/// Deletes the topic once confirmed.
pub async fn run(arguments: DeleteArguments) -> Result<()> {
    let DeleteArguments { name, confirm, output, cluster } = arguments;
    confirm_deletion(&cluster, &name, confirm).await?;
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: Some(name.as_str().into()), ..Default::default() }],
        topic_names: vec![name.as_str().into()],
        timeout_ms: CHANGE_MAX_MS,
    };
    let delete = async |client: &mut KafkaClient| {
        let response = client.send_to_any(&request).await?;
        let result = response.responses.first().with_context(|| format!("the response omits topic {name}"))?;
        check(result.error_code, result.error_message.as_ref()).with_context(|| format!("topic {name}"))
    };
    cluster.client().retry(Repeat::IfNotApplied, None, delete).await?;
    output.show_json(&json!({ "topic": name, "status": "deleted" }))
}

async fn confirm_deletion(cluster: &ClusterAddress, name: &str, confirm: Confirm) -> Result<()> {
    // A separate client, so that the deletion goes to a bootstrap address.
    let topic = cluster.clone().client().topic(name).await?;
    let found = check(topic.error_code, None).with_context(|| format!("topic {name}"));
    if found.is_err() {
        // A script may be faster than this broker's metadata, so without a prompt the controller
        // decides whether the topic exists. A name that may be internal also needs `--yes` for
        // that.
        let may_be_internal = name.starts_with('_') && !confirm.is_given();
        return if confirm.prompts() || may_be_internal { found } else { Ok(()) };
    }
    let change = ProposedChange::topic_deletion(name);
    let losses = preview::of_deletion(cluster, change, &format!("topic {name}"), confirm).await?;
    match topic.is_internal {
        true => confirm.ask_for_name(losses, name),
        false => confirm.ask_on_terminal(losses, &format!("Delete topic {name}?")),
    }
}
