//! Decides whether a node may format an empty log directory, which may be the mount point of a
//! missing disk. A single node would then start as a new, empty cluster.
//!
//! `log.dirs.allow.empty` decides if it is set. Otherwise the node refuses a directory below an
//! unmounted entry of `/etc/fstab`, and every empty directory once `log.dirs.marker.file` exists.
//! [`check`] and [`record_start`] block.

use super::error::StartError;
use rookery_base::config::ServerConfig;
use rookery_storage::DataDirectory;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

const ALLOW_EMPTY: &str = "log.dirs.allow.empty";
const MARKER_FILE: &str = "log.dirs.marker.file";

/// Fails if the node would format a directory that it must not.
pub fn check(config: &ServerConfig) -> Result<(), StartError> {
    let is_set = config.settings.is_set(ALLOW_EMPTY);
    if is_set && config.allows_empty_log_dirs() {
        return Ok(());
    }
    let paths = config.log_dirs();
    let empty = DataDirectory::find_empty(&paths).map_err(|error| StartError::Directory(error.to_string()))?;
    let Some(first) = empty.first() else { return Ok(()) };
    let refuse = |path: &Path, why: &str| {
        Err(StartError::Directory(format!("{} is empty or missing, and {why}", path.display())))
    };
    let if_new = "mount its disk or, if the node or the disk is new,";
    if is_set {
        return refuse(first, &format!("{ALLOW_EMPTY} is false: {if_new} start once with {ALLOW_EMPTY}=true"));
    }
    if let (Ok(fstab), Ok(mounts)) = (fs::read("/etc/fstab"), fs::read("/proc/self/mountinfo")) {
        for path in &empty {
            let found = unmounted(&resolve(path), &String::from_utf8_lossy(&fstab), &String::from_utf8_lossy(&mounts));
            if let Some(point) = found {
                let why = format!("{} is not mounted: mount it, or start with {ALLOW_EMPTY}=true", point.display());
                return refuse(path, &why);
            }
        }
    }
    match marker(config).filter(|marker| marker.exists()) {
        Some(marker) => refuse(first, &format!("this node has run before: {if_new} delete {}", marker.display())),
        None => Ok(()),
    }
}

/// Creates `log.dirs.marker.file`. Call it once the log directories are formatted.
pub fn record_start(config: &ServerConfig) -> Result<(), StartError> {
    let Some(marker) = marker(config).filter(|marker| !marker.exists()) else { return Ok(()) };
    let create = || {
        File::create(marker)?.sync_all()?;
        marker.canonicalize()?.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    };
    create()
        .map_err(|error| StartError::Directory(format!("cannot create {MARKER_FILE} {}: {error}", marker.display())))
}

fn marker(config: &ServerConfig) -> Option<&Path> {
    Some(config.settings.text(MARKER_FILE).trim()).filter(|path| !path.is_empty()).map(Path::new)
}

/// Resolves the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

/// The entry of `fstab` that should hold `path`, if that is not mounted.
fn unmounted(path: &Path, fstab: &str, mountinfo: &str) -> Option<PathBuf> {
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| line.split_whitespace().nth(1)).map(unescape);
    // A chroot does not list its root as a mount.
    let points = points.filter(|point| point.is_absolute() && point.parent().is_some()).map(|point| resolve(&point));
    let expected = points.filter(|point| path.starts_with(point)).max()?;
    let mounts: Vec<Mount<'_>> = mountinfo.lines().filter_map(Mount::parse).collect();
    let holds_path = |mount: &Mount<'_>| mount.point.starts_with(&expected) && path.starts_with(&mount.point);
    let is_mounted =
        mounts.iter().any(|mount| holds_path(mount) && !mounts.iter().any(|outer| mount.is_self_bind_within(outer)));
    (!is_mounted).then_some(expected)
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    device: &'a str,
    /// The directory of the file system that is mounted.
    root: PathBuf,
    point: PathBuf,
    /// The root of a Btrfs subvolume, which looks like a directory of the same device.
    is_subvolume: bool,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(' ').skip(2);
        let (device, root, point) = (fields.next()?, fields.next()?, fields.next()?);
        let is_subvolume = fields.last()?.split(',').any(|option| option.strip_prefix("subvol=") == Some(root));
        Some(Self { device, root: unescape(root), point: unescape(point), is_subvolume })
    }

    /// Whether this only binds a directory of `outer` onto itself, as systemd does for each path
    /// that a service may write.
    fn is_self_bind_within(&self, outer: &Self) -> bool {
        let rest = self.point.strip_prefix(&outer.point).ok().filter(|_| self.point != outer.point);
        !self.is_subvolume && self.device == outer.device && rest.is_some_and(|rest| outer.root.join(rest) == self.root)
    }
}

fn unescape(field: &str) -> PathBuf {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_below_an_unmounted_entry_is_found() {
        let fstab = "UUID=1 / ext4 defaults 0 1\n  #/dev/sdc /old ext4\n/dev/sdd none swap sw\n\
                     /dev/sdb\t/big\\040disk/ xfs nofail 0 2\n/dev/sde /outer xfs\n/dev/sdf /outer/inner xfs\n";
        for (path, mount, expected) in [
            ("/big disk/rookery", "", Some("/big disk")),
            ("/big disk", "", Some("/big disk")),
            ("/big disk/rookery", "2 1 8:16 / /big\\040disk rw", None),
            ("/big disk/rookery", "2 1 8:16 / /big\\040disk/rookery rw", None),
            ("/big disk/rookery", "2 1 8:16 / /big\\040disk/other rw", Some("/big disk")),
            ("/big disk/rookery", "2 1 8:1 /elsewhere /big\\040disk rw", None),
            ("/big disk/rookery", "2 1 8:1 /big\\040disk/rookery /big\\040disk/rookery rw", Some("/big disk")),
            ("/outer/rookery", "2 1 8:1 /outer /outer rw - btrfs /dev/sda1 rw,subvolid=9,subvol=/outer", None),
            ("/outer/rookery", "2 1 8:1 /outer /outer rw - btrfs /dev/sda1 rw,subvolid=5,subvol=/", Some("/outer")),
            ("/big disk2/rookery", "", None),
            ("/old/rookery", "", None),
            ("/outer/inner/rookery", "2 1 8:64 / /outer rw", Some("/outer/inner")),
        ] {
            let found = unmounted(Path::new(path), fstab, &format!("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n{mount}"));
            assert_eq!(found, expected.map(PathBuf::from), "{path} with `{mount}`");
        }
    }

    #[test]
    fn a_link_into_an_unmounted_entry_is_followed() {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().canonicalize().unwrap().join("disk");
        fs::create_dir(&disk).unwrap();
        std::os::unix::fs::symlink(&disk, root.path().join("link")).unwrap();
        let path = resolve(&root.path().join("link/rookery"));
        assert_eq!(unmounted(&path, &format!("/dev/sdb {} xfs", disk.display()), ""), Some(disk));
    }
}
