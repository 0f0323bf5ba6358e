//! Moves the groups' offsets and queue state between the coordinators and *restore points*: the
//! copies of the cluster's metadata in the bucket.
//!
//! [`rookery_coordinator::group::saved`] has the invariants. Nothing here writes to the bucket.

use crate::error::TieringError;
use crate::points;
use crate::rpc::Call;
use crate::service::Tiering;
use bytes::Bytes;
use futures_util::future::join_all;
use rookery_coordinator::group::saved::{Captured, Cursor, SavedPage};
use rookery_peer::kind;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::TieringCommand;
use rookery_remote::RemoteError;
use rookery_remote::point::{self, PointKeys, PointName, RestorePoint, SavedGroups};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an import waits for a coordinator before it reports the error and starts again.
const IMPORT_WAIT: Duration = Duration::from_secs(30);
/// How many earlier points are tried for the state of an unavailable coordinator.
const FALLBACKS_MAX: usize = 3;

#[derive(Clone, Serialize, Deserialize)]
pub struct CaptureGroups {
    partition: i32,
    from: Cursor,
}

impl Call for CaptureGroups {
    const KIND: u16 = kind::TIERING_GROUPS;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    const IS_REPEATABLE: bool = true;
    type Response = Captured;

    async fn serve(self, tiering: Arc<Tiering>) -> Result<Captured, TieringError> {
        let groups = tiering.broker()?.groups.clone();
        groups.capture_groups(self.partition, self.from).await.map_err(unavailable)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ImportGroups {
    partition: i32,
    point: String,
    page: SavedPage,
}

impl Call for ImportGroups {
    const KIND: u16 = kind::TIERING_RESTORE_GROUPS;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Response = ();

    async fn serve(self, tiering: Arc<Tiering>) -> Result<(), TieringError> {
        let groups = tiering.broker()?.groups.clone();
        groups.import_groups(self.partition, self.point, self.page).await.map_err(unavailable)
    }
}

/// The state of every coordinator. One that is unavailable for `wait` keeps its previous state.
pub async fn capture(
    tiering: &Arc<Tiering>,
    keys: &PointKeys,
    wait: Duration,
) -> Result<BTreeMap<i32, SavedGroups>, TieringError> {
    let count = tiering.image().topics.by_name(GROUP_METADATA_TOPIC).map_or(0, |topic| topic.partitions.len() as i32);
    let captured = join_all((0..count).map(|partition| capture_partition(tiering, partition, wait))).await;
    let mut previous = None;
    let failure = captured.iter().find_map(|result| result.as_ref().err());
    if let Some(error) = failure {
        tracing::warn!(%error, "the restore point keeps the previous state of some groups");
        previous = previous_point(tiering, keys).await?;
    }
    let mut groups = BTreeMap::new();
    for (partition, result) in (0..).zip(captured) {
        groups.insert(partition, result.or_else(|_| reuse(previous.as_ref(), partition))?);
        tokio::task::yield_now().await;
    }
    Ok(groups)
}

async fn capture_partition(
    tiering: &Arc<Tiering>,
    partition: i32,
    wait: Duration,
) -> Result<SavedGroups, TieringError> {
    let mut saved = SavedGroups::default();
    let mut next = Some(Cursor::default());
    while let Some(from) = next {
        let captured = call_coordinator(tiering, partition, CaptureGroups { partition, from }, wait).await?;
        add_page(&mut saved, &captured.page);
        next = captured.next;
    }
    Ok(saved)
}

/// The newest readable point. Only an ancestor of the current metadata qualifies: in another
/// history, the same offsets have other records.
async fn previous_point(tiering: &Tiering, keys: &PointKeys) -> Result<Option<RestorePoint>, TieringError> {
    let mut names = point::kept(&tiering.bucket).await?;
    let image = tiering.image();
    names.retain(|name| name.is_ancestor_of(&image));
    for name in names.into_iter().rev().take(FALLBACKS_MAX) {
        match point::read(&tiering.bucket, keys, &name).await {
            Ok(point) => return Ok(Some(point)),
            Err(error @ (RemoteError::Unavailable(_) | RemoteError::Denied(_))) => return Err(error.into()),
            Err(error) => tracing::warn!(%error, "cannot read an earlier restore point"),
        }
    }
    Ok(None)
}

/// A coordinator's state from an earlier point. It is clamped to that point's offsets, because this
/// cluster may have been restored from it.
fn reuse(previous: Option<&RestorePoint>, partition: i32) -> Result<SavedGroups, TieringError> {
    let mut saved = SavedGroups { is_stale: true, ..SavedGroups::default() };
    if let Some(point) = previous {
        for page in pages_of(point, partition) {
            add_page(&mut saved, &clamped(page, &point.image)?);
        }
    }
    Ok(saved)
}

/// Imports the groups of the point `name`, and then lets the coordinators serve clients.
pub async fn import(tiering: &Arc<Tiering>, name: &str) -> Result<(), TieringError> {
    let parsed: PointName = name.parse()?;
    let keys = points::keys(tiering).await?;
    let point = point::read(&tiering.bucket, &keys, &parsed).await?;
    let mut imports = Vec::new();
    for &partition in point.groups.keys() {
        imports.push(import_partition(tiering, name, &point, partition));
    }
    for imported in join_all(imports).await {
        imported?;
    }
    tiering.command(TieringCommand::GroupsRestored).await?;
    tracing::info!(point = name, "restored the groups' offsets and queue state");
    Ok(())
}

async fn import_partition(
    tiering: &Arc<Tiering>,
    name: &str,
    point: &RestorePoint,
    partition: i32,
) -> Result<(), TieringError> {
    for page in pages_of(point, partition) {
        let call = ImportGroups { partition, point: name.to_owned(), page: clamped(page, &point.image)? };
        call_coordinator(tiering, partition, call, IMPORT_WAIT).await?;
    }
    Ok(())
}

/// Retries for `wait`, and follows the partition's leader.
async fn call_coordinator<C: Call + Clone>(
    tiering: &Arc<Tiering>,
    partition: i32,
    call: C,
    wait: Duration,
) -> Result<C::Response, TieringError> {
    let deadline = Instant::now() + wait;
    loop {
        let image = tiering.image();
        let registration = image.topics.by_name(GROUP_METADATA_TOPIC).and_then(|topic| topic.partition(partition));
        let error = match registration.filter(|registration| registration.has_leader()) {
            Some(registration) => match tiering.call(registration.leader, call.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            },
            None => unavailable("it has no leader"),
        };
        if Instant::now() >= deadline {
            return Err(unavailable(format!("{GROUP_METADATA_TOPIC}-{partition}: {error}")));
        }
        sleep(RETRY).await;
    }
}

fn pages_of(point: &RestorePoint, partition: i32) -> &[Bytes] {
    point.groups.get(&partition).map(|saved| saved.pages.as_slice()).unwrap_or_default()
}

fn add_page(saved: &mut SavedGroups, page: &SavedPage) {
    if *page != SavedPage::default() {
        saved.offsets += page.offset_count() as u64;
        saved.queue_partitions += page.queue_partition_count() as u64;
        saved.pages.push(rmp_serde::to_vec(page).expect("plain data can always be serialized").into());
    }
}

fn clamped(page: &[u8], image: &MetadataImage) -> Result<SavedPage, TieringError> {
    let mut page: SavedPage = rmp_serde::from_slice(page)
        .map_err(|error| TieringError::Refused(format!("the restore point has malformed groups: {error}")))?;
    page.clamp(image);
    Ok(page)
}

fn unavailable(cause: impl ToString) -> TieringError {
    TieringError::Unavailable(cause.to_string())
}
