//! The size limits of metadata, from a controller decision to a frame between nodes.
//!
//! They depend on each other: whatever the controller writes must fit into a message, and every
//! message into a frame. The assertions at the end of this file check that at compile time.

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The largest frame that every release accepts on quorum and controller connections.
const PORTABLE_FRAME_BYTES: usize = 16 * MIB;
/// The most that a message adds to its records: envelope, log ids, provenance and observations.
const OVERHEAD_BYTES: usize = 512 * KIB;

/// The controller starts a new log entry rather than grow one beyond this size.
pub(crate) const ENTRY_TARGET_BYTES: usize = 4 * MIB;
/// The largest decision that is written as one entry. A larger one is split or refused.
pub(crate) const DECISION_BYTES_MAX: usize = 15 * MIB;
/// The records that client requests may add to one batch of entries. Bounds its memory.
pub(crate) const REQUESTED_BYTES_MAX: usize = 64 * MIB;
/// The largest log entry that can be read: 64 MiB. The controller writes entries below 16 MiB, but
/// the logs of earlier releases may hold larger ones.
pub const MAX_ENTRY_BYTES: usize = 64 * MIB;

/// The entries in one AppendEntries request or observer fetch. A larger entry is sent alone.
pub(crate) const REPLICATION_BATCH_BYTES: usize = MIB;
/// The largest entry that an observer fetches. It gets a snapshot instead of a larger one.
pub(crate) const OBSERVED_ENTRY_BYTES_MAX: usize = PORTABLE_FRAME_BYTES - OVERHEAD_BYTES;
/// The bytes of a snapshot in one message.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 512 * KIB;

/// The largest frame of the quorum. It holds any readable entry, so voters can replicate every log.
pub const QUORUM_FRAME_BYTES: usize = MAX_ENTRY_BYTES + OVERHEAD_BYTES;
/// The largest request that a broker forwards to the controller, and the largest response.
pub const FORWARDED_FRAME_BYTES: usize = PORTABLE_FRAME_BYTES;
/// The records, or the response, of one security command.
pub(crate) const COMMAND_BYTES_MAX: usize = FORWARDED_FRAME_BYTES / 4;

const _: () = {
    assert!(ENTRY_TARGET_BYTES <= DECISION_BYTES_MAX && COMMAND_BYTES_MAX <= DECISION_BYTES_MAX);
    assert!(ENTRY_TARGET_BYTES + DECISION_BYTES_MAX <= REQUESTED_BYTES_MAX);
    assert!(DECISION_BYTES_MAX + OVERHEAD_BYTES <= OBSERVED_ENTRY_BYTES_MAX);
    assert!(REPLICATION_BATCH_BYTES <= OBSERVED_ENTRY_BYTES_MAX);
    assert!(SNAPSHOT_CHUNK_BYTES + OVERHEAD_BYTES <= PORTABLE_FRAME_BYTES);
    assert!(PORTABLE_FRAME_BYTES <= QUORUM_FRAME_BYTES);
};
