//! `rookery topic elect`: runs a preferred or unclean leader election (ElectLeaders).
//!
//! An unclean election prints what may be lost. It then needs `--accept-data-loss` or a
//! confirmation on a terminal. ElectLeaders cannot name a broker, so `--broker` uses the HTTP API.

use super::client::{KafkaClient, check};
use super::confirm::{Confirm, abridged};
use super::http::{CHANGE_MAX, HttpAddress, checked_url};
use super::output::{OutputArgument, joined, say};
use super::tries::NotThere;
use anyhow::{Result, bail};
use clap::Args;
use rookery_client::retry::Repeat;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsResponsePartition as Partition, TopicRequest,
};
use rookery_protocol::messages::elect_leaders::TopicPartitions;
use rookery_protocol::messages::{DescribeTopicPartitionsRequest, ElectLeadersRequest};
use rookery_raft::shell;
use serde_json::json;

const TIMEOUT_MS: i32 = 30_000;

/// Run a preferred or unclean leader election
#[derive(Args)]
#[command(after_help = "\
Examples:
  rookery topic elect orders                 elect the preferred replicas, if they are in sync
  rookery topic elect orders 3 --unclean     show what partition 3 may lose; on a terminal, prompt
  rookery topic elect orders 3 --unclean --accept-data-loss
  rookery topic elect orders 3 --unclean --broker 2    keep the history that broker 2 has")]
pub struct ElectArguments {
    /// Topic name
    topic: String,
    /// Partition number [default: every partition that needs an election]
    partition: Option<i32>,
    /// For partitions without a leader, elect a replica that may lack acknowledged records
    #[arg(long)]
    unclean: bool,
    /// Elect this broker, even if the partition has a leader; the other replicas adopt its log
    #[arg(long, value_name = "ID", requires_all = ["unclean", "partition"])]
    broker: Option<i32>,
    /// HTTP API of any node, for --broker [default: found through --bootstrap]
    #[arg(long, value_name = "URL", value_parser = checked_url, requires = "broker")]
    http: Option<String>,
    /// Accept that records which the new leader lacks may be lost permanently
    #[arg(long, requires = "unclean")]
    accept_data_loss: bool,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: super::ClusterAddress,
}

/// Runs the election and prints the new leaders.
pub async fn run(arguments: ElectArguments) -> Result<()> {
    let ElectArguments { topic, partition, unclean, broker, http, accept_data_loss, output, cluster } = arguments;
    if let Some((number, broker)) = partition.zip(broker) {
        let loss = format!(
            "broker {broker} would lead {topic}-{number}, and records that it lacks would leave the topic, even \
             acknowledged ones"
        );
        confirm_loss(vec![loss], accept_data_loss)?;
        let request = json!({ "topic": topic, "partition": number, "unclean": true, "broker": broker });
        let http = admin_api(http, cluster);
        tokio::task::spawn_blocking(move || http.post("/admin/v1/leaders/elect", &request, CHANGE_MAX)).await??;
        let elected = json!({ "topic": topic, "partitions": [{ "partition": number, "leader": broker }] });
        return output.show(&elected, || format!("{topic}-{number}: leader {broker}"));
    }
    let mut client = cluster.client();
    let partitions = partitions(&mut client, &topic).await?;
    let count = partitions.len();
    if let Some(number) = partition.filter(|number| !partitions.iter().any(|p| p.partition_index == *number)) {
        let why = format!("topic {topic} has no partition {number} (valid range: 0 to {})", count - 1);
        return Err(NotThere(why).into());
    }
    let selected = partitions.iter().filter(|p| partition.is_none_or(|number| p.partition_index == number));
    let needing: Vec<&Partition> = selected.filter(|p| needs(p, unclean)).collect();
    if needing.is_empty() {
        let well = if unclean { "has a leader" } else { "is led by its preferred replica" };
        let what = partition.map_or_else(|| format!("every partition of {topic}"), |n| format!("{topic}-{n}"));
        let nothing = json!({ "topic": topic, "partitions": [] });
        let hint = if unclean { "; to choose between diverged replicas, name a partition and --broker" } else { "" };
        return output.show(&nothing, || format!("{what} {well}: nothing to do{hint}"));
    }
    if unclean {
        confirm_loss(abridged(needing.iter().map(|p| what_may_be_lost(&topic, p))), accept_data_loss)?;
    }
    let numbers: Vec<i32> = needing.iter().map(|p| p.partition_index).collect();
    elect(&mut client, &topic, numbers, unclean, output).await
}

fn confirm_loss(losses: Vec<String>, is_accepted: bool) -> Result<()> {
    let confirm = Confirm::unless(is_accepted);
    confirm.ask_on_terminal(losses, "Elect unclean leaders?")?;
    if !is_accepted && !confirm.prompts() {
        bail!("nothing was changed: to run the unclean election, repeat the command with --accept-data-loss");
    }
    Ok(())
}

/// The admin API for `--broker`. Ignores ROOKERY_HTTP, which could name another cluster than the
/// other elections reach.
fn admin_api(flag: Option<String>, cluster: super::ClusterAddress) -> HttpAddress {
    let properties = cluster.properties.clone();
    let from_file = properties.http_url.clone().filter(|_| properties.bootstrap.as_ref() == Some(&cluster.bootstrap));
    flag.or(from_file).map_or_else(|| HttpAddress::through(cluster), |url| HttpAddress::new(&url, &properties.security))
}

