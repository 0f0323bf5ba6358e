//! Logins, ACLs and audit of the registry. `http_security/matrix.txt` has each route's own grant.

use super::{Client, avro, referencing, refused, register, secured_node};
use crate::harness::free_ports;
use serde_json::{Value, json};

// Confluent's error codes.
const FORBIDDEN: u32 = 40301;
const NOT_PERMITTED: u32 = 42205;
/// The ACLs of a user who owns the topic `mine`, and so the subjects named after it.
const OWNER: [&str; 1] = ["ALL:TOPIC:mine"];

#[test]
fn no_indirection_reaches_a_denied_subject() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    register(&admin, "secret-value", "AVRO", &avro(&["salary"]));
    register(&admin, ":.c:secret-value", "AVRO", &avro(&["salary"]));
    admin.ok("PUT", "/config/mine-key", json!({ "alias": "secret-value" }));
    admin.ok("PUT", "/mode/mine", json!({ "mode": "IMPORT" }));
    let guid = format!("GET /schemas/guids/{}", admin.get("/schemas/ids/1")["guid"].as_str().unwrap());
    let ids_of_guid = format!("{guid}/ids");
    for acls in [&OWNER[..], &["ALL:TOPIC:*", "!ALL:TOPIC:secret"][..]] {
        admin.grant(acls);
        assert_eq!(register(&alice, "mine-value", "AVRO", &avro(&["n"])), 2);
        for request in [
            "GET /schemas/ids/1?subject=mine-value",
            "GET /schemas/ids/1/subjects",
            "GET /contexts/.c/schemas/ids/1/schema",
            guid.as_str(),
            ids_of_guid.as_str(),
        ] {
            assert!(!refused(&alice, request, "", FORBIDDEN).contains("secret"), "{request}");
        }
        for subject in ["secret-key", "%73ecret%2Dvalue", ":.:secret-value", "%3A.c%3Asecret-value", "mine-key"] {
            refused(&alice, &format!("GET /subjects/{subject}/versions/1/"), "", FORBIDDEN);
            let code = if subject == "mine-key" { NOT_PERMITTED } else { FORBIDDEN };
            refused(&alice, &format!("DELETE /subjects/{subject}"), "", code);
        }
        for (request, body) in [
            ("POST /subjects/mine-value/versions", referencing("Outer", "Order", "secret-value")),
            ("POST /subjects/mine-value", referencing("Outer", "Order", ":.c:secret-value")),
            ("POST /compatibility/subjects/mine-value/versions", referencing("Outer", "Order", "secret-value")),
            ("POST /subjects/mine-key/versions", json!({ "schema": avro(&[]) })),
            ("POST /subjects/mine/versions", json!({ "schema": avro(&[]), "id": 1 })),
            ("PUT /config/mine-value", json!({ "alias": "secret-value" })),
            ("PUT /config/:.:", json!({ "compatibility": "NONE" })),
            ("PUT /mode/:.c:", json!({ "mode": "READONLY" })),
            ("PUT /mode/mine-value?force=true", json!({ "mode": "IMPORT" })),
        ] {
            refused(&alice, request, body, FORBIDDEN);
        }
        for list in ["/subjects", "/schemas", "/admin/v1/schemas/subjects"] {
            let listed = alice.get(list).to_string();
            assert!(listed.contains("mine-value") && !listed.contains("secret"), "{listed}");
        }
        assert_eq!(alice.get("/contexts"), json!(["."]));
    }
}

