//! Tests a mirror whose target restricts topic names (`topic.rules.*`), and protects a copy from
//! deletion.

use super::*;
use crate::harness::expected;

#[test]
fn a_mirror_names_the_rule_or_protection_and_continues_once_it_is_lifted() {
    let [source, target] = pair(&["orders", "other"]);
    run(&target, "config set broker all topic.rules.name.pattern=orders");
    let create = format!("mirror create old --source {}", source.bootstrap());
    let refusal = "topic.rules.name.pattern=orders refuses topic other";
    assert_contains(&exits(1, &target, &format!("{create} --dry-run")), &[refusal]);
    run(&target, &create);
    await_end(&target, "orders", 3);
    await_text(&target, "mirror status old", refusal);
    run(&target, "config set topic orders deletion.protection.enable=true");
    run(&target, "config unset broker all topic.rules.name.pattern");
    await_end(&target, "other", 3);

    run(&source, "topic delete orders --yes");
    run(&source, "topic create orders --partitions 1");
    source.produce("orders", 10..15);
    await_stop(&target, "orders");
    run(&target, "mirror resync old --yes");
    await_text(&target, "mirror status old", "deletion.protection.enable=true");
    assert_eq!(target.consume("orders"), expected(3));
    run(&target, "config unset topic orders deletion.protection.enable");
    await_end(&target, "orders", 5);
}
