//! Names the clients in trouble, with the repair, for the commands and the console. A *finding* is
//! a named problem that a broker has detected in a client's requests.
//!
//! For the writers that flood a topic it uses only the rates of that topic, which everyone who may
//! describe it sees.

use rookery_api::{ClientAdvice, ClientRow, ClientTopic, SuggestedQuota, inert};
use rookery_base::findings::Code;
use rookery_raft::shell;

/// A writer dominates from this share of the bytes on, if it also reaches one of the two rates.
const SHARE_MIN: f64 = 0.8;
const RECORDS_PER_SECOND_MIN: f64 = 100.0;
const BYTES_PER_SECOND_MIN: f64 = 100.0 * 1024.0;
/// A writer does not batch if it sends this often, with at most this many records.
const REQUESTS_PER_SECOND_MIN: f64 = 10.0;
const RECORDS_PER_REQUEST_MAX: f64 = 1.2;
const NAMED_MAX: usize = 3;

/// The worst writers if the rows are those of one topic, and the busiest client of each finding.
pub fn advise(clients: &[ClientRow], is_of_one_topic: bool) -> Vec<ClientAdvice> {
    let mut advice = if is_of_one_topic { floods(clients) } else { Vec::new() };
    let with_findings = Vec::from_iter(clients.iter().filter(|client| !client.findings.is_empty()));
    for code in Code::ALL.iter() {
        let entry = code.entry();
        let affected = Vec::from_iter(with_findings.iter().filter(|client| client.findings.contains(entry.name)));
        let Some(client) = affected.iter().max_by(|a, b| a.bytes_in.total_cmp(&b.bytes_in)) else { continue };
        let is_unbatched = matches!(code, Code::ClientUnbatched);
        if is_unbatched && advice.iter().any(|it| it.user == client.user && it.client_id == client.client_id) {
            continue;
        }
        let others = if affected.len() > 1 { format!(", like {} more", affected.len() - 1) } else { String::new() };
        advice.push(ClientAdvice {
            user: client.user.clone(),
            client_id: client.client_id.clone(),
            problem: format!("{} has the finding {}{others}. {}", name(client), entry.name, entry.meaning),
            remedy: Some(format!("to repair: {}", entry.remedy)),
            quota: quota(client).filter(|_| is_unbatched),
        });
    }
    advice
}

fn floods(clients: &[ClientRow]) -> Vec<ClientAdvice> {
    let uses = clients.iter().filter_map(|client| Some((client, client.topics.first()?)));
    let mut writers: Vec<_> = uses.filter(|(_, topic)| topic.writes).collect();
    writers.sort_by(|a, b| b.1.bytes_in.total_cmp(&a.1.bytes_in));
    let total: f64 = writers.iter().map(|(_, topic)| topic.bytes_in).sum();
    let share = |topic: &ClientTopic| (writers.len() > 1).then(|| topic.bytes_in / total);
    writers.iter().filter_map(|&(client, topic)| flood(client, topic, share(topic))).take(NAMED_MAX).collect()
}

/// `share` is `None` for a topic's only writer.
fn flood(client: &ClientRow, topic: &ClientTopic, share: Option<f64>) -> Option<ClientAdvice> {
    let is_busy = topic.records_in >= RECORDS_PER_SECOND_MIN || topic.bytes_in >= BYTES_PER_SECOND_MIN;
    let is_unbatched = topic.write_requests >= REQUESTS_PER_SECOND_MIN
        && topic.records_in <= topic.write_requests * RECORDS_PER_REQUEST_MAX;
    let dominates = share.filter(|share| *share >= SHARE_MIN && (is_busy || is_unbatched));
    let facts = [
        dominates.map(|share| format!("writes {:.0}% of the bytes of these clients", share * 100.0)),
        is_unbatched.then(|| format!("sends about one record per request, {:.0} times a second", topic.write_requests)),
    ];
    let facts: Vec<_> = facts.into_iter().flatten().collect();
    // The user `*` stands for several.
    if facts.is_empty() || client.user == "*" {
        return None;
    }
    let batching = "to batch: raise the producer's linger.ms (such as to 20) and batch.size, and do not flush or wait \
                    after each record";
    Some(ClientAdvice {
        user: client.user.clone(),
        client_id: client.client_id.clone(),
        problem: format!("{} {}", name(client), facts.join(", and ")),
        remedy: is_unbatched.then(|| batching.to_owned()),
        quota: quota(client),
    })
}

fn name(client: &ClientRow) -> String {
    let user = match (client.user.as_str(), client.is_logged_in) {
        ("", _) => String::new(),
        (user, true) => format!(" of user {}", inert(user)),
        (user, false) => format!(" of claimed user {}", inert(user)),
    };
    format!("client \"{}\"{user} at {}", inert(&client.client_id), client.address)
}

/// Suggests half of the client's rate. Each broker enforces a quota by itself.
fn quota(client: &ClientRow) -> Option<SuggestedQuota> {
    // Half of the rate on each broker, in KiB.
    let kib = (client.bytes_in / 2048.0 / client.brokers.len().max(1) as f64).max(1.0) as u64;
    let limit = format!("producer_byte_rate={kib}KiB");
    let ClientRow { user, client_id, .. } = client;
    let client_id = Some(client_id).filter(|id| !id.is_empty() && !id.contains('*'));
    let command = match client_id {
        None => shell::command("rookery quota set --user {} {}", &[user, &limit]),
        Some(client_id) => shell::command("rookery quota set --user {} --client-id {} {}", &[user, client_id, &limit]),
    };
    (user != "*" && client.bytes_in > 0.0).then(|| SuggestedQuota {
        client_id: client_id.cloned(),
        producer_byte_rate: kib * 1024,
        is_throttled: client.last_minute.throttled_ms > 0,
        command,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(client_id: &str, write_requests: f64, records_in: f64) -> ClientRow {
        let bytes_in = records_in * 1024.0;
        let topics = vec![ClientTopic { writes: true, write_requests, records_in, bytes_in, ..Default::default() }];
        ClientRow { user: "u".into(), client_id: client_id.into(), bytes_in, topics, ..Default::default() }
    }

    #[test]
    fn only_a_dominant_or_unbatched_writer_is_named_with_its_quota() {
        let command = |advice: &ClientAdvice| advice.quota.as_ref().unwrap().command.clone();
        assert!(floods(&[writer("alone", 50.0, 5000.0)]).is_empty());
        assert!(floods(&[writer("slow", 2.0, 2.0), writer("idle", 0.0, 0.0)]).is_empty());
        let dominant = floods(&[writer("quiet", 1.0, 100.0), writer("a b", 9.0, 900.0)]).remove(0);
        assert!(dominant.problem.contains("writes 90% of the bytes") && dominant.remedy.is_none(), "{dominant:?}");
        assert_eq!(command(&dominant), "rookery quota set --user u --client-id 'a b' producer_byte_rate=450KiB");
        let unbatched = floods(&[writer("producer-*", 40.0, 40.0)]).remove(0);
        assert_eq!(command(&unbatched), "rookery quota set --user u producer_byte_rate=20KiB");
        assert!(unbatched.remedy.unwrap().contains("linger.ms"));
    }
}
