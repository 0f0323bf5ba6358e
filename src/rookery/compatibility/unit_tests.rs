//! Lists the configs whose effect is covered by a Rust test instead of a check with a real client.

use super::checks::text_of;
use rookery_raft::image::config_def::{TOPIC_CONFIGS, broker_configs};
use std::path::Path;

/// The name of the test function.
pub fn of_config(name: &str) -> Option<&'static str> {
    Some(match name {
        "log.cleaner.threads" | "log.cleaner.dedupe.buffer.size" | "log.cleaner.io.buffer.size" => {
            "all_threads_together_fit_the_memory_whatever_is_configured"
        }
        "group.state.max.bytes"
        | "producer.state.max.bytes"
        | "share.state.max.bytes"
        | "transaction.state.max.bytes" => "limits_change_without_a_restart_and_any_node_names_the_holder",
        "authorizer.class.name" => "every_version_of_every_api_is_authorized_as_in_kafka",
        "slow.disk.threshold.ms" => "a_slow_disk_leaves_the_isr_until_it_is_needed_or_detection_is_off",
        "log.saved.tail.retention.ms" => "a_saved_tail_keeps_the_retention_with_which_it_was_saved",
        "deletion.protection.enable" => "a_protected_topic_survives_every_deletion",
        "topic.rules.max.partitions"
        | "topic.rules.max.retention.bytes"
        | "topic.rules.max.retention.ms"
        | "topic.rules.min.replication.factor"
        | "topic.rules.min.retention.bytes"
        | "topic.rules.min.retention.ms"
        | "topic.rules.name.pattern" => "every_interface_names_the_rule_also_after_a_failover",
        "read.only" => "a_read_only_topic_refuses_a_produce_and_names_the_cause",
        "confluent.key.schema.validation"
        | "confluent.key.subject.name.strategy"
        | "confluent.schema.validation.context.name"
        | "confluent.value.schema.validation"
        | "confluent.value.subject.name.strategy" => "an_id_must_belong_to_the_subject_of_its_strategy_and_context",
        "rookery.retention.hold.bytes" => "the_cap_and_the_topic_rules_override_a_hold",
        "rookery.retention.hold.groups" => "retention_waits_for_the_slowest_named_group",
        "rookery.schema.validation.format" => "formats_are_checked_only_in_topics_that_enable_it",
        "rookery.schema.validation.payload" => "each_mode_refuses_only_its_records_and_names_the_field",
        "balancer.mode" => "only_mode_full_evens_out_load_and_mode_off_has_no_timer",
        "balancer.enable" => "a_topic_that_opts_out_is_not_repaired",
        "balancer.heal.delay.ms" | "balancer.copies.per.broker" => {
            "a_dead_broker_is_replaced_after_the_delay_within_the_copy_limit"
        }
        "balancer.load.window.ms" => "a_burst_that_is_short_for_the_load_window_moves_nothing",
        "balancer.bytes.per.second" => "the_copy_rate_halves_while_producers_suffer_and_then_recovers",
        "balancer.bytes.per.hour" => "the_hourly_budget_limits_balancing_but_not_repair",
        "balancer.cooldown.ms" => "an_operators_layout_is_not_balanced_until_the_cooldown_ends",
        "balancer.disk.max.percent" => "a_disk_is_relieved_above_the_configured_limit",
        "balancer.stuck.timeout.ms" => "a_stuck_copy_is_cancelled_and_goes_to_another_broker",
        "balancer.imbalance.min.bytes" => "stored_bytes_are_balanced_only_above_their_floor",
        "balancer.imbalance.percent"
        | "balancer.imbalance.min.bytes.per.second"
        | "balancer.imbalance.duration.ms"
        | "balancer.settle.ms"
        | "balancer.interval.ms" => "each_threshold_and_delay_holds_back_balancing_until_it_is_lowered",
        "log.roll.hours" => "log_roll_hours_is_the_default_of_segment_ms_unless_log_roll_ms_is_set",
        "segment.bytes" | "log.segment.bytes" => {
            "the_head_keeps_every_update_across_a_crash_until_segment_bytes_follow"
        }
        "log.cleaner.io.max.bytes.per.second" => "a_pass_keeps_to_the_io_limit",
        "log.cleaner.io.buffer.load.factor" => "a_full_map_refuses_new_keys_and_still_updates_known_ones",
        "security.inter.broker.protocol" => "settings_that_would_start_a_different_cluster_are_refused",
        "connection.failed.authentication.delay.ms" | "sasl.enabled.mechanisms" => {
            "a_failed_login_gets_one_delayed_error_and_is_closed"
        }
        "connections.max.reauth.ms" => "a_session_expires_unless_the_client_authenticates_again",
        "delegation.token.expiry.time.ms" | "delegation.token.max.lifetime.ms" | "delegation.token.secret.key" => {
            "a_delegation_token_acts_as_its_owner_until_it_expires"
        }
        "delegation.token.expiry.check.interval.ms" => "expired_delegation_tokens_are_removed",
        "quota.window.size.seconds" | "controller.quota.window.num" | "controller.quota.window.size.seconds" => {
            "the_window_settings_set_the_bursts"
        }
        "sasl.jaas.config" => "plain_accepts_the_users_of_its_listeners_login_module",
        "sasl.server.max.receive.size" => "a_login_has_bounded_time_and_bytes",
        "sasl.oauthbearer.allow.unverified.audience" | "sasl.oauthbearer.allow.unverified.issuer" => {
            "issuer_and_audience_are_required_unless_they_are_waived"
        }
        "sasl.oauthbearer.clock.skew.seconds"
        | "sasl.oauthbearer.expected.audience"
        | "sasl.oauthbearer.expected.issuer"
        | "sasl.oauthbearer.sub.claim.name" => "every_claim_of_a_bearer_token_is_checked",
        "sasl.oauthbearer.jwks.endpoint.refresh.ms"
        | "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms"
        | "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms"
        | "sasl.oauthbearer.jwks.endpoint.url" => "keys_are_refreshed_and_outlast_an_outage_of_the_provider",
        "ssl.cipher.suites" | "ssl.enabled.protocols" => "only_the_enabled_versions_and_cipher_suites_are_negotiated",
        "ssl.client.auth" | "ssl.principal.mapping.rules" => "a_trusted_client_certificate_names_the_principal",
        "ssl.keystore.key" | "ssl.keystore.certificate.chain" | "ssl.truststore.certificates" => {
            "pem_text_in_a_setting_needs_no_line_breaks"
        }
        "ssl.key.password"
        | "ssl.keystore.location"
        | "ssl.keystore.password"
        | "ssl.truststore.location"
        | "ssl.truststore.password" => "stores_from_keytool_and_openssl_work",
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
        | "group.share.min.assignment.interval.ms"
        | "group.share.max.assignment.interval.ms"
        | "group.share.min.heartbeat.interval.ms"
        | "group.share.max.heartbeat.interval.ms"
        | "group.share.min.session.timeout.ms"
        | "group.share.max.session.timeout.ms"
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
        "group.share.assignment.interval.ms"
        | "group.share.heartbeat.interval.ms"
        | "group.share.session.timeout.ms" => "share_timeouts_follow_the_broker",
        "group.share.delivery.count.limit"
        | "group.share.min.delivery.count.limit"
        | "group.share.max.delivery.count.limit"
        | "group.share.partition.max.record.locks"
        | "group.share.min.partition.max.record.locks"
        | "group.share.max.partition.max.record.locks"
        | "group.share.record.lock.duration.ms"
        | "group.share.min.record.lock.duration.ms"
        | "group.share.max.record.lock.duration.ms" => {
            "delivery_limits_follow_the_broker_and_the_bounded_group_configs"
        }
        "group.share.max.size" => "a_refused_heartbeat_writes_nothing",
        "group.share.max.share.sessions" => "a_group_of_another_type_and_a_session_above_the_limit_get_no_records",
        "errors.deadletterqueue.auto.create.topics.enable" => {
            "rejected_and_exhausted_records_are_copied_to_a_topic_that_the_broker_creates"
        }
        "errors.deadletterqueue.group.enable" => {
            "records_wait_for_a_usable_topic_and_become_references_if_deleted_or_too_large"
        }
        "errors.deadletterqueue.topic.name.prefix" => "a_name_must_be_legal_unreserved_prefixed_and_not_the_source",
        "local.retention.bytes" => "local_retention_by_size_keeps_the_newest_records",
        "remote.storage.enable" | "local.retention.ms" | "remote.log.copy.disable" | "remote.log.delete.on.disable" => {
            "uploaded_records_stay_readable_until_tiering_is_switched_off"
        }
        "remote.copy.lag.ms" | "remote.copy.lag.bytes" => "a_copy_lag_delays_uploads_until_either_limit",
        "remote.log.manager.copy.max.bytes.per.second" => {
            "an_upload_keeps_to_the_rate_and_needs_three_requests_beside_its_segments"
        }
        "remote.log.manager.fetch.max.bytes.per.second" => "switching_off_waits_for_a_throttled_backfill_on_every_path",
        "follower.fetch.last.tiered.offset.enable" => "a_new_follower_copies_from_its_leader_if_it_may_not_skip",
        "remote.log.storage.system.enable" => "invalid_settings_are_named_without_their_secrets",
        "log.local.retention.ms"
        | "log.local.retention.bytes"
        | "log.remote.copy.lag.ms"
        | "log.remote.copy.lag.bytes" => "tiered_topics_follow_the_brokers_defaults",
        _ => return None,
    })
}

#[test]
fn the_named_unit_tests_exist() {
    let source =
        ["src", "tests/it"].map(|folder| text_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))).concat();
    for test in TOPIC_CONFIGS.iter().chain(broker_configs()).filter_map(|def| of_config(def.name)) {
        assert!(source.contains(&format!("fn {test}()")), "there is no test `{test}`");
    }
}
