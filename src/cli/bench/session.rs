//! Drives a run of `rookery bench` through its phases: prepare, connect, warm up, measure, drain
//! and report.

use super::arguments::{CommonArguments, FetchArguments, LoadArguments};
use super::check::Depth;
use super::consumer::{Consumed, Consumer, ConsumerSettings, Ends};
use super::leaders::Lookup;
use super::monitor::{Goal, Monitor};
use super::pace::{Clock, Nanos, Pacer, PacerSignal, Schedule, nanos};
use super::payload::{BatchFactory, ProducerIdentity};
use super::processes::Brokers;
use super::producer::{Plan, Produced, Producer, ProducerSettings};
use super::recorder::Recorder;
use super::report::{ClientReport, ConsumedReport, LoadReport, ProducedReport, Report};
use crate::client::KafkaClient;
use crate::exit::WrongUsage;
use crate::output::{counted, say};
use crate::producer::producer_id;
use crate::topic;
use anyhow::{Context, Result, bail};
use clap::Args;
use parking_lot::Mutex;
use rand::random;
use rookery_client::{EARLIEST, IsolationLevel, LATEST};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::create_topics::CreatableTopic;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The partition count of a new topic, without `--partitions`.
const PARTITIONS_DEFAULT: i32 = 12;

/// Options of `bench consume`.
#[derive(Args, Clone, Debug)]
pub struct Reading {
    /// Start at the end of the topic and read only new records; requires --records or --duration
    #[arg(long)]
    pub tail: bool,
    /// Stop after this number of records
    #[arg(long, value_name = "N")]
    pub records: Option<u64>,
    /// Stop after this duration
    #[arg(long, value_name = "TIME", value_parser = super::arguments::duration)]
    pub duration: Option<Duration>,
    /// Verify the checksum and records of every batch
    #[arg(long)]
    pub verify: bool,
    /// Key and value size of each record, if known; throughput then counts these bytes instead of
    /// whole batches
    #[arg(long, value_name = "BYTES", value_parser = super::arguments::bytes)]
    pub record_bytes: Option<u64>,
}

/// Turns SIGINT and SIGTERM into cancellations.
struct Signals {
    /// Cancelled by the first signal: create no more records, and wait for those in flight.
    stop: CancellationToken,
    /// Cancelled by the second signal: stop without waiting.
    abandon: CancellationToken,
}

impl Signals {
    fn listen() -> Result<Self> {
        let (stop, abandon) = (CancellationToken::new(), CancellationToken::new());
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let (stopping, abandoning) = (stop.clone(), abandon.clone());
        tokio::spawn(async move {
            let waiting = "waiting for in-flight requests; interrupt again to stop immediately";
            for (token, message) in [(stopping, waiting), (abandoning, "stopping")] {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                token.cancel();
                say(message);
            }
        });
        Ok(Self { stop, abandon })
    }
}

