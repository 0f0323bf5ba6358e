//! [`Decompressor`]: the records of a batch as a stream of chunks, within limits on size and
//! memory.
//!
//! | codec | memory besides a buffer of 1 MiB |
//! |---|---|
//! | none | nothing, not even the buffer |
//! | gzip | a window of 32 KiB |
//! | snappy | one block: 32 KiB with xerial framing, otherwise all the records |
//! | lz4 | one block: at most 4 MiB |
//! | zstd | the window that the frame declares, or the records if they are smaller |

use std::io::{Error, ErrorKind, Read};
use std::ops::Range;

use flate2::bufread::GzDecoder;
use lz4_flex::block::{DecompressError, decompress_into};
use lz4_flex::frame::FrameDecoder;
use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name};

use super::workspace::{BUFFER_BYTES, Workspace};
use super::{Compression, CompressionError, lz4, xerial, zstd_frames};

/// Output per read of a streaming codec. Small enough to stay in the processor's cache until it has
/// been parsed.
const READ_BYTES: usize = 64 << 10;

/// What one decompression may cost. Uncompressed data is not limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecompressionLimits {
    /// Bytes of output, which bounds the time. More is [`CompressionError::TooLarge`].
    pub plain_bytes: usize,
    /// Bytes of the codec's window or block. More is [`CompressionError::TooLarge`].
    pub memory_bytes: usize,
    /// Bytes of one record, where records are parsed (`max.decompressed.message.bytes`).
    pub record_bytes: usize,
}

impl DecompressionLimits {
    /// Allows any data that decompresses to at most `plain_bytes`.
    pub const fn of(plain_bytes: usize) -> Self {
        Self { plain_bytes, memory_bytes: plain_bytes, record_bytes: usize::MAX }
    }
}