#[test]
fn an_alias_redirects_no_deletion_import_or_setting() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    register(&admin, "orders-value", "AVRO", &avro(&["n"]));
    register(&admin, "orders-value", "AVRO", &avro(&["n", "m?"]));
    admin.ok("DELETE", "/subjects/orders-value/versions/1", "");
    admin.ok("PUT", "/mode/orders-value?force=true", json!({ "mode": "IMPORT" }));
    let target = || {
        [
            "/schemas?deleted=true&subjectPrefix=orders",
            "/config/orders-value?defaultToGlobal=true",
            "/mode/orders-value",
        ]
        .map(|path| admin.get(path))
    };
    let before = target();
    for (prefix, subject) in [("", "mine"), ("/contexts/.c", ":.c:mine")] {
        register(&admin, subject, "AVRO", &avro(&["own"]));
        admin.ok("PUT", &format!("/config/{subject}"), json!({ "alias": ":.:orders-value" }));
        for rest in ["", "?permanent=true", "/versions/latest", "/versions/1?permanent=true"] {
            let message = refused(&admin, &format!("DELETE {prefix}/subjects/mine{rest}"), "", NOT_PERMITTED);
            assert!(message.contains("alias of 'orders-value'"), "{message}");
        }
        let imported = json!({ "subject": subject, "version": 7, "id": 70, "schema": avro(&[]) });
        refused(&admin, &format!("POST /subjects/{subject}/versions"), &imported, NOT_PERMITTED);
        admin.ok("POST", "/admin/v1/schemas/import", json!({ "schemas": [imported] }));
        admin.ok("PUT", &format!("/config/{subject}"), json!({ "compatibility": "NONE" }));
        admin.ok("PUT", &format!("/mode/{subject}"), json!({ "mode": "READONLY" }));
        admin.ok("DELETE", &format!("/mode/{subject}"), "");
        admin.ok("DELETE", &format!("/config/{subject}"), "");
        assert_eq!(admin.ok("DELETE", &format!("/subjects/{subject}"), ""), json!([1, 7]));
    }
    assert_eq!(target(), before);
}

#[test]
fn only_a_writer_of_the_target_can_redirect_registrations() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    let id = register(&admin, "orders-value", "AVRO", &avro(&["n"]));
    let alias = json!({ "alias": "orders-value" });
    admin.grant(&["ALL:TOPIC:mine", "DESCRIBE:TOPIC:orders"]);
    assert!(refused(&alice, "PUT /config/mine-value", &alias, FORBIDDEN).contains("Write"));
    admin.ok("PUT", "/config/mine-value", &alias);
    assert_eq!(alice.ok("POST", "/subjects/mine-value", json!({ "schema": avro(&["n"]) }))["id"], id);
    assert_eq!(alice.get("/subjects/mine-value/versions/latest")["id"], id);
    alice.ok("PUT", "/config/mine-value", json!({ "alias": "" }));

    admin.grant(&["ALL:TOPIC:mine", "WRITE:TOPIC:orders"]);
    alice.ok("PUT", "/config/mine-value", &alias);
    let pinned = "POST /subjects/mine-value/versions?expectedSubject=mine-value";
    assert!(refused(&admin, pinned, json!({ "schema": avro(&[]) }), NOT_PERMITTED).contains("orders-value"));
    let added = alice.ok("POST", "/subjects/mine-value/versions", json!({ "schema": avro(&["n", "m?"]) }));
    assert!(added["subject"] == "orders-value" && added["version"] == 2, "{added}");
    cluster.until("the audit log names the alias", || {
        let page = admin.get("/admin/v1/audit?principal=User:alice&kind=change").to_string();
        (page.contains("Subject:orders-value") && page.contains("alias=mine-value")).then_some(())
    });
}

#[test]
fn a_consumer_reads_all_that_its_topics_schema_references() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["READ:TOPIC:mine"]);
    register(&admin, "base", "AVRO", &avro(&["n"]));
    admin.ok("POST", "/subjects/middle/versions", referencing("Middle", "Order", "base"));
    refused(&alice, "GET /subjects/base/versions/1", "", FORBIDDEN);
    for subject in ["another-value", "mine-value"] {
        admin.ok("POST", &format!("/subjects/{subject}/versions"), referencing("Outer", "Middle", "middle"));
    }
    assert_eq!(alice.get("/schemas/ids/3/subjects"), json!(["mine-value"]));
    assert_eq!(alice.get("/schemas/ids/3?includeSubjects=True")["subjects"], json!(["mine-value"]));
    // A reference opens a schema, but does not list its subjects.
    assert_eq!(alice.get("/schemas/ids/1?includeSubjects=True")["subjects"], json!([]));
    // Old records still need the references of a soft-deleted version.
    admin.ok("DELETE", "/subjects/mine-value", "");
    for path in ["/schemas/ids/3", "/subjects/middle/versions/1", "/subjects/base/versions/1", "/schemas/ids/1"] {
        assert!(!alice.get(path).to_string().contains("another"), "{path}");
    }
    assert_eq!(alice.get("/subjects/base/versions"), json!([1]));
    refused(&alice, "DELETE /subjects/base", "", FORBIDDEN);
}

