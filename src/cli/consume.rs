//! `rookery consume`: records to standard output, one a line.

use super::client::{KafkaClient, check};
use super::output::{OutputArgument, Results, reader_gone};
use super::tries::Tries;
use crate::client::{EARLIEST, LATEST, NAMED_TOPICS_VERSION_MAX, unpack};
use crate::text::{escape, escape_bytes};
use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use clap::Args;
use rookery_protocol::batch::Record;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};

/// Read records: one a line, from now on or from the beginning
#[derive(Args)]
#[command(after_help = "\
With --output json each line is an object: topic, partition, offset, timestamp (milliseconds since 1970), key, value, headers. What is no
UTF-8 is in key_base64 or value_base64 instead.

Keys and values go to a pipe or a file unchanged. On a terminal, control characters are escaped.

  rookery consume orders                                    what comes from now on
  rookery consume orders --from-beginning --max-messages 10 --details
  rookery consume orders --from-beginning --exit-at-end --output json | jq .offset")]
pub struct ConsumeArguments {
    /// The topic
    topic: String,
    /// Begin with the oldest record instead of what comes from now on
    #[arg(long)]
    from_beginning: bool,
    /// End after what was there at the start
    #[arg(long)]
    exit_at_end: bool,
    /// End after so many records
    #[arg(long, value_name = "N")]
    max_messages: Option<usize>,
    /// Also print partition, offset, timestamp and key; JSON always has them
    #[arg(long)]
    details: bool,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: super::ClusterAddress,
}

const RECORD_BYTES_MAX: usize = 256 << 20;

struct Position {
    leader: i32,
    offset: i64,
    /// Where to end, if at all.
    end: Option<i64>,
}

/// Print until told to stop, or until nobody reads it.
pub async fn run(arguments: ConsumeArguments) -> Result<()> {
    tokio::select! {
        done = consume(arguments) => done,
        () = reader_gone() => Ok(()),
    }
}

async fn consume(arguments: ConsumeArguments) -> Result<()> {
    let ConsumeArguments { topic, from_beginning, exit_at_end, max_messages, details, output, cluster } = arguments;
    let mut client = cluster.client();
    let mut positions =
        client.patiently(async |client| start(client, &topic, from_beginning, exit_at_end).await).await?;
    let mut left = max_messages.unwrap_or(usize::MAX);
    let mut out = std::io::BufWriter::new(Results::new());
    let is_terminal = std::io::stdout().is_terminal();
    let mut failing: Option<Tries> = None;
    while left > 0 && positions.values().any(|p| p.end.is_none_or(|end| p.offset < end)) {
        let leaders: std::collections::BTreeSet<i32> =
            positions.values().filter(|p| p.end.is_none_or(|end| p.offset < end)).map(|p| p.leader).collect();
        let mut trouble = None;
        for leader in leaders {
            match fetch(&mut client, &topic, leader, &mut positions).await {
                Ok((records, failed)) => {
                    trouble = failed.or(trouble);
                    for (partition, record) in records.into_iter().take(left) {
                        left -= 1;
                        match output.is_json() {
                            true => writeln!(out, "{}", escape(&object(&topic, partition, &record).to_string()))?,
                            false => print(&mut out, details, is_terminal, partition, &record)?,
                        }
                    }
                }
                Err(error) => trouble = Some(error),
            }
        }
        out.flush()?;
        let Some(error) = trouble else {
            failing = None;
            continue;
        };
        failing.get_or_insert_with(KafkaClient::tries).failed(error).await?;
        for (partition, leader) in client.leaders(&topic).await.unwrap_or_default() {
            if let Some(position) = positions.get_mut(&partition) {
                position.leader = leader;
            }
        }
    }
    Ok(())
}

async fn start(
    client: &mut KafkaClient,
    topic: &str,
    from_beginning: bool,
    exit_at_end: bool,
) -> Result<BTreeMap<i32, Position>> {
    let mut positions = BTreeMap::new();
    for p in client.topic_with_leaders(topic).await?.partitions {
        let at = if from_beginning { EARLIEST } else { LATEST };
        let offset = list_offset(client, topic, p.leader_id, p.partition_index, at).await?;
        let end = if exit_at_end {
            Some(list_offset(client, topic, p.leader_id, p.partition_index, LATEST).await?)
        } else {
            None
        };
        positions.insert(p.partition_index, Position { leader: p.leader_id, offset, end });
    }
    Ok(positions)
}

