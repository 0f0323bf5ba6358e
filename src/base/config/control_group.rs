//! The limits that Linux control groups put on this process.
//!
//! A container sees its own group as the root. A systemd service is in a group below the root, and
//! the limits of all groups above it apply too.

use std::fs;
use std::path::{Path, PathBuf};

/// The lowest limit of a controller, given its file's name in versions 2 and 1 of control groups.
pub fn limit(controller: &str, v2_file: &str, v1_file: &str) -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let read = |path: &Path| fs::read_to_string(path).ok();
    lowest(&groups, "", v2_file, read).into_iter().chain(lowest(&groups, controller, v1_file, read)).min()
}

fn lowest(groups: &str, controller: &str, file: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    directories(groups, controller).filter_map(|directory| read(&directory.join(file))?.trim().parse().ok()).min()
}

/// The directories of this process's group and its ancestors. Each line of `groups` is
/// `ID:CONTROLLERS:PATH`. That of version 2 names no controller.
fn directories(groups: &str, controller: &str) -> impl Iterator<Item = PathBuf> {
    let own = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
    });
    let root = Path::new("/sys/fs/cgroup").join(controller);
    Path::new(own.unwrap_or("")).ancestors().map(move |group| root.join(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_own_group_and_its_ancestors_applies() {
        let read = |path: &Path| match path.to_str()?.strip_prefix("/sys/fs/cgroup/")? {
            "slice/small/limit" | "memory/small/limit" => Some("1\n".to_owned()),
            "slice/unlimited/limit" => Some("max\n".to_owned()),
            "slice/limit" => Some("2\n".to_owned()),
            "limit" => Some("3\n".to_owned()),
            _ => None,
        };
        let groups = ["0::/slice/small", "0::/slice/unlimited", "0::/", "0::/not/mounted", ""];
        assert_eq!(groups.map(|groups| lowest(groups, "", "limit", read)), [1, 2, 3, 3, 3].map(Some));
        assert_eq!(lowest("5:pids:/\n4:cpu,memory:/small\n0::/", "memory", "limit", read), Some(1));
    }
}
