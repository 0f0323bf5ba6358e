//! Checks the long-lived consumers once the cluster has recovered and all writers have stopped.
//!
//! Each must receive a new record from every partition in time, send few requests while idle, and
//! have skipped no record that the log must still hold.

use super::consumer::{Consumer, FETCH_MAX_WAIT_MS, METADATA_MAX_AGE_MS};
use super::writers::write_batch;
use super::{Client, NODES, Stage, TOPIC, Violation, partitions};
use rookery_testing::invariants::Acknowledged;
use std::rc::Rc;

/// Allows for an abandoned transaction, which holds back `read_committed` until its timeout.
const RECEIVED_WITHIN_MS: u64 = 6_000;
const IDLE_MS: u64 = 1_000;
/// What an idle consumer may send in `IDLE_MS`: one fetch to each broker per maximum wait, and one
/// metadata request per expiry.
const IDLE_REQUESTS_MAX: u64 = NODES as u64 * (IDLE_MS / FETCH_MAX_WAIT_MS + 1) + IDLE_MS / METADATA_MAX_AGE_MS + 1;

pub(super) async fn check(client: Client, consumers: [Rc<Consumer>; 3]) -> Result<(), Violation> {
    while client.stage() < Stage::StopProcessors {
        client.sleep(1_000..1_001).await;
    }
    // A consumer whose position is beyond the end of a recreated topic must notice that first.
    client.sleep(METADATA_MAX_AGE_MS + 500..METADATA_MAX_AGE_MS + 501).await;
    let new_records = write_to_each_partition(&client).await;
    let deadline = client.now() + RECEIVED_WITHIN_MS;
    for consumer in &consumers {
        while let Some(missing) = first_missing(consumer, &new_records) {
            if client.now() > deadline {
                return Err(Violation::new(
                    "stuck_consumer",
                    format!("{missing:?} never reaches {}", consumer.describe()),
                ));
            }
            client.sleep(10..11).await;
        }
    }
    check_idle(&client, &consumers).await?;
    consumers.iter().try_for_each(|consumer| check_received(&client, consumer))
}

fn first_missing(consumer: &Consumer, records: &[Acknowledged]) -> Option<Acknowledged> {
    records.iter().find(|record| !consumer.received.borrow().contains(&record.value)).copied()
}

async fn write_to_each_partition(client: &Client) -> Vec<Acknowledged> {
    let mut written: Vec<Acknowledged> = Vec::new();
    loop {
        client.refresh_metadata();
        let mut all = partitions(&client.metadata()).into_iter();
        let Some(next) = all.find(|partition| written.iter().all(|record| record.id != partition.id)) else {
            return written;
        };
        written.extend(write_batch(client, next, 1).await);
        client.sleep(1..10).await;
    }
}

/// Fails if a consumer sends too many requests while nothing is written. A period with an election
/// is measured again, because a new leader causes requests.
async fn check_idle(client: &Client, consumers: &[Rc<Consumer>]) -> Result<(), Violation> {
    let leader_epochs = || {
        client.refresh_metadata();
        partitions(&client.metadata()).iter().map(|partition| partition.leader_epoch).collect::<Vec<_>>()
    };
    loop {
        let epochs_before = leader_epochs();
        consumers.iter().for_each(|consumer| consumer.requests.set(0));
        client.sleep(IDLE_MS..IDLE_MS + 1).await;
        let Some(busy) = consumers.iter().find(|consumer| consumer.requests.get() > IDLE_REQUESTS_MAX) else {
            return Ok(());
        };
        if leader_epochs() == epochs_before {
            let what = format!("{} requests in {IDLE_MS} idle ms from {}", busy.requests.get(), busy.describe());
            return Err(Violation::new("spinning_consumer", what));
        }
    }
}

/// Fails if the consumer has skipped a required record, or a response did not match its fetch
/// session.
///
/// The check for skipped records leaves out recreated topics and partitions that had an unclean
/// election. There, an outdated position may pass the client's validation.
fn check_received(client: &Client, consumer: &Consumer) -> Result<(), Violation> {
    let all = partitions(&client.metadata());
    let retained = &mut client.shared().retained;
    for partition in all.iter().filter(|partition| partition.topic == TOPIC) {
        if !retained.unclean_epochs.contains_key(&partition.id)
            && let Some(missing) = first_missing(consumer, retained.required(partition.id))
        {
            return Err(Violation::new("skipped_record", format!("{missing:?} never reached {}", consumer.describe())));
        }
    }
    match consumer.mismatch.take() {
        Some(mismatch) => Err(Violation::new("fetch_session", format!("{}: {mismatch}", consumer.client.name()))),
        None => Ok(()),
    }
}
