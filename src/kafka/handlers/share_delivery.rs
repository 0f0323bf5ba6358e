//! What ShareFetch and ShareAcknowledge have in common: the session and acknowledgements.

use super::Handlers;
use super::authorization::in_handler;
use super::context::RequestContext;
use futures_util::future::join_all;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::share_acknowledge::AcknowledgementBatch;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_share::manager::{Claimant, ShareManager};
use rookery_share::partition::{Ack, AckKind};
use rookery_share::rpc::{RpcError, ShareRouter};
use rookery_share::session::{FINAL_EPOCH, SessionKey, ShareSessions};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Kafka's limit: the length of a UUID with hyphens.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// The id and epoch in every leader hint (KIP-951), so that clients refresh their metadata instead.
/// franz-go follows a hint without comparing epochs and stays there, so a new leader whose metadata
/// lags would strand it on the dead one. The schema's default would send it to broker 0.
pub(super) const NO_LEADER_HINT: i32 = -1;

/// The services that deliver records to share groups.
pub(super) struct ShareDelivery {
    pub manager: Arc<ShareManager>,
    pub sessions: ShareSessions,
    router: Arc<ShareRouter>,
}

/// The acknowledgements of one request. Every partition that it names has an entry.
pub(super) struct Acknowledgements {
    pub session_epoch: i32,
    /// Whether the request may renew locks (KIP-1222).
    pub is_renew: bool,
    pub partitions: BTreeMap<TopicIdPartition, Vec<AcknowledgementBatch>>,
}

impl Handlers {
    /// Adds share groups. Without them, the handlers refuse ShareFetch and ShareAcknowledge.
    pub fn with_share_groups(self, manager: Arc<ShareManager>, router: Arc<ShareRouter>) -> Self {
        let config = &self.broker.config;
        let sessions_max =
            config.settings.number("group.share.max.share.sessions").expect("settings are validated at startup");
        let releasing = manager.clone();
        let release = move |key: &SessionKey, orderly| releasing.release(&key.group, &key.member, orderly);
        let sessions = ShareSessions::new(sessions_max, config.limits.memory.share_groups() / 4, Box::new(release));
        Self { share: Some(Arc::new(ShareDelivery { manager, sessions, router })), ..self }
    }

    pub(super) fn share_router(&self) -> Option<&Arc<ShareRouter>> {
        self.share.as_ref().map(|share| &share.router)
    }

    pub(super) fn share_delivery(&self) -> Result<&ShareDelivery, RpcError> {
        ShareRouter::check_enabled(&self.broker.image())?;
        Ok(self.share.as_deref().ok_or(ErrorCode::UnsupportedVersion)?)
    }
}

impl ShareDelivery {
    /// Applies the acknowledgements, closes the session if the request says so, and waits for the
    /// commits. Each partition succeeds or fails as a whole.
    pub async fn acknowledge(
        &self,
        context: &RequestContext,
        image: &MetadataImage,
        key: &SessionKey,
        request: Acknowledgements,
    ) -> Vec<(TopicIdPartition, Result<(), RpcError>)> {
        let mut results = Vec::with_capacity(request.partitions.len());
        let mut commits = Vec::new();
        for (id, batches) in request.partitions {
            match check_readable(context, image, id).and_then(|()| parse_batches(&batches, request.is_renew)) {
                Ok(acks) if !acks.is_empty() => {
                    let confirmation = self.manager.acknowledge(&key.group, id, Claimant::Member(&key.member), &acks);
                    commits.push(async move { (id, confirmation.wait().await) });
                }
                result => results.push((id, result.map(drop))),
            }
        }
        if request.session_epoch == FINAL_EPOCH {
            self.sessions.close(key);
        }
        results.extend(join_all(commits).await);
        results.sort_by_key(|(id, _)| *id);
        results
    }

    pub fn lock_timeout_ms(&self, key: &SessionKey) -> i32 {
        i32::try_from(self.manager.policy(&key.group).lock_duration_ms).unwrap_or(i32::MAX)
    }
}

