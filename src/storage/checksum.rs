//! Locates and corrects single-bit errors with CRC-32C.
//!
//! A CRC is linear, so the difference between the expected and the computed value (the syndrome)
//! depends only on which bits have flipped. Below 256 MiB each single bit has a syndrome of its
//! own, and two flipped bits never look like one. Larger damage looks like one bit with a
//! probability of `bits / 2³²`, which is 0.8 % for 4 MiB: callers need a second check before they
//! trust a correction of that many bytes.

use rookery_protocol::checksum::crc32c;

/// Castagnoli's polynomial, reflected. Also the syndrome of the last bit of any message.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// Bytes at the start of a record batch that its CRC does not cover. The CRC is the last four.
pub const BATCH_PREFIX: usize = 21;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bit {
    /// The index of its byte.
    pub byte: usize,
    /// The bit within that byte.
    pub mask: u8,
}

/// The one bit that makes `message` match `expected` when it is flipped, if there is one.
pub fn flipped_bit(message: &[u8], expected: u32) -> Option<Bit> {
    let syndrome = crc32c(message) ^ expected;
    let mut candidate = POLYNOMIAL;
    for bit in (0..message.len() * 8).rev() {
        if candidate == syndrome {
            return Some(Bit { byte: bit / 8, mask: 1 << (bit % 8) });
        }
        candidate = (candidate >> 1) ^ (POLYNOMIAL * (candidate & 1));
    }
    None
}

/// Corrects one flipped bit in `message`, or tolerates one in `stored`. Returns whether the two
/// match after that.
pub fn correct(message: &mut [u8], stored: u32) -> bool {
    if (crc32c(message) ^ stored).count_ones() <= 1 {
        return true;
    }
    let Some(Bit { byte, mask }) = flipped_bit(message, stored) else { return false };
    message[byte] ^= mask;
    true
}

/// The CRC field of a record batch; `None` if the bytes are too short to have one.
pub fn batch_crc(batch: &[u8]) -> Option<u32> {
    batch.get(..BATCH_PREFIX)?.last_chunk().copied().map(u32::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_one_bit_is_corrected_and_two_are_never_taken_for_one() {
        let written: Vec<u8> = (0..20_u8).map(|n| n.wrapping_mul(37)).collect();
        let crc = crc32c::crc32c(&written);
        let flipped = |bits: &[usize]| {
            let mut read = written.clone();
            bits.iter().for_each(|bit| read[bit / 8] ^= 1 << (bit % 8));
            read
        };
        for first in 0..written.len() * 8 {
            let mut read = flipped(&[first]);
            assert!(correct(&mut read, crc) && read == written, "bit {first}");
            assert!((0..first).all(|second| !correct(&mut flipped(&[first, second]), crc)), "bit {first}");
        }
        for bit in 0..32 {
            let mut read = written.clone();
            assert!(correct(&mut read, crc ^ (1 << bit)) && read == written, "bit {bit} of the CRC");
        }
    }
}
