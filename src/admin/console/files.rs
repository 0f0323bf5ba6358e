//! The console's files. Each is compressed at its first request, and all responses share that copy.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use rust_embed::RustEmbed;
use std::collections::BTreeMap;
use std::io::Write;

/// A release build contains the files. A debug build reads them from the source tree. The folder
/// links to the top-level `console/`, so that this crate's package contains the files.
#[derive(RustEmbed)]
#[folder = "console/assets/"]
struct Sources;

#[derive(Clone)]
pub struct ConsoleFile {
    pub content_type: &'static str,
    /// Weak, because it covers both encodings.
    pub etag: String,
    pub plain: Bytes,
    /// `None` if compression saves nothing.
    pub gzip: Option<Bytes>,
}

/// The file at `path`, which is relative to `console/`.
pub async fn get(path: &str) -> Option<ConsoleFile> {
    static CACHE: Mutex<BTreeMap<String, ConsoleFile>> = Mutex::new(BTreeMap::new());
    // One spelling per file bounds the cache, and keeps a debug build inside the directory.
    if path.contains('\\') || path.split('/').any(|segment| segment.is_empty() || segment.starts_with('.')) {
        return None;
    }
    let content_type = content_type(path)?;
    let source = Sources::get(path)?;
    let etag = format!("W/\"{}\"", BASE64_URL_SAFE_NO_PAD.encode(&source.metadata.sha256_hash()[..12]));
    let cached = CACHE.lock().get(path).filter(|file| file.etag == etag).cloned();
    if cached.is_some() {
        return cached;
    }
    let plain = Bytes::from_owner(source.data);
    let compress = move || ConsoleFile { content_type, etag, gzip: gzip(&plain), plain };
    let file = tokio::task::spawn_blocking(compress).await.ok()?;
    CACHE.lock().insert(path.to_owned(), file.clone());
    Some(file)
}

/// The media type of a file; `None` for those that only developers need, such as type declarations.
fn content_type(path: &str) -> Option<&'static str> {
    Some(match path.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        Some((_, "woff2")) => "font/woff2",
        None if path.contains("/LICENSE") => "text/plain; charset=utf-8",
        _ => return None,
    })
}

/// `None` if compression saves nothing.
pub fn gzip(plain: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain).ok()?;
    encoder.finish().ok().filter(|gzip| gzip.len() < plain.len()).map(Bytes::from)
}
