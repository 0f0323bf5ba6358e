//! The configs whose effect a unit test shows instead of a client check.

use super::checks::text_of;
use rookery_raft::image::config_def::broker_configs;
use std::path::Path;

/// The name of the test function.
pub fn of_config(name: &str) -> Option<&'static str> {
    Some(match name {
        "log.cleaner.threads" | "log.cleaner.dedupe.buffer.size" | "log.cleaner.io.buffer.size" => {
            "all_threads_together_fit_the_memory_whatever_is_configured"
        }
        "log.cleaner.io.max.bytes.per.second" => "a_pass_keeps_to_the_io_limit",
        "log.cleaner.io.buffer.load.factor" => "a_full_map_refuses_new_keys_and_still_updates_known_ones",
        "group.coordinator.rebalance.protocols" => "the_consumer_protocol_must_be_finalized_and_enabled",
        "group.consumer.session.timeout.ms" => "the_session_timeout_follows_the_broker_then_the_group_within_bounds",
        "group.consumer.heartbeat.interval.ms" => {
            "heartbeats_are_frequent_after_a_change_and_slow_down_to_the_configured_interval"
        }
        "group.consumer.assignment.interval.ms" => "a_large_group_is_assigned_in_the_background_once_per_interval",
        "group.consumer.assignors" => "members_vote_among_the_enabled_assignors",
        "group.consumer.max.size" => "a_full_consumer_group_refuses_new_members_of_both_protocols",
        "group.consumer.migration.policy" => "the_migration_policy_allows_each_direction_separately",
        "group.consumer.min.session.timeout.ms"
        | "group.consumer.min.heartbeat.interval.ms"
        | "group.consumer.min.assignment.interval.ms"
        | "group.consumer.max.session.timeout.ms"
        | "group.consumer.max.heartbeat.interval.ms"
        | "group.consumer.max.assignment.interval.ms"
        | "group.streams.min.session.timeout.ms"
        | "group.streams.min.heartbeat.interval.ms"
        | "group.streams.min.assignment.interval.ms"
        | "group.streams.max.session.timeout.ms"
        | "group.streams.max.heartbeat.interval.ms"
        | "group.streams.max.assignment.interval.ms" => "group_configs_must_be_within_the_brokers_bounds",
        "group.streams.assignment.interval.ms"
        | "group.streams.heartbeat.interval.ms"
        | "group.streams.session.timeout.ms" => "streams_timeouts_follow_the_broker_and_the_bounded_group_configs",
        "group.streams.num.standby.replicas" | "group.streams.max.standby.replicas" => {
            "standby_replicas_follow_the_broker_and_the_bounded_group_config"
        }
        "group.streams.initial.rebalance.delay.ms" => "the_first_task_assignment_waits_for_the_initial_delay",
        "group.streams.max.size" => "a_full_streams_group_refuses_only_new_members",
        "group.streams.rack.aware.assignment.tags" => "standbys_are_spread_over_the_configured_client_tags",
        _ => return None,
    })
}

#[test]
fn the_named_unit_tests_exist() {
    let source = text_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    for test in broker_configs().filter_map(|def| of_config(def.name)) {
        assert!(source.contains(&format!("fn {test}()")), "there is no test `{test}`");
    }
}
