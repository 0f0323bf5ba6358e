//! Small real file systems, for tests of full, failing and slow disks. Mounting them needs root.

use crate::harness::WAIT_TIMEOUT;
use crate::skip::skip;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// A mounted file system, by default ext4. Dropping it unmounts it, so declare it before the
/// cluster that uses it.
pub struct SmallDisk {
    dir: tempfile::TempDir,
}

impl SmallDisk {
    /// Skips the test and returns `None` if this process cannot mount a file system.
    pub fn new(mebibytes: u32) -> Option<SmallDisk> {
        Self::with_sectors(mebibytes, None)
    }

    /// On a device with logical sectors of `sector_bytes`, if the kernel has such devices. Where
    /// its ext4 cannot mount blocks larger than a page, the file system is XFS.
    pub fn with_sectors(mebibytes: u32, sector_bytes: Option<u32>) -> Option<SmallDisk> {
        if !rustix::process::geteuid().is_root() {
            skip("root, to mount a file system");
            return None;
        }
        let disk = SmallDisk { dir: tempfile::tempdir().unwrap() };
        let image = disk.dir.path().join("image");
        std::fs::File::create(&image).unwrap().set_len(u64::from(mebibytes) << 20).unwrap();
        std::fs::create_dir(disk.mount()).unwrap();
        // `-m 0` reserves no blocks for root, because the test runs as root.
        let block = sector_bytes.into_iter().flat_map(|bytes| ["-b".to_owned(), bytes.to_string()]);
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).args(block).arg(&image));
        // A loop device that is detached while mounted is released when it is unmounted.
        let on_sectors = r#"device=$(losetup --find --show --sector-size "$0" "$1") || exit
            mount -o errors=remount-ro "$device" "$2" ||
                { mkfs.xfs -q -f -b size="$0" -s size="$0" "$device" && mount -t xfs "$device" "$2"; }
            status=$?; losetup --detach "$device"; exit $status"#;
        let mut mount = Command::new(if sector_bytes.is_some() { "sh" } else { "mount" });
        match sector_bytes {
            Some(bytes) => mount.args(["-c", on_sectors, &bytes.to_string()]),
            None => mount.args(["-o", "loop,errors=remount-ro"]),
        };
        let mounted = mount.arg(&image).arg(disk.mount()).output().unwrap();
        if !mounted.status.success() {
            skip(&format!("a loop device: {}", String::from_utf8_lossy(&mounted.stderr)));
            return None;
        }
        std::fs::create_dir(disk.data()).unwrap();
        Some(disk)
    }

    /// A btrfs file system with a quota, which fails writes with EDQUOT and which `statvfs` does
    /// not show.
    pub fn with_quota(mebibytes: u32, quota_mebibytes: u32) -> Option<SmallDisk> {
        let disk = SmallDisk { dir: tempfile::tempdir().unwrap() };
        let image = disk.dir.path().join("image");
        std::fs::File::create(&image).unwrap().set_len(u64::from(mebibytes) << 20).unwrap();
        std::fs::create_dir(disk.mount()).unwrap();
        let script = r#"mkfs.btrfs -q "$0" && mount -o loop "$0" "$1" && btrfs quota enable "$1""#;
        if !Command::new("sh").args(["-c", script]).arg(&image).arg(disk.mount()).output().unwrap().status.success() {
            skip("root, loop devices and btrfs-progs");
            return None;
        }
        run(Command::new("btrfs").args(["subvolume", "create"]).arg(disk.data()));
        disk.set_quota(quota_mebibytes);
        Some(disk)
    }

    /// A tmpfs, which can [grow](Self::grow) while it is mounted.
    pub fn growable(mebibytes: u32) -> Option<SmallDisk> {
        let disk = SmallDisk { dir: tempfile::tempdir().unwrap() };
        std::fs::create_dir(disk.mount()).unwrap();
        let options = ["-t", "tmpfs", "-o", &format!("size={mebibytes}M"), "tmpfs"];
        if !Command::new("mount").args(options).arg(disk.mount()).output().unwrap().status.success() {
            skip("root, to mount a file system");
            return None;
        }
        std::fs::create_dir(disk.data()).unwrap();
        Some(disk)
    }

    pub fn grow(&self, mebibytes: u32) {
        run(Command::new("mount").args(["-o", &format!("remount,size={mebibytes}M")]).arg(self.mount()));
    }

    pub fn set_quota(&self, mebibytes: u32) {
        run(Command::new("btrfs").args(["qgroup", "limit", &format!("{mebibytes}M")]).arg(self.data()));
    }

    fn mount(&self) -> PathBuf {
        self.dir.path().join("mount")
    }

    /// The directory on this disk for a node's data.
    pub fn data(&self) -> PathBuf {
        self.mount().join("data")
    }

    /// Makes `path` a symbolic link to [`Self::data`], so that a node with that data directory uses
    /// this disk.
    pub fn place(&self, path: &Path) {
        std::os::unix::fs::symlink(self.data(), path).unwrap();
    }

    /// Takes up space with a file that does not belong to the node.
    pub fn ballast(&self, mebibytes: u32) {
        let length = format!("{mebibytes}MiB");
        run(Command::new("fallocate").args(["-l", &length]).arg(self.mount().join("ballast")));
    }

    /// Takes up all remaining space, to the last byte, with a file that does not belong to the
    /// node.
    pub fn fill(&self) {
        use std::io::Write as _;
        let mut file = std::fs::File::create(self.filling()).unwrap();
        // ext4 releases some blocks only at writeback or at its next commit, so one round is not
        // enough.
        let mut length = None;
        while length.replace(file.metadata().unwrap().len()) != length {
            for piece in [1 << 20, 4096, 1024] {
                let bytes = vec![7; piece];
                // Writes until the disk is full.
                while file.write_all(&bytes).and_then(|()| file.sync_data()).is_ok() {}
            }
            run(Command::new("sync").arg("--file-system").arg(self.mount()));
        }
    }

    /// Deletes the file that [`Self::fill`] wrote.
    pub fn drop_filling(&self) {
        std::fs::remove_file(self.filling()).unwrap();
    }

    fn filling(&self) -> PathBuf {
        self.mount().join("filling")
    }

    /// Deletes the file that [`Self::ballast`] wrote.
    pub fn drop_ballast(&self) {
        std::fs::remove_file(self.mount().join("ballast")).unwrap();
    }

    /// Triggers an ext4 error, after which every write and every sync fails.
    pub fn break_down(&self) {
        let found = Command::new("findmnt").args(["-n", "-o", "SOURCE"]).arg(self.mount()).output().unwrap();
        let device = String::from_utf8(found.stdout).unwrap();
        let name = device.trim().rsplit('/').next().unwrap();
        std::fs::write(format!("/sys/fs/ext4/{name}/trigger_fs_error"), "the test breaks it").unwrap();
    }

    /// Undoes [`Self::break_down`]: unmounts the file system, checks it and mounts it again.
    pub fn repair(&self) {
        run(Command::new("umount").arg(self.mount()));
        // Only this also unmounts it in the mount namespaces that other tests have made meanwhile.
        std::fs::remove_dir(self.mount()).and_then(|()| std::fs::create_dir(self.mount())).unwrap();
        let image = self.dir.path().join("image");
        // The kernel releases the loop device a little later.
        let is_attached = || !Command::new("losetup").arg("-j").arg(&image).output().unwrap().stdout.is_empty();
        let began = Instant::now();
        while is_attached() {
            assert!(began.elapsed() < WAIT_TIMEOUT, "{} is still attached", image.display());
            std::thread::sleep(Duration::from_millis(20));
        }
        // The first run may exit with an error because it repairs something. The second must
        // succeed.
        let _ = Command::new("e2fsck").args(["-f", "-y"]).arg(&image).output().unwrap();
        run(Command::new("e2fsck").args(["-f", "-y"]).arg(&image));
        run(Command::new("mount").args(["-o", "loop,errors=remount-ro"]).arg(&image).arg(self.mount()));
    }

    /// Blocks writes to the disk until the guard is dropped. Declare the guard after the cluster.
    pub fn freeze(&self) -> Frozen {
        run(Command::new("fsfreeze").arg("-f").arg(self.mount()));
        Frozen { mount: self.mount() }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-l"]).arg(self.mount()).output();
    }
}