async fn elect(
    client: &mut KafkaClient,
    topic: &str,
    numbers: Vec<i32>,
    unclean: bool,
    output: OutputArgument,
) -> Result<()> {
    let request = ElectLeadersRequest {
        election_type: i8::from(unclean),
        topic_partitions: Some(vec![TopicPartitions { topic: SmolStr::new(topic), partitions: numbers }]),
        timeout_ms: TIMEOUT_MS,
    };
    // A second unclean election could lose more records than the user has accepted.
    let repeat = if unclean { Repeat::IfNotApplied } else { Repeat::Idempotent };
    let response = client.retry(repeat, None, async |client| {
        let response = client.send_to_any(&request).await?;
        check(response.error_code, None)?;
        Ok(response)
    });
    let response = response.await?;
    let results: Vec<_> = response.replica_election_results.into_iter().flat_map(|t| t.partition_result).collect();
    let leaders = client.patiently(async |client| partitions(client, topic).await).await?;
    let (mut elected, mut lines, mut failed) = (Vec::new(), Vec::new(), 0);
    for result in results {
        let number = result.partition_id;
        // ELECTION_NOT_NEEDED means that a leader was elected meanwhile, which is also success.
        if result.error_code == ErrorCode::None.code() || result.error_code == ErrorCode::ElectionNotNeeded.code() {
            let leader =
                leaders.iter().find(|p| p.partition_index == number).map(|p| p.leader_id).filter(|id| *id >= 0);
            let outcome =
                leader.map_or_else(|| "elected, but currently has no leader".to_owned(), |id| format!("leader {id}"));
            lines.push(format!("{topic}-{number}: {outcome}"));
            elected.push(json!({ "partition": number, "leader": leader }));
        } else {
            let why = check(result.error_code, result.error_message.as_ref()).expect_err("it is an error");
            say(format_args!("{topic}-{number}: {why:#}"));
            elected.push(json!({ "partition": number, "error": why.to_string() }));
            failed += 1;
        }
    }
    output.show(&json!({ "topic": topic, "partitions": elected }), || lines.join("\n"))?;
    if failed > 0 {
        let why = shell::command("rookery why partition {} N", &[&topic]);
        bail!("no leader was elected for {failed} of {topic}'s partitions: `{why}` shows the cause");
    }
    Ok(())
}

/// Whether the partition needs this kind of election.
fn needs(p: &Partition, unclean: bool) -> bool {
    if unclean { p.leader_id < 0 } else { p.replica_nodes.first().is_some_and(|first| p.leader_id != *first) }
}

fn what_may_be_lost(topic: &str, p: &Partition) -> String {
    let number = p.partition_index;
    let list = |ids: &[i32]| joined(ids, ", ");
    let holders: Vec<i32> = p.isr_nodes.iter().chain(p.eligible_leader_replicas.iter().flatten()).copied().collect();
    let online: Vec<i32> = p.replica_nodes.iter().filter(|id| !p.offline_replicas.contains(id)).copied().collect();
    let lost = match holders.is_empty() {
        true => "no remaining replica is known to hold every acknowledged record".to_owned(),
        false => format!("only replicas {} hold every acknowledged record", list(&holders)),
    };
    let then = match online.is_empty() {
        true => "no replica is online to become leader".to_owned(),
        false => format!(
            "one of {} would become leader, and any records that it lacks would be lost permanently",
            list(&online)
        ),
    };
    format!("{topic}-{number} has no leader: {lost}; {then}")
}

/// Every partition of a topic, which must exist.
async fn partitions(client: &mut KafkaClient, topic: &str) -> Result<Vec<Partition>> {
    let mut partitions = Vec::new();
    let mut cursor = None;
    loop {
        let request = DescribeTopicPartitionsRequest {
            topics: vec![TopicRequest { name: SmolStr::new(topic) }],
            cursor,
            ..Default::default()
        };
        let response = client.send_to_any(&request).await?;
        let Some(found) = response.topics.into_iter().next() else { bail!("the response omits topic {topic}") };
        if found.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Err(NotThere(format!("there is no topic {topic}")).into());
        }
        check(found.error_code, None)?;
        partitions.extend(found.partitions);
        match response.next_cursor {
            Some(next) => cursor = Some(next),
            None => return Ok(partitions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(leader_id: i32, isr: &[i32], elr: &[i32], offline: &[i32]) -> Partition {
        Partition {
            partition_index: 3,
            leader_id,
            replica_nodes: vec![1, 2, 3],
            isr_nodes: isr.to_vec(),
            eligible_leader_replicas: Some(elr.to_vec()),
            offline_replicas: offline.to_vec(),
            ..Default::default()
        }
    }

    #[test]
    fn an_unclean_election_is_for_partitions_without_leader_and_a_preferred_one_for_those_with_another() {
        let of = |leader| partition(leader, &[], &[], &[]);
        assert_eq!([-1, 1, 2].map(|leader| needs(&of(leader), true)), [true, false, false]);
        assert_eq!([-1, 1, 2].map(|leader| needs(&of(leader), false)), [true, false, true]);
    }

    #[test]
    fn what_may_be_lost_is_said_before_it_is() {
        let outcome = |p: Partition| what_may_be_lost("orders", &p);
        assert_eq!(
            outcome(partition(-1, &[], &[2], &[2])),
            "orders-3 has no leader: only replicas 2 hold every acknowledged record; \
             one of 1, 3 would become leader, and any records that it lacks would be lost permanently"
        );
        assert_eq!(
            outcome(partition(-1, &[], &[], &[1, 2, 3])),
            "orders-3 has no leader: no remaining replica is known to hold every acknowledged record; \
             no replica is online to become leader"
        );
    }
}
