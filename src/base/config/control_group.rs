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

/// The limit and the unused bytes of each group that limits this process's memory. Inactive page
/// cache counts as unused.
pub fn memory_limits() -> Vec<(u64, u64)> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    memory_limits_in(&groups, |path| fs::read_to_string(path).ok())
}

fn memory_limits_in(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Vec<(u64, u64)> {
    /// Version 1 writes about 2⁶³ for no limit.
    const UNLIMITED: u64 = 1 << 60;
    let versions = [
        ("", "memory.max", "memory.current", "inactive_file "),
        ("memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file "),
    ];
    let mut found = Vec::new();
    for (controller, limit_file, usage_file, inactive_field) in versions {
        for directory in directories(groups, controller) {
            let number = |file: &str| read(&directory.join(file))?.trim().parse::<u64>().ok();
            let Some(limit) = number(limit_file).filter(|limit| *limit < UNLIMITED) else { continue };
            let statistics = read(&directory.join("memory.stat")).unwrap_or_default();
            let inactive = statistics.lines().find_map(|line| line.strip_prefix(inactive_field)?.parse().ok());
            let used = number(usage_file).unwrap_or(limit).saturating_sub(inactive.unwrap_or(0));
            found.push((limit, limit.saturating_sub(used)));
        }
    }
    found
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
    fn a_parents_unused_memory_excludes_what_siblings_use_but_not_inactive_page_cache() {
        let read = |path: &Path| {
            let text = match path.to_str()?.strip_prefix("/sys/fs/cgroup/")? {
                "pod/node/memory.max" => "max\n",
                "pod/node/memory.current" => "100\n",
                "pod/memory.max" => "1000\n",
                "pod/memory.current" => "900\n",
                "pod/memory.stat" => "active_file 70\ninactive_file 50\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        assert_eq!(memory_limits_in("0::/pod/node", read), [(1000, 150)]);
    }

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
