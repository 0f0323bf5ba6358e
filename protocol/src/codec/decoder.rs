//! [`Decoder`]: a cursor over one frame.

use bytes::Bytes;
use smol_str::SmolStr;
use uuid::Uuid;

use super::DecodeError;

/// Limits the memory that the arrays of one frame may use: `floor` + `factor` × the frame's size.
///
/// The minimum wire size of each element already bounds a decoded frame to about forty times its
/// size; the worst case is a frame of empty names. Real requests need less than four times. The
/// default does not restrict small frames, and keeps large ones within eight times their size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeLimits {
    /// Bytes that any frame may use.
    pub floor: usize,
    /// Further bytes for each byte of the frame.
    pub factor: usize,
    /// Maximum total number of elements in the frame's arrays.
    pub elements: usize,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self { floor: 1 << 20, factor: 8, elements: usize::MAX }
    }
}

/// The longest string that every version of a message can carry.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// A cursor over one frame. Invariant: `position <= end <= frame.len()`; every read is checked
/// against `end` first.
#[derive(Debug)]
pub struct Decoder {
    frame: Bytes,
    position: usize,
    end: usize,
    /// Bytes that arrays may still take.
    array_bytes_left: usize,
    elements: usize,
    elements_max: usize,
    text_growth: usize,
    /// Whether `frame` is only the start of a message.
    is_prefix: bool,
    /// Whether a read has gone beyond the end of such a partial frame.
    is_cut: bool,
}

impl Decoder {
    /// Starts at the first byte of `frame`, with the default limits.
    pub fn new(frame: Bytes) -> Self {
        Self::with_limits(frame, DecodeLimits::default())
    }

    /// Starts at the first byte of `frame`, with the given limits.
    pub fn with_limits(frame: Bytes, limits: DecodeLimits) -> Self {
        let end = frame.len();
        let array_bytes_left = limits.floor.saturating_add(limits.factor.saturating_mul(end));
        Self {
            frame,
            position: 0,
            end,
            array_bytes_left,
            elements: 0,
            elements_max: limits.elements,
            text_growth: 0,
            is_prefix: false,
            is_cut: false,
        }
    }

    /// Reads as much of a message as its first bytes hold. Beyond them, numbers are zero and
    /// strings, bytes and arrays are empty. An array keeps an incomplete element only if that is
    /// its first. [`DecodeLimits`] do not apply, so the caller must keep `prefix` small.
    pub fn of_prefix(prefix: Bytes) -> Self {
        Self { is_prefix: true, ..Self::new(prefix) }
    }

    /// Whether a read has gone beyond the end of a [prefix](Self::of_prefix).
    pub(super) fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Whether the next `length` bytes are missing from a prefix. If so, skips to the end, because
    /// all later bytes are missing too.
    fn skip_if_missing(&mut self, length: usize) -> bool {
        if length <= self.remaining() || !self.is_prefix {
            return false;
        }
        self.position = self.end;
        self.is_cut = true;
        true
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.end - self.position
    }

    /// How many bytes were read.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The total number of elements in the arrays read so far.
    pub fn elements(&self) -> usize {
        self.elements
    }

    /// How many bytes the strings read so far have gained from the replacement of invalid UTF-8.
    pub fn text_growth(&self) -> usize {
        self.text_growth
    }

    fn advance(&mut self, length: usize) -> Result<usize, DecodeError> {
        let start = self.position;
        if length > self.remaining() {
            return Err(DecodeError::Truncated { offset: start, needed: length, remaining: self.remaining() });
        }
        self.position += length;
        Ok(start)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        if self.skip_if_missing(N) {
            return Ok([0; N]);
        }
        let start = self.advance(N)?;
        Ok(self.frame[start..start + N].try_into().expect("the slice has N bytes"))
    }

