//! Plants marked values in every kind of resource, and sends every HTTP route and every version of
//! every Kafka API as each of several users. A user must see exactly the marks that its ACLs open.
//!
//! `plan.txt` has the users, the marks, and the requests that plant them.

mod planting;
mod sweep;

use super::broker::Broker;
use crate::harness::{Role, free_ports, refused, server_args};
use crate::http_security::Client;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use planting::Plan;
use std::path::PathBuf;
use std::process::Command;
use sweep::Responses;

/// The last reader, which may read everything.
const ADMIN: &str = "admin";

struct Mark<'a> {
    text: &'a str,
    /// The readers (users) that must see it, and the flags that `plan.txt` explains.
    words: Vec<&'a str>,
}

impl<'a> Mark<'a> {
    fn parse(line: &'a str) -> Self {
        let mut words = line.split_whitespace();
        Self { text: words.next().unwrap(), words: words.collect() }
    }

    fn has(&self, word: &str) -> bool {
        self.words.contains(&word)
    }

    /// The text, and its base64 at each alignment.
    fn spellings(&self) -> Vec<String> {
        let tails = (0..3).map(|skipped| &self.text[skipped..]);
        let encoded = tails.map(|tail| BASE64_STANDARD.encode(&tail[..tail.len() / 3 * 3]));
        encoded.chain([self.text.to_owned()]).collect()
    }

    /// The requests whose responses have the mark.
    fn find<'r>(&self, responses: &'r Responses) -> Vec<&'r str> {
        let spellings = self.spellings();
        let found = responses.iter().filter(|(text, _)| spellings.iter().any(|mark| text.contains(mark.as_str())));
        found.map(|(_, request)| request.as_str()).collect()
    }

    /// Describes the problem if `reader` sees the mark and must not, or must see it and does not.
    fn check_reader(&self, reader: &str, http: &Responses, kafka: &Responses) -> Option<String> {
        let by_kafka = self.find(kafka);
        if reader == ADMIN && self.has("+kafka") && by_kafka.is_empty() {
            return Some(format!("no Kafka response has {}", self.text));
        }
        let found = [self.find(http), by_kafka].concat();
        match (self.has(reader), found.is_empty()) {
            (true, true) => Some(format!("{reader} never sees {}", self.text)),
            (false, false) => Some(format!("{reader} sees {} in {found:?}", self.text)),
            _ => None,
        }
    }

    /// Describes the problem if a file under `paths` contains the mark.
    fn check_files(&self, paths: &[PathBuf]) -> Option<String> {
        let search = Command::new("grep").args(["-rlF", "-e", &self.spellings().join("\n")]).args(paths).output();
        let search = search.unwrap();
        (search.status.code() != Some(1)).then(|| format!("{} is in a file: {search:?}", self.text))
    }
}

#[test]
fn each_user_sees_exactly_the_marks_that_its_rights_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = Broker::planned();
    let mut broker = Broker::planned();
    let mut plan = Plan::read();
    planting::plant(&mut plan, dir.path(), &mut source, &mut broker);

    let root = Client::plain(&broker.cluster, 0);
    let marks: Vec<_> = plan.lines("marks").into_iter().map(Mark::parse).collect();
    let mut wrong = Vec::new();
    for (user, line) in (1..).zip(plan.lines("readers")) {
        let (reader, acls) = line.split_once(": ").unwrap();
        broker.create_acls(user, &acls.split(", ").collect::<Vec<_>>());
        let client = planting::http_user(&root, user);
        let mut http = sweep::HttpSweep::new(&plan, &root);
        // The changes come last, because they remove marks.
        http.send(&client, sweep::Pass::Reads);
        let kafka = sweep::kafka(broker.login(user));
        http.send(&client, sweep::Pass::Changes);
        if reader == ADMIN {
            wrong.extend(http.unparsed.iter().map(|route| format!("no request gets past the parser of {route}")));
        }
        wrong.extend(marks.iter().filter_map(|mark| mark.check_reader(reader, &http.responses, &kafka)));
    }

    broker.cluster.terminate(0);
    let logs = [broker.cluster.log(0), broker.cluster.data_dir(0).join("audit")];
    let files = [broker.cluster.log(0), broker.cluster.data_dir(0), source.cluster.log(0), dir.path().join("bucket")];
    wrong.extend(marks.iter().filter(|mark| mark.has("-logs")).filter_map(|mark| mark.check_files(&logs)));
    wrong.extend(marks.iter().filter(|mark| mark.has("-files")).filter_map(|mark| mark.check_files(&files)));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_refused_setting_is_quoted_without_its_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let [kafka, peer, http] = free_ports();
    let address = format!("user:hush@127.0.0.1:{http}");
    let bucket = ["remote.storage.url=s3://bucket", "remote.storage.credentials=environment"];
    for (name, others) in [("mirror.sources", &bucket[..0]), ("remote.storage.endpoint", &bucket[..])] {
        let mut args = server_args(1, Role::Both, dir.path(), [kafka, peer, http], &format!("1@127.0.0.1:{peer}"));
        args.push(format!("--set={name}={address}"));
        args.extend(others.iter().map(|setting| format!("--set={setting}")));
        let (error, _) = refused(&args);
        assert!(error.contains(name) && error.contains("[hidden]@") && !error.contains("hush"), "{error}");
    }
}
