//! Names the writers that flood a topic, with the repair, under the table of its clients.
//!
//! It uses only the rates of that topic, which everyone who may describe it sees.

use rookery_api::{ClientRow, ClientTopic, inert};
use rookery_raft::shell;

/// A writer dominates from this share of the bytes on, if it also reaches one of the two rates.
const SHARE_MIN: f64 = 0.8;
const RECORDS_PER_SECOND_MIN: f64 = 100.0;
const BYTES_PER_SECOND_MIN: f64 = 100.0 * 1024.0;
/// A writer does not batch if it sends this often, with at most this many records.
const REQUESTS_PER_SECOND_MIN: f64 = 10.0;
const RECORDS_PER_REQUEST_MAX: f64 = 1.2;
const NAMED_MAX: usize = 3;

/// A paragraph for each of the worst writers. The rows must be those of one topic.
pub fn notes(clients: &[ClientRow]) -> Vec<String> {
    let uses = clients.iter().filter_map(|client| Some((client, client.topics.first()?)));
    let mut writers: Vec<_> = uses.filter(|(_, topic)| topic.writes).collect();
    writers.sort_by(|a, b| b.1.bytes_in.total_cmp(&a.1.bytes_in));
    let total: f64 = writers.iter().map(|(_, topic)| topic.bytes_in).sum();
    let share = |topic: &ClientTopic| (writers.len() > 1).then(|| topic.bytes_in / total);
    writers.iter().filter_map(|&(client, topic)| note(client, topic, share(topic))).take(NAMED_MAX).collect()
}

/// `share` is `None` for a topic's only writer.
fn note(client: &ClientRow, topic: &ClientTopic, share: Option<f64>) -> Option<String> {
    let is_busy = topic.records_in >= RECORDS_PER_SECOND_MIN || topic.bytes_in >= BYTES_PER_SECOND_MIN;
    let is_unbatched = topic.write_requests >= REQUESTS_PER_SECOND_MIN
        && topic.records_in <= topic.write_requests * RECORDS_PER_REQUEST_MAX;
    let dominates = share.filter(|share| *share >= SHARE_MIN && (is_busy || is_unbatched));
    let facts = [
        dominates.map(|share| format!("writes {:.0}% of the bytes above", share * 100.0)),
        is_unbatched.then(|| format!("sends about one record per request, {:.0} times a second", topic.write_requests)),
    ];
    let facts: Vec<_> = facts.into_iter().flatten().collect();
    // The user `*` stands for several.
    if facts.is_empty() || client.user == "*" {
        return None;
    }
    let mut lines = vec![format!(
        "client \"{}\" of user {} {}",
        inert(&client.client_id),
        inert(&client.user),
        facts.join(", and ")
    )];
    if is_unbatched {
        let batching = "to batch: raise the producer's linger.ms (such as to 20) and batch.size, and do not flush or \
                        wait after each record";
        lines.push(batching.to_owned());
    }
    lines.push(quota(client, topic));
    Some(lines.join("\n"))
}

/// Suggests half of the client's rate. Each broker enforces a quota by itself.
fn quota(client: &ClientRow, topic: &ClientTopic) -> String {
    let kib = (topic.bytes_in / 2048.0 / client.brokers.len().max(1) as f64).max(1.0) as u64;
    let limit = format!("producer_byte_rate={kib}KiB");
    let ClientRow { user, client_id, .. } = client;
    let (whom, command) = match client_id.is_empty() || client_id.contains('*') {
        true => ("all clients of that user", shell::command("rookery quota set --user {} {}", &[user, &limit])),
        false => ("it", shell::command("rookery quota set --user {} --client-id {} {}", &[user, client_id, &limit])),
    };
    let more = if client.last_minute.throttled_ms > 0 { " more than its quota does" } else { "" };
    format!("to slow {whom} down{more}, per broker and in all topics: `{command}` (needs AlterConfigs on the cluster)")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(client_id: &str, write_requests: f64, records_in: f64) -> ClientRow {
        let bytes_in = records_in * 1024.0;
        let topic = ClientTopic { writes: true, write_requests, records_in, bytes_in, ..Default::default() };
        ClientRow { user: "u".into(), client_id: client_id.into(), topics: vec![topic], ..Default::default() }
    }

    #[test]
    fn only_a_dominant_or_unbatched_writer_is_named_with_its_quota() {
        assert!(notes(&[writer("alone", 50.0, 5000.0)]).is_empty());
        assert!(notes(&[writer("slow", 2.0, 2.0), writer("idle", 0.0, 0.0)]).is_empty());
        let dominant = notes(&[writer("quiet", 1.0, 100.0), writer("a b", 9.0, 900.0)]).concat();
        assert!(dominant.contains("writes 90% of the bytes") && !dominant.contains("linger.ms"), "{dominant}");
        assert!(dominant.contains("`rookery quota set --user u --client-id 'a b' producer_byte_rate=450KiB`"));
        let unbatched = notes(&[writer("producer-*", 40.0, 40.0)]).concat();
        assert!(unbatched.contains("linger.ms") && unbatched.contains("--user u producer_byte_rate=20KiB"));
    }
}
