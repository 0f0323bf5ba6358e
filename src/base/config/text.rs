//! Decodes text files that users write, whatever editor saved them.

/// Decodes UTF-8, UTF-16 or UTF-32, with or without a byte-order mark, and otherwise ISO 8859-1,
/// which is Java's encoding of properties files. The result has no byte-order mark and its lines
/// end in `\n`. Malformed UTF-16 and UTF-32 decode to U+FFFD.
pub fn decode(bytes: &[u8]) -> String {
    // Without a mark, the zero bytes around a first ASCII character show width and byte order.
    let text = match bytes {
        [0xFF, 0xFE, 0, 0, ..] | [1..=0x7F, 0, 0, 0, ..] => utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xFE, 0xFF, ..] | [0, 0, 0, 1..=0x7F, ..] => utf32(bytes, u32::from_be_bytes),
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8_or_latin1(bytes),
    };
    let text = text.trim_start_matches('\u{FEFF}').replace("\r\n", "\n").replace('\r', "\n");
    // Concatenated files keep their marks.
    text.replace("\n\u{FEFF}", "\n")
}

fn utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units: Vec<u16> = bytes.chunks(2).map(|chunk| chunk.try_into().map_or(0xFFFD, unit)).collect();
    String::from_utf16_lossy(&units)
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> String {
    let decoded = bytes.chunks(4).map(|chunk| char::from_u32(unit(chunk.try_into().ok()?)));
    decoded.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for text in ["a=é\r\nb\r", "\u{FEFF}a=é\n\u{FEFF}b\n"] {
            let encodings: [Vec<u8>; 5] = [
                text.into(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            ];
            for bytes in encodings {
                assert_eq!(decode(&bytes), "a=é\nb\n", "{bytes:?}");
            }
        }
        assert_eq!(decode(b"a=\xE9\nb\n"), "a=é\nb\n");
    }
}
