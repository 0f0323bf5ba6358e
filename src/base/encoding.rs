//! Turns the bytes of a file into text. A byte-order mark, which Windows editors and shells write,
//! names the encoding. Without one it is UTF-8. `encoding_rs` lacks UTF-32, which schemas may use.

use std::io::Read;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// The longer of two marks with the same prefix comes first.
const WIDE_BOMS: [(&[u8], &str); 4] =
    [(b"\xff\xfe\0\0", "UTF-32"), (b"\0\0\xfe\xff", "UTF-32"), (b"\xff\xfe", "UTF-16"), (b"\xfe\xff", "UTF-16")];

/// Input that starts with the byte-order mark of the named encoding.
#[derive(Debug, thiserror::Error)]
#[error("the input is {0}: convert it to UTF-8, for example with `iconv -f {0} -t UTF-8`")]
pub struct WideEncoding(&'static str);

/// The length of the UTF-8 byte-order mark at the start of `input`, or 0. Fails on the marks of
/// UTF-16 and UTF-32.
pub fn bom_length(input: &[u8]) -> Result<usize, WideEncoding> {
    match WIDE_BOMS.iter().find(|(bom, _)| input.starts_with(bom)) {
        Some((_, name)) => Err(WideEncoding(name)),
        None if input.starts_with(UTF8_BOM) => Ok(UTF8_BOM.len()),
        None => Ok(0),
    }
}

/// Whether more bytes of a stream could change the result of [`bom_length`].
pub fn is_partial_bom(input: &[u8]) -> bool {
    let mut boms = WIDE_BOMS.iter().map(|(bom, _)| *bom).chain([UTF8_BOM]);
    boms.any(|bom| input.len() < bom.len() && bom.starts_with(input))
}

/// Reads a text file with [`decode`]. `bytes_max` is a whole number of MiB. Errors never quote the
/// file, which may hold passwords.
pub fn read(input: impl Read, bytes_max: u64) -> Result<String, String> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > bytes_max {
        return Err(format!("it is larger than {} MiB", bytes_max >> 20));
    }
    let text = decode(&bytes)?;
    // A YAML parser may take a zero byte for the end of the file, and drop the rest.
    match text.lines().position(|line| line.contains('\0')) {
        Some(index) => Err(format!("it is not a text file in UTF-8: line {} has a zero byte", index + 1)),
        None => Ok(text),
    }
}

/// Decodes UTF-8, UTF-16 or UTF-32. The result has no byte-order mark, and its lines end in `\n`.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xFF, 0xFE, 0, 0, ..] => utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xFE, 0xFF, ..] => utf32(bytes, u32::from_be_bytes),
        [0xFF, 0xFE, ..] => utf16(bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }?;
    let text = text.trim_start_matches('\u{FEFF}').replace("\r\n", "\n").replace('\r', "\n");
    // Concatenated files keep their marks.
    Ok(text.replace("\n\u{FEFF}", "\n"))
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        format!("line {line} is not UTF-8: convert the file, for example with `iconv -f ISO-8859-1 -t UTF-8`")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text: Option<String> = char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok).collect();
    text.filter(|_| rest.is_empty()).ok_or_else(|| "it is not valid UTF-16, despite its byte-order mark".to_owned())
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks::<4>();
    let text: Option<String> = units.iter().copied().map(unit).map(char::from_u32).collect();
    text.filter(|_| rest.is_empty()).ok_or_else(|| "it is not valid UTF-32, despite its byte-order mark".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_marked_encoding_and_line_end_gives_the_same_text() {
        let text = "\u{FEFF}a=é🐦\r\n\u{FEFF}b\r";
        let encodings: [Vec<u8>; 6] = [
            "a=é🐦\nb\n".into(),
            text.into(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
        ];
        for bytes in encodings {
            assert_eq!(read(&bytes[..], 1 << 20).unwrap(), "a=é🐦\nb\n", "{bytes:?}");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_the_cause() {
        for (bytes, cause) in [
            (&b"a\nb=\xE9\n"[..], "line 2 is not UTF-8"),
            (b"a\0=\0", "line 1 has a zero byte"),
            (b"\xFF\xFEa\0b", "not valid UTF-16"),
            (b"\xFE\xFF\xD8\0", "not valid UTF-16"),
            (b"\xFF\xFE\0\0\xFF\xFF\xFF\xFF", "not valid UTF-32"),
        ] {
            let error = read(bytes, 1 << 20).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
