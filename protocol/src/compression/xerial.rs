//! The framing that snappy-java, and so every JVM Kafka client, puts around snappy blocks.
//!
//! A 16-byte header (an 8-byte magic, the version, and the oldest compatible version) is followed
//! by blocks. Each has a 4-byte big-endian length and one raw snappy block of at most 32 KiB. Some
//! clients send one raw block without framing, which is also accepted.

use std::io::{BufWriter, Error, ErrorKind, Write};

use snap::raw::{Encoder, decompress_len};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const HEADER_BYTES: usize = 16;
const BLOCK_BYTES: usize = 32 << 10;
/// The highest ratio of decompressed to compressed size that a block may declare. A snappy element
/// expands three bytes to at most 64.
const EXPANSION_MAX: usize = 32;

/// Writes the header to `out`, and returns a writer that turns its input into framed blocks.
pub(super) fn writer<W: Write>(mut out: W) -> Result<BufWriter<BlockWriter<W>>, Error> {
    out.write_all(&MAGIC)?;
    out.write_all(&1u32.to_be_bytes())?;
    out.write_all(&1u32.to_be_bytes())?;
    Ok(BufWriter::with_capacity(BLOCK_BYTES, BlockWriter { out, encoder: Encoder::new() }))
}

/// Writes one block per call.
pub(super) struct BlockWriter<W> {
    out: W,
    encoder: Encoder,
}

impl<W: Write> Write for BlockWriter<W> {
    fn write(&mut self, plain: &[u8]) -> Result<usize, Error> {
        let plain = &plain[..plain.len().min(BLOCK_BYTES)];
        let block = self.encoder.compress_vec(plain)?;
        self.out.write_all(&(block.len() as u32).to_be_bytes())?;
        self.out.write_all(&block)?;
        Ok(plain.len())
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.out.flush()
    }
}

/// Fails for a framing version that snappy-java refuses.
pub(super) fn check_version(compressed: &[u8]) -> Result<(), Error> {
    let version = compressed.strip_prefix(&MAGIC).and_then(<[u8]>::first_chunk).copied().map(i32::from_be_bytes);
    if version.is_some_and(|version| version < 1) {
        return Err(Error::new(ErrorKind::InvalidData, "the xerial framing has a version below 1"));
    }
    Ok(())
}

/// The raw blocks of snappy data, with or without framing.
pub(super) enum Blocks<'a> {
    Raw(Option<&'a [u8]>),
    /// What follows the header; `None` if the header is truncated.
    Framed(Option<&'a [u8]>),
}

impl<'a> Blocks<'a> {
    pub fn new(compressed: &'a [u8]) -> Self {
        if compressed.starts_with(&MAGIC) {
            Self::Framed(compressed.get(HEADER_BYTES..))
        } else {
            Self::Raw(Some(compressed))
        }
    }

    /// The next block and the size that it decompresses to.
    pub fn next_block(&mut self) -> Result<Option<(&'a [u8], usize)>, Error> {
        let truncated = || Error::new(ErrorKind::UnexpectedEof, "the xerial framing ends inside a block");
        let block = match self {
            Self::Raw(block) => block.take(),
            Self::Framed(Some([])) => None,
            Self::Framed(rest) => {
                let (length, after) = rest.and_then(<[u8]>::split_first_chunk).ok_or_else(truncated)?;
                let (block, after) =
                    after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(truncated)?;
                *rest = Some(after);
                Some(block)
            }
        };
        let Some(block) = block else { return Ok(None) };
        let length = decompress_len(block)?;
        if length > block.len().saturating_mul(EXPANSION_MAX) {
            return Err(Error::new(
                ErrorKind::InvalidData,
                "a snappy block declares an impossible decompressed length",
            ));
        }
        Ok(Some((block, length)))
    }
}
