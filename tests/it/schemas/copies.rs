//! Decoded records that are copied to a cluster whose schema ids differ.

use super::commands::{exits, run};
use super::{Client, avro, register};
use crate::harness::Cluster;
use serde_json::{Value, json};

const PROTOBUF: &str = "syntax = \"proto3\"; package shop; message A {} message B { string job = 1; }";

#[test]
fn a_copy_gets_the_ids_of_its_subjects_in_the_destination() {
    let [source, target] = [(); 2].map(|()| Cluster::start(1));
    let client = Client::plain(&source, 0);
    register(&client, "t-key", "AVRO", r#""string""#);
    register(&client, "t-value", "AVRO", &avro(&["total", "old?"]));
    register(&client, "shop.B", "PROTOBUF", PROTOBUF);
    run(&source, "queue create t --partitions 1", "");
    run(&source, "produce t -K = --key-schema t-key --schema t-value", r#""k"={"total":9007199254740993,"old":1}"#);
    run(&source, "produce t -K = --key-schema t-key --schema shop.B --schema-message B", r#""k"={"job":"x"}"#);
    run(&source, "produce t -K = --key-schema t-key --tombstone", "\"k\"=\n\"other\"=");
    let consumed = run(&source, "consume t -o start -n 3 --decode --output json", "");
    let printed = [
        run(&source, "topic search t --key k --output json", ""),
        run(&source, "topic search t --key k --output jsonl", ""),
        (0..3).map(|_| run(&source, "queue receive t --wait 1m --accept --decode --output json", "")).collect(),
        consumed.clone(),
    ];

    run(&target, "topic create copy --partitions 1", "");
    let client = Client::plain(&target, 0);
    register(&client, "shop.B", "PROTOBUF", PROTOBUF);
    exits(&target, "produce copy --input json", &consumed, 1, "no subject copy-key or t-key");
    register(&client, "copy-value", "AVRO", &avro(&["total"]));
    register(&client, "t-key", "AVRO", r#""string""#);
    exits(&target, "produce copy --input json", &consumed, 1, "fits no version of subject copy-value");
    register(&client, "copy-value", "AVRO", &avro(&["total", "old?"]));
    register(&client, "copy-value", "AVRO", &avro(&["total", "new?"]));
    let last = |count| run(&target, &format!("consume copy --last {count} -e --decode -f %k=%v;"), "");
    let expected = r#""k"={"total":9007199254740993,"old":1};"k"={"job":"x"};"k"=;"#;
    for (index, lines) in printed.iter().enumerate() {
        run(&target, "produce copy --input json", lines);
        assert_eq!(last(99), expected.repeat(index + 1), "{lines}");
    }

    let mut edited: Value = serde_json::from_str(consumed.lines().next().unwrap()).unwrap();
    edited["value_decoded"] = json!({ "total": 5 });
    run(&target, "produce copy --input json", &edited.to_string());
    run(&target, "produce copy --input json --schema copy-value", &edited.to_string());
    assert_eq!(last(2), r#""k"={"total":5};"k"={"total":5,"new":0};"#);
}

#[test]
fn an_id_in_a_header_is_replaced_there() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    register(&client, "t-value", "AVRO", &avro(&["total"]));
    register(&client, "copy-value", "AVRO", &avro(&["total", "new?"]));
    let guid: uuid::Uuid = client.get("/schemas/ids/1")["guid"].as_str().unwrap().parse().unwrap();
    for topic in ["t", "copy"] {
        run(&cluster, &format!("topic create {topic} --partitions 1"), "");
    }
    run(&cluster, &format!("produce t --encoding hex -H __value_schema_id=01{}", guid.simple()), "02");
    let line = run(&cluster, "consume t -o start -e --decode --output jsonl", "");
    assert!(line.contains(r#""value_subject":"t-value","value_schema_version":1"#), "{line}");
    run(&cluster, "produce copy --input json", &line);
    assert_eq!(
        run(&cluster, "consume copy -o start -e --encoding hex -f %h;%v", ""),
        "__value_schema_id=0000000002;0200"
    );
}