/// Produces, and also consumes if consumers are configured.
pub async fn write(
    command: &'static str,
    common: &CommonArguments,
    load: &LoadArguments,
    reading: Option<(&FetchArguments, u16)>,
) -> Result<Report> {
    let load_report = LoadReport::of(load)?;
    if reading.is_some() && load.acks == 0 {
        bail!(WrongUsage(format!(
            "{command} needs --acks all or 1 to know which records the consumers should receive"
        )));
    }
    Brokers::begin(&common.broker_pids)?; // Fails on a wrong pid before the topic is created.
    // `run` is a random id that tells the records of this run from others in the topic.
    let (clock, run) = (Clock::start(), random());
    let mut client = common.cluster.clone().client();
    let partitions = prepare(&mut client, common, load).await?;
    let signals = Signals::listen()?;
    let (acks, received) = (Arc::new(Mutex::new(Recorder::new())), Arc::new(Mutex::new(Recorder::new())));
    let producers = connect(&mut client, common, load, partitions, clock, run, &acks).await?;

    let starts = match reading {
        Some(_) => offsets(&mut client, &common.topic, partitions, LATEST).await?,
        None => BTreeMap::new(),
    };
    let start = clock.now();
    let measured_from = start + nanos(load.warm_up);
    acks.lock().begin(measured_from);
    received.lock().begin(measured_from);
    let (ends_sender, ends) = watch::channel(None);
    let stop_reading = CancellationToken::new();
    let mut readers = JoinSet::new();
    for _ in 0..reading.map_or(0, |(_, consumers)| consumers) {
        let (fetch, _) = reading.context("the fetch options are missing")?;
        let consumer = Consumer {
            settings: ConsumerSettings {
                record_bytes: Some(load.record_bytes + load.key_bytes),
                ..consumer_settings(common, fetch, Depth::Stamps(run))
            },
            clock,
            recorder: received.clone(),
            ends: ends.clone(),
            stop: stop_reading.clone(),
        };
        let (lookup, starts) = (Lookup::new(&common.topic, &common.cluster), starts.clone());
        readers.spawn(async move { consumer.run(lookup, &starts).await });
    }
    let (records, duration) = load.measured();
    let goal = match (records, duration) {
        (Some(records), _) => Goal::Records(records),
        (None, Some(duration)) => Goal::Time(duration),
        (None, None) => Goal::Open,
    };
    let monitor = Monitor {
        clock,
        measured_from,
        shown: acks.clone(),
        other: reading.map(|_| received.clone()),
        goal,
        broker_pids: common.broker_pids.clone(),
        quiet: common.quiet,
    };
    let done = CancellationToken::new();
    let monitoring = monitor.start(done.clone())?;

    let until = duration.map(|duration| measured_from + nanos(duration));
    let mut produced = produce(producers, load, clock, start, measured_from, records, until, &signals).await?;
    // The consumers stop after the last acknowledged record of each partition.
    let ends = starts
        .iter()
        .map(|(partition, start)| (*partition, produced.ends.get(partition).copied().unwrap_or_default().max(*start)));
    ends_sender.send_replace(Some(Arc::new(ends.collect())));
    let consumed = gather(&mut readers, common.patience, &stop_reading, &signals).await?;
    done.cancel();
    let cost = monitoring.await??;

    let acks = acks.lock();
    let received = received.lock();
    let interrupted = signals.stop.is_cancelled();
    let consumed_report = reading.map(|(_, consumers)| {
        let consumers = u64::from(consumers);
        // After a second signal, unread records do not count as missing.
        let expected = (!signals.abandon.is_cancelled()).then_some(produced.acknowledged * consumers);
        ConsumedReport::of(&consumed.tally, consumed.errors, consumers, expected, &received)
    });
    let bytes = acks.bytes + received.bytes;
    Ok(Report {
        command,
        topic: common.topic.clone(),
        partitions,
        connections: common.connections,
        began: clock.unix_ms(measured_from),
        load: Some(load_report),
        produced: Some(ProducedReport::of(&produced, &acks)),
        consumed: consumed_report,
        client: ClientReport::of(&cost, bytes),
        brokers: cost.brokers,
        interrupted,
        failure: produced.failure.take().or(consumed.failure),
    })
}

/// Runs `bench consume`.
pub async fn read(common: &CommonArguments, fetch: &FetchArguments, reading: &Reading) -> Result<Report> {
    if reading.tail && reading.records.is_none() && reading.duration.is_none() {
        bail!(WrongUsage("--tail needs --records or --duration to know when to stop".to_owned()));
    }
    Brokers::begin(&common.broker_pids)?;
    let clock = Clock::start();
    let mut client = common.cluster.clone().client();
    let topic = client.patiently(async |client| client.topic_with_leaders(&common.topic).await).await?;
    let partitions = topic.partitions.len();
    let latest = offsets(&mut client, &common.topic, partitions, LATEST).await?;
    let starts =
        if reading.tail { latest.clone() } else { offsets(&mut client, &common.topic, partitions, EARLIEST).await? };
    let signals = Signals::listen()?;
    let recorder = Arc::new(Mutex::new(Recorder::new()));
    let depth = if reading.verify { Depth::Records } else { Depth::Headers };
    let available = latest.values().sum::<i64>() - starts.values().sum::<i64>();
    let (_keep, ends): (_, watch::Receiver<Ends>) = watch::channel((!reading.tail).then(|| Arc::new(latest)));
    let measured_from = clock.now();
    recorder.lock().begin(measured_from);
    // A run that has read the requested records was not interrupted.
    let enough = signals.stop.child_token();
    let consumer = Consumer {
        settings: ConsumerSettings {
            record_bytes: reading.record_bytes,
            records_max: reading.records,
            ..consumer_settings(common, fetch, depth)
        },
        clock,
        recorder: recorder.clone(),
        ends,
        stop: enough.clone(),
    };
    let goal = match (reading.records, reading.duration) {
        (Some(records), _) => Goal::Records(records),
        (None, Some(duration)) => Goal::Time(duration),
        (None, None) => Goal::Records(u64::try_from(available).unwrap_or(0)),
    };
    let monitor = Monitor {
        clock,
        measured_from,
        shown: recorder.clone(),
        other: None,
        goal,
        broker_pids: common.broker_pids.clone(),
        quiet: common.quiet,
    };
    let done = CancellationToken::new();
    let monitoring = monitor.start(done.clone())?;
    let lookup = Lookup::new(&common.topic, &common.cluster);
    let time_over = async {
        match reading.duration {
            Some(duration) => sleep(duration).await,
            None => std::future::pending().await,
        }
    };
    let mut reading_all = std::pin::pin!(consumer.run(lookup, &starts));
    let consumed = tokio::select! {
        consumed = &mut reading_all => consumed,
        () = time_over => {
            enough.cancel();
            reading_all.await
        }
    };
    done.cancel();
    let cost = monitoring.await??;
    let recorder = recorder.lock();
    Ok(Report {
        command: "consume",
        topic: common.topic.clone(),
        partitions,
        connections: common.connections,
        began: clock.unix_ms(measured_from),
        load: None,
        produced: None,
        consumed: Some(ConsumedReport::of(&consumed.tally, consumed.errors, 1, None, &recorder)),
        client: ClientReport::of(&cost, recorder.bytes),
        brokers: cost.brokers,
        interrupted: signals.stop.is_cancelled(),
        failure: consumed.failure,
    })
}

