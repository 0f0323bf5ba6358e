//! Splits a stream of consecutive JSON objects into single objects, before they are parsed.
//!
//! It scans only for quotes and braces, and visits each byte once. The parser finds any other error
//! in an object, which does not affect the next one.

use super::super::Problem;
use bytes::{Buf, Bytes, BytesMut};
use rookery_base::encoding::{bom_length, is_partial_bom};

/// Buffers the chunks of a body, and returns complete objects.
pub struct Objects {
    buffer: BytesMut,
    bytes_max: usize,
    /// The number of buffered bytes that have been scanned.
    scanned: usize,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Objects {
    /// Accepts objects of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), bytes_max, scanned: 0, depth: 0, in_string: false, escaped: false }
    }

    /// Frees the buffer, which is as large as the largest object so far.
    pub fn clear(&mut self) {
        *self = Self::new(self.bytes_max);
    }

    /// Appends a chunk of the body.
    pub fn push(&mut self, piece: &[u8]) {
        self.buffer.extend_from_slice(piece);
    }

    /// The number of buffered bytes.
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The length of the next object, once all of it is there.
    pub fn ready(&mut self) -> Result<Option<usize>, Problem> {
        if self.scanned == 0 {
            // Concatenated files have a byte-order mark before any of their objects.
            loop {
                let space = self.buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
                self.buffer.advance(space);
                if is_partial_bom(&self.buffer) {
                    return Ok(None);
                }
                match bom_length(&self.buffer)? {
                    0 => break,
                    length => self.buffer.advance(length),
                }
            }
            if self.buffer.first().is_some_and(|byte| *byte != b'{') {
                return Err(Problem::bad_request(
                    "each record must be a JSON object; concatenate several records without commas",
                ));
            }
        }
        // Scans up to the brace that closes the object.
        while self.scanned < self.buffer.len() && !(self.scanned > 0 && self.depth == 0) {
            self.scan_byte(self.buffer[self.scanned]);
            self.scanned += 1;
        }
        let is_whole = self.scanned > 0 && self.depth == 0;
        if self.scanned > self.bytes_max {
            return Err(crate::body::too_large("a record", self.bytes_max));
        }
        Ok(is_whole.then_some(self.scanned))
    }

    /// Removes and returns the object that [`Self::ready`] has found.
    pub fn take(&mut self) -> Bytes {
        self.buffer.split_to(std::mem::take(&mut self.scanned)).freeze()
    }

    /// Whether the stream ends between two objects, if it ends here.
    pub fn is_at_end(&self) -> bool {
        self.buffer.iter().all(u8::is_ascii_whitespace)
    }

    fn scan_byte(&mut self, byte: u8) {
        match byte {
            _ if self.escaped => self.escaped = false,
            b'\\' if self.in_string => self.escaped = true,
            b'"' => self.in_string = !self.in_string,
            b'{' if !self.in_string => self.depth += 1,
            b'}' if !self.in_string => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(objects: &mut Objects) -> Vec<String> {
        std::iter::from_fn(|| objects.ready().unwrap().map(|_| String::from_utf8(objects.take().to_vec()).unwrap()))
            .collect()
    }

    #[test]
    fn objects_are_the_same_however_the_stream_is_cut() {
        let whole = ["{}", r#"{"a":"}{\"\\"}"#, r#"{"b":{"c":[{}]}}"#, "{nonsense}"];
        let stream = format!("\u{feff} {}\r\n{}{}\n\u{feff}{} ", whole[0], whole[1], whole[2], whole[3]);
        for step in 1..=stream.len() {
            let mut objects = Objects::new(20);
            let mut found = Vec::new();
            for piece in stream.as_bytes().chunks(step) {
                objects.push(piece);
                found.extend(all(&mut objects));
            }
            assert_eq!(found, whole, "in pieces of {step}");
            assert!(objects.is_at_end());
        }
    }

    #[test]
    fn what_is_no_object_or_too_large_ends_the_stream() {
        for (stream, status) in [("[{}]", 400), ("{},{}", 400), ("7", 400), (r#"{"a":"0123456789"#, 413)] {
            let mut objects = Objects::new(10);
            objects.push(stream.as_bytes());
            let problem = loop {
                match objects.ready() {
                    Err(problem) => break problem,
                    Ok(found) => assert!(found.is_some() && !objects.take().is_empty(), "{stream}"),
                }
            };
            assert_eq!(problem.status, status, "{stream}");
        }
        let mut objects = Objects::new(10);
        objects.push(b"{} {");
        assert_eq!((all(&mut objects).len(), objects.is_at_end()), (1, false));
    }
}
