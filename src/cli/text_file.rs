//! Reads the text files that commands take, in any encoding and with any line ends.

use anyhow::{Result, ensure};
use rookery_base::config::text::decode;
use std::fs::File;
use std::io::{Read, stdin};
use std::path::Path;

/// The path `-` is standard input.
pub fn open(path: &Path) -> Result<Box<dyn Read>> {
    Ok(if path == Path::new("-") { Box::new(stdin()) } else { Box::new(File::open(path)?) })
}

pub fn read(input: impl Read, bytes_max: u64) -> Result<String> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= bytes_max, "it is larger than {} MiB", bytes_max >> 20);
    Ok(decode(&bytes))
}
