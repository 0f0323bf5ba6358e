//! Removes the permissions of other OS accounts from directories that hold records.
//!
//! That *closes* a directory. One closed directory protects everything below it, whatever the modes
//! of the files. If a log directory cannot be closed, as for a Kubernetes volume, the folders in it
//! are closed instead.
//!
//! Invariant: an account that may write to a directory keeps its access. The rights of the owner,
//! the group and ACL entries never change, and neither does the setgid bit.

use rustix::fs::Mode;
use rustix::process::{getegid, geteuid, getgroups, umask};
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const OTHERS: u32 = 0o007;
const OTHERS_WRITE: u32 = 0o002;
const OTHERS_ENTER: u32 = 0o001;
const SETGID: u32 = 0o2000;

/// Removes the rights of all accounts but the owner and the group. After an error, the mode is
/// unchanged: for example, this process is not the owner, or the file system has no modes.
pub fn close_to_others(directory: &Path) -> io::Result<()> {
    let found = fs::metadata(directory)?;
    let mode = found.mode() & 0o7777;
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if mode & OTHERS_WRITE != 0 {
        return Err(io::Error::other("every account may write to it, and a node may depend on that"));
    }
    if mode & SETGID != 0 && !chmod_keeps_setgid(&found)? {
        return Err(io::Error::other("this account is not in its group, so it would lose its setgid bit"));
    }
    fs::set_permissions(directory, Permissions::from_mode(mode & !OTHERS))
}

fn chmod_keeps_setgid(directory: &Metadata) -> io::Result<bool> {
    // Where NFS squashes root, the directories that root creates have another owner.
    let is_root = geteuid().is_root() && directory.uid() == 0;
    Ok(is_root || getgroups()?.into_iter().chain([getegid()]).any(|group| group.as_raw() == directory.gid()))
}

/// Closes the folders in `directory`, and all that this process creates later.
pub(crate) fn close_contents(directory: &Path) -> io::Result<()> {
    let closed = Mode::RWXO;
    let chosen = umask(closed | Mode::WGRP);
    // A umask that lets every account write is the operator's choice.
    umask(if chosen.contains(Mode::WOTH) { chosen | closed } else { chosen });
    let results = Vec::from_iter(open_folders(directory).iter().map(|folder| close_to_others(folder)));
    results.into_iter().collect()
}

/// The folders in `directory` that every account of this machine can enter.
pub fn open_folders(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.map(|entry| entry.path()).filter(|path| is_open_to_others(path)).collect()
}

/// Whether every account of this machine can enter `directory`, and all directories above it.
pub fn is_open_to_others(directory: &Path) -> bool {
    let is_open = |path: &Path| fs::metadata(path).is_ok_and(|found| found.mode() & OTHERS_ENTER != 0);
    directory.canonicalize().is_ok_and(|path| path.ancestors().all(is_open))
}
