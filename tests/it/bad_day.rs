//! Each incident of docs/operate/bad-day.md is staged on one node, and then diagnosed and repaired
//! with the page's own commands.

use crate::clients::{client, connect, frame, json_of, produce, send, write};
use crate::group_lag;
use crate::harness::{Cluster, Role};
use crate::mirroring::{assert_contains, attempt, await_text, both_streams, run};
use rookery_base::clock::unix_ms;
use rookery_protocol::messages::ConsumerGroupHeartbeatRequest;
use std::collections::VecDeque;
use std::io::Write;

const PAGE: &str = include_str!("../../docs/operate/bad-day.md");

/// Acts as the page's reader: follows its code blocks in their order.
struct Reader<'a> {
    cluster: &'a Cluster,
    blocks: VecDeque<&'static str>,
}

impl Reader<'_> {
    fn next_block(&mut self, language: &str) -> &'static str {
        let (found, body) = self.blocks.pop_front().unwrap().split_once('\n').unwrap();
        assert_eq!(found, language, "{body}");
        body
    }

    fn next_commands(&mut self) -> Vec<&'static str> {
        self.next_block("sh").lines().map(|line| line.strip_prefix("rookery ").unwrap()).collect()
    }

    /// Runs the next commands, which must succeed, and returns their output.
    fn execute(&mut self) -> String {
        self.next_commands().into_iter().map(|command| run(self.cluster, command)).collect()
    }

    /// Repeats `incident` and the next commands until they print what the page shows below them.
    fn diagnose(&mut self, mut incident: impl FnMut()) -> String {
        let commands = self.next_commands();
        let shown = self.next_block("text");
        self.cluster.until(shown, || {
            incident();
            let printed: String = commands.iter().map(|line| both_streams(&attempt(self.cluster, line))).collect();
            let words = wording(&printed);
            shown.split("...").all(|part| words.contains(&wording(part))).then_some(printed)
        })
    }
}

/// Removes what differs between runs: numbers, the plural of a duration, and the widths of columns.
fn wording(text: &str) -> String {
    let text = text.replace(|c: char| c.is_ascii_digit(), "").replace("seconds", "second");
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// Five members of `group` in a row join at `offset` of `orders`, and leave without a commit.
fn crash_at(cluster: &Cluster, group: &str, offset: i64) {
    run(cluster, &format!("group reset {group} orders --to {offset} --yes"));
    let mut stream = connect(cluster, 0, group);
    for member in 0..5 {
        for member_epoch in [0, -1] {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: group.into(),
                member_id: format!("member-{member}").into(),
                member_epoch,
                rebalance_timeout_ms: 300_000,
                subscribed_topic_names: Some(vec!["orders".into()]),
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            };
            send(&mut stream, group, 1, &request);
        }
    }
}

fn flood(cluster: &Cluster, reader: &mut Reader<'_>) {
    let mut importer = connect(cluster, 0, "importer");
    write(cluster, &mut importer, "events", 1);
    let requests = frame("importer", 9, &produce("events", 1, 0)).repeat(200);
    let diagnosis = reader.diagnose(|| {
        importer.write_all(&requests).unwrap();
        write(cluster, &mut importer, "events", 1);
    });
    assert_contains(&diagnosis, &["`rookery quota set --user ANONYMOUS --client-id importer producer_byte_rate="]);

    reader.execute();
    cluster.until("the importer is throttled", || {
        send(&mut importer, "importer", 9, &produce("events", 200, -1));
        let page = json_of(cluster, "clients");
        (client(&page, "importer")?["last_minute"]["throttled_ms"].as_u64()? > 0).then_some(())
    });
}

fn crash_loop(cluster: &Cluster, reader: &mut Reader<'_>) {
    crash_at(cluster, "billing", 2);
    assert_contains(&reader.diagnose(|| {}), &["has restarted 4 times", "`rookery group pause billing`"]);

    reader.execute();
    await_text(cluster, "why group billing", "group billing: it is paused");
    reader.execute();
    assert_contains(&run(cluster, "consume orders --group billing -n 1"), &["record-000002"]);
}

fn poison_record(cluster: &Cluster, reader: &mut Reader<'_>) {
    crash_at(cluster, "shipping", 7);
    let diagnosis = reader.diagnose(|| {});
    assert_contains(&diagnosis, &["orders-0 has stayed at offset 7", "`rookery group skip shipping orders:0`"]);
    assert_contains(&reader.execute(), &["record-000007"]);

    reader.execute();
    assert_contains(&run(cluster, "consume orders --group shipping -n 1"), &["record-000008"]);
}

fn behind_retention(cluster: &Cluster, reader: &mut Reader<'_>) {
    // The batch is larger than retention.bytes, but retention keeps the last one.
    group_lag::produce(cluster, "views", "0123456789", unix_ms());
    run(cluster, "group reset reports views --to 2 --yes");
    run(cluster, "config set topic views retention.bytes=100 --yes");
    let diagnosis = reader.diagnose(|| {});
    assert_contains(&diagnosis, &["`rookery config set topic views rookery.retention.hold.groups=reports`"]);

    reader.execute();
    run(cluster, "config set topic views retention.ms=1 --yes");
    await_text(cluster, "health --cluster", "expired records that group reports has not read");
    let read = run(cluster, "consume views --group reports --exit-at-end");
    assert_eq!(read.lines().filter(|line| *line == "v").count(), 8, "{read}");
}

fn failing_queue(cluster: &Cluster, reader: &mut Reader<'_>) {
    run(cluster, "queue create jobs");
    run(cluster, "queue send jobs photo-7");
    let receipt = cluster.until("the job is delivered", || {
        let printed = both_streams(&attempt(cluster, "queue receive jobs"));
        printed.lines().find_map(|line| line.strip_prefix("receipt ")).map(|rest| rest.trim().to_owned())
    });
    run(cluster, &format!("queue ack jobs {receipt} --reject --reason timeout"));
    assert_contains(&reader.diagnose(|| {}), &["1 dead letter", "photo-7", "`rookery queue redrive jobs`"]);

    reader.execute();
    await_text(cluster, "queue receive jobs --accept", "photo-7");
    await_text(cluster, "why queue jobs", "share group jobs: healthy");
}

#[test]
fn the_commands_of_the_bad_day_page_name_and_repair_each_incident() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.settings.push("log.retention.check.interval.ms=200".to_owned());
    cluster.launch_all();
    for topic in ["events", "orders", "views"] {
        run(&cluster, &format!("topic create {topic} --partitions 1"));
    }
    cluster.produce("orders", 0..10);

    let mut reader = Reader { cluster: &cluster, blocks: PAGE.split("```").skip(1).step_by(2).collect() };
    flood(&cluster, &mut reader);
    crash_loop(&cluster, &mut reader);
    poison_record(&cluster, &mut reader);
    behind_retention(&cluster, &mut reader);
    failing_queue(&cluster, &mut reader);
    assert!(reader.blocks.is_empty(), "not tested: {:?}", reader.blocks);
}
