//! A separate file system for each node: an ext4 image on a loop device, mounted in the run's
//! directory.
//!
//! Faults use it to make a node's disk hang, fill up, or disappear and return. The host's file
//! systems are not modified, and an image uses only the space written to it.
//!
//! Images are named `rkf-PID-nID.img`, and the next run removes disks whose process is gone.
//! Programs start without their own mount namespaces ([`Lab::command`](crate::lab::Lab::command)),
//! because a copy of a mount would keep a disk alive after its simulated power loss.

use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The size of a disk in bytes. A node's free-space watermarks are at most an eighth and a
/// quarter of it.
pub const SMALL: u64 = 1 << 30;
/// Bytes of a disk on which a node recycles journal segments: that takes 4 GiB of free space.
pub const LARGE: u64 = 12 << 30;
/// How long to wait for a file system to be released after its processes were killed.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between retries.
const PAUSE: Duration = Duration::from_millis(20);

/// The file system of one node.
#[derive(Debug, Clone)]
pub struct Disk {
    image: PathBuf,
    device: String,
    pub mount: PathBuf,
    pub bytes: u64,
}

/// The disks of all nodes. Dropping this unmounts and detaches them, but keeps their images.
#[derive(Debug, Default)]
pub struct Disks {
    all: Vec<(i32, Disk)>,
    missing: Option<String>,
}

impl Disks {
    /// No disks, for a run without disk faults.
    pub fn none() -> Disks {
        Disks { all: Vec::new(), missing: Some("disks were not set up".to_owned()) }
    }

    /// Creates a disk of `bytes` for each node. After a failure there are none: see `missing`.
    pub fn set_up(dir: &Path, nodes: &[i32], bytes: u64) -> Disks {
        let mut disks = Disks::default();
        for id in nodes {
            match Disk::create(dir, *id, bytes) {
                Ok(disk) => disks.all.push((*id, disk)),
                Err(error) => {
                    disks.missing = Some(format!("not available here: needs ext4 on loop devices: {error:#}"));
                    break;
                }
            }
        }
        if disks.missing.is_some() {
            disks.take_away();
        }
        disks
    }

    /// The reason, if the disks could not be set up.
    pub fn missing(&self) -> Option<String> {
        self.missing.clone()
    }

    pub fn of(&self, id: i32) -> Result<&Disk> {
        let found = self.all.iter().find(|(node, _)| *node == id);
        found.map(|(_, disk)| disk).context("this node has no disk of its own")
    }

    /// The data directory of each node.
    pub fn data(&self) -> Vec<(i32, PathBuf)> {
        self.all.iter().map(|(id, disk)| (*id, disk.data())).collect()
    }

    /// The image files, which remain after the disks are detached.
    pub fn images(&self) -> Vec<PathBuf> {
        self.all.iter().map(|(_, disk)| disk.image.clone()).collect()
    }

    fn take_away(&mut self) {
        // Only once: another run may get the same loop device next.
        for (_, disk) in self.all.drain(..) {
            if let Err(error) = disk.take_away() {
                eprintln!("faults: cannot take away {}: {error:#}", disk.mount.display());
            }
        }
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        self.take_away();
    }
}

impl Disk {
    fn create(dir: &Path, id: i32, bytes: u64) -> Result<Disk> {
        let image = dir.join(format!("rkf-{}-n{id}.img", std::process::id()));
        File::create(&image)?.set_len(bytes)?;
        // Reserve no blocks for root, because the nodes run as root.
        run("mkfs.ext4", &["-q", "-F", "-m", "0", &text(&image)])?;
        let device = run("losetup", &["--find", "--show", &text(&image)])?.trim().to_owned();
        let disk = Disk { image, device, mount: dir.join(format!("disk-{id}")), bytes };
        let mounted = fs::create_dir_all(&disk.mount).map_err(anyhow::Error::from).and_then(|()| disk.mount());
        if let Err(error) = mounted {
            let _ = disk.take_away();
            return Err(error);
        }
        Ok(disk)
    }

    pub fn data(&self) -> PathBuf {
        self.mount.join("data")
    }

    /// The block device's number, `MAJOR:MINOR`.
    pub fn number(&self) -> Result<String> {
        let file = format!("/sys/block/{}/dev", self.name());
        Ok(fs::read_to_string(&file).with_context(|| file)?.trim().to_owned())
    }

    fn name(&self) -> &str {
        self.device.trim_start_matches("/dev/")
    }

