//! Splits the input of `rookery produce` into lines of bytes, and parses its separator flags.

use anyhow::{Result, ensure};
use bytes::{Buf, Bytes, BytesMut};
use memchr::{memchr, memchr2, memmem};
use rookery_base::encoding::{bom_length, is_partial_bom};
use std::str::FromStr;

/// The bytes that a separator flag stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Separator(pub Vec<u8>);

impl FromStr for Separator {
    type Err = String;

    /// Resolves `\t`, `\n`, `\r`, `\0`, `\\`, `\OOO`, `\xHH` and `\uHHHH`. Any other backslash is
    /// literal.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut bytes = Vec::new();
        let mut rest = text;
        while let Some((literal, escape)) = rest.split_once('\\') {
            bytes.extend(literal.bytes());
            let (resolved, length) =
                resolve(escape).ok_or(r"expected a byte such as \x1f or a character such as \u001f")?;
            bytes.extend(resolved);
            rest = &escape[length..];
        }
        bytes.extend(rest.bytes());
        Ok(Self(bytes))
    }
}

/// The bytes of the escape that follows a backslash, and its length; `None` if it is malformed.
fn resolve(escape: &str) -> Option<(Vec<u8>, usize)> {
    Some(match escape.as_bytes() {
        [b't', ..] => (vec![b'\t'], 1),
        [b'n', ..] => (vec![b'\n'], 1),
        [b'r', ..] => (vec![b'\r'], 1),
        [b'\\', ..] => (vec![b'\\'], 1),
        [b'0'..=b'3', b'0'..=b'7', b'0'..=b'7', ..] => (vec![u8::from_str_radix(&escape[..3], 8).ok()?], 3),
        [b'0', ..] => (vec![0], 1),
        [b'x', ..] => (vec![u8::from_str_radix(escape.get(1..3)?, 16).ok()?], 3),
        [b'u', ..] => (char::from_u32(u32::from_str_radix(escape.get(1..5)?, 16).ok()?)?.to_string().into(), 5),
        _ => (vec![b'\\'], 0),
    })
}

/// Takes input in pieces of any size and yields its lines without their terminators.
///
/// By default LF and CRLF end a line, and a byte-order mark at the start is interpreted. A lone CR
/// is data, unless no LF comes before the end of the input or the bound on a line. With a
/// separator, no other byte has a meaning.
pub struct Lines {
    separator: Option<Separator>,
    line_bytes_max: usize,
    buffer: BytesMut,
    /// No terminator starts before this position of the buffer.
    searched: usize,
    expects_bom: bool,
    /// Whether a lone CR ends a line; `None` until the input shows it.
    splits_at_cr: Option<bool>,
    /// The previous line ended with CR, so an LF that follows belongs to it.
    after_cr: bool,
    ended: bool,
}

impl Lines {
    /// `separator` must not be empty. `line_bytes_max` bounds the memory of an unterminated line.
    pub fn new(separator: Option<Separator>, line_bytes_max: usize) -> Self {
        let expects_bom = separator.is_none();
        let buffer = BytesMut::new();
        Self {
            separator,
            line_bytes_max,
            buffer,
            searched: 0,
            expects_bom,
            splits_at_cr: None,
            after_cr: false,
            ended: false,
        }
    }

    /// Adds input. An empty piece marks its end.
    pub fn push(&mut self, piece: &[u8]) {
        self.ended = piece.is_empty();
        self.buffer.extend_from_slice(piece);
    }

    /// The next complete line. Fails on UTF-16, UTF-32 and a line beyond the bound.
    pub fn next_line(&mut self) -> Result<Option<Bytes>> {
        if self.expects_bom {
            if is_partial_bom(&self.buffer) && !self.ended {
                return Ok(None);
            }
            self.buffer.advance(bom_length(&self.buffer)?);
            self.expects_bom = false;
        }
        if !self.buffer.is_empty() && std::mem::take(&mut self.after_cr) && self.buffer[0] == b'\n' {
            self.buffer.advance(1);
        }
        // Decide once whether a lone CR ends a line, which may need more input.
        if self.separator.is_none() && self.splits_at_cr.is_none() {
            let end = self.buffer.len().min(self.line_bytes_max.saturating_add(2));
            let has_lf = memchr(b'\n', &self.buffer[self.searched..end]).is_some();
            if !has_lf && !self.ended && end == self.buffer.len() {
                self.searched = end;
                return Ok(None);
            }
            self.searched = 0;
            self.splits_at_cr = Some(!has_lf);
        }
        let unsearched = &self.buffer[self.searched..];
        let (found, terminator_bytes) = match &self.separator {
            Some(Separator(separator)) => (memmem::find(unsearched, separator), separator.len()),
            None if self.splits_at_cr == Some(true) => (memchr2(b'\n', b'\r', unsearched), 1),
            None => (memchr(b'\n', unsearched), 1),
        };
        let searched = std::mem::take(&mut self.searched);
        if let Some(position) = found {
            let mut line = self.buffer.split_to(searched + position).freeze();
            if self.separator.is_none() && line.ends_with(b"\r") {
                line.truncate(line.len() - 1);
            }
            self.after_cr = self.separator.is_none() && self.buffer[0] == b'\r';
            self.buffer.advance(terminator_bytes);
            return Ok(Some(line));
        }
        // The last line needs no terminator.
        if self.ended && (1..=self.line_bytes_max.saturating_add(terminator_bytes - 1)).contains(&self.buffer.len()) {
            return Ok(Some(self.buffer.split().freeze()));
        }
        // The last bytes may begin a terminator, so they are searched again.
        self.searched = self.buffer.len().saturating_sub(terminator_bytes - 1);
        ensure!(self.searched <= self.line_bytes_max, "no line end within {} bytes", self.line_bytes_max);
        Ok(None)
    }
}

