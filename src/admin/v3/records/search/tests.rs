//! Record search: its filters, and paging through random logs, which must find what a consumer
//! sees.

use super::merge::RecordSource;
use super::*;
use crate::memory::Memory;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_base::fairness::{Slots, Tenant};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder, TransactionMarker};
use rookery_protocol::compression::Compression;
use rookery_protocol::messages::fetch::{AbortedTransaction, PartitionData};
use rookery_raft::ids::TopicPartition;
use rookery_replica::Decompressors;
use serde_json::{Value, json};

#[derive(Default)]
struct Log {
    batches: Vec<RecordBatch>,
    /// The first offset and the marker's offset of each aborted transaction.
    aborted: Vec<(i64, i64)>,
    /// The offset of each committed record, and whether it contains `needle`.
    visible: Vec<(i64, bool)>,
    end: i64,
}

impl Log {
    /// A log with compacted gaps between and inside batches, and transactions of one producer.
    fn random(rng: &mut StdRng, has_ordered_times: bool) -> Self {
        let mut log = Self::default();
        let mut time = 0;
        for _ in 0..rng.random_range(0..15) {
            let base = log.end + [0, 0, 3, 1_000_000][rng.random_range(0..4_usize)];
            // `None` for a batch outside any transaction.
            let commits = rng.random_bool(0.5).then(|| rng.random_bool(0.5));
            let codec = if rng.random_bool(0.2) { Compression::Lz4 } else { Compression::None };
            let builder = RecordBatchBuilder::new().compression(codec).place(base, 0);
            let mut builder = builder.producer(7, 0, 0).transactional(commits.is_some());
            let mut delta: i32 = -1;
            for _ in 0..rng.random_range(1..6) {
                delta += rng.random_range(1..3);
                time = rng.random_range(0..50_i64) + if has_ordered_times { time } else { 0 };
                let is_match = rng.random_bool(0.3);
                let value = if is_match { "needle" } else { "hay" }.repeat(rng.random_range(1..30));
                builder.push_at(delta, time, None, Some(value.as_bytes()), &[]);
                if commits != Some(false) {
                    log.visible.push((base + i64::from(delta), is_match));
                }
            }
            log.append(builder.last_offset_delta(delta + rng.random_range(0..2)).build().unwrap());
            if let Some(commits) = commits {
                log.aborted.extend((!commits).then_some((base, log.end)));
                log.append(TransactionMarker::new(7, 0, 0, commits).to_batch(time).assign_offsets(log.end, 0));
            }
        }
        log
    }

    fn append(&mut self, batch: RecordBatch) {
        self.end = batch.next_offset();
        self.batches.push(batch);
    }
}

struct Logs {
    logs: Vec<Log>,
    /// Makes fetches fail or return nothing.
    faults: Option<Mutex<StdRng>>,
}

impl RecordSource for Logs {
    fn fetch(
        &self,
        id: TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<PartitionData, Problem>> {
        let log = &self.logs[id.partition as usize];
        let batches: Vec<&[u8]> =
            log.batches.iter().filter(|b| b.next_offset() > offset).map(|b| &b.bytes()[..]).collect();
        let mut bytes = batches.concat();
        bytes.truncate(max_bytes.max(batches[0].len()));
        let aborted = log.aborted.iter().filter(|(_, marker)| *marker >= offset);
        let aborted = aborted.map(|&(first_offset, _)| AbortedTransaction { producer_id: 7, first_offset });
        Box::pin(std::future::ready(match self.faults.as_ref().map(|rng| rng.lock().random_range(0..10)) {
            Some(0) => Err(Problem::unavailable("no leader")),
            Some(1) => Ok(PartitionData::default()),
            _ => Ok(PartitionData {
                records: Some(Bytes::from(bytes).into()),
                aborted_transactions: Some(aborted.collect()),
                ..Default::default()
            }),
        }))
    }
}

/// The logs alternate between two topics.
fn id(partition: i32) -> TopicPartition {
    TopicPartition { topic: if partition % 2 == 0 { "t" } else { "u" }.into(), partition }
}

impl Logs {
    fn unread(&self) -> BTreeMap<TopicPartition, UnreadRange> {
        (0..).map(id).zip(self.logs.iter().map(|log| UnreadRange::new(0, log.end))).collect()
    }

    async fn page(&self, unread: &mut BTreeMap<TopicPartition, UnreadRange>, query: &PageQuery) -> merge::MergedPage {
        let decompressors = &Decompressors::default();
        let slots = Slots::new(self.logs.len(), self.logs.len());
        let merger = Merger {
            source: self,
            decompressors,
            filter_threads: filter_threads_of(&slots),
            query: Arc::new(query.clone()),
            decoder: None,
        };
        merger.page(unread, BTreeMap::new(), &mut Memory::new(64 << 20).hold()).await
    }