    /// The free space in bytes.
    pub fn available(&self) -> Result<u64> {
        let found = rustix::fs::statvfs(&self.mount)?;
        Ok(found.f_bavail * found.f_frsize)
    }

    /// Gives its free blocks back to the machine, where the image's file system can punch holes.
    pub fn trim(&self) -> Result<()> {
        run("fstrim", &["--quiet-unsupported", &text(&self.mount)]).map(drop)
    }

    /// Freezes the file system, so that writes block.
    pub fn freeze(&self) -> Result<()> {
        run("fsfreeze", &["--freeze", &text(&self.mount)]).map(drop)
    }

    /// Unfreezes the file system, so that writes continue.
    pub fn thaw(&self) -> Result<()> {
        run("fsfreeze", &["--unfreeze", &text(&self.mount)]).map(drop)
    }

    /// Reports an error to the file system, which then refuses all writes.
    pub fn fail(&self) -> Result<()> {
        let file = format!("/sys/fs/ext4/{}/trigger_fs_error", self.name());
        fs::write(&file, "a fault test").context(file)
    }

    /// Checks and remounts a failed file system, which must not be in use.
    pub fn repair(&self) -> Result<()> {
        self.unmount()?;
        // A check that corrects something exits with 1.
        let check = || run("e2fsck", &["-f", "-y", &self.device]);
        check().or_else(|_| check())?;
        self.mount()
    }

    /// Mounts the file system, which replays its journal after a power loss.
    pub fn mount(&self) -> Result<()> {
        run("mount", &["-o", "errors=remount-ro", &self.device, &text(&self.mount)]).map(drop)
    }

    /// Unmounts the file system once no process has it open. The kernel drops its state, including
    /// unwritten data.
    pub fn unmount(&self) -> Result<()> {
        let end = Instant::now() + WAIT_TIMEOUT;
        // Processes that were killed a moment ago may not have exited yet.
        while let Err(error) = run("umount", &[&text(&self.mount)]) {
            if Instant::now() > end {
                return Err(error);
            }
            std::thread::sleep(PAUSE);
        }
        // If another mount still held the file system, it would come back unchanged.
        while Path::new("/sys/fs/ext4").join(self.name()).exists() {
            if Instant::now() > end {
                bail!("{} is unmounted, but the kernel keeps its file system", self.mount.display());
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn take_away(&self) -> Result<()> {
        take_away(&self.device)?;
        // It is empty now.
        let _ = fs::remove_dir(&self.mount);
        Ok(())
    }
}

/// Unfreezes, unmounts and detaches a disk, whatever its state.
fn take_away(device: &str) -> Result<()> {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let mounts = mounts_of(device)?;
        for mount in &mounts {
            // It may not be frozen.
            let _ = run("fsfreeze", &["--unfreeze", mount]);
            let _ = run("umount", &[mount]);
        }
        if mounts.is_empty() {
            return run("losetup", &["--detach", device]).map(drop);
        }
        if Instant::now() > end {
            bail!("{device} is still in use at {}", mounts.join(", "));
        }
        std::thread::sleep(PAUSE);
    }
}

fn mounts_of(device: &str) -> Result<Vec<String>> {
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let of = |line: &str| {
        let mut words = line.split(' ');
        let (source, mount) = (words.next()?, words.next()?);
        // The kernel writes a space as an octal number.
        (source == device).then(|| mount.replace("\\040", " "))
    };
    Ok(mounts.lines().filter_map(of).collect())
}

/// Detaches the disks of harness processes that are gone. Their nodes must be killed first.
pub fn sweep() -> Result<()> {
    for entry in fs::read_dir("/sys/block").into_iter().flatten() {
        let entry = entry?;
        let Ok(image) = fs::read_to_string(entry.path().join("loop/backing_file")) else { continue };
        // The kernel appends this suffix to the name of a deleted file.
        let image = image.trim_end().trim_end_matches(" (deleted)");
        let name = image.rsplit('/').next().unwrap_or_default();
        let pid = name.strip_prefix("rkf-").and_then(|rest| rest.split_once('-')).map(|(pid, _)| pid);
        if pid.is_some_and(crate::lab::is_gone) {
            take_away(&format!("/dev/{}", entry.file_name().to_string_lossy()))?;
        }
    }
    Ok(())
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let out = Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
    if !out.status.success() {
        bail!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&out.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}