/// Whether a line resembles Latin text in UTF-16: every second byte, and no other, is zero.
pub fn resembles_utf16(line: &[u8]) -> bool {
    line.len() >= 4 && line.windows(2).all(|pair| (pair[0] == 0) != (pair[1] == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits `input` in pieces of every size, and requires one result for all of them.
    fn split(input: &[u8], separator: Option<&str>) -> Result<Vec<Bytes>, String> {
        let in_pieces = |size| {
            let mut lines = Lines::new(separator.map(|text| text.parse().unwrap()), 16);
            let mut found = Vec::new();
            for piece in input.chunks(size).chain([&[][..]]) {
                lines.push(piece);
                while let Some(line) = lines.next_line().map_err(|error| error.to_string())? {
                    found.push(line);
                }
            }
            Ok(found)
        };
        (2..=input.len()).for_each(|size| assert_eq!(in_pieces(size), in_pieces(1), "pieces of {size}"));
        in_pieces(1)
    }

    #[test]
    fn a_lone_cr_ends_a_line_only_in_input_without_lf() {
        assert_eq!(split(b"a\rz\nb\r\nc\r\r\n\nd", None).unwrap(), ["a\rz", "b", "c\r", "", "d"]);
        assert_eq!(split(b"a\r\rb\r", None).unwrap(), ["a", "", "b"]);
        assert_eq!(split(&b"abc\r".repeat(9), None).unwrap(), ["abc"; 9]);
        assert_eq!(split(b"a\r\n", None).unwrap(), ["a"]);
        assert!(split(b"", None).unwrap().is_empty());
    }

    #[test]
    fn only_a_complete_leading_byte_order_mark_is_dropped() {
        assert_eq!(split("\u{feff}a\n\u{feff}b".as_bytes(), None).unwrap(), ["a", "\u{feff}b"]);
        assert_eq!(split(b"\xef\xbb", None).unwrap(), [&b"\xef\xbb"[..]]);
        assert!(split(b"\xef\xbb\xbf", None).unwrap().is_empty());
    }

    #[test]
    fn wide_encodings_are_named() {
        for (input, name) in [(b"\xff\xfea\0", "UTF-16"), (b"\xfe\xff\0a", "UTF-16"), (b"\xff\xfe\0\0", "UTF-32")] {
            assert!(split(input, None).unwrap_err().contains(name));
        }
        assert_eq!(
            [b"a\0b\0", b"\0a\0b", b"a\0bc", b"\0\0\0\0"].map(|l| resembles_utf16(l)),
            [true, true, false, false]
        );
    }

    #[test]
    fn a_line_separator_keeps_all_other_bytes() {
        assert_eq!(split(b"\xff\xfe\r\n\r", Some(r"\n")).unwrap(), [&b"\xff\xfe\r"[..], b"\r"]);
        assert_eq!(split(b"a\n-b--\nc-", Some("--")).unwrap(), ["a\n-b", "\nc-"]);
    }

    #[test]
    fn an_unterminated_line_is_bounded() {
        assert_eq!(split(&[b'x'; 16], None).unwrap().len(), 1);
        assert_eq!(split(&[b'x'; 17], None).unwrap_err(), "no line end within 16 bytes");
    }

    #[test]
    fn separators_resolve_escapes_and_keep_other_backslashes() {
        let parse = |text: &str| text.parse::<Separator>().map(|separator| separator.0);
        assert_eq!(parse(r"=\t\r\n\0\001\xfe\u00e9\\t").unwrap(), b"=\t\r\n\0\x01\xfe\xc3\xa9\\t");
        for literal in ["\\", r"\|", r"\é", "→"] {
            assert_eq!(parse(literal).unwrap(), literal.as_bytes());
        }
        assert!([r"\x1", r"\xzz", r"\x1é", r"\ud800"].map(parse).iter().all(Result::is_err));
    }
}