    async fn read_all(&self, query: &PageQuery) -> Vec<FoundRecord> {
        let mut unread = self.unread();
        let mut found = Vec::new();
        for _ in 0..5000 {
            let page = self.page(&mut unread, query).await;
            assert!(page.records.len() <= query.limit && (self.faults.is_some() || page.errors.is_empty()));
            found.extend(page.records);
            if unread.values().all(|unread| unread.count() == 0) {
                return found;
            }
        }
        panic!("the search does not end: {unread:?}");
    }
}

fn filter_threads_of(slots: &Slots<Tenant>) -> FilterThreads<'_> {
    FilterThreads { slots, tenant: Tenant::default() }
}

async fn query(request: Value) -> PageQuery {
    let query =
        page_query(&mut serde_json::from_value(request).unwrap(), filter_threads_of(&Slots::new(1, 1))).await.unwrap();
    PageQuery { deadline: Instant::now() + Duration::from_secs(3600), ..query }
}

fn uniform_log(batches: usize, records: usize, value: &[u8], codec: Compression) -> Logs {
    let mut log = Log::default();
    for _ in 0..batches {
        let mut builder = RecordBatchBuilder::new().compression(codec).place(log.end, 0);
        for _ in 0..records {
            builder.push(0, None, Some(value), &[]);
        }
        log.append(builder.build().unwrap());
    }
    Logs { logs: vec![log], faults: None }
}

#[tokio::test]
async fn pages_return_each_visible_match_once_and_in_order() {
    rookery_storage::inline::turn_on();
    for seed in 0..64 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let [is_backward, is_filtered, has_faults, has_ordered_times] = [1, 2, 4, 8].map(|bit| seed & bit != 0);
        let logs = (0..rng.random_range(1..8)).map(|_| Log::random(rng, has_ordered_times)).collect();
        let source = Logs { logs, faults: has_faults.then(|| Mutex::new(StdRng::seed_from_u64(seed))) };
        let query = PageQuery {
            is_backward,
            limit: rng.random_range(1..20),
            fetch_bytes: rng.random_range(1..2000),
            max_bytes: if rng.random_bool(0.5) { 1 } else { 10_000 },
            ..query(json!({ "filter": is_filtered.then(|| json!({ "text": "needle" })) })).await
        };
        let mut found = source.read_all(&query).await;
        if is_backward {
            found.reverse();
        }
        for (partition, log) in (0..).zip(&source.logs) {
            let offsets: Vec<_> = found.iter().filter(|r| r.partition_id == partition).map(|r| r.offset).collect();
            let expected = log.visible.iter().filter(|(_, is_match)| *is_match || !is_filtered);
            assert_eq!(offsets, expected.map(|(offset, _)| *offset).collect::<Vec<_>>(), "seed {seed}");
        }
        assert!(has_faults || !has_ordered_times || found.is_sorted_by_key(|r| r.timestamp_ms), "seed {seed}");
    }
}

#[tokio::test]
async fn long_and_highly_compressed_batches_are_read_backwards() {
    let query = query(json!({ "limit": 1000, "truncate_bytes": 10 })).await;
    for source in
        [uniform_log(2, 2048, b"v", Compression::None), uniform_log(4, 1, &vec![0; 3 << 20], Compression::Zstd)]
    {
        let found = source.read_all(&query).await;
        assert!(found.iter().map(|record| record.offset).eq((0..source.logs[0].end).rev()));
    }
}

#[tokio::test]
async fn a_page_ends_at_its_byte_limit_and_at_its_deadline() {
    let source = uniform_log(10, 100, &[b'x'; 1024], Compression::None);
    let request = json!({ "order": "OLDEST", "filter": { "text": "absent" } });
    let unlimited = PageQuery { fetch_bytes: 1, ..query(request).await };
    let few_bytes = PageQuery { max_bytes: 150_000, ..unlimited.clone() };
    let no_time = PageQuery { deadline: Instant::now(), ..unlimited.clone() };
    for (query, scanned) in [(unlimited, 1000), (few_bytes, 200), (no_time, 16)] {
        let mut unread = source.unread();
        assert_eq!(source.page(&mut unread, &query).await.scanned_records, scanned);
        assert_eq!(unread[&id(0)].low, scanned as i64);
    }
}

