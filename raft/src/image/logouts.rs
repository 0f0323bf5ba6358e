//! For each user that has logged out, the earliest issue time of a valid HTTP session.
//!
//! # Invariants
//!
//! 1. A user's time never decreases, so an ended session stays ended, whatever its lifetime.
//! 2. There are at most [`USERS_MAX`] entries of 16 bytes. Beyond that, the oldest logout applies
//!    to all users. The sessions that it ends have normally expired long before.

use crate::record::{Decoder, Encoder, RecordError};
use rpds::RedBlackTreeMapSync;

const USERS_MAX: usize = 10_000;

/// The logouts of all users. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logouts {
    by_user: RedBlackTreeMapSync<u64, i64>,
    /// Applies to the users without an entry. No entry is lower.
    floor_ms: i64,
}

impl Logouts {
    /// The fixed-size hash of a user name. A collision only makes two users log each other out.
    pub fn key(user: &str) -> u64 {
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, user.as_bytes())
    }

    /// The earliest issue time of a valid session of the user. A new one is issued no earlier than
    /// this.
    pub fn valid_from_ms(&self, user: u64) -> i64 {
        self.by_user.get(&user).copied().unwrap_or(self.floor_ms)
    }

    /// Ends the sessions that were issued up to `until_ms`, or at the time of the last logout.
    pub fn end(&mut self, user: u64, until_ms: i64) {
        let from_ms = until_ms.max(self.valid_from_ms(user)).saturating_add(1);
        self.by_user.insert_mut(user, from_ms);
        if self.by_user.size() > USERS_MAX {
            let oldest = self.by_user.iter().map(|(user, from_ms)| (*from_ms, *user)).min();
            if let Some((from_ms, user)) = oldest {
                self.floor_ms = from_ms;
                self.by_user.remove_mut(&user);
            }
        }
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.i64(self.floor_ms);
        out.count(self.by_user.size());
        for (user, from_ms) in &self.by_user {
            out.u64(*user);
            out.i64(*from_ms);
        }
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let floor_ms = input.i64()?;
        let entries = input.list(|input| Ok((input.u64()?, input.i64()?)))?;
        Ok(Self { by_user: entries.into_iter().collect(), floor_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::{MetadataImage, read_snapshot, write_snapshot};

    #[test]
    fn the_limit_and_a_snapshot_revive_no_session() {
        let mut image = MetadataImage::empty().as_ref().clone();
        let mut users = 0..USERS_MAX as u64 + 5;
        users.clone().for_each(|user| image.scram.logouts.end(user, user as i64));
        let mut bytes = Vec::new();
        write_snapshot(&image, &mut bytes).unwrap();
        let logouts = read_snapshot(&bytes[..]).unwrap().scram.logouts;
        assert_eq!(logouts.by_user.size(), USERS_MAX);
        assert!(users.all(|user| logouts.valid_from_ms(user) > user as i64));
        assert_eq!(logouts.valid_from_ms(u64::MAX), 5, "later sessions of other users stay");
    }

    #[test]
    fn a_logout_through_a_slow_clock_still_advances() {
        let mut logouts = Logouts::default();
        logouts.end(1, 100);
        logouts.end(1, 50);
        assert_eq!(logouts.valid_from_ms(1), 102);
    }

    #[test]
    fn stored_keys_keep_their_value() {
        assert_eq!(Logouts::key("123456789"), 0xae8b_1486_0a79_9888);
    }
}
