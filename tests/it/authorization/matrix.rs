//! Sends every version of every API with no ACL, with all but one of the ACLs that it needs, with a
//! Deny for each of them, and with exactly those. The responses must equal Kafka's, as recorded by
//!
//! ```sh
//! KAFKA_CLASSPATH="$KAFKA_HOME/libs/*" cargo test --test it -- --ignored record_kafka
//! ```

use super::broker::{Broker, Client};
use super::summary::{denials, summarize};
use super::{cluster_cases, group_cases, requests, topic_cases, transaction_cases};
use crate::raw_clients::{Producer, join_consumer_group, send};
use rookery_protocol::messages::{ApiKey, ApiVersionsRequest, Request};
use rookery_protocol::versions::{self, APIS};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::RangeBounds;

/// Relative to the package, where tests run. Each line is `CASE | ACLS | VERSIONS | SUMMARY`.
const FIXTURE: &str = "tests/fixtures/kafka_authorization.txt";

/// The summary of each version's response, by `CASE | ACLS`.
type Results = BTreeMap<String, BTreeMap<i16, String>>;

struct Matrix<'a> {
    broker: &'a Broker,
    newest_versions: BTreeMap<i16, i16>,
    /// A user for each set of ACLs.
    users: BTreeMap<Vec<String>, usize>,
    sent: BTreeSet<(ApiKey, i16)>,
    results: Results,
}

/// Sends the requests of the `*_cases` modules.
pub trait Cases {
    /// Runs a case in all versions.
    fn case<R: Request<Response: Debug>>(&mut self, needs: &[&str], request: impl Fn(&mut Client) -> R) {
        self.variant("", .., needs, request);
    }

    /// Runs one of several cases of an API.
    fn variant<R: Request<Response: Debug>>(
        &mut self,
        label: &str,
        range: impl RangeBounds<i16>,
        needs: &[&str],
        request: impl Fn(&mut Client) -> R,
    );
}

pub fn run_cases(cases: &mut impl Cases) {
    group_cases::run(cases);
    transaction_cases::run(cases);
    topic_cases::run(cases);
    cluster_cases::run(cases);
}

pub fn assert_every_api(sent: &BTreeSet<(ApiKey, i16)>) {
    // These two come before there is a principal.
    for api in APIS.iter().filter(|api| !matches!(api.key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)) {
        for version in api.accepted.clone() {
            assert!(sent.contains(&(api.key, version)), "{} {version} has no case", api.key.name());
        }
    }
}

impl Cases for Matrix<'_> {
    fn variant<R: Request<Response: Debug>>(
        &mut self,
        label: &str,
        range: impl RangeBounds<i16>,
        needs: &[&str],
        request: impl Fn(&mut Client) -> R,
    ) {
        let case = format!("{} {label}", R::KEY.name());
        let newest = self.newest_versions[&(R::KEY as i16)];
        for acls in acl_sets(needs) {
            let mut client = self.login(&acls);
            let acls = if acls.is_empty() { "no ACL".to_owned() } else { acls.join(", ") };
            let results = self.results.entry(format!("{} | {acls}", case.trim())).or_default();
            for version in versions::api(R::KEY).unwrap().accepted.clone().filter(|v| range.contains(v) && *v <= newest)
            {
                client.version = version;
                let request = request(&mut client);
                results.insert(version, summarize(&client.request(version, &request), &self.broker.topic_ids));
                self.sent.insert((R::KEY, version));
            }
        }
    }
}

impl Matrix<'_> {
    fn login(&mut self, acls: &[String]) -> Client {
        let next = self.users.len() + 1;
        let user = *self.users.entry(acls.to_vec()).or_insert(next);
        if user == next && !acls.is_empty() {
            self.broker.create_acls(user, acls);
        }
        self.broker.login(user)
    }
}

/// The full set comes last, because only its requests may change something.
fn acl_sets(needs: &[&str]) -> Vec<Vec<String>> {
    let all: Vec<_> = needs.iter().map(|need| (*need).to_owned()).collect();
    let mut sets = vec![Vec::new()];
    sets.extend(all.iter().map(|lacking| all.iter().filter(|need| *need != lacking).cloned().collect::<Vec<_>>()));
    sets.extend(all.iter().map(|need| [all.clone(), vec![format!("deny {need}")]].concat()));
    sets.push(all);
    sets.dedup();
    sets
}