#[tokio::test]
async fn reading_uniform_batches_backwards_discards_no_fetch() {
    let source = uniform_log(30, 64, &[b'x'; 100], Compression::None);
    let batch_bytes = source.logs[0].batches[0].size();
    let query = PageQuery { max_bytes: 30 * batch_bytes, ..query(json!({ "filter": { "text": "absent" } })).await };
    for tenths in [5, 15, 19, 25, 39, 100] {
        let query = PageQuery { fetch_bytes: batch_bytes * tenths / 10, ..query.clone() };
        assert_eq!(source.page(&mut source.unread(), &query).await.scanned_records, 30 * 64, "{tenths}");
    }
}

#[tokio::test]
async fn truncated_text_stays_text() {
    let source = uniform_log(1, 1, "aé".as_bytes(), Compression::None);
    for (bytes, text, is_truncated) in [(2, "a", true), (3, "aé", false)] {
        let found = json!(source.read_all(&query(json!({ "truncate_bytes": bytes })).await).await);
        assert_eq!(found[0]["value"], json!({ "type": "STRING", "data": text, "size": 3 }));
        assert_eq!(found[0]["is_truncated"], is_truncated);
    }
}

#[test]
fn filters_match_substrings_expressions_and_json_fields() {
    let value = r#"{"id": 9223372036854775807, "n\u0061me": "Zoë \"Z\"", "items": [1, {"price": 2.50}], "no": null}"#;
    let mut builder = RecordBatchBuilder::new();
    builder.push(0, Some(b"k\xff1"), Some(value.as_bytes()), &[("trace", Some(b"abc"))]);
    let batch = builder.build().unwrap();
    let bytes = batch.plain_records(usize::MAX).unwrap();
    let record = batch.walk(&bytes).next().unwrap().unwrap();
    let field = |path: &str, operator: &str, text: &str| json!({ "mode": "JSON", "path": path, "operator": operator, "text": text });
    for (filter, expected) in [
        (json!({ "text": "ZOË" }), false),
        (json!({ "text": "ZOË", "ignore_case": true }), true),
        (json!({ "text": "a.c" }), false),
        (json!({ "text": "^a.c$", "mode": "REGEX" }), true),
        (json!({ "text": "Zoë", "mode": "REGEX" }), true),
        (json!({ "text": r"\xff\d", "mode": "REGEX", "parts": ["KEY"] }), true),
        (json!({ "text": "trace", "parts": ["HEADERS"] }), true),
        (json!({ "text": "trace", "parts": ["KEY", "VALUE"] }), false),
        (field("id", "EQUALS", "9223372036854775807"), true),
        (field("id", "EQUALS", "9223372036854775806"), false),
        (field("id", "GREATER", "9223372036854775806"), true),
        (field("name", "EQUALS", "Zoë \"Z\""), true),
        (field("name", "CONTAINS", "oë"), true),
        (field("items.1.price", "EQUALS", "2.5"), true),
        (field("items.1.price", "LESS", "10"), true),
        (field("items.0", "NOT_EQUALS", "x"), true),
        (field("items.2", "NOT_EQUALS", "x"), false),
        (field("no", "EQUALS", "null"), true),
        (field("no", "GREATER", "1"), false),
    ] {
        let matcher = Matcher::new(serde_json::from_value(filter.clone()).unwrap()).unwrap();
        assert_eq!(matcher.matches(record, false), expected, "{filter}");
    }
}

const ORDER: &str = r#"{"service.name": "web", "service": {"port": 80}, "k8s": {"app.io/name": {"v": 1}},
    "city": "Z\u00fcrich \ud83d\ude00", "status": "paid", "total": 20, "items": [{"sku": "a"}], "not": 1,
    "title": "War and Peace", "last name": "O'Brien", "url": "http:\/\/x?a=b", "dir": "C:\\new\\",
    "said": "say \"hi\"", "sql": "a = 1 or b = 2", "call": "f(x)", "state": "OR", "empty": "", "a=b": 1}"#;

