//! `rookery produce`: each line of standard input becomes a record, written once even if it has to be sent twice.

use super::client::{KafkaClient, check};
use super::output::{OutputArgument, say};
use crate::client::{now_ms, partition_of_key};
use anyhow::{Context, Result};
use bytes::Bytes;
use clap::Args;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::InitProducerIdRequest;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{Instant, timeout_at};

/// Write records: one for each line of standard input
#[derive(Args)]
#[command(after_help = "\
It ends once every in-sync replica has all records. With --output json it says how many have been acknowledged, also where it fails.

Records with a key go where Kafka's own producer puts them, the others to one partition after the other.

  rookery produce orders < lines.txt
  echo 'customer-7=two apples' | rookery produce orders --key-separator =
  rookery produce orders --output json < lines.txt")]
pub struct ProduceArguments {
    /// The topic
    topic: String,
    /// Split each line at the first of these into key and value
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<String>,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: super::ClusterAddress,
}

/// Records go out when so many bytes of them wait, or when the first of them has waited so long.
const BATCH_BYTES: usize = 256 << 10;
const LINGER: Duration = Duration::from_millis(20);

struct Producer {
    client: KafkaClient,
    topic: String,
    producer_id: i64,
    /// Leader and next sequence of each partition.
    partitions: Vec<(i32, i32)>,
    /// The partition that gets records without a key now.
    next: usize,
    /// What has not been sent yet.
    waiting: BTreeMap<usize, RecordBatchBuilder>,
    /// Records that every in-sync replica has.
    acknowledged: usize,
}

/// Send all lines; says how many at the end.
pub async fn run(arguments: ProduceArguments) -> Result<()> {
    let ProduceArguments { topic, key_separator, output, cluster } = arguments;
    let mut client = cluster.client();
    let found = client.patiently(async |client| client.topic_with_leaders(&topic).await).await?;
    let producer_id = client.patiently(producer_id).await?;
    let mut leaders: Vec<_> = found.partitions.iter().map(|p| (p.partition_index, p.leader_id)).collect();
    leaders.sort_unstable();
    // Many short runs spread over all partitions.
    let next = rand::random_range(0..leaders.len().max(1));
    let partitions = leaders.into_iter().map(|(_, leader)| (leader, 0)).collect();
    let waiting = BTreeMap::new();
    let mut producer = Producer { client, topic, producer_id, partitions, next, waiting, acknowledged: 0 };
    if std::io::stdin().is_terminal() {
        say(format_args!("each line becomes a record of topic {}; end with Ctrl-D", producer.topic));
    }
    let done = producer.send_lines(key_separator.as_deref()).await;
    let Producer { topic, acknowledged, .. } = producer;
    if output.is_json() {
        let told = output.show(&json!({ "topic": topic, "records": acknowledged }), String::new);
        return done.and(told);
    }
    done?;
    say(format_args!("{acknowledged} records written and acknowledged by every in-sync replica"));
    Ok(())
}

/// A new one, with epoch 0.
pub async fn producer_id(client: &mut KafkaClient) -> Result<i64> {
    let request =
        InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: 60_000, ..Default::default() };
    let response = client.ask_any(&request).await?;
    check(response.error_code, None).context("a producer id")?;
    Ok(response.producer_id)
}

impl Producer {
    /// All of standard input.
    async fn send_lines(&mut self, key_separator: Option<&str>) -> Result<()> {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        // Input may be slow, and endless: what waits goes out in time.
        let mut due = Instant::now();
        loop {
            let is_idle = self.waiting.is_empty();
            let next = if is_idle { Ok(lines.next_line().await) } else { timeout_at(due, lines.next_line()).await };
            let Ok(next) = next else {
                self.send_all().await?;
                continue;
            };
            let Some(line) = next.context("standard input")? else { break };
            let (key, value) = match key_separator.and_then(|separator| line.split_once(separator)) {
                Some((key, value)) => (Some(key.as_bytes()), value),
                None => (None, line.as_str()),
            };
            if is_idle {
                due = Instant::now() + LINGER;
            }
            let partition = self.partition_for(key);
            let batch = self.waiting.entry(partition).or_default();
            batch.push(now_ms(), key, Some(value.as_bytes()), &[]);
            if batch.plain_size() >= BATCH_BYTES {
                self.send(partition).await?;
            }
        }
        self.send_all().await
    }

    /// Records with one key stay in one partition, whichever client wrote them.
    fn partition_for(&self, key: Option<&[u8]>) -> usize {
        let count = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        key.map_or(self.next, |key| partition_of_key(key, count) as usize)
    }

    async fn send_all(&mut self) -> Result<()> {
        while let Some(partition) = self.waiting.keys().next().copied() {
            self.send(partition).await?;
        }
        Ok(())
    }

    /// What waits for a partition, until it is acknowledged or patience is over.
    async fn send(&mut self, partition: usize) -> Result<()> {
        let Producer { client, topic, producer_id, partitions, next, waiting, acknowledged } = self;
        let Some(batch) = waiting.remove(&partition) else { return Ok(()) };
        let count = batch.len();
        if partition == *next {
            *next = (partition + 1) % partitions.len();
        }
        let sequence = partitions[partition].1;
        let bytes = batch.producer(*producer_id, 0, sequence).build()?.into_bytes();
        let mut again = false;
        let sent = client.patiently(async |client| {
            if again {
                for (partition, leader) in client.leaders(topic).await.unwrap_or_default() {
                    if let Some(slot) = usize::try_from(partition).ok().and_then(|i| partitions.get_mut(i)) {
                        slot.0 = leader;
                    }
                }
            }
            again = true;
            try_send(client, topic, (partition, partitions[partition].0), bytes.clone()).await
        });
        sent.await?;
        let sent = i32::try_from(count).context("a batch of too many records")?;
        partitions[partition].1 = sequence.checked_add(sent).unwrap_or(0);
        *acknowledged += count;
        Ok(())
    }
}

async fn try_send(
    client: &mut KafkaClient,
    topic: &str,
    (partition, leader): (usize, i32),
    batch: Bytes,
) -> Result<()> {
    let index = i32::try_from(partition).context("a partition's number")?;
    let leader = client.cluster().address_of(leader)?;
    let produced = client.cluster().connections().produce(leader, topic, index, batch).await;
    produced.map(drop).with_context(|| format!("topic {topic} partition {partition}"))
}