/// See [`LATEST`] and [`EARLIEST`].
pub async fn list_offset(
    client: &mut KafkaClient,
    topic: &str,
    leader: i32,
    partition: i32,
    timestamp: i64,
) -> Result<i64> {
    let leader = client.cluster().address_of(leader)?;
    Ok(client.cluster().connections().list_offset(leader, topic, partition, timestamp).await?)
}

/// What has come, and what went wrong with a partition beside it.
async fn fetch(
    client: &mut KafkaClient,
    topic: &str,
    leader: i32,
    positions: &mut BTreeMap<i32, Position>,
) -> Result<(Vec<(i32, Record)>, Option<anyhow::Error>)> {
    let wanted = |(partition, position): (&i32, &Position)| FetchPartition {
        partition: *partition,
        fetch_offset: position.offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let mine = positions.iter().filter(|(_, p)| p.leader == leader && p.end.is_none_or(|end| p.offset < end));
    let request = FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 16 << 20,
        topics: vec![FetchTopic {
            topic: SmolStr::new(topic),
            partitions: mine.map(wanted).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = client.cluster().ask_node(leader, &request, NAMED_TOPICS_VERSION_MAX).await?;
    check(response.error_code, None)?;
    let (mut records, mut trouble) = (Vec::new(), None);
    for answer in response.responses.into_iter().flat_map(|t| t.partitions) {
        let Some(position) = positions.get_mut(&answer.partition_index) else { continue };
        let batches = answer.records.unwrap_or_default().into_bytes();
        let unpacked = check(answer.error_code, None).map_err(anyhow::Error::from);
        let unpacked = unpacked.and_then(|()| Ok(unpack(batches, position.offset, usize::MAX, RECORD_BYTES_MAX)?));
        let fetched = match unpacked {
            Ok(fetched) => fetched,
            Err(error) => {
                trouble = Some(error);
                continue;
            }
        };
        let wanted = fetched.records.into_iter().filter(|r| position.end.is_none_or(|end| r.offset < end));
        records.extend(wanted.map(|record| (answer.partition_index, record)));
        position.offset = fetched.next_offset;
    }
    Ok((records, trouble))
}

fn print<W: Write>(out: &mut W, details: bool, is_terminal: bool, partition: i32, record: &Record) -> Result<()> {
    let write_field = |out: &mut W, bytes: &[u8]| match is_terminal {
        true => out.write_all(escape_bytes(bytes).as_bytes()),
        false => out.write_all(bytes),
    };
    if details {
        write!(out, "{partition}\t{}\t{}\t", record.offset, record.timestamp)?;
        write_field(out, record.key.as_deref().unwrap_or(b"null"))?;
        out.write_all(b"\t")?;
    }
    write_field(out, record.value.as_deref().unwrap_or_default())?;
    out.write_all(b"\n")?;
    Ok(())
}

/// A record for programs.
fn object(topic: &str, partition: i32, record: &Record) -> Value {
    let headers = record.headers.iter().map(|header| {
        let mut object = json!({ "name": header.key.as_str() });
        put(&mut object, "value", header.value.as_ref());
        object
    });
    let mut object = json!({
        "topic": topic,
        "partition": partition,
        "offset": record.offset,
        "timestamp": (record.timestamp >= 0).then_some(record.timestamp),
        "headers": headers.collect::<Vec<_>>(),
    });
    put(&mut object, "key", record.key.as_ref());
    put(&mut object, "value", record.value.as_ref());
    object
}

/// Bytes as text under a name; in base64 under another one if they are none, so that nobody takes one for the other.
fn put(object: &mut Value, name: &str, bytes: Option<&Bytes>) {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| BASE64.encode(bytes))) {
        None => object[name] = Value::Null,
        Some(Ok(text)) => object[name] = text.into(),
        Some(Err(encoded)) => object[format!("{name}_base64")] = encoded.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::RecordHeader;

    #[test]
    fn bytes_that_are_no_text_are_not_taken_for_text() {
        let bytes = Bytes::from_static;
        let header = |key: &str, value| RecordHeader { key: SmolStr::new(key), value };
        let record = Record {
            offset: 7,
            timestamp: -1,
            key: Some(bytes(b"\xff\x00")),
            value: None,
            headers: vec![header("trace", Some(bytes(b"a"))), header("trace", Some(bytes(b"\xfe")))],
        };
        let expected = json!({
            "topic": "t",
            "partition": 3,
            "offset": 7,
            "timestamp": null,
            "key_base64": "/wA=",
            "value": null,
            "headers": [{ "name": "trace", "value": "a" }, { "name": "trace", "value_base64": "/g==" }],
        });
        assert_eq!(object("t", 3, &record), expected);
    }
}