#[test]
fn a_reference_opens_only_the_version_that_it_names() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.ok("POST", "~/topics", json!({ "topic_name": "mine", "partitions_count": 1 }));
    admin.grant(&["ALL:TOPIC:mine", "!ALL:TOPIC:base"]);
    let outer = |version: i32| {
        let mut body = referencing("Outer", "Order", "base");
        body["references"][0]["version"] = json!(version);
        body
    };
    let first = json!({ "schema": avro(&["n"]) });
    admin.ok("POST", "/subjects/base/versions", &first);
    admin.ok("POST", "/subjects/mine-value/versions", outer(1));
    assert_eq!(alice.get("/subjects/base/versions/latest")["version"], 1);
    assert_eq!(alice.ok("POST", "/subjects/mine-key/versions", outer(-1))["references"][0]["version"], 1);

    register(&admin, "deep", "AVRO", r#"{"type":"fixed","name":"Deep","size":1}"#);
    let second = json!({ "schema": avro(&["n", "salary?"]), "metadata": { "properties": { "k": "v" } } });
    let hidden = admin.ok("POST", "/subjects/base/versions", &second);
    let references = json!([{ "name": "Deep", "subject": "deep", "version": 1 }]);
    admin.ok("POST", "/subjects/base/versions", json!({ "schema": avro(&["n"]), "references": references }));
    for path in [
        "/subjects/base/versions/2",
        "/subjects/base/versions/9",
        "/subjects/base/versions/latest/schema",
        "/subjects/base/versions/2/referencedby",
        "/subjects/base/metadata?key=k&value=v",
        "/subjects/base/metadata?key=k&value=wrong",
        "/subjects/deep/versions",
        "/subjects/deep/versions/1",
        "/config/base?defaultToGlobal=true",
        "/mode/base?defaultToGlobal=true",
        &format!("/schemas/ids/{}?subject=base", hidden["id"]),
        &format!("/schemas/guids/{}", hidden["guid"].as_str().unwrap()),
    ] {
        refused(&alice, &format!("GET {path}"), "", FORBIDDEN);
    }
    let textless = json!({ "metadata": {} });
    for (path, body) in [
        ("/subjects/base", &second),
        ("/subjects/base", &json!({ "schema": avro(&["wrong"]) })),
        ("/subjects/base", &textless),
        ("/subjects/base/versions", &second),
        ("/subjects/base/versions", &textless),
        ("/compatibility/subjects/base/versions", &first),
        ("/compatibility/subjects/base/versions/2", &first),
        ("/compatibility/subjects/base/versions/latest", &first),
        ("/compatibility/subjects/base/versions/1", &textless),
        ("/compatibility/subjects/mine-value/versions", &outer(2)),
        ("/subjects/mine-value", &outer(9)),
        ("/subjects/mine-value/versions", &outer(2)),
        ("/subjects/mine-value/versions", &outer(-1)),
    ] {
        refused(&alice, &format!("POST {path}"), body, FORBIDDEN);
    }
    for (query, status) in [("from=1", 403), ("from=2&to=1", 403), ("to=9", 403), ("to=1", 200)] {
        let response = alice.send("GET", &format!("/admin/v1/schemas/subjects/base/diff?{query}"), "");
        assert_eq!(response.status, status, "{query}");
    }

    let produces = |client: &Client, mut value: Value| {
        value["data"] = json!({ "n": 1 });
        client.send("POST", "~/topics/mine/records", json!({ "value": value })).status == 200
    };
    assert!(produces(&alice, json!({ "subject": "base", "schema_version": 1 })));
    for value in [json!({ "subject": "base", "schema_version": 2 }), json!({ "schema_id": hidden["id"] })] {
        assert!(!produces(&alice, value.clone()) && produces(&admin, value));
    }
    let records = "~/topics/mine/partitions/0/records?decode=true";
    assert!(admin.get(records).to_string().contains("salary") && !alice.get(records).to_string().contains("salary"));

    // An alias does not change what a reference names.
    for alias in ["", "deep"] {
        admin.ok("PUT", "/config/base", json!({ "alias": alias }));
        assert_eq!(alice.get("/subjects/base/versions?deleted=true"), json!([1]));
        assert_eq!(alice.get("/subjects/base/versions/1")["id"], 1);
        assert_eq!(alice.get("/subjects/base/versions/1/referencedby"), json!([2]));
        assert_eq!(alice.ok("POST", "/subjects/base", &first)["version"], 1);
        assert_eq!(alice.ok("POST", "/subjects/base/versions", &first)["version"], 1);
        assert_eq!(alice.ok("POST", "/compatibility/subjects/base/versions/1", &first)["is_compatible"], true);
    }
}

