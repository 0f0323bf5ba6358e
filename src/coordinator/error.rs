//! The errors of all coordinators, and their Kafka error codes.

use rookery_protocol::error::ErrorCode;
use thiserror::Error;

/// Why a request was refused. Each variant converts to the [`ErrorCode`] of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
pub enum CoordinatorError {
    /// A group's state does not fit into one record.
    #[error("unexpected server error")]
    UnknownServerError,
    /// The metadata of an offset is longer than `offset.metadata.max.bytes`.
    #[error("the metadata of the offset is too large")]
    OffsetMetadataTooLarge,
    /// One commit is too large for the coordinators' buffers, or exceeds `group.state.max.bytes`.
    #[error("no memory for these offsets: commit fewer at a time, delete unused groups, or raise memory.budget")]
    InvalidCommitOffsetSize,
    /// The coordinator is replaying its log, lacks memory, or is below min ISR. Nothing changed.
    #[error("the coordinator is loading")]
    CoordinatorLoadInProgress,
    /// The log accepts no records now, or the records did not commit in time. They may still commit
    /// later.
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
    /// This broker does not lead the partition.
    #[error("this is not the coordinator")]
    NotCoordinator,
    /// The request's generation is not the group's current one.
    #[error("the generation is not the current one")]
    IllegalGeneration,
    /// The member has another protocol type, or no assignment protocol that all members support.
    #[error("the member's protocols are incompatible with the group's")]
    InconsistentGroupProtocol,
    /// The group id is empty.
    #[error("the group id is invalid")]
    InvalidGroupId,
    /// The member id is not in the group.
    #[error("the coordinator does not know this member")]
    UnknownMemberId,
    /// The session timeout is outside `group.min.session.timeout.ms` ..
    /// `group.max.session.timeout.ms`.
    #[error("the session timeout is outside the range the broker allows")]
    InvalidSessionTimeout,
    /// The member has to join again.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// A field has a value that no valid client sends.
    #[error("the request is malformed")]
    InvalidRequest,
    /// The group has members.
    #[error("the group is not empty")]
    NonEmptyGroup,
    /// No such group.
    #[error("the group id does not exist")]
    GroupIdNotFound,
    /// The client must join again with the member id in the response (KIP-394).
    #[error("the member must rejoin with its assigned member id")]
    MemberIdRequired,
    /// The group has `group.max.size` members, or the request exceeds `group.state.max.bytes`.
    #[error("the group is full")]
    GroupMaxSizeReached,
    /// Another member took over this `group.instance.id` (KIP-345).
    #[error("a newer member has this instance id")]
    FencedInstanceId,
    /// A member of the group subscribes to this topic.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
}

impl From<CoordinatorError> for ErrorCode {
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::UnknownServerError => Self::UnknownServerError,
            CoordinatorError::OffsetMetadataTooLarge => Self::OffsetMetadataTooLarge,
            CoordinatorError::InvalidCommitOffsetSize => Self::InvalidCommitOffsetSize,
            CoordinatorError::CoordinatorLoadInProgress => Self::CoordinatorLoadInProgress,
            CoordinatorError::CoordinatorNotAvailable => Self::CoordinatorNotAvailable,
            CoordinatorError::NotCoordinator => Self::NotCoordinator,
            CoordinatorError::IllegalGeneration => Self::IllegalGeneration,
            CoordinatorError::InconsistentGroupProtocol => Self::InconsistentGroupProtocol,
            CoordinatorError::InvalidGroupId => Self::InvalidGroupId,
            CoordinatorError::UnknownMemberId => Self::UnknownMemberId,
            CoordinatorError::InvalidSessionTimeout => Self::InvalidSessionTimeout,
            CoordinatorError::RebalanceInProgress => Self::RebalanceInProgress,
            CoordinatorError::InvalidRequest => Self::InvalidRequest,
            CoordinatorError::NonEmptyGroup => Self::NonEmptyGroup,
            CoordinatorError::GroupIdNotFound => Self::GroupIdNotFound,
            CoordinatorError::MemberIdRequired => Self::MemberIdRequired,
            CoordinatorError::GroupMaxSizeReached => Self::GroupMaxSizeReached,
            CoordinatorError::FencedInstanceId => Self::FencedInstanceId,
            CoordinatorError::GroupSubscribedToTopic => Self::GroupSubscribedToTopic,
        }
    }
}
