//! The names and the size of segment files.

/// A segment is full at this size. Recovery replays about this many bytes, and space is freed in
/// units of a segment.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// The number in a segment's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SegmentId(pub(crate) u32);

impl SegmentId {
    pub const FIRST_JOURNAL: Self = Self(0);
    pub const FIRST_MOVED: Self = Self(1);
    /// No file: stands for the index, where the smallest batches are first stored.
    pub const INDEX: Self = Self(u32::MAX);

    /// The next segment of the same kind.
    pub fn next(self) -> Self {
        Self(self.0 + 2)
    }

    pub fn is_journal(self) -> bool {
        self.0.is_multiple_of(2)
    }

    pub fn name(self) -> String {
        format!("{:010}.{}", self.0, if self.is_journal() { "journal" } else { "moved" })
    }

    pub fn of_name(name: &str) -> Option<Self> {
        name.split_once('.')?.0.parse().ok().map(Self).filter(|id| id.name() == name)
    }
}
