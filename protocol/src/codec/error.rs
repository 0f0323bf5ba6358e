//! Errors of decoding and encoding.

use thiserror::Error;

/// The input is not a valid message. `offset` counts from the first byte that the decoder was
/// given.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The bytes end inside a value.
    #[error("at byte {offset}: {needed} bytes needed, {remaining} left")]
    Truncated {
        /// Where the value starts.
        offset: usize,
        /// How many bytes it needs.
        needed: usize,
        /// How many bytes remain.
        remaining: usize,
    },
    /// A length below -1.
    #[error("at byte {offset}: length {length} is negative")]
    NegativeLength {
        /// The position after the length.
        offset: usize,
        /// The declared length.
        length: i64,
    },
    /// Null in a field that is not nullable in this version.
    #[error("at byte {offset}: null in a non-nullable field")]
    UnexpectedNull {
        /// The position after the null.
        offset: usize,
    },
    /// An array declares more elements than the remaining bytes can hold.
    #[error("at byte {offset}: an array claims {claimed} elements, but {remaining} bytes are left")]
    ArrayTooLong {
        /// The position after the element count.
        offset: usize,
        /// The count.
        claimed: usize,
        /// Bytes left.
        remaining: usize,
    },
    /// The arrays of this frame would take more memory than [`DecodeLimits`](super::DecodeLimits)
    /// allows.
    #[error("at byte {offset}: the arrays of this frame need more memory than its size allows")]
    TooMuchMemory {
        /// The position after the count of the array that exceeded the limit.
        offset: usize,
    },
    /// The arrays of this frame have more elements than [`DecodeLimits`](super::DecodeLimits)
    /// allows.
    #[error("at byte {offset}: the arrays of this frame have more than {limit} elements")]
    TooManyElements {
        /// The position after the count of the array that exceeded the limit.
        offset: usize,
        /// The maximum number of elements.
        limit: usize,
    },
    /// Text that is not UTF-8 and is too long for a string once its invalid bytes are replaced.
    #[error("at byte {offset}: text is not UTF-8, and is longer than 32767 bytes with replacement characters")]
    InvalidUtf8 {
        /// Where the text starts.
        offset: usize,
    },
    /// A variable-length number that does not fit its type.
    #[error("at byte {offset}: a varint is too long")]
    VarintTooLong {
        /// Where the number starts.
        offset: usize,
    },
    /// A known tagged field that did not use the bytes it declared.
    #[error("at byte {offset}: tagged field {tag} declares {declared} bytes and uses {used}")]
    TaggedFieldSize {
        /// The position after the value that was read.
        offset: usize,
        /// The field's tag.
        tag: u32,
        /// Its declared size.
        declared: usize,
        /// The size of its value.
        used: usize,
    },
    /// An unknown API key.
    #[error("unknown API key {0}")]
    UnknownApiKey(i16),
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
}

/// A value cannot be encoded in the chosen version. This is always the sender's mistake, never the
/// peer's.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// A field has a non-default value, but this version lacks the field and it is not ignorable.
    #[error("{message}.{field} is set, but version {version} does not have it")]
    FieldNotInVersion {
        /// The struct.
        message: &'static str,
        /// The field.
        field: &'static str,
        /// The version.
        version: i16,
    },
    /// Null in a version in which the field is never null.
    #[error("null in a field that is not nullable in version {version}")]
    UnexpectedNull {
        /// The version.
        version: i16,
    },
    /// A length that its prefix cannot hold.
    #[error("{length} bytes or elements do not fit the length prefix")]
    TooLong {
        /// The length.
        length: usize,
    },
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
}
