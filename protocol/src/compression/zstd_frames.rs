//! The frame headers of zstd data (RFC 8878, section 3.1), which say how much memory decoding
//! takes.

use std::io::{Error, ErrorKind};

use zstd::zstd_safe::{find_frame_compressed_size, get_frame_content_size};

const MAGIC: u32 = 0xFD2F_B528;
const SKIPPABLE_MAGIC: u32 = 0x184D_2A50;
const SINGLE_SEGMENT: u8 = 0x20;
/// The largest window that streaming decoders accept, Kafka's among them.
const WINDOW_BYTES_MAX: u64 = 128 << 20;

/// The largest window of any frame, in bytes. Fails unless `frames` is a sequence of whole frames
/// that Kafka's clients can decode.
pub(super) fn window_bytes(mut frames: &[u8]) -> Result<usize, Error> {
    let invalid = |reason| Error::new(ErrorKind::InvalidData, reason);
    let mut largest = 0;
    while !frames.is_empty() {
        let magic = frames.first_chunk().copied().map(u32::from_le_bytes);
        let window = match (magic, frames.get(4..6)) {
            (Some(MAGIC), Some(&[descriptor, _])) if descriptor & SINGLE_SEGMENT != 0 => {
                get_frame_content_size(frames).ok().flatten().ok_or_else(|| invalid("a frame header is invalid"))?
            }
            (Some(MAGIC), Some(&[_, window])) => {
                let base = 1u64 << (10 + (window >> 3));
                base + base / 8 * u64::from(window & 7)
            }
            (Some(magic), _) if magic & !0xF == SKIPPABLE_MAGIC => 0,
            _ => return Err(invalid("the data is not a zstd frame")),
        };
        if window > WINDOW_BYTES_MAX {
            return Err(invalid("a frame needs a window of more than 128 MiB"));
        }
        largest = largest.max(window as usize);
        let rest = find_frame_compressed_size(frames).ok().and_then(|size| frames.get(size..));
        frames = rest.ok_or_else(|| invalid("a frame is truncated or invalid"))?;
    }
    Ok(largest)
}
