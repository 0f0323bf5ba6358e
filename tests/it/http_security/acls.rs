//! The bodies of the ACL routes on a node with an authorizer.

use super::{Client, secured_node};

#[test]
fn acl_routes_ignore_a_byte_order_mark_and_name_a_missing_field() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    for (path, field) in [("~/acls", "resource_type"), ("~/acls:batch", "data")] {
        let truncated = admin.send("POST", path, "\u{feff}{");
        assert!(truncated.text.contains("EOF while parsing an object"), "{truncated:?}");
        let empty = admin.send("POST", path, "{}");
        assert!(empty.status == 422 && empty.text.contains(field), "{empty:?}");
    }
}
