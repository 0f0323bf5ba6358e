//! The four codecs of record batches, as Kafka's clients frame them.
//!
//! In: the records of one batch. Out: the same records compressed or decompressed, always as a
//! stream and never beyond the caller's limits, so that a few kilobytes cannot take gigabytes of
//! memory.
//!
//! | file | what |
//! |---|---|
//! | `decompressor` | the stream of decompressed chunks, and its limits |
//! | `workspace` | the memory that it reuses |
//! | `lz4`, `xerial`, `zstd_frames` | the framing of each codec |

mod decompressor;
mod lz4;
#[cfg(test)]
mod tests;
mod workspace;
mod xerial;
mod zstd_frames;

use std::io::{self, Write};

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use thiserror::Error;

pub use decompressor::DecompressionLimits;
pub(crate) use decompressor::Decompressor;

/// A window of 2 MiB, as at zstd's default level. It bounds the encoder's memory at high levels.
const ZSTD_WINDOW_LOG: u32 = 21;

/// The codec of a batch's records: the lowest three bits of its attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Compression {
    /// Uncompressed.
    #[default]
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Snappy blocks in the framing of xerial's snappy-java.
    Snappy = 2,
    /// The LZ4 frame format.
    Lz4 = 3,
    /// RFC 8878 (KIP-110).
    Zstd = 4,
}

/// Records cannot be compressed or decompressed.
#[derive(Debug, Error)]
pub enum CompressionError {
    /// The codec returned an error.
    #[error("{compression}: {source}")]
    Codec {
        /// The codec.
        compression: Compression,
        /// The codec's error.
        source: std::io::Error,
    },
    /// Decompression would exceed a limit.
    #[error("{compression}: the decompressed data exceeds {limit} bytes")]
    TooLarge {
        /// The codec.
        compression: Compression,
        /// The limit in bytes.
        limit: usize,
    },
}

impl Compression {
    /// All codecs, in the order of their ids.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec with this id, if there is one.
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.get(usize::from(id)).copied()
    }

    /// Kafka's name, as in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Compresses at the codec's default level.
    pub fn compress(self, plain: &[u8]) -> Result<Vec<u8>, CompressionError> {
        self.compress_at(plain, None)
    }

    /// Compresses at `level`. Only gzip (0 to 9) and zstd have levels. A level outside the codec's
    /// range is clamped.
    pub fn compress_at(self, plain: &[u8], level: Option<i32>) -> Result<Vec<u8>, CompressionError> {
        let mut compressed = Vec::new();
        self.compress_into(&mut compressed, level, 0, plain.len(), |encoder| encoder.write_all(plain))
            .map_err(|source| CompressionError::Codec { compression: self, source })?;
        Ok(compressed)
    }

    /// The zstd window or the LZ4 block size that `compressed` declares, and otherwise 0.
    pub(crate) fn window_bytes(self, compressed: &[u8]) -> usize {
        match self {
            Self::None | Self::Gzip | Self::Snappy => 0,
            Self::Lz4 => lz4::Frame::parse(compressed).map_or(0, |frame| frame.block_bytes_max),
            Self::Zstd => zstd_frames::window_bytes(compressed).unwrap_or(0),
        }
    }

    /// Compresses into `out` what `write` writes, which must be exactly `plain_bytes`.
    /// `window_bytes` raises the zstd window or the LZ4 block size above its default.
    pub(crate) fn compress_into(
        self,
        mut out: impl Write,
        level: Option<i32>,
        window_bytes: usize,
        plain_bytes: usize,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        match self {
            Self::None => write(&mut out),
            Self::Gzip => {
                let level = level.map(|level| flate2::Compression::new(level.clamp(0, 9).unsigned_abs()));
                let mut encoder = flate2::write::GzEncoder::new(out, level.unwrap_or_default());
                write(&mut encoder)?;
                encoder.finish().map(drop)
            }
            Self::Snappy => {
                let mut encoder = xerial::writer(out)?;
                write(&mut encoder)?;
                encoder.flush()
            }
            Self::Lz4 => {
                let block_size = match window_bytes.min(plain_bytes).div_ceil(1024) {
                    0..=64 => BlockSize::Max64KB,
                    65..=256 => BlockSize::Max256KB,
                    257..=1024 => BlockSize::Max1MB,
                    _ => BlockSize::Max4MB,
                };
                // Kafka's Java client reads only independent blocks.
                let frame = FrameInfo::new().block_mode(BlockMode::Independent).block_size(block_size);
                let mut encoder = FrameEncoder::with_frame_info(frame, out);
                write(&mut encoder)?;
                Ok(encoder.try_finish()?)
            }
            Self::Zstd => {
                let mut encoder = zstd::Encoder::new(out, level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL))?;
                // The encoder sizes its tables for the smaller of the input and the window.
                encoder.set_pledged_src_size(Some(plain_bytes as u64))?;
                let window = if plain_bytes <= window_bytes { plain_bytes.next_power_of_two() } else { window_bytes };
                let window_log = window.max(1 << ZSTD_WINDOW_LOG).ilog2();
                encoder.window_log(window_log)?;
                if window_log > ZSTD_WINDOW_LOG {
                    encoder.long_distance_matching(true)?;
                }
                write(&mut encoder)?;
                encoder.finish().map(drop)
            }
        }
    }

    /// Decompresses into memory, to at most `limit` bytes. Uncompressed bytes come back as they
    /// are, whatever the limit. Memory stays within twice the limit, plus the codec's buffer.
    pub fn decompress(self, compressed: &Bytes, limit: usize) -> Result<Bytes, CompressionError> {
        if self == Self::None {
            return Ok(compressed.clone());
        }
        let mut decompressor = Decompressor::new(self, compressed, DecompressionLimits::of(limit));
        let mut plain = Vec::new();
        loop {
            let chunk = decompressor.chunk()?;
            let length = chunk.len();
            if length == 0 {
                return Ok(plain.into());
            }
            plain.extend_from_slice(chunk);
            decompressor.consume(length);
        }
    }

    /// Fails for framing that this module can decompress but a Kafka client cannot.
    pub(crate) fn check_framing(self, compressed: &[u8]) -> Result<(), CompressionError> {
        let checked = match self {
            Self::None | Self::Gzip => Ok(()),
            Self::Snappy => xerial::check_version(compressed),
            Self::Lz4 => lz4::Frame::parse(compressed).map(drop),
            Self::Zstd => zstd_frames::window_bytes(compressed).map(drop),
        };
        checked.map_err(|source| CompressionError::Codec { compression: self, source })
    }
}

impl std::fmt::Display for Compression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
