//! Byte-order marks, which Windows editors and shells write at the start of a file.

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
