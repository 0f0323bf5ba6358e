//! Encodes a batch's records again, as a stream: in another codec, or with new offset deltas.

use std::io::{self, BufWriter, Write};

use super::record_format::{RecordInput, put_varlong};
use super::scan::StreamedRecord;
use super::{BatchError, HEADER_BYTES, RecordBatch, RecordBatchHeader};
use crate::compression::{Compression, CompressionError, DecompressionLimits, Decompressor};

/// How a batch is rewritten.
pub(super) struct Rewrite {
    pub codec: Compression,
    pub level: Option<i32>,
    /// Give the records the offset deltas 0, 1, 2 and so on.
    pub renumber: bool,
    /// The size of the rewritten records before compression. If it is unknown, an extra pass finds
    /// it.
    pub plain_bytes: Option<usize>,
    /// The size of the new batch, header included.
    pub batch_bytes_max: usize,
    /// Decompression and the new batch each get half of the memory.
    pub limits: DecompressionLimits,
}

impl Rewrite {
    /// Builds a batch of at most `bytes_max` with the records that `write` produces, which must be
    /// exactly `plain_bytes`. See [`Compression::compress_into`] for `window_bytes`.
    pub fn encode(
        &self,
        mut header: RecordBatchHeader,
        window_bytes: usize,
        plain_bytes: usize,
        bytes_max: usize,
        write: impl FnOnce(&mut dyn Write) -> Result<(), BatchError>,
    ) -> Result<RecordBatch, BatchError> {
        let mut out = BoundedVec { bytes: vec![0; HEADER_BYTES], bytes_max, refused_size: None };
        let mut copied = Ok(());
        let compressed = self.codec.compress_into(&mut out, self.level, window_bytes, plain_bytes, |encoder| {
            copied = write(encoder);
            if copied.is_ok() { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
        });
        match out.refused_size {
            Some(size) if size > self.batch_bytes_max => {
                return Err(BatchError::TooLarge { size, max: self.batch_bytes_max });
            }
            Some(_) => return Err(CompressionError::TooLarge { compression: self.codec, limit: bytes_max }.into()),
            None => copied?,
        }
        compressed.map_err(|source| CompressionError::Codec { compression: self.codec, source })?;
        header.set_compression(self.codec);
        header.seal(&mut out.bytes)?;
        Ok(RecordBatch::from_parts(header, out.bytes.into()))
    }
}

impl RecordBatch {
    /// The batch with its records compressed by another codec, if they decompress to at most
    /// `limit` bytes. Only the codec, the length and the checksum of its header change.
    pub fn repack(self, codec: Compression, level: Option<i32>, limit: usize) -> Result<Self, BatchError> {
        let limits = DecompressionLimits { plain_bytes: limit, ..DecompressionLimits::of(usize::MAX) };
        self.rewrite(&Rewrite { codec, level, renumber: false, plain_bytes: None, batch_bytes_max: usize::MAX, limits })
    }

    pub(super) fn rewrite(&self, options: &Rewrite) -> Result<Self, BatchError> {
        let plain_bytes = match options.plain_bytes {
            Some(known) => known,
            None => self.copy_records(options, &mut io::sink())?,
        };
        let bytes_max = options.batch_bytes_max.min(options.limits.memory_bytes / 2);
        options.encode(*self.header(), 0, plain_bytes, bytes_max, |out| self.copy_records(options, out).map(drop))
    }

    /// Writes the decompressed records to `out` and returns how many bytes that is.
    fn copy_records(&self, options: &Rewrite, out: &mut dyn Write) -> Result<usize, BatchError> {
        let failed = |source| BatchError::from(CompressionError::Codec { compression: options.codec, source });
        let limits = DecompressionLimits { memory_bytes: options.limits.memory_bytes / 2, ..options.limits };
        let mut stream = self.decompressor(limits)?;
        let mut out = BufWriter::new(out);
        let mut written = 0;
        let mut write = |bytes: &[u8]| {
            written += bytes.len();
            out.write_all(bytes).map_err(failed)
        };
        let renumbered = if options.renumber { self.header().records_count } else { 0 };
        let mut length = Vec::new();
        let mut head = Vec::new();
        for offset_delta in 0..renumbered {
            length.clear();
            head.clear();
            // Keeps the attributes and the timestamp delta, and replaces the offset delta.
            let rest = StreamedRecord::parse(&mut stream, offset_delta as usize, |record| {
                head.push(record.byte()?);
                put_varlong(&mut head, record.varlong()?);
                record.varint()?;
                put_varlong(&mut head, i64::from(offset_delta));
                Ok(record.remaining)
            })?;
            put_varlong(&mut length, (head.len() + rest) as i64);
            write(&length)?;
            write(&head)?;
            copy(&mut stream, rest, &mut write)?;
        }
        copy(&mut stream, usize::MAX, &mut write)?;
        // Not `flush`, which would make the encoder end its block.
        out.into_inner().map_err(|error| failed(error.into_error()))?;
        Ok(written)
    }
}

/// Copies `bytes`, or fewer if the stream ends.
pub(super) fn copy(
    stream: &mut Decompressor<'_>,
    mut bytes: usize,
    write: &mut impl FnMut(&[u8]) -> Result<(), BatchError>,
) -> Result<(), BatchError> {
    while bytes > 0 {
        let chunk = stream.chunk()?;
        let length = chunk.len().min(bytes);
        if length == 0 {
            break;
        }
        write(&chunk[..length])?;
        stream.consume(length);
        bytes -= length;
    }
    Ok(())
}

/// A vector that refuses to grow beyond a size.
struct BoundedVec {
    bytes: Vec<u8>,
    bytes_max: usize,
    /// The size that the first refused write would have reached.
    refused_size: Option<usize>,
}

impl Write for BoundedVec {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = self.bytes.len() + bytes.len();
        if size > self.bytes_max {
            self.refused_size.get_or_insert(size);
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
