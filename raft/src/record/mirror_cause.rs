//! The causes of decisions about mirrors (`metadata.version` 7), stored like a `BalancerCause`.

use super::Cause;
use crate::ids::NodeId;

/// The numbers are stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorCause {
    Operator = -32,
    NewTopic = -33,
    Coordinator = -34,
    Leader = -35,
}

impl MirrorCause {
    pub(super) fn of(cause: Cause) -> Option<Self> {
        [Self::Operator, Self::NewTopic, Self::Coordinator, Self::Leader]
            .into_iter()
            .find(|it| Cause::from(*it) == cause)
    }

    /// Follows "because".
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Operator => "an operator changed a mirror",
            Self::NewTopic => "a mirror found the topic in its source",
            Self::Coordinator => "a mirror's coordinator checked the source",
            Self::Leader => "the leader of a mirrored partition reported the state of its log",
        }
    }
}

impl From<MirrorCause> for Cause {
    fn from(cause: MirrorCause) -> Self {
        Self::IsrProposed { leader: NodeId(cause as i32) }
    }
}
