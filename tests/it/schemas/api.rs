//! Confluent's REST API and `/admin/v1/schemas`, as clients use and misuse them.

use super::{Client, avro, referencing, refused, register};
use crate::harness::{Cluster, Role, free_ports};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

fn node() -> (Cluster, Client) {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    (cluster, client)
}

/// A request body with the Avro record `Order`. A field that ends in `?` has a default.
fn order(fields: &[&str]) -> Value {
    json!({ "schema": avro(fields) })
}

#[test]
fn every_node_serves_a_registration_at_once() {
    let cluster = Cluster::start(3);
    let clients = [0, 1, 2].map(|i| Client::plain(&cluster, i));
    assert_eq!(clients[1].get("/subjects"), json!([]));
    assert_eq!(clients[1].get("/admin/v1/schemas")["ownership"], "unused");
    for round in 1..=12 {
        let subject = format!("s{round}");
        let id = register(&clients[round % 3], &subject, "AVRO", &avro(&[subject.as_str()]));
        assert_eq!(id, round as i64);
        let by_id = clients[(round + 1) % 3].get(&format!("/schemas/ids/{id}"));
        let latest = clients[(round + 2) % 3].get(&format!("/subjects/{subject}/versions/latest"));
        assert_eq!(by_id["schema"], latest["schema"]);
    }
}

#[test]
fn reads_take_the_parameters_and_spellings_of_the_clients() {
    let (_cluster, client) = node();
    register(&client, "a%2Fb", "AVRO", &avro(&["n"]));
    let tagged = json!({ "schema": avro(&["n", "m?"]), "metadata": { "properties": { "k": "v" } }, "new": 1 });
    let typed = client.with("content-type", "application/vnd.schemaregistry.v1+json; charset=utf-8");
    typed.ok("POST", "/subjects/a%2Fb/versions?normalize=False", tagged);
    client.ok("POST", "/subjects/outer/versions", referencing("Outer", "Order", "a/b"));
    client.ok("POST", "/contexts/.c/subjects/x/versions", json!({ "schema": "\"int\"", "references": null }));
    let guid = format!("/schemas/guids/{}", client.get("/schemas/ids/2")["guid"].as_str().unwrap());
    let ids_of_guid = format!("{guid}/ids");
    // Each row: a path, a JSON pointer into its response, and the value there.
    for (path, pointer, expected) in [
        ("/subjects/?deleted=False&deleted_only=False&offset=0&limit=-1&new=1", "", json!(["a/b", "outer", ":.c:x"])),
        ("/subjects?offset=1&limit=1", "", json!(["outer"])),
        ("/subjects?subjectPrefix=a", "", json!(["a/b"])),
        ("/contexts/.c/subjects", "", json!([":.c:x"])),
        ("/contexts", "", json!([".", ".c"])),
        ("/contexts/.c/schemas/ids/1/schema", "", json!("int")),
        ("/schemas/ids/1/schema?subject=:.c:", "", json!("int")),
        ("/schemas/ids/1/schema?subject=", "/name", json!("Order")),
        ("/schemas/ids/1?fetchMaxId=true", "/maxId", json!(3)),
        ("/schemas/ids/3/schema?format=resolved", "/fields/0/type/name", json!("Order")),
        ("/schemas/ids/2/subjects", "", json!(["a/b"])),
        ("/schemas/ids/2?includeSubjects=True", "/subjects", json!(["a/b"])),
        ("/schemas/ids/2/versions", "", json!([{ "subject": "a/b", "version": 2 }])),
        (guid.as_str(), "/metadata/properties/k", json!("v")),
        (ids_of_guid.as_str(), "", json!([{ "context": ".", "id": 2 }])),
        ("/schemas?latestOnly=true", "/0/version", json!(2)),
        ("/schemas/types", "", json!(["AVRO", "PROTOBUF", "JSON"])),
        ("/subjects/a%2Fb/versions/-1", "/id", json!(2)),
        ("/subjects/a%2Fb/versions/1/referencedby", "", json!([3])),
        ("/subjects/a%2Fb/metadata?key=k&value=v", "/version", json!(2)),
        ("/config/outer?defaultToGlobal=true", "/compatibilityLevel", json!("BACKWARD")),
        ("/mode", "/mode", json!("READWRITE")),
        ("/admin/v1/schemas/subjects?sort=versions&order=desc&limit=1", "/subjects/0/subject", json!("a/b")),
        ("/admin/v1/schemas/subjects?search=OUT&type=AVRO", "/total", json!(1)),
    ] {
        assert_eq!(client.get(path).pointer(pointer), Some(&expected), "{path}");
    }
    assert_eq!(client.ok("POST", "/subjects/a%2Fb", order(&["n"]))["version"], 1);
    assert_eq!(client.with("accept", "application/json").get("/"), json!({}));
    let diff = client.get("/admin/v1/schemas/subjects/a%2Fb/diff");
    let added = diff["lines"].as_array().unwrap().iter().filter(|line| line["change"] == "added");
    let added: String = added.map(|line| line["text"].as_str().unwrap()).collect();
    assert!(added.contains("\"m\"") && added.contains("metadata") && !added.contains("Order"), "{diff}");
}