/// Whether the filter matches a record with the value [`ORDER`].
fn finds_order(filter: Value) -> Result<bool, Problem> {
    let mut builder = RecordBatchBuilder::new();
    builder.push(0, Some(br#"{"id":7}"#), Some(ORDER.as_bytes()), &[("broken", Some(br"\ud83d \u12 \"))]);
    let batch = builder.build().unwrap();
    let bytes = batch.plain_records(usize::MAX).unwrap();
    let record = batch.walk(&bytes).next().unwrap().unwrap();
    Ok(Matcher::new(serde_json::from_value(filter).unwrap())?.matches(record, false))
}

fn compares_order(text: &str) -> Result<bool, Problem> {
    finds_order(json!({ "mode": "JSON", "text": text }))
}

#[test]
fn text_matches_with_and_without_json_escapes() {
    for text in ["ZÜRICH 😀", r"Z\u00fcrich", "http://x", r#"say "hi""#, r"C:\new"] {
        assert_eq!(finds_order(json!({ "text": text, "ignore_case": true })), Ok(true), "{text}");
    }
    assert_eq!(finds_order(json!({ "text": "Zurich" })), Ok(false));
    assert_eq!(finds_order(json!({ "mode": "REGEX", "text": "Zür.ch" })), Ok(true));
    assert_eq!(finds_order(json!({ "mode": "REGEX", "text": r"[\x80-\xff]" })), Ok(false));
}

#[test]
fn an_unpaired_surrogate_hides_no_field() {
    let mut builder = RecordBatchBuilder::new();
    builder.push(0, None, Some(br#"{"\ud83d":0,"note":"cut \ud83d","size":1e400}"#), &[]);
    let batch = builder.build().unwrap();
    let bytes = batch.plain_records(usize::MAX).unwrap();
    let record = batch.walk(&bytes).next().unwrap().unwrap();
    for (path, operator, text) in [("note", "CONTAINS", "cut"), ("size", "GREATER", "1")] {
        let filter = json!({ "mode": "JSON", "path": path, "operator": operator, "text": text });
        assert!(Matcher::new(serde_json::from_value(filter).unwrap()).unwrap().matches(record, true), "{path}");
    }
}

#[test]
fn comparisons_combine_and_take_quotes_or_bare_text() {
    let matching = r#"service.name = web
        service.port>=80 AND total <= 20 && id == 7
        "service.name" = 'web' and k8s["app.io/name"].v = 1 and 'a=b' = 1
        $.items[0].sku = "a"
        status = paid or total = 1 and total = 2
        (status = 'open' or (call = f(x))) and(city ~ 'Zürich')
        title = War and Peace and last name = O'Brien
        url = http://x?a=b
        dir = "C:\new\"
        said = "say "hi"" and said = "say \"hi\"" and said = 'say "hi"'
        sql = 'a = 1 or b = 2'
        items ~ "sku": "a"
        state = OR and empty = '' and not = 1"#;
    let others = "total >= 21\ntotal <= 19\nservice.nam = web\nmissing != 1\n(status = paid or id = 1) and id = 2";
    for (texts, expected) in [(matching, true), (others, false)] {
        for text in texts.lines() {
            assert_eq!(compares_order(text), Ok(expected), "{text}");
        }
    }
}

#[test]
fn a_malformed_comparison_is_refused_with_what_was_expected() {
    for (text, expected) in [
        ("", "a field at the end"),
        ("paid", "an operator"),
        ("total => 5", "at `=> 5`"),
        ("total >=", "a value"),
        ("status = 'paid", "closing quote"),
        ("status = 'paid' tier = 'gold'", "closing quote"),
        ("status = paid tier = gold", "between comparisons"),
        ("status = paid and", "a field"),
        ("status = paid and or id = 7", "a field"),
        ("status = 'paid' or 'open'", "an operator"),
        ("total > 5 and paid", "a comparison after"),
        ("not status = paid", "a field"),
        ("items[*].sku = a", "array index"),
        ("(status = paid", "`)`"),
        ("status = paid)", "at `)`"),
        ("(".repeat(1000).as_str(), "at most 16"),
        (["a = 1"; 17].join(" or ").as_str(), "at most 16"),
    ] {
        let problem = compares_order(text).expect_err(text);
        assert!(problem.status == 400 && problem.detail.contains(expected), "{text}: {problem:?}");
    }
}

#[test]
fn numbers_in_strings_compare_by_value_only_in_decoded_records() {
    let mut builder = RecordBatchBuilder::new();
    builder.push(0, None, Some(br#"{"cents":"1250","price":"12.50","code":"007"}"#), &[]);
    let batch = builder.build().unwrap();
    let bytes = batch.plain_records(usize::MAX).unwrap();
    let record = batch.walk(&bytes).next().unwrap().unwrap();
    for (text, expected) in [("cents > 200", true), ("price = 12.5", true), ("price > 9", true), ("code = 7", false)] {
        let matcher = Matcher::new(serde_json::from_value(json!({"mode": "JSON", "text": text})).unwrap()).unwrap();
        assert_eq!([matcher.matches(record, true), matcher.matches(record, false)], [expected, false], "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_filter_compiles_only_on_a_filter_thread() {
    let slots = Slots::new(1, 1);
    let request =
        || serde_json::from_value::<RecordSearch>(json!({ "filter": { "mode": "REGEX", "text": "a+" } })).unwrap();
    let taken = slots.try_take(Tenant::default());
    assert!(page_query(&mut request(), filter_threads_of(&slots)).await.is_err());
    drop(taken);
    assert!(page_query(&mut request(), filter_threads_of(&slots)).await.is_ok());
}
