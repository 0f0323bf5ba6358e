//! CRC-32C, the checksum of record batches. `crc-fast` selects the instructions at run time.

use crc_fast::{CrcAlgorithm, Digest};

/// The CRC-32C of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The CRC-32C of a message whose checksum is `crc`, followed by `bytes`.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// The CRC-32C of two messages joined, from their checksums and the second one's length in bytes.
pub fn crc32c_combine(first: u32, second: u32, second_length: usize) -> u32 {
    crc_fast::checksum_combine(CrcAlgorithm::Crc32Iscsi, first.into(), second.into(), second_length as u64) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_match_an_independent_implementation_at_every_alignment() {
        let bytes: Vec<u8> = (0..70_064_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for length in (0..600).chain([1023, 1024, 1025, 4096, 70_000]) {
            for start in 0..64 {
                let message = &bytes[start..][..length];
                let expected = ::crc32c::crc32c(message);
                let (first, second) = message.split_at(start.min(length));
                assert_eq!(crc32c(message), expected);
                assert_eq!(crc32c_append(crc32c(first), second), expected);
                if start == 21 {
                    assert_eq!(crc32c_combine(crc32c(first), crc32c(second), second.len()), expected);
                }
            }
        }
    }
}