pub(super) fn session_key(group: Option<SmolStr>, member: Option<SmolStr>) -> Result<SessionKey, RpcError> {
    let group = group.filter(|id| !id.is_empty()).ok_or_else(|| invalid("the group id is missing"))?;
    let member = member.filter(|id| (1..=MEMBER_ID_CHARS_MAX).contains(&id.chars().count()));
    Ok(SessionKey { group, member: member.ok_or_else(|| invalid("the member id must have 1 to 36 characters"))? })
}

/// Checks that the caller may read the partition, and that it exists.
pub(super) fn check_readable(
    context: &RequestContext,
    image: &MetadataImage,
    id: TopicIdPartition,
) -> Result<(), RpcError> {
    in_handler::check_read(context, image, id.topic_id)?;
    let topic = image.topics.by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    topic.partition(id.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(())
}

pub(super) fn invalid(message: &str) -> RpcError {
    RpcError::new(ErrorCode::InvalidRequest, message)
}

/// One [`Ack`] for each run of offsets that have the same type.
fn parse_batches(batches: &[AcknowledgementBatch], is_renew: bool) -> Result<Vec<Ack>, RpcError> {
    let mut acks = Vec::with_capacity(batches.len());
    let mut previous = -1;
    for batch in batches {
        if batch.first_offset <= previous || batch.last_offset < batch.first_offset {
            return Err(invalid("acknowledged offsets must ascend from 0, without overlap"));
        }
        let types = &batch.acknowledge_types;
        if types.len() != 1 && types.len() as i64 - 1 != batch.last_offset - batch.first_offset {
            return Err(invalid("a batch needs one acknowledge type, or one for each offset"));
        }
        previous = batch.first_offset - 1;
        for run in types.chunk_by(|a, b| a == b) {
            let last_offset = if types.len() == 1 { batch.last_offset } else { previous + run.len() as i64 };
            acks.push(Ack { first_offset: previous + 1, last_offset, kind: parse_type(run[0], is_renew)? });
            previous = last_offset;
        }
    }
    Ok(acks)
}

fn parse_type(acknowledge_type: i8, is_renew: bool) -> Result<AckKind, RpcError> {
    match acknowledge_type {
        0 => Ok(AckKind::Gap),
        1 => Ok(AckKind::Accept),
        2 => Ok(AckKind::Release { delay_ms: None }),
        3 => Ok(AckKind::Reject { reason: None }),
        4 if is_renew => Ok(AckKind::Renew { lock_ms: None }),
        4 => Err(invalid("RENEW needs version 2 and IsRenewAck")),
        _ => Err(invalid("unknown acknowledge type")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(batches: &[(i64, i64, &[i8])]) -> Result<Vec<(i64, i64)>, ErrorCode> {
        let batches = batches.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        });
        let acks = parse_batches(&batches.collect::<Vec<_>>(), false).map_err(|error| error.code)?;
        Ok(acks.iter().map(|ack| (ack.first_offset, ack.last_offset)).collect())
    }

    #[test]
    fn acknowledgement_batches_become_runs_of_one_type() {
        const MAX: i64 = i64::MAX;
        assert_eq!(parse(&[(0, 9, &[1]), (12, 15, &[1, 1, 0, 3])]), Ok(vec![(0, 9), (12, 13), (14, 14), (15, 15)]));
        assert_eq!(parse(&[(MAX - 1, MAX, &[1, 2])]), Ok(vec![(MAX - 1, MAX - 1), (MAX, MAX)]));
    }

    #[test]
    fn malformed_acknowledgement_batches_are_refused() {
        let refused = Err(ErrorCode::InvalidRequest);
        assert_eq!(parse(&[(1, 0, &[1])]), refused);
        assert_eq!(parse(&[(i64::MIN, i64::MAX, &[1, 1])]), refused);
        assert_eq!(parse(&[(0, 5, &[1]), (5, 6, &[1])]), refused);
        for types in [&[][..], &[1, 1], &[4], &[5], &[1, 1, -1]] {
            assert_eq!(parse(&[(0, 2, types)]), refused, "{types:?}");
        }
    }
}
