//! Why one item of a security command fails.

use serde::{Deserialize, Serialize};

/// A refused item. The text is the message for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SecurityError {
    /// INVALID_REQUEST.
    #[error("{0}")]
    InvalidRequest(String),
    /// POLICY_VIOLATION.
    #[error("{0}")]
    LimitReached(String),
    /// DELEGATION_TOKEN_NOT_FOUND.
    #[error("the delegation token does not exist")]
    TokenNotFound,
    /// DELEGATION_TOKEN_OWNER_MISMATCH.
    #[error("the caller is neither the owner nor a renewer of the delegation token")]
    TokenOwnerMismatch,
    /// DELEGATION_TOKEN_EXPIRED.
    #[error("the delegation token has expired")]
    TokenExpired,
    /// INVALID_PRINCIPAL_TYPE.
    #[error("the principal type must be User")]
    InvalidPrincipalType,
    /// RESOURCE_NOT_FOUND.
    #[error("the credential to delete does not exist")]
    CredentialNotFound,
    /// DUPLICATE_RESOURCE.
    #[error("the request changes this user more than once")]
    DuplicateResource,
    /// UNACCEPTABLE_CREDENTIAL.
    #[error("{0}")]
    UnacceptableCredential(String),
    /// DUPLICATE_RESOURCE.
    #[error("the user exists, with other credentials")]
    UserExists,
    /// POLICY_VIOLATION, with the name of the mirror.
    #[error(
        "mirror {0} would copy this user again: delete it on the source, or lock it out here with `rookery acl deny` \
         or `rookery user set-password`"
    )]
    MirroredUser(String),
}

impl SecurityError {
    /// Kafka's error code. It is a number because this crate does not depend on the protocol crate.
    pub fn code(&self) -> i16 {
        match self {
            Self::InvalidRequest(_) => 42,
            Self::LimitReached(_) | Self::MirroredUser(_) => 44,
            Self::TokenNotFound => 62,
            Self::TokenOwnerMismatch => 63,
            Self::TokenExpired => 66,
            Self::InvalidPrincipalType => 67,
            Self::CredentialNotFound => 91,
            Self::DuplicateResource | Self::UserExists => 92,
            Self::UnacceptableCredential(_) => 93,
        }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::InvalidRequest(message.into())
    }
}
