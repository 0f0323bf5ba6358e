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
    let digits = second_length.to_le_bytes().into_iter().zip(&POWERS).filter(|(digit, _)| *digit != 0);
    digits.fold(first, |crc, (digit, powers)| multiply(crc, powers[usize::from(digit)])) ^ second
}

/// Castagnoli's polynomial, reflected: the highest bit is the coefficient of x⁰.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Appending n bytes multiplies a checksum by x⁸ⁿ. This table has that factor for each digit of n
/// in base 256. The library would compute it with matrices on every call.
static POWERS: [[u32; 256]; size_of::<usize>()] = {
    let mut powers = [[1 << 31; 256]; size_of::<usize>()];
    let mut factor = 1 << (31 - 8);
    let mut place = 0;
    while place < powers.len() {
        let mut digit = 1;
        while digit < 256 {
            powers[place][digit] = multiply(powers[place][digit - 1], factor);
            digit += 1;
        }
        factor = multiply(powers[place][255], factor);
        place += 1;
    }
    powers
};

/// The product of two polynomials, modulo [`POLYNOMIAL`].
const fn multiply(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while one != 0 {
        product ^= other * (one >> 31);
        one <<= 1;
        other = (other >> 1) ^ (POLYNOMIAL * (other & 1));
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combining_matches_an_independent_implementation_at_every_magnitude() {
        for length in (0..usize::BITS).flat_map(|bits| [1 << bits, usize::MAX >> bits, 0x9e37_79b9 >> (bits / 2)]) {
            let expected = ::crc32c::crc32c_combine(0xdead_beef, 0x0123_4567, length);
            assert!(length == 0 || crc32c_combine(0xdead_beef, 0x0123_4567, length) == expected, "{length}");
        }
    }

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
