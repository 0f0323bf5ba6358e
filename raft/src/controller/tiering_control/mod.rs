//! Decides the commands of tiered storage, and validates its configs. See [`crate::tiering`].
//!
//! A cluster *claims* one object storage bucket as its own. A partition's *pointer* describes the
//! part of its log that is there. A *rehearsal* is a restored cluster that only reads the bucket.

pub(crate) mod command;
mod commit;
mod configs;
mod restore;

pub(super) use configs::TieringRules;

use super::cluster_control::ClusterControl;
use super::{Batch, Controller, ControllerError};
use crate::controller::tiering_control::command::{TieringCommand, TieringResponse};
use crate::ids::LeaderEpoch;
use crate::image::MetadataImage;
use crate::image::tiering_configs::{BucketSettings, REMOTE_STORAGE_ENABLE};
use crate::record::tiering::{BucketClaim, RemotePointer, TieringRecord};
use crate::record::{Cause, ConfigResource, MetadataRecord};
use uuid::Uuid;

/// The highest leader epoch that is accepted from the bucket. It leaves some for later elections.
const LAST_EPOCH_MAX: LeaderEpoch = LeaderEpoch(i32::MAX - (1 << 16));
const RELEASED: &str = "the bucket was released: run `rookery tiering take-over` to use it again";

impl Controller {
    /// Sets this node's bucket settings. With `Some`, topics can be tiered before the bucket is
    /// claimed.
    #[must_use]
    pub fn with_bucket(mut self, bucket: Option<BucketSettings>) -> Self {
        self.cluster.bucket = bucket;
        self
    }

    pub(super) fn tiering_command(
        &mut self,
        batch: &mut Batch,
        command: TieringCommand,
    ) -> Result<TieringResponse, ControllerError> {
        let image = batch.image().clone();
        match command {
            TieringCommand::Claim { id, takes_over } => set_claim(batch, claimed(&image, id, takes_over)?)?,
            TieringCommand::Release => release(batch, &image)?,
            TieringCommand::Commit { broker, epoch, commits } => {
                ClusterControl::check_broker_epoch(&image, broker, epoch)?;
                writable_claim(&image)?;
                return commit::apply(&self.cluster, batch, broker, &commits).map(TieringResponse::Committed);
            }
            TieringCommand::GroupsRestored => {
                if let Some(claim) = image.bucket_claim() {
                    set_claim(batch, BucketClaim { pending_groups: None, ..claim.clone() })?;
                }
            }
            TieringCommand::ReserveTopic => {
                let claim = writable_claim(&image)?;
                let id = self.topics().fresh_topic_id(&image);
                set_claim(batch, BucketClaim { reserved_topic: Some(id), ..claim.clone() })?;
                return Ok(TieringResponse::Reserved(id));
            }
            TieringCommand::RestoreTopic(topic) => restore::apply(self.topics(), batch, *topic)?,
        }
        Ok(TieringResponse::Done)
    }
}

pub(super) fn enable_tiering(topic: &str) -> MetadataRecord {
    let name = REMOTE_STORAGE_ENABLE.to_owned();
    MetadataRecord::Config { resource: ConfigResource::topic(topic), name, value: Some("true".to_owned()) }
}

fn claimed(image: &MetadataImage, id: Uuid, takes_over: bool) -> Result<BucketClaim, ControllerError> {
    match image.bucket_claim() {
        Some(old) if old.id == id => Ok(BucketClaim { rehearsal: old.rehearsal && !takes_over, ..old.clone() }),
        Some(_) => Err(invalid(
            "this cluster uses another bucket: correct remote.storage.url, or run \
             `rookery tiering release`",
        )),
        None if !takes_over && image.released_bucket() == Some(id) => Err(invalid(RELEASED)),
        None => Ok(BucketClaim { id, ..BucketClaim::default() }),
    }
}

fn set_claim(batch: &mut Batch, claim: BucketClaim) -> Result<(), ControllerError> {
    if batch.image().bucket_claim() == Some(&claim) {
        return Ok(());
    }
    batch.push(Cause::BucketClaimChanged, vec![MetadataRecord::Tiering(TieringRecord::Claim(claim))])
}

fn release(batch: &mut Batch, image: &MetadataImage) -> Result<(), ControllerError> {
    let Some(claim) = image.bucket_claim() else { return Ok(()) };
    let mut names = image.tiered_topics().filter_map(|id| image.topics.by_id(id)).map(|topic| &*topic.name);
    if let Some(name) = names.find(|name| image.configs.topic(name, REMOTE_STORAGE_ENABLE) == Some("true")) {
        return Err(invalid(&format!("topic {name} is tiered: first delete it, or switch its tiering off")));
    }
    batch.push(Cause::BucketClaimChanged, vec![MetadataRecord::Tiering(TieringRecord::Released(claim.id))])
}

fn writable_claim(image: &MetadataImage) -> Result<&BucketClaim, ControllerError> {
    match image.bucket_claim() {
        Some(claim) if claim.rehearsal => Err(invalid("a rehearsal cannot write to the bucket")),
        Some(claim) => Ok(claim),
        None => Err(invalid("this cluster has not claimed a bucket")),
    }
}

fn check_range(pointer: &RemotePointer) -> Result<(), ControllerError> {
    if pointer.log_start < 0 || pointer.end < 0 || pointer.last_epoch > LAST_EPOCH_MAX {
        return Err(invalid("an offset or the leader epoch of the pointer is out of range"));
    }
    Ok(())
}

fn invalid(why: &str) -> ControllerError {
    ControllerError::InvalidRequest(why.to_owned())
}