enum Source<'a> {
    Finished,
    NonstandardLz4(Box<FrameDecoder<&'a [u8]>>),
    Gzip(Box<GzDecoder<&'a [u8]>>),
    Snappy(xerial::Blocks<'a>),
    Lz4(lz4::Frame<'a>),
    Zstd { input: InBuffer<'a>, is_in_frame: bool },
}

/// A stream of decompressed bytes, read like a `BufRead`. It must not be used after an error.
pub(crate) struct Decompressor<'a> {
    compression: Compression,
    limits: DecompressionLimits,
    source: Source<'a>,
    workspace: Workspace,
    /// Output that has not been consumed is either a part of the input...
    unread_input: &'a [u8],
    /// ...or a part of the workspace's buffer.
    unread_buffer: Range<usize>,
    produced: usize,
    /// See [`check_portability`](Self::check_portability). False if it is not being checked.
    is_portable: bool,
}

impl<'a> Decompressor<'a> {
    pub fn new(compression: Compression, compressed: &'a [u8], mut limits: DecompressionLimits) -> Self {
        let source = match compression {
            Compression::None => {
                limits = DecompressionLimits::of(usize::MAX);
                Source::Finished
            }
            Compression::Gzip => Source::Gzip(Box::new(GzDecoder::new(compressed))),
            Compression::Snappy => Source::Snappy(xerial::Blocks::new(compressed)),
            Compression::Lz4 => match lz4::Frame::parse(compressed) {
                Ok(frame) => Source::Lz4(frame),
                // Produce refuses such frames, but a log from an older release may contain them.
                Err(_) => Source::NonstandardLz4(Box::new(FrameDecoder::new(compressed))),
            },
            Compression::Zstd => {
                if zstd_frames::window_bytes(compressed).unwrap_or(usize::MAX) > limits.memory_bytes {
                    // Only as much of the window is touched as there is output.
                    limits.plain_bytes = limits.plain_bytes.min(limits.memory_bytes);
                }
                Source::Zstd { input: InBuffer::around(compressed), is_in_frame: false }
            }
        };
        let (workspace, unread_input) = match compression {
            Compression::None => (Workspace::default(), compressed),
            _ => (Workspace::acquire(), &[][..]),
        };
        let produced = unread_input.len();
        Self { compression, limits, source, workspace, unread_input, unread_buffer: 0..0, produced, is_portable: false }
    }

    /// Watches for encodings that some clients misread. librdkafka reads only the first member of a
    /// gzip stream, the Java client takes an empty LZ4 block for the end mark, and both fail on an
    /// LZ4 block that ends too soon after a match. Call this before the first read.
    pub fn check_portability(&mut self) {
        self.is_portable = true;
    }

    /// Whether portability is being checked, and every client can read the data decoded so far.
    pub fn is_portable(&self) -> bool {
        self.is_portable
    }

    /// The next bytes of output; empty at the end.
    #[inline]
    pub fn chunk(&mut self) -> Result<&[u8], CompressionError> {
        if self.unread().is_empty() {
            self.refill()?;
        }
        Ok(self.unread())
    }

    /// Drops the first `bytes` of the last [`chunk`](Self::chunk).
    #[inline]
    pub fn consume(&mut self, bytes: usize) {
        if self.unread_input.is_empty() {
            self.unread_buffer.start += bytes;
        } else {
            self.unread_input = &self.unread_input[bytes..];
        }
    }

    /// The largest record that the limits allow.
    pub fn record_bytes_max(&self) -> usize {
        self.limits.record_bytes
    }

    /// Bytes of output consumed so far.
    pub fn position(&self) -> usize {
        self.produced - self.unread().len()
    }

    /// Fails at once if `bytes` more of output would exceed the limit.
    pub fn expect(&self, bytes: usize) -> Result<(), CompressionError> {
        if self.position().saturating_add(bytes) > self.limits.plain_bytes {
            return Err(self.too_large(self.limits.plain_bytes));
        }
        Ok(())
    }

    /// Fails if a copy of `bytes` of output would exceed the memory limit.
    pub fn allow_copy(&self, bytes: usize) -> Result<(), CompressionError> {
        if bytes > self.limits.memory_bytes { Err(self.too_large(self.limits.memory_bytes)) } else { Ok(()) }
    }

    #[inline]
    fn unread(&self) -> &[u8] {
        if self.unread_input.is_empty() {
            &self.workspace.buffer[self.unread_buffer.clone()]
        } else {
            self.unread_input
        }
    }

    fn refill(&mut self) -> Result<(), CompressionError> {
        while self.unread().is_empty() && !matches!(self.source, Source::Finished) {
            self.unread_buffer = 0..0;
            match self.decode() {
                Ok(true) => self.produced += self.unread().len(),
                Ok(false) => self.source = Source::Finished,
                Err(error) if error.kind() == ErrorKind::OutOfMemory => {
                    return Err(self.too_large(self.limits.memory_bytes));
                }
                Err(source) => {
                    // The context may have filled its window without reporting any output.
                    self.workspace.zstd = None;
                    return Err(CompressionError::Codec { compression: self.compression, source });
                }
            }
        }
        if self.produced > self.limits.plain_bytes {
            return Err(self.too_large(self.limits.plain_bytes));
        }
        Ok(())
    }

    /// Decodes the next piece, which may be empty. False at the end of the input.
    fn decode(&mut self) -> Result<bool, Error> {
        let Workspace { buffer, zstd } = &mut self.workspace;
        let buffer_bytes_max = self.limits.memory_bytes.max(BUFFER_BYTES);
        let length = match &mut self.source {
            Source::Finished => return Ok(false),
            Source::NonstandardLz4(frame) => {
                // Evidence that only the end mark is missing: whole blocks have used up the input.
                let lacks_end_mark = self.produced > 0 && frame.get_ref().len() < size_of::<u32>();
                match frame.read(&mut buffer[..READ_BYTES]) {
                    Ok(0) => return Ok(false),
                    Err(error) if lacks_end_mark && error.kind() == ErrorKind::UnexpectedEof => return Ok(false),
                    length => length?,
                }
            }
            Source::Gzip(member) => match (member.read(&mut buffer[..READ_BYTES])?, *member.get_ref()) {
                (0, []) => return Ok(false),
                (0, rest) => {
                    **member = GzDecoder::new(rest);
                    self.is_portable = false;
                    0
                }
                (length, _) => length,
            },
            Source::Snappy(blocks) => {
                let Some((block, length)) = blocks.next_block()? else { return Ok(false) };
                grow(buffer, length, buffer_bytes_max)?;
                snap::raw::Decoder::new().decompress(block, buffer)?
            }
            Source::Lz4(frame) => match frame.next_block()? {
                None => return frame.finish().map(|()| false),
                Some(lz4::Block::Uncompressed(block)) => {
                    self.is_portable &= !block.is_empty();
                    frame.add_content(block);
                    self.unread_input = block;
                    0
                }
                Some(lz4::Block::Compressed(block)) => {
                    let length = lz4_block(block, frame.block_bytes_max, buffer, buffer_bytes_max)?;
                    self.is_portable = self.is_portable && length > 0 && lz4::has_standard_end(block);
                    frame.add_content(&buffer[..length]);
                    length
                }
            },
            Source::Zstd { input, is_in_frame } => {
                let failed = |code| Error::new(ErrorKind::InvalidData, get_error_name(code));
                let is_input_read = input.pos() == input.src.len();
                if is_input_read && !*is_in_frame {
                    return Ok(false);
                }
                let context = zstd.get_or_insert_with(DCtx::create);
                if input.pos() == 0 {
                    context.reset(ResetDirective::SessionOnly).map_err(failed)?;
                }
                let mut output = OutBuffer::around(&mut buffer[..]);
                *is_in_frame = context.decompress_stream(&mut output, input).map_err(failed)? != 0;
                if is_input_read && *is_in_frame && output.pos() == 0 {
                    return Err(Error::new(ErrorKind::UnexpectedEof, "a frame is truncated"));
                }
                output.pos()
            }
        };
        self.unread_buffer = 0..length;
        Ok(true)
    }

    fn too_large(&self, limit: usize) -> CompressionError {
        CompressionError::TooLarge { compression: self.compression, limit }
    }
}

impl Drop for Decompressor<'_> {
    fn drop(&mut self) {
        std::mem::take(&mut self.workspace).release(self.produced);
    }
}

/// Makes `buffer` at least `bytes` long, discarding its content.
fn grow(buffer: &mut Vec<u8>, bytes: usize, bytes_max: usize) -> Result<(), Error> {
    if bytes > bytes_max {
        return Err(ErrorKind::OutOfMemory.into());
    }
    if bytes > buffer.len() {
        drop(std::mem::take(buffer));
        *buffer = vec![0; bytes];
    }
    Ok(())
}

/// Decompresses one LZ4 block into `buffer`. Many producers declare blocks of 4 MiB and send far
/// less, so the buffer grows only on demand.
fn lz4_block(block: &[u8], block_bytes_max: usize, buffer: &mut Vec<u8>, bytes_max: usize) -> Result<usize, Error> {
    loop {
        let capacity = buffer.len().min(block_bytes_max);
        match decompress_into(block, &mut buffer[..capacity]) {
            Err(DecompressError::OutputTooSmall { .. }) if capacity < block_bytes_max => {
                grow(buffer, block_bytes_max.min(bytes_max).max(capacity + 1), bytes_max)?;
            }
            result => return result.map_err(|error| Error::new(ErrorKind::InvalidData, error)),
        }
    }
}
