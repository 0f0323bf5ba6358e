//! Reads the text files that commands take.

use anyhow::Result;
use rookery_base::encoding;
use std::fs::File;
use std::io::stdin;
use std::path::Path;

/// Reads a file of at most `bytes_max`. The path `-` is standard input.
pub fn read(path: &Path, bytes_max: u64) -> Result<String> {
    let text = match path == Path::new("-") {
        true => encoding::read(stdin(), bytes_max),
        false => encoding::read(File::open(path)?, bytes_max),
    };
    text.map_err(anyhow::Error::msg)
}