/// Creates what the responses could reveal: offsets, members, transactions and a token.
pub fn populate(broker: &Broker) {
    let cluster = &broker.cluster;
    let mut owner = broker.login(0);
    let token = message!(CreateDelegationTokenRequest {
        owner_principal_type: None,
        owner_principal_name: None,
        max_lifetime_ms: -1
    });
    assert_eq!(owner.request(3, &token).error_code, 0);
    join_consumer_group(cluster, "consumers", "t");
    for group in ["g", "hidden"] {
        send(cluster, 8, &requests::offset_commit(group, &owner.topics()[..2]), |r| {
            r.topics[0].partitions[0].error_code
        });
    }
    let mut heartbeat = requests::share_join();
    cluster.until("the share consumer has partitions", || {
        let response = send(cluster, 1, &heartbeat, |r| r.error_code);
        heartbeat.member_epoch = response.member_epoch;
        response.assignment?.topic_partitions.pop()
    });
    send(cluster, 7, &requests::create_topics(&["changelog"]), |r| r.topics[0].error_code);
    broker.append("changelog");
    send(cluster, 0, &requests::streams_join(), |r| r.error_code);
    Producer::init(cluster, "x").produce("t", "open");
    Producer::init(cluster, "hidden");
}

fn run(broker: &Broker) -> Matrix<'_> {
    populate(broker);
    let apis = broker.request(0, &ApiVersionsRequest::default()).api_keys;
    let newest_versions = apis.iter().map(|api| (api.api_key, api.max_version)).collect();
    let mut matrix =
        Matrix { broker, newest_versions, users: BTreeMap::new(), sent: BTreeSet::new(), results: Results::new() };
    run_cases(&mut matrix);
    matrix
}

fn read_fixture() -> Results {
    let mut results = Results::new();
    for line in std::fs::read_to_string(FIXTURE).unwrap().lines() {
        let [summary, versions, case] = line.rsplitn(3, " | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (first, last) = versions.split_once('-').unwrap();
        let versions = first.parse::<i16>().unwrap()..=last.parse().unwrap();
        results.entry(case.to_owned()).or_default().extend(versions.map(|version| (version, summary.to_owned())));
    }
    results
}

/// What Rookery responds where Kafka responds with `summary`.
fn with_known_differences(case: &str, summary: &str) -> String {
    if case.starts_with("AlterShareGroupOffsets") {
        // Kafka reveals the id, and so the existence, of a denied topic.
        summary.replace(" topic_id=hidden", "").replace(" topic_id=t {error_code", " {error_code")
    } else if case.starts_with("CreateTopics") {
        // Kafka makes up an id for a topic that it only validates.
        summary.replace(" topic_id=other", "")
    } else if case == "ShareFetch | Read Group sharers, Read Topic t" {
        // Kafka may leave out an allowed partition that has no records.
        summary.replace("{error_code=29}}}", "{error_code=29}} {topic_id=t}}")
    } else {
        summary.to_owned()
    }
}

#[test]
#[ignore = "starts Kafka, and rewrites the fixture"]
fn record_kafka() {
    let broker = Broker::kafka(&std::env::var("KAFKA_CLASSPATH").unwrap());
    let mut text = String::new();
    for (case, summaries) in run(&broker).results {
        for same in Vec::from_iter(summaries).chunk_by(|a, b| a.1 == b.1) {
            text += &format!("{case} | {}-{} | {}\n", same[0].0, same[same.len() - 1].0, same[0].1);
        }
    }
    std::fs::write(FIXTURE, text).unwrap();
}

#[test]
fn every_version_of_every_api_is_authorized_as_in_kafka() {
    let broker = Broker::rookery();
    let matrix = run(&broker);
    assert_every_api(&matrix.sent);
    let kafka = read_fixture();
    assert!(kafka.keys().eq(matrix.results.keys()), "the cases have changed: record the fixture again");
    let mut differences = Vec::new();
    for (case, summaries) in &matrix.results {
        for (version, actual) in summaries {
            // A version that is newer than the recorded Kafka must at least have the same errors.
            let (recorded, expected) = kafka[case].range(..=*version).next_back().unwrap();
            let expected = &with_known_differences(case, expected);
            let agrees = if recorded == version { actual == expected } else { denials(actual) == denials(expected) };
            if !agrees {
                differences.push(format!("{case} | {version}\n  Kafka   {expected}\n  Rookery {actual}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