    /// One byte. Any value except 0 is true, as in Kafka.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? != 0)
    }

    /// One byte.
    pub fn i8(&mut self) -> Result<i8, DecodeError> {
        self.array().map(i8::from_be_bytes)
    }

    /// Two bytes, big endian.
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    /// Two bytes, big endian, unsigned.
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    /// Four bytes, big endian.
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    /// Eight bytes, big endian.
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Eight bytes of IEEE 754.
    pub fn f64(&mut self) -> Result<f64, DecodeError> {
        self.array().map(f64::from_be_bytes)
    }

    /// Sixteen bytes.
    pub fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        self.array().map(Uuid::from_bytes)
    }

    /// An unsigned varint of at most 32 bits: seven bits per byte, least significant first.
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let offset = self.position;
        let mut value = 0u64;
        for shift in (0..35).step_by(7) {
            let byte = self.array::<1>()?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| DecodeError::VarintTooLong { offset });
            }
        }
        Err(DecodeError::VarintTooLong { offset })
    }

    /// `length` bytes as a slice of the frame: no copy, but the frame lives as long as the slice.
    pub fn slice(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if self.skip_if_missing(length) {
            return Ok(Bytes::new());
        }
        let start = self.advance(length)?;
        Ok(self.frame.slice(start..start + length))
    }

    /// `length` bytes of text. As in Kafka, each sequence that is not UTF-8 becomes U+FFFD.
    ///
    /// Fails with [`DecodeError::InvalidUtf8`] if such a string is longer than 32,767 bytes after
    /// the replacement, because a response could not repeat it.
    pub fn text(&mut self, length: usize) -> Result<SmolStr, DecodeError> {
        if self.skip_if_missing(length) {
            return Ok(SmolStr::default());
        }
        let offset = self.advance(length)?;
        let bytes = &self.frame[offset..offset + length];
        if let Ok(text) = std::str::from_utf8(bytes) {
            return Ok(SmolStr::new(text));
        }
        // Replacement never shortens a string, so a prefix shows whether it is too long.
        let text = String::from_utf8_lossy(&bytes[..length.min(STRING_BYTES_MAX + 1)]);
        if text.len() > STRING_BYTES_MAX {
            return Err(DecodeError::InvalidUtf8 { offset });
        }
        self.text_growth += text.len() - length;
        Ok(SmolStr::new(text))
    }

    /// A length prefix of two bytes; None is null.
    pub(super) fn length16(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = self.i16()?;
        self.length(i64::from(length))
    }

    /// A length prefix of four bytes; None is null.
    pub(super) fn length32(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = self.i32()?;
        self.length(i64::from(length))
    }

    /// A compact length prefix: one more than the length, 0 is null.
    pub(super) fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = i64::from(self.uvarint()?) - 1;
        self.length(length)
    }

    fn length(&self, length: i64) -> Result<Option<usize>, DecodeError> {
        match length {
            -1 if self.is_cut => Ok(Some(0)),
            -1 => Ok(None),
            0.. => Ok(Some(length as usize)),
            _ => Err(DecodeError::NegativeLength { offset: self.position, length }),
        }
    }

    /// Checks a declared array of `count` elements against the remaining bytes, and charges it to
    /// the limits. Each element takes at least `least_wire` bytes on the wire and `in_memory` bytes
    /// once decoded.
    pub(super) fn charge(&mut self, count: usize, least_wire: usize, in_memory: usize) -> Result<(), DecodeError> {
        if self.is_prefix {
            return Ok(());
        }
        let (offset, remaining) = (self.position, self.remaining());
        if count.saturating_mul(least_wire.max(1)) > remaining {
            return Err(DecodeError::ArrayTooLong { offset, claimed: count, remaining });
        }
        self.elements = self.elements.saturating_add(count);
        if self.elements > self.elements_max {
            return Err(DecodeError::TooManyElements { offset, limit: self.elements_max });
        }
        match self.array_bytes_left.checked_sub(count.saturating_mul(in_memory)) {
            Some(left) => self.array_bytes_left = left,
            None => return Err(DecodeError::TooMuchMemory { offset }),
        }
        Ok(())
    }

    /// Reads the tagged fields at the end of a flexible struct (KIP-482). `known` either reads a
    /// tag's value and returns true, or reads nothing and returns false, in which case the field is
    /// skipped. Unknown fields are not kept, because brokers act only on what they know and forward
    /// nothing.
    pub fn tagged_fields(
        &mut self,
        mut known: impl FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        for _ in 0..self.uvarint()? {
            let tag = self.uvarint()?;
            let declared = self.uvarint()? as usize;
            if self.skip_if_missing(declared) || self.is_cut {
                break;
            }
            let start = self.advance(declared)?;
            let (field_end, outer_end) = (self.position, self.end);
            (self.position, self.end) = (start, field_end);
            if known(self, tag)? && self.position != field_end {
                let used = self.position - start;
                return Err(DecodeError::TaggedFieldSize { offset: self.position, tag, declared, used });
            }
            (self.position, self.end) = (field_end, outer_end);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoder(bytes: &'static [u8]) -> Decoder {
        Decoder::new(Bytes::from_static(bytes))
    }

    #[test]
    fn a_varint_has_at_most_32_bits() {
        assert_eq!(decoder(&[0xff, 0xff, 0xff, 0xff, 0x0f]).uvarint(), Ok(u32::MAX));
        assert_eq!(decoder(&[0xac, 0x02]).uvarint(), Ok(300));
        let too_long = Err(DecodeError::VarintTooLong { offset: 0 });
        assert_eq!(decoder(&[0xff, 0xff, 0xff, 0xff, 0x1f]).uvarint(), too_long);
        assert_eq!(decoder(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x01]).uvarint(), too_long);
        assert!(matches!(decoder(&[0x80]).uvarint(), Err(DecodeError::Truncated { .. })));
    }

    #[test]
    fn unknown_tags_are_skipped_and_known_ones_must_fill_their_size() {
        let bytes = &[3, 0, 1, 7, 5, 2, 9, 9, 9, 0, 42];
        let mut read = Vec::new();
        let mut frame = decoder(bytes);
        frame
            .tagged_fields(|input, tag| {
                if tag == 0 {
                    read.push(input.i8()?);
                }
                Ok(tag == 0)
            })
            .expect("valid");
        assert_eq!((read, frame.i8()), (vec![7], Ok(42)));

        let short = decoder(&[1, 0, 2, 7, 7]).tagged_fields(|input, _| input.i8().map(|_| true));
        assert!(matches!(short, Err(DecodeError::TaggedFieldSize { declared: 2, used: 1, .. })));
        let beyond = decoder(&[1, 0, 1, 7, 7]).tagged_fields(|input, _| input.i16().map(|_| true));
        assert!(matches!(beyond, Err(DecodeError::Truncated { needed: 2, remaining: 1, .. })), "{beyond:?}");
    }

    #[test]
    fn invalid_utf8_is_replaced_and_its_growth_is_counted() {
        let mut input = decoder(b"m\xfcde\xc3\xbc\xf0\x9f\x90");
        assert_eq!(input.text(4).as_deref(), Ok("m\u{FFFD}de"));
        assert_eq!(input.text(2).as_deref(), Ok("ü"));
        assert_eq!(input.text(3).as_deref(), Ok("\u{FFFD}"));
        assert_eq!(input.text_growth(), 2);
    }

    #[test]
    fn invalid_utf8_is_refused_if_its_replacement_does_not_fit_a_string() {
        let read = |length| Decoder::new(vec![0xff; length].into()).text(length).map(|text| text.len());
        assert_eq!(read(10_922), Ok(32_766));
        for length in [10_923, 100_000] {
            assert_eq!(read(length), Err(DecodeError::InvalidUtf8 { offset: 0 }));
        }
    }

    #[test]
    fn lengths_below_null_are_refused() {
        assert_eq!(decoder(&[0xff, 0xff]).length16(), Ok(None));
        assert_eq!(decoder(&[0xff, 0xfe]).length16(), Err(DecodeError::NegativeLength { offset: 2, length: -2 }));
        assert_eq!(decoder(&[0]).compact_length(), Ok(None));
    }
}
