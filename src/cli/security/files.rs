//! Generates secrets, and writes files that other users cannot read at any moment.

use anyhow::{Context, Result, anyhow};
use base64::Engine;
use rookery_base::config::Secret;
use rookery_security::secret::KEY_BYTES;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown};
use std::path::Path;
use zeroize::Zeroizing;

/// 256 random bits.
pub(super) fn random_secret(encoding: &impl Engine) -> Result<Secret> {
    let mut bytes = Zeroizing::new([0; KEY_BYTES]);
    aws_lc_rs::rand::fill(&mut *bytes).map_err(|_| anyhow!("the system provides no random numbers"))?;
    Ok(encoding.encode(bytes.as_slice()).into())
}

/// Creates a file that only its owner can read. Fails if it exists.
pub(super) fn create(path: &Path, content: &str) -> Result<()> {
    write_new(path, content).with_context(|| format!("cannot create {}", path.display()))
}

/// Replaces a file atomically, because a node may read it at any time. Keeps its owner and mode.
pub(super) fn replace(path: &Path, content: &str) -> Result<()> {
    let replace = || -> io::Result<()> {
        let path = path.canonicalize()?;
        let old = path.metadata()?;
        let new = path.with_added_extension(format!("{}.new", std::process::id()));
        write_new(&new, content)
            .and_then(|()| chown(&new, Some(old.uid()), Some(old.gid())))
            .and_then(|()| fs::set_permissions(&new, old.permissions()))
            .and_then(|()| fs::rename(&new, &path))
            .inspect_err(|_| drop(fs::remove_file(&new)))?;
        path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    };
    replace().with_context(|| format!("cannot replace {}", path.display()))
}

fn write_new(path: &Path, content: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}