#[test]
fn levels_modes_and_references_decide_what_may_change() {
    let (_cluster, client) = node();
    register(&client, "s", "AVRO", &avro(&["n"]));
    let breaking = order(&["n", "price"]);
    assert!(refused(&client, "POST /subjects/s/versions", &breaking, 409).contains("price"));
    assert_eq!(client.ok("POST", "/compatibility/subjects/s/versions", &breaking), json!({ "is_compatible": false }));
    let verbose = client.ok("POST", "/compatibility/subjects/s/versions/latest?verbose=True", &breaking);
    assert!(verbose["messages"].to_string().contains("price"), "{verbose}");
    let level = json!({ "compatibility": "FORWARD" });
    assert_eq!(client.ok("PUT", "/config/s", &level), level);
    client.ok("PUT", "/mode/s", json!({ "mode": "READONLY" }));
    refused(&client, "POST /subjects/s/versions", &breaking, 42205);
    client.ok("DELETE", "/mode/s", "");
    client.ok("POST", "/subjects/s/versions", &breaking);

    client.ok("POST", "/subjects/outer/versions", referencing("Outer", "Order", "s"));
    refused(&client, "DELETE /subjects/s", "", 42206);
    refused(&client, "DELETE /subjects/outer?permanent=true", "", 40405);
    assert_eq!(client.ok("DELETE", "/subjects/s/versions/latest", ""), 2);
    assert_eq!(client.ok("DELETE", "/subjects/outer", ""), json!([1]));
    assert_eq!(client.get("/subjects?deletedOnly=true"), json!(["outer"]));
    assert_eq!(client.get("/subjects/s/versions?deleted=true"), json!([1, 2]));
    assert_eq!(client.get("/schemas/ids/3").get("subjects"), None);
    assert_eq!(client.get("/schemas/ids/3?includeSubjects=true")["subjects"], json!([]));
    client.ok("DELETE", "/subjects/outer?permanent=true", "");
    refused(&client, "GET /schemas/ids/3", "", 40403);
    assert_eq!(register(&client, "other", "JSON", "{}"), 4);

    // An invalid default is refused on request, unless the subject already has that schema.
    let text = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"string","default":null}]}"#;
    let body = json!({ "schema": text });
    let paths = ["/subjects/d", "/compatibility/subjects/d"].map(|of| format!("{of}/versions?validateDefaults=true"));
    for path in &paths {
        assert!(refused(&client, &format!("POST {path}"), &body, 42201).contains("not a usable string"));
    }
    let id = register(&client, "d", "AVRO", text);
    assert_eq!(client.ok("POST", &paths[0], &body)["id"], id);
    assert_eq!(client.ok("POST", &paths[1], &body)["is_compatible"], true);
}

