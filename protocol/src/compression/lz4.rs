//! The LZ4 frame format, restricted to what every Kafka client can read.
//!
//! That is one frame of independent blocks, without a dictionary, with an end mark and nothing
//! after it. The Java client fails on linked blocks and on a missing end mark, and librdkafka fails
//! on a wrong content checksum and on trailing bytes, so a broker must not store such frames.
//!
//! This module parses the framing and `lz4_flex` decompresses the blocks. Its own frame decoder
//! accepts more than the clients do, and zeroes up to 4 MiB for every frame.

use std::hash::Hasher;
use std::io::{Error, ErrorKind};

use twox_hash::XxHash32;

const MAGIC: u32 = 0x184D_2204;
/// Selects these bits of the flags byte: the version, block independence, a reserved bit and the
/// dictionary.
const FIXED_FLAGS_MASK: u8 = 0b1110_0011;
const FIXED_FLAGS: u8 = 0b0110_0000;
const BLOCK_CHECKSUMS: u8 = 0b1_0000;
const CONTENT_SIZE: u8 = 0b1000;
const CONTENT_CHECKSUM: u8 = 0b100;
const UNCOMPRESSED_BLOCK: u32 = 1 << 31;

/// One block of a frame.
pub(super) enum Block<'a> {
    Compressed(&'a [u8]),
    Uncompressed(&'a [u8]),
}

/// A frame whose header has been read.
#[derive(Clone)]
pub(super) struct Frame<'a> {
    rest: &'a [u8],
    /// The largest decompressed size of a block, in bytes.
    pub block_bytes_max: usize,
    has_block_checksums: bool,
    declared_bytes: Option<u64>,
    content_bytes: u64,
    content_hash: Option<XxHash32>,
}

impl<'a> Frame<'a> {
    /// Checks the header and the block lengths. Decompresses nothing.
    pub fn parse(frame: &'a [u8]) -> Result<Self, Error> {
        let mut rest = frame;
        if u32::from_le_bytes(take(&mut rest)?) != MAGIC {
            return Err(invalid("the data is not an LZ4 frame"));
        }
        let [flags, descriptor] = take(&mut rest)?;
        if flags & FIXED_FLAGS_MASK != FIXED_FLAGS {
            return Err(invalid("the frame must have version 1, independent blocks and no dictionary"));
        }
        if !matches!(descriptor, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(invalid("the frame has an invalid block size"));
        }
        let declared_bytes = if flags & CONTENT_SIZE == 0 { None } else { Some(u64::from_le_bytes(take(&mut rest)?)) };
        let header_hash = XxHash32::oneshot(0, &frame[4..frame.len() - rest.len()]);
        if take(&mut rest)? != [header_hash.to_le_bytes()[1]] {
            return Err(invalid("the frame header has a wrong checksum"));
        }
        let frame = Self {
            rest,
            block_bytes_max: 1 << (8 + 2 * (descriptor >> 4)),
            has_block_checksums: flags & BLOCK_CHECKSUMS != 0,
            declared_bytes,
            content_bytes: 0,
            content_hash: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
        };
        let mut ahead = frame.clone();
        while ahead.next_block()?.is_some() {}
        if ahead.rest.len() != if frame.content_hash.is_some() { 4 } else { 0 } {
            return Err(invalid("the frame does not end where the batch ends"));
        }
        Ok(frame)
    }

    /// The next block, or `None` at the end mark.
    pub fn next_block(&mut self) -> Result<Option<Block<'a>>, Error> {
        let word = u32::from_le_bytes(take(&mut self.rest)?);
        if word == 0 {
            return Ok(None);
        }
        let length = (word & !UNCOMPRESSED_BLOCK) as usize;
        if length > self.block_bytes_max {
            return Err(invalid("a block has an invalid length"));
        }
        let block = self.rest.split_off(..length).ok_or_else(truncated)?;
        if self.has_block_checksums && u32::from_le_bytes(take(&mut self.rest)?) != XxHash32::oneshot(0, block) {
            return Err(invalid("a block has a wrong checksum"));
        }
        Ok(Some(if word & UNCOMPRESSED_BLOCK == 0 { Block::Compressed(block) } else { Block::Uncompressed(block) }))
    }

    /// Accounts for the decompressed content of one block.
    pub fn add_content(&mut self, content: &[u8]) {
        self.content_bytes += content.len() as u64;
        if let Some(hash) = &mut self.content_hash {
            hash.write(content);
        }
    }

    /// After the end mark: checks the content's size and checksum, if the frame has them.
    pub fn finish(&mut self) -> Result<(), Error> {
        if self.declared_bytes.is_some_and(|declared| declared != self.content_bytes) {
            return Err(invalid("the content does not have the size that the frame declares"));
        }
        match &self.content_hash {
            Some(hash) if hash.finish_32() != u32::from_le_bytes(take(&mut self.rest)?) => {
                Err(invalid("the content has a wrong checksum"))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a block that decompresses without error also keeps the format's rules for its end: the
/// last 5 bytes are literals, and the last match starts at least 12 bytes before the end. The
/// reference decoder relies on these rules, and `lz4_flex` does not check them.
pub(super) fn has_standard_end(block: &[u8]) -> bool {
    const LAST_LITERALS_MIN: usize = 5;
    const LAST_MATCH_DISTANCE_MIN: usize = 12;
    const MATCH_BYTES_MIN: usize = 4;
    const MATCH_OFFSET_BYTES: usize = 2;
    // A length of 15 continues in the following bytes, up to the first one below 255.
    let length = |nibble: u8, at: &mut usize| {
        let mut length = usize::from(nibble);
        let mut continues = nibble == 15;
        while continues {
            let byte = block.get(*at).copied().unwrap_or(0);
            *at += 1;
            length += usize::from(byte);
            continues = byte == 255;
        }
        length
    };
    let mut at = 0;
    let mut last_match = None;
    while let Some(&token) = block.get(at) {
        at += 1;
        let literals = length(token >> 4, &mut at);
        at += literals;
        if at >= block.len() {
            return last_match
                .is_none_or(|matched| literals >= LAST_LITERALS_MIN && matched + literals >= LAST_MATCH_DISTANCE_MIN);
        }
        at += MATCH_OFFSET_BYTES;
        last_match = Some(MATCH_BYTES_MIN + length(token & 15, &mut at));
    }
    false
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Error> {
    let (taken, after) = rest.split_first_chunk().ok_or_else(truncated)?;
    *rest = after;
    Ok(*taken)
}

fn truncated() -> Error {
    Error::new(ErrorKind::UnexpectedEof, "the frame is truncated")
}

fn invalid(reason: &'static str) -> Error {
    Error::new(ErrorKind::InvalidData, reason)
}
