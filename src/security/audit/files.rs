//! The names of the audit files, and readers whose memory does not depend on the content.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// No entry is this long. A longer line is returned in pieces, which do not parse.
const LINE_BYTES_MAX: usize = 256 << 10;
const READ_BYTES: usize = 64 << 10;

pub(super) fn name(number: u64) -> String {
    format!("audit-{number:010}.jsonl")
}

pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(name(number))
}

/// The numbers of the files, in ascending order.
pub(super) fn numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let parse = |text: &str| {
        let number: u32 = text.strip_prefix("audit-")?.strip_suffix(".jsonl")?.parse().ok()?;
        Some(u64::from(number)).filter(|number| name(*number) == text)
    };
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        numbers.extend(entry?.file_name().to_str().and_then(parse));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// `None` if the file does not exist.
pub(super) fn open(directory: &Path, number: u64) -> io::Result<Option<File>> {
    match File::open(path(directory, number)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Visits each complete line, without its line break. Returns whether an incomplete one follows.
pub(super) fn for_each_line(file: File, mut visit: impl FnMut(&[u8])) -> io::Result<bool> {
    let mut reader = BufReader::with_capacity(READ_BYTES, file);
    let mut line = Vec::new();
    loop {
        line.clear();
        reader.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
        match line.strip_suffix(b"\n") {
            Some(complete) => visit(complete),
            None if line.len() == LINE_BYTES_MAX => visit(&line),
            None => return Ok(!line.is_empty()),
        }
    }
}

/// Reads the complete lines of a file from last to first.
pub(super) struct ReverseLines {
    file: File,
    /// The file offset of `buffer`.
    position: u64,
    buffer: Vec<u8>,
    /// The file's length without an incomplete last line.
    pub complete_bytes: u64,
}

impl ReverseLines {
    pub fn new(file: File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        let mut lines = Self { file, position: length, buffer: Vec::new(), complete_bytes: length };
        lines.complete_bytes -= lines.previous()?.map_or(0, |incomplete| incomplete.len() as u64);
        Ok(lines)
    }

    pub fn previous(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(line_break) = memchr::memrchr(b'\n', &self.buffer) {
                let line = self.buffer.split_off(line_break + 1);
                self.buffer.pop();
                return Ok(Some(line));
            }
            if self.position == 0 || self.buffer.len() >= LINE_BYTES_MAX {
                return Ok(Some(std::mem::take(&mut self.buffer)).filter(|line| !line.is_empty()));
            }
            let mut earlier = vec![0; self.position.min(READ_BYTES as u64) as usize];
            self.position -= earlier.len() as u64;
            self.file.read_exact_at(&mut earlier, self.position)?;
            earlier.append(&mut self.buffer);
            self.buffer = earlier;
        }
    }
}
