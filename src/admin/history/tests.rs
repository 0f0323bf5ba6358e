//! The last hour of traffic, latency and lag: bounded series, and sums across brokers.
//!
//! A *slot* is the number of a sampling interval. A broker's *neighbors* keep copies of its totals.

use super::merge::{LoadSeries, Sum, TrafficSeries};
use super::sampler::{neighbors, rates};
use super::series::{POINTS, Rows, Series, Slot, Span, Table};
use super::store::{GroupSample, LAG_AT, LATENCY_AT, LagSample, Sample, TOTALS};
use super::*;
use rookery_raft::ids::TopicIdPartition;
use rookery_replica::latency::BUCKETS;
use rookery_replica::traffic::{Flow, Traffic};
use rookery_testing::scenario::Scenario;
use serde_json::json;
use std::time::Duration;
use uuid::Uuid;

const NOW: Slot = 1_000_000;
const HOUR: Slot = POINTS as Slot;
const THREE_SLOTS: Span = Span { first: NOW, last: NOW + 2 };

fn topic(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

fn small_store(node: i32) -> Store {
    Store::new(NodeId(node), HistoryLimits { topics: 2, groups: 2, partitions: 4, offsets: 4 })
}

/// A sample with these incoming bytes, by topic number.
fn sample(bytes_in: &[(u128, f32)]) -> Sample {
    let traffic = bytes_in.iter().map(|(number, bytes)| (topic(*number), [*bytes, 0.0, 0.0, 0.0])).collect();
    Sample { traffic, latency: [0.0; BUCKETS], lag: LagSample::default() }
}

fn first_column<const N: usize>(rows: &Rows<N>) -> [Option<f32>; 3] {
    [0, 1, 2].map(|point| rows.get(point).map(|row| row[0]))
}

#[test]
fn a_skipped_slot_does_not_show_the_value_of_an_hour_ago() {
    let mut series = Series::default();
    (NOW - HOUR..=NOW).for_each(|slot| series.set(slot, [1.0]));
    series.set(NOW + 2, [2.0]);
    assert_eq!(first_column(&series.read(THREE_SLOTS)), [Some(1.0), None, Some(2.0)]);
    assert_eq!([NOW + 2 - HOUR, NOW + 3 - HOUR, NOW + 3].map(|slot| series.get(slot)), [None, Some([1.0]), None]);
}

#[test]
fn a_series_restarts_when_the_clock_jumps_by_hours() {
    for jump in [-5 * HOUR, 5 * HOUR] {
        let mut series = Series::default();
        series.set(NOW + jump, [1.0]);
        series.set(NOW + 1, [2.0]);
        assert_eq!(first_column(&series.read(THREE_SLOTS)), [None, Some(2.0), None]);
    }
}

#[test]
fn any_span_reads_at_most_an_hour() {
    for (first, last, points) in [(Slot::MIN, Slot::MAX, POINTS), (Slot::MIN, Slot::MIN, 1), (Slot::MAX, 0, 0)] {
        let span = Span { first, last };
        assert_eq!(span.points(), points);
        assert_eq!(Series::<1>::default().read(span).get(0), None);
    }
}

#[test]
fn a_full_table_admits_only_much_larger_series_and_drops_ended_ones() {
    let mut table = Table::new(2);
    // Records the series `a`, `b`, … and returns the keys that are kept, and whether any is left
    // out.
    let mut record = |slot, values: &[f32]| {
        table.record(slot, ('a'..).zip(values.iter().map(|value| [*value])));
        (table.iter().map(|(key, _)| *key).collect::<String>(), table.is_truncated)
    };
    assert_eq!(record(NOW, &[10.0, 20.0, 30.0]), ("bc".into(), true));
    assert_eq!(record(NOW + 1, &[35.0, 20.0, 30.0]), ("bc".into(), true));
    assert_eq!(record(NOW + 2, &[50.0, 20.0, 30.0]), ("ac".into(), true));
    assert_eq!(record(NOW + 2 + HOUR, &[0.0]), ("a".into(), false));
}

#[test]
fn a_deleted_topic_frees_its_place_for_a_smaller_one() {
    let mut store = small_store(1);
    store.record(NOW, sample(&[(1, 900.0), (2, 800.0)]), |_| true);
    store.record(NOW + 1, sample(&[(1, 900.0), (3, 5.0)]), |id| id != topic(1));
    assert_eq!(first_column(&store.topic(topic(2), THREE_SLOTS)), [Some(800.0), Some(0.0), None]);
    assert_eq!(first_column(&store.topic(topic(3), THREE_SLOTS)), [Some(0.0), Some(5.0), None]);
}

#[test]
fn an_idle_topic_is_zero_and_an_evicted_one_is_unknown() {
    let mut store = small_store(1);
    store.record(NOW + 1, sample(&[(1, 5.0)]), |_| true);
    assert_eq!(first_column(&store.topic(topic(2), THREE_SLOTS)), [None, Some(0.0), None]);
    store.record(NOW + 2, sample(&[(2, 100.0), (3, 100.0)]), |_| true);
    assert_eq!(first_column(&store.topic(topic(1), THREE_SLOTS)), [None; 3]);
    assert_eq!(first_column(&store.totals(&[], THREE_SLOTS)[&NodeId(1)]), [None, Some(5.0), Some(200.0)]);
}

#[test]
fn a_topic_that_was_idle_for_an_hour_frees_its_series() {
    let mut store = small_store(1);
    store.record(NOW - HOUR, sample(&[(1, 5.0)]), |_| true);
    (NOW - HOUR + 1..NOW + 3).for_each(|slot| store.record(slot, sample(&[]), |_| true));
    assert_eq!(store.topics.iter().count(), 0);
    assert_eq!(first_column(&store.topic(topic(1), THREE_SLOTS)), [Some(0.0); 3]);
}

#[test]
fn a_partition_without_a_leader_leaves_a_gap_in_the_sums_of_lag() {
    let mut store = small_store(1);
    let id = |partition| TopicIdPartition { topic_id: topic(1), partition };
    for (slot, second) in [(NOW, 4.0), (NOW + 1, f32::NAN)] {
        let mut sample = sample(&[]);
        sample.lag.groups.push(GroupSample { id: "g".into(), partitions: vec![(id(0), 3.0), (id(1), second)] });
        store.record(slot, sample, |_| true);
    }
    assert_eq!(first_column(&store.groups.get(&"g".into()).unwrap().read(THREE_SLOTS)), [Some(7.0), None, None]);
    let healthy = store.partitions.get(&("g".into(), id(0))).unwrap();
    assert_eq!(first_column(&healthy.read(THREE_SLOTS)), [Some(3.0), Some(3.0), None]);
    assert!(store.totals(&[], THREE_SLOTS)[&NodeId(1)].get(1).unwrap()[LAG_AT].is_nan());
}

#[test]
fn a_restarted_broker_reads_its_totals_back_from_a_neighbor() {
    let one = NodeId(1);
    let [mut before, mut neighbor, mut after] = [1, 2, 1].map(small_store);
    before.record(NOW, sample(&[(1, 5.0)]), |_| true);
    neighbor.copy_totals(one, THREE_SLOTS, &before.totals(&[], THREE_SLOTS)[&one]);
    after.record(NOW + 2, sample(&[(1, 6.0)]), |_| true);
    after.copy_totals(one, THREE_SLOTS, &neighbor.totals(&[one], THREE_SLOTS)[&one]);
    assert_eq!(first_column(&after.totals(&[], THREE_SLOTS)[&one]), [Some(5.0), None, Some(6.0)]);
    assert_eq!(first_column(&after.topic(topic(1), THREE_SLOTS)), [None, None, Some(6.0)]);
}

#[test]
fn neighbors_wrap_around_and_skip_fenced_brokers() {
    let mut scenario = Scenario::with_brokers(5);
    scenario.kill(2);
    assert_eq!(neighbors(&scenario.image, NodeId(1)), BTreeSet::from([3, 5].map(NodeId)));
    assert!(neighbors(&Scenario::with_brokers(1).image, NodeId(1)).is_empty());
}

#[test]
fn rates_are_per_second_and_omit_idle_topics() {
    let traffic =
        |n: u64| Traffic { received: Flow { bytes: 4 * n, records: 2 * n }, sent: Flow { bytes: 3 * n, records: n } };
    let before = BTreeMap::from([(topic(1), traffic(7)), (topic(2), traffic(7))]);
    let now = BTreeMap::from([(topic(1), traffic(7)), (topic(2), traffic(17))]);
    assert_eq!(rates(&before, &now, Duration::from_secs(10)), BTreeMap::from([(topic(2), [4.0, 3.0, 2.0, 1.0])]));
}

#[test]
fn a_topic_sum_without_a_broker_is_marked_and_never_zero() {
    let points = [[Some(1.0), Some(2.0)], [Some(1.0), None], [Some(0.0), None], [Some(0.0); 2], [None; 2]];
    let sums = points.map(|brokers| Sum::of(brokers.map(|rate| rate.map(|rate| [rate; 4]))).without_partial_zero());
    let series = json!(TrafficSeries::of(&sums));
    assert_eq!(series["bytes_in"], json!([3.0, 1.0, null, 0.0, null]));
    assert_eq!(series["partial"], json!([false, true, false, false, false]));
}

#[test]
fn rates_keep_three_significant_digits() {
    let sums = [0.123_456, 999.9, 1_236_789.0].map(|rate| Sum::of([Some([rate; 4])]));
    assert_eq!(json!(TrafficSeries::of(&sums))["bytes_in"], json!([0.123_f32, 1000.0, 1_240_000.0]));
}

#[test]
fn cluster_percentiles_weigh_brokers_by_their_requests() {
    let broker = |bucket: usize, requests| {
        let mut row = [0.0; TOTALS];
        row[LATENCY_AT + bucket] = requests;
        Some(row)
    };
    let series = json!(LoadSeries::of(&[Sum::of([broker(10, 97.0), broker(30, 3.0)])]));
    assert!(series["produce_p95_ms"][0].as_f64().unwrap() < 2.0, "{series}");
    assert!(series["produce_p99_ms"][0].as_f64().unwrap() > 1000.0, "{series}");
}