#[test]
fn an_import_keeps_ids_and_a_released_registry_is_read_only() {
    let (_cluster, client) = node();
    let batch = |text: &str| json!({ "schemas": [{ "subject": "s", "version": 3, "id": 70, "schema": text }] });
    let text = r#"{ "type": "int" }"#;
    assert_eq!(client.ok("POST", "/admin/v1/schemas/import", batch(text))["imported"], 1);
    assert_eq!(client.ok("POST", "/admin/v1/schemas/import", batch(text))["unchanged"], 1);
    assert_eq!(client.send("POST", "/admin/v1/schemas/import", batch("\"long\"")).status, 422);
    client.ok("POST", "/admin/v1/schemas/release", "");
    assert_eq!(client.get("/schemas/ids/70")["schema"], text);
    assert!(refused(&client, "POST /subjects/t/versions", order(&[]), 42205).contains("rookery schema adopt"));
    client.ok("POST", "/admin/v1/schemas/adopt", "");
    // An adoption skips ids, because another registry may have assigned some in between.
    assert!(register(&client, "t", "AVRO", &avro(&[])) > 100_000);

    refused(&client, "PUT /mode", json!({ "mode": "IMPORT" }), 42205);
    client.ok("PUT", "/mode?force=True", json!({ "mode": "IMPORT" }));
    let numbered = json!({ "schema": "\"long\"", "id": 900_000_000, "version": 2 });
    assert_eq!(client.ok("POST", "/subjects/u/versions", numbered)["id"], 900_000_000);
}

#[test]
fn every_layer_refuses_bad_input_in_confluents_format() {
    const REGISTER: &str = "POST /subjects/t/versions";
    let (_cluster, client) = node();
    register(&client, "s", "AVRO", &avro(&["n"]));
    for (request, code) in [
        ("GET /associations/resources/-/orders?resourceType=topic", 404),
        ("GET /contexts/.c/admin/v1/cluster", 404),
        ("PATCH /subjects", 405),
        ("GET /subjects?limit=x", 400),
        ("GET /subjects/%FF/versions", 400),
        ("GET /contexts/%FF/subjects", 400),
        ("GET /subjects/s/metadata?key=k", 400),
        ("GET /subjects/t/versions", 40401),
        ("GET /subjects/s/versions/2", 40402),
        ("GET /subjects/s/versions/0", 42202),
        ("DELETE /subjects/s/versions/99999999999", 42202),
        ("GET /schemas/ids/99999999999", 40403),
        ("GET /schemas/guids/x", 40403),
        ("GET /config/s", 40408),
        (REGISTER, 400),
    ] {
        refused(&client, request, "", code);
    }
    for (request, body, code) in [
        (REGISTER, json!({ "schema": 7 }), 422),
        (REGISTER, json!({}), 42201),
        // serde_json parses the string under this key as JSON, which would evade the depth limit.
        (REGISTER, json!({ "metadata": { "$serde_json::private::RawValue": "[]" } }), 422),
        ("PUT /config", json!({ "unknown": { "$serde_json::private::RawValue": "[]" } }), 422),
        (REGISTER, json!({ "metadata": vec![json!({ "": 0 }); 100_000] }), 413),
        (REGISTER, json!({ "schema": "{}", "schemaType": "XML" }), 42201),
        (REGISTER, json!({ "schema": "[".repeat(100_000) }), 42201),
        (REGISTER, referencing("Outer", "Outer", "t"), 42201),
        (REGISTER, json!({ "schema": " ".repeat(3 << 20) }), 413),
        ("POST /subjects/a%00/versions", order(&[]), 42208),
        ("POST /subjects/s", order(&[]), 40403),
        ("PUT /config", json!({ "compatibility": "SIDEWAYS" }), 42203),
        ("PUT /mode", json!({ "mode": "x" }), 42204),
    ] {
        refused(&client, request, body, code);
    }
    for (name, value, code) in
        [("content-type", "text/plain", 415), ("origin", "http://other.example", 403), ("host", "other.example", 403)]
    {
        refused(&client.with(name, value), REGISTER, order(&[]), code);
    }
    assert_eq!(client.get("/subjects"), json!(["s"]));
}

#[test]
fn idle_connections_do_not_lock_out_other_clients() {
    let [port] = free_ports();
    let listener = format!("127.0.0.1:{port}");
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", &format!("schema.registry.listener={listener}")]);
    cluster.wait_ready(0);
    for address in [cluster.url(0, "").replace("http://", ""), listener] {
        let get = |path: &str| {
            let mut stream = TcpStream::connect(&address).unwrap();
            stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n").as_bytes()).unwrap();
            let mut status = String::new();
            (&stream).take(12).read_to_string(&mut status).unwrap();
            assert_eq!(status, "HTTP/1.1 200", "{address}{path}");
            stream
        };
        let _idle: Vec<_> = (0..300).map(|_| get("/schemas/types")).collect();
        Client::plain(&cluster, 0).get("/admin/v1/cluster");
    }
}