/// Keeps a disk frozen until it is dropped.
pub struct Frozen {
    mount: PathBuf,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.mount).output();
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A control group that limits its processes' writes to one disk.
pub struct Throttle {
    group: PathBuf,
    is_version_2: bool,
    device: String,
}

impl Throttle {
    pub fn new(disk: &SmallDisk) -> Option<Throttle> {
        let device = Command::new("mountpoint").arg("-d").arg(disk.mount()).output().unwrap().stdout;
        let root = Path::new("/sys/fs/cgroup");
        let controllers = std::fs::read_to_string(root.join("cgroup.subtree_control")).unwrap_or_default();
        let is_version_2 = controllers.split_whitespace().any(|controller| controller == "io");
        let parent = if is_version_2 { root.to_owned() } else { root.join("blkio") };
        let group = parent.join(disk.dir.path().file_name().unwrap());
        if std::fs::create_dir(&group).is_err() {
            skip("root, and control groups with blkio (version 1) or io (version 2)");
            return None;
        }
        Some(Throttle { group, is_version_2, device: String::from_utf8(device).unwrap().trim().to_owned() })
    }

    /// A command that runs `program` in the group.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#]).arg(&self.group).arg(program);
        command
    }

    /// 0 lifts the limit.
    pub fn limit(&self, writes_per_second: u32) {
        let (file, limit) = match (self.is_version_2, writes_per_second) {
            (true, 0) => ("io.max", "wiops=max".to_owned()),
            (true, writes) => ("io.max", format!("wiops={writes}")),
            (false, writes) => ("blkio.throttle.write_iops_device", writes.to_string()),
        };
        std::fs::write(self.group.join(file), format!("{} {limit}", self.device)).unwrap();
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.group);
    }
}
