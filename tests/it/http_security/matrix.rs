//! Sends every route without a login, without each grant, with a deny, and with the exact grants.

use super::{Client, secured_node};
use std::collections::BTreeSet;

/// The grants that each route needs. The file's header explains the format.
pub(super) const MATRIX: &str = include_str!("matrix.txt");
const EVERYTHING: [&str; 4] = ["ALL:CLUSTER", "ALL:TOPIC:*", "ALL:GROUP:*", "ALL:TRANSACTIONAL_ID:*"];

/// A line of `matrix.txt`: a request, and its status when the caller has the grants.
#[derive(Debug)]
pub(crate) struct Row<'a> {
    pub(crate) status: u16,
    pub(crate) method: &'a str,
    pub(crate) route: &'a str,
    pub(crate) body: &'a str,
}

pub(crate) fn all_rows() -> Vec<Row<'static>> {
    MATRIX.split("\n\n").skip(1).flat_map(|section| section.lines().skip(1)).map(Row::parse).collect()
}

/// Each `METHOD ROUTE` of the OpenAPI document.
pub(crate) fn operations(client: &Client) -> Vec<String> {
    let mut all = Vec::new();
    for (route, item) in client.get("/openapi.json")["paths"].as_object().unwrap() {
        let route = route.replace("/v3/clusters/{cluster_id}", "~");
        let methods = item.as_object().unwrap().keys().filter(|key| *key != "parameters");
        all.extend(methods.map(|method| format!("{} {route}", method.to_uppercase())));
    }
    all
}

impl<'a> Row<'a> {
    pub(crate) fn parse(line: &'a str) -> Self {
        let fields: Vec<_> = line.splitn(4, ' ').chain([""]).collect();
        Self { status: fields[0].parse().unwrap(), method: fields[1], route: fields[2], body: fields[3] }
    }

    /// The row's `METHOD ROUTE`, as in [`operations`].
    pub(crate) fn operation(&self) -> String {
        format!("{} {}", self.method, self.route.split('?').next().unwrap())
    }

    fn path(&self) -> String {
        self.path_of("t", "g")
    }

    pub(crate) fn path_of(&self, topic: &str, group: &str) -> String {
        let subject = format!("{topic}-value");
        let config = match self.route {
            route if route.starts_with("~/topics") => "retention.ms",
            route if route.starts_with("~/groups") => "share.session.timeout.ms",
            _ => "max.connections.per.ip",
        };
        let pieces = self.route.split(['{', '}']).map(|piece| match piece {
            "topic" | "topic_name" => topic,
            "group" | "group_id" | "consumer_group_id" | "share_group_id" => group,
            "partition" | "partition_id" => "0",
            "broker" | "broker_id" | "id" | "version" => "1",
            "subject" => subject.as_str(),
            "consumer_id" | "transactional_id" | "user" | "mirror" | "guid" | "context" => "x",
            "name" => config,
            fixed => fixed,
        });
        pieces.collect()
    }
}

#[test]
fn every_route_needs_exactly_its_grants() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "g", "--topic", "t", "--partitions", "1", "--dead-letter-topic", "dlq.g"], "");
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    let mut covered = BTreeSet::new();
    let mut wrong = Vec::new();
    for section in MATRIX.split("\n\n").skip(1) {
        let (heading, rows) = section.split_once('\n').unwrap();
        let needs: Vec<_> = heading.split(' ').filter(|word| word.contains(':')).collect();
        let rows: Vec<_> = rows.lines().map(Row::parse).collect();
        let mut expect = |client: &Client, acls: &[&str], refusal: Option<u16>| {
            admin.grant(acls);
            for row in &rows {
                let response = client.send(row.method, &row.path(), row.body);
                let hides_denial = refusal.is_none() && response.text.contains("AUTHORIZATION_FAILED");
                if response.status != refusal.unwrap_or(row.status) || hides_denial {
                    wrong.push(format!("{row:?} with {acls:?}: {} {:.300}", response.status, response.text));
                }
            }
        };
        expect(&admin.anonymous(), &[], (heading != "public").then_some(401));
        for need in &needs {
            expect(&alice, &needs.iter().copied().filter(|other| other != need).collect::<Vec<_>>(), Some(403));
            // A grant on the cluster would be enough for these routes, so it is left out.
            let allowed = &EVERYTHING[usize::from(heading.ends_with("or on the cluster"))..];
            expect(&alice, &[allowed, &[format!("!{need}").as_str()]].concat(), Some(403));
        }
        expect(&alice, &needs, None);
        covered.extend(rows.iter().map(Row::operation));
    }
    let missing = operations(&admin).into_iter().filter(|route| !covered.contains(route));
    wrong.extend(missing.map(|route| format!("matrix.txt lacks {route}")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_successful_change_is_audited_under_its_caller() {
    /// The last segments of routes that change nothing. The matrix sends an empty `acls:batch`.
    const NO_CHANGE: [&str; 10] = [
        "login",
        "logout",
        "records",
        "records:batch",
        "records:search",
        "receive",
        "preview",
        "previews",
        "verify",
        "acls:batch",
    ];
    let cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "g", "--topic", "t", "--partitions", "1", "--dead-letter-topic", "dlq.g"], "");
    let admin = Client::admin(&cluster, 0);
    let changes = || super::audit::entries(&admin, "change").lines().filter(|line| line.starts_with("success")).count();
    for row in MATRIX.lines().filter(|line| line.starts_with('2')).map(Row::parse).filter(|row| row.method != "GET") {
        let before = changes();
        admin.ok(row.method, &row.path(), row.body);
        let is_lookup = row.route.starts_with("/compatibility/") || row.route == "/subjects/{subject}";
        if is_lookup || row.route.starts_with("/topics/") || NO_CHANGE.contains(&row.route.rsplit('/').next().unwrap())
        {
            assert_eq!(changes(), before, "{row:?}");
        } else {
            cluster.until(&format!("{row:?} is audited"), || (changes() > before).then_some(()));
        }
    }
}
