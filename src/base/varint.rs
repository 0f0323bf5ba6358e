//! Variable-length integers (LEB128): seven bits per byte, least significant first.

/// Appends an unsigned varint.
#[inline]
pub fn put(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Consumes an unsigned varint. `None` if it is truncated or longer than `bytes_max`.
#[inline]
pub fn get(input: &mut &[u8], bytes_max: usize) -> Option<u64> {
    let length = input.iter().take(bytes_max).position(|byte| *byte < 0x80)? + 1;
    Some(input.split_off(..length)?.iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}
