//! `rookery apply` and `export` on a cluster that a mirror copies to.

use super::*;

#[test]
fn declared_files_leave_mirrored_topics_to_the_mirror() {
    let [source, target] = pair(&[]);
    let file = "{owner: shop, topics: [{name: orders, partitions: 1}]}";
    source.rookery(&["apply", "-"], file);
    source.produce("orders", 0..3);
    mirror(&source, &target);

    let changed = file.replace("partitions: 1", "partitions: 2, replicas: 3, config: {retention.ms: 1h}");
    let output = target.rookery(&["apply", "-"], &changed);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "no changes\n");
    assert_contains(&String::from_utf8_lossy(&output.stderr), &["skipped topic orders, which a mirror copies"]);
    assert!(!run(&target, "export").contains("orders"));

    run(&target, "mirror promote old");
    assert_contains(&run(&target, "export"), &["name: orders"]);
    let output = target.rookery(&["apply", "-", "--prune", "--accept-data-loss"], "owner: shop");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "no changes\n", "the owner created it only on the source");
}