/// Creates the topic unless it exists, and returns its number of partitions.
async fn prepare(client: &mut KafkaClient, common: &CommonArguments, load: &LoadArguments) -> Result<usize> {
    let name = &common.topic;
    let replication_factor = match load.replication_factor {
        Some(factor) => factor,
        None => {
            let metadata = client.patiently(async |client| Ok(client.metadata(Some(&[])).await?)).await?;
            if metadata.brokers.len() == 1 { 1 } else { 3 }
        }
    };
    let creatable = CreatableTopic {
        name: SmolStr::new(name),
        num_partitions: load.partitions.unwrap_or(PARTITIONS_DEFAULT),
        replication_factor,
        configs: load.configs.iter().map(|c| topic::config(c)).collect::<Result<_>>()?,
        ..Default::default()
    };
    let is_new = topic::create(client, creatable, true).await.with_context(|| format!("topic {name}"))?.is_some();
    let found = client.patiently(async |client| client.created_topic(name).await).await?.partitions;
    let (partitions, replicas) = (found.len(), found.first().map_or(0, |first| first.replica_nodes.len()));
    if let Some(requested) = load.partitions
        && usize::try_from(requested)? != partitions
    {
        let partitions = counted(partitions, "partition");
        bail!("topic {name} has {partitions}, not {requested}: choose another with --topic, or delete it");
    }
    if !is_new && (!load.configs.is_empty() || usize::try_from(replication_factor) != Ok(replicas)) {
        say(format_args!(
            "topic {name} already exists; using its replication factor ({replicas}) and configs unchanged"
        ));
    }
    Ok(partitions)
}

/// Creates the producers and connects them to the leaders.
async fn connect(
    client: &mut KafkaClient,
    common: &CommonArguments,
    load: &LoadArguments,
    partitions: usize,
    clock: Clock,
    run: u64,
    acks: &Arc<Mutex<Recorder>>,
) -> Result<Vec<Producer>> {
    let idempotent = load.is_idempotent()?;
    let shape = load.shape()?;
    let settings = ProducerSettings {
        client: common.cluster.properties.clone(),
        topic: SmolStr::new(&common.topic),
        partitions,
        acks: load.acks,
        connections: usize::from(common.connections),
        requests_in_flight: usize::from(load.requests_in_flight),
        request_bytes: usize::try_from(load.request_bytes)?,
        linger: nanos(load.linger),
        in_flight_records: load.in_flight_records(),
        record_bytes: shape.user_bytes(),
        request_timeout: common.request_timeout,
        patience: common.patience,
    };
    let mut producers = Vec::new();
    for number in 0..load.producers {
        let id = if idempotent { Some((client.patiently(producer_id).await?, 0)) } else { None };
        let factory = BatchFactory::new(shape.clone(), ProducerIdentity { id, number, run })?;
        let lookup = Lookup::new(&common.topic, &common.cluster);
        let producer = Producer::connect(settings.clone(), clock, factory, acks.clone(), lookup, usize::from(number));
        producers.push(producer.await?);
    }
    Ok(producers)
}

