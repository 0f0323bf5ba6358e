//! The numbers by which recovery detects that a synced commit is missing. A commit is one atomic
//! write to the store's journal.

/// Bytes of the value under the index key `COMMIT`.
pub const COMMIT_VALUE: usize = 16;

/// The two commit numbers that are stored with every commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitNumbers {
    /// Its own number; the first is 1.
    pub commit: u64,
    /// The last commit known to be synced when it was made.
    pub synced: u64,
}

impl CommitNumbers {
    pub fn encode(self) -> [u8; COMMIT_VALUE] {
        let mut value = [0; COMMIT_VALUE];
        value[..8].copy_from_slice(&self.commit.to_be_bytes());
        value[8..].copy_from_slice(&self.synced.to_be_bytes());
        value
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        let value: &[u8; COMMIT_VALUE] = value.try_into().ok()?;
        let (commit, synced) = value.split_at(8);
        Some(Self {
            commit: u64::from_be_bytes(commit.try_into().ok()?),
            synced: u64::from_be_bytes(synced.try_into().ok()?),
        })
    }
}