#[test]
fn the_audit_log_has_changes_but_no_repeated_registration_and_no_content() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&OWNER);
    for _ in 0..3 {
        register(&alice, "mine-value", "AVRO", &avro(&["hidden"]));
    }
    let config = json!({ "compatibility": "NONE", "defaultMetadata": { "properties": { "k": "hidden" } } });
    alice.ok("PUT", "/config/mine-value", config);
    let page = cluster.until("the config change is audited", || {
        Some(admin.get("/admin/v1/audit?principal=User:alice&kind=change"))
            .filter(|page| page.to_string().contains("NONE"))
    });
    let text = page.to_string();
    assert_eq!(page["entries"].as_array().unwrap().len(), 2, "{text}");
    assert!(
        text.contains("Subject:mine-value") && text.contains("version=1 id=1") && !text.contains("hidden"),
        "{text}"
    );
}

#[test]
fn the_registrys_listener_has_the_same_logins_and_no_other_routes() {
    let [port] = free_ports();
    let cluster = secured_node(&[&format!("schema.registry.listener=127.0.0.1:{port}")]);
    let admin = Client::admin(&cluster, 0).on_port(port);
    assert_eq!(register(&admin, "s", "AVRO", &avro(&[])), 1);
    refused(&admin.anonymous(), "GET /schemas/ids/1", "", 40101);
    refused(&admin.basic("admin", "wrong"), "GET /subjects", "", 40101);
    refused(&admin.anonymous(), "GET /associations/resources/-/orders", "", 404);
    assert_eq!(admin.anonymous().get("/"), json!({}));
    for path in ["/admin/v1/schemas", "/v3/clusters", "/metrics", "/console/", "/contexts/.c/metrics"] {
        assert_eq!(admin.send("GET", path, "").status, 404, "{path}");
    }
}

#[test]
fn a_producer_needs_only_write_on_its_topic() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["WRITE:TOPIC:mine"]);
    let id = register(&admin, "base", "AVRO", &avro(&["n"]));
    admin.ok("POST", "/subjects/mine-value/versions", referencing("Outer", "Order", "base"));
    for subject in ["base", "mine-key", "mine-Order", "mine-com.shop.Order"] {
        assert_eq!(register(&alice, subject, "AVRO", &avro(&["n"])), id);
    }
    for subject in ["base", "mine-too", "mine-too-Order", "mine-Order-value", "mine-Types.proto"] {
        let changed = json!({ "schema": avro(&["n", "m?"]) });
        refused(&alice, &format!("POST /subjects/{subject}/versions"), changed, FORBIDDEN);
    }
}