/// Runs all producers until they end, and merges their results.
#[expect(clippy::too_many_arguments, reason = "one place, and all of it the plan of a run")]
async fn produce(
    producers: Vec<Producer>,
    load: &LoadArguments,
    clock: Clock,
    start: Nanos,
    measured_from: Nanos,
    records: Option<u64>,
    until: Option<Nanos>,
    signals: &Signals,
) -> Result<Produced> {
    let count = producers.len() as u64;
    let (mut writing, mut pacers) = (JoinSet::new(), Vec::new());
    for (number, producer) in (0..).zip(producers) {
        let schedule = load.rate.map(|rate| {
            // The schedules are staggered, so that the combined load is evenly spaced.
            let first = start + (1e9 * number as f64 / rate) as Nanos;
            Schedule::new(first, rate / count as f64)
        });
        let records = records.map(|records| records / count + u64::from(number < records % count));
        let pacer_signal = Arc::new(PacerSignal::default());
        if let Some(schedule) = schedule {
            pacers.push(Pacer::start(clock, schedule, pacer_signal.clone())?);
        }
        let plan = Plan { schedule, measured_from, records, until };
        writing.spawn(producer.run(plan, pacer_signal, signals.stop.clone(), signals.abandon.clone()));
    }
    let mut all = Produced::default();
    while let Some(ended) = writing.join_next().await {
        all.merge(ended??);
    }
    Ok(all)
}

/// Waits for all consumers and sums their results. They know their end offsets; those that do not
/// reach them in time are stopped.
async fn gather(
    readers: &mut JoinSet<Consumed>,
    patience: Duration,
    stop: &CancellationToken,
    signals: &Signals,
) -> Result<Consumed> {
    let mut all = Consumed::default();
    while !readers.is_empty() {
        let ended = tokio::select! {
            ended = timeout(patience, readers.join_next()) => ended,
            () = signals.abandon.cancelled(), if !stop.is_cancelled() => {
                stop.cancel();
                continue;
            }
        };
        match ended {
            Ok(Some(consumed)) => all.merge(consumed?),
            Ok(None) => break,
            Err(_) if stop.is_cancelled() => break,
            Err(_) => {
                all.failure = Some(format!(
                    "the consumers did not read all records within {} s (--patience)",
                    patience.as_secs()
                ));
                stop.cancel();
            }
        }
    }
    Ok(all)
}

/// The earliest or the latest offset of every partition.
async fn offsets(client: &mut KafkaClient, topic: &str, partitions: usize, at: i64) -> Result<BTreeMap<i32, i64>> {
    let all = client.patiently(async |client| {
        let mut offsets = BTreeMap::new();
        let leaders = client.leaders(topic).await?;
        if leaders.len() < partitions {
            bail!("topic {topic} has leaders for {} of {}", leaders.len(), counted(partitions, "partition"));
        }
        let mut by_leader = BTreeMap::<i32, Vec<i32>>::new();
        for (partition, leader) in leaders {
            by_leader.entry(leader).or_default().push(partition);
        }
        for (leader, numbers) in by_leader {
            let address = client.cluster().address_of(leader)?;
            let connections = client.cluster().connections();
            offsets
                .extend(connections.list_offsets(address, topic, &numbers, at, IsolationLevel::ReadUncommitted).await?);
        }
        Ok(offsets)
    });
    all.await
}

fn consumer_settings(common: &CommonArguments, fetch: &FetchArguments, depth: Depth) -> ConsumerSettings {
    let field = |bytes: u64| i32::try_from(bytes).unwrap_or(i32::MAX);
    ConsumerSettings {
        client: common.cluster.properties.clone(),
        topic: SmolStr::new(&common.topic),
        connections: usize::from(common.connections),
        fetch_bytes: field(fetch.fetch_bytes),
        partition_bytes: field(fetch.partition_bytes),
        min_bytes: field(fetch.min_bytes),
        max_wait: fetch.max_wait,
        depth,
        record_bytes: None,
        records_max: None,
        request_timeout: common.request_timeout,
        patience: common.patience,
    }
}
