//! The memory limit of this process's control group, for cgroup v1 and v2.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const V1_LIMIT: &str = "memory.limit_in_bytes";

static FILES: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    let read =
        |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    limit_files(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo"))
});

/// The lowest memory limit of the process's cgroup and of its ancestors, as it is now.
pub fn memory_limit() -> Option<u64> {
    if_simulated!(None);
    let above = FILES.iter().find(|path| path.ends_with(V1_LIMIT)).and_then(|path| {
        hierarchical_limit(&std::fs::read_to_string(path.with_file_name("memory.stat")).ok()?)
    });
    FILES.iter().filter_map(|path| read_limit(path)).chain(above).min()
}

/// cgroup v1 also tells the lowest limit of the ancestors that a container cannot see.
fn hierarchical_limit(stat: &str) -> Option<u64> {
    parse_limit(stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?)
}

/// The same for `memory.high` of cgroup v2, above which the kernel throttles the process.
pub fn memory_high() -> Option<u64> {
    if_simulated!(None);
    FILES.iter().filter_map(|path| read_limit(&path.with_file_name("memory.high"))).min()
}

fn read_limit(path: &Path) -> Option<u64> {
    parse_limit(&std::fs::read_to_string(path).ok()?)
}

/// v2 says `max` for no limit, and v1 a number near 2^63.
fn parse_limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| (1..1 << 62).contains(bytes))
}

/// The files that may hold a limit, from the texts of `/proc/self/cgroup` and `/proc/self/mountinfo`.
pub fn limit_files(cgroups: &str, mounts: &str) -> Vec<PathBuf> {
    let has_memory = |list: &str| list.split(',').any(|word| word == "memory");
    let group = |is_wanted: &dyn Fn(&str) -> bool| {
        let mut lines = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        lines.find(|(controllers, _)| is_wanted(controllers)).map(|(_, path)| Path::new(path))
    };
    let files_of = |mount: &str| {
        let (place, kind) = mount.split_once(" - ")?;
        let mut place = place.split(' ').skip(3).map(unescape);
        let (root, mount_point) = (place.next()?, PathBuf::from(place.next()?));
        let (group, name) = match kind.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup", _, options] if has_memory(options) => (group(&has_memory)?, V1_LIMIT),
            ["cgroup2", ..] => (group(&str::is_empty)?, "memory.max"),
            _ => return None,
        };
        // A container may have only its own part of the hierarchy mounted.
        let inside = group.strip_prefix(root).ok().filter(|path| !path.starts_with(".."))?;
        Some(inside.ancestors().map(|dir| mount_point.join(dir).join(name)).collect::<Vec<_>>())
    };
    mounts.lines().filter_map(files_of).flatten().collect()
}

/// The kernel writes these characters of a mount's path in octal.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "33 25 0:29 / /sys/fs/cgroup/cpu rw shared:9 - cgroup cgroup rw,cpu\n\
        36 25 0:32 ROOT /sys/fs/cgroup/memory rw,nosuid shared:12 - cgroup cgroup rw,memory\n";
    const V2: &str = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
        29 22 0:26 / /sys/fs/cgroup ro,nosuid - cgroup2 cgroup rw,nsdelegate\n";

    fn files(cgroups: &str, mounts: &str) -> Vec<String> {
        let short = |path: &PathBuf| path.to_string_lossy().replace("/sys/fs/cgroup/", "");
        limit_files(cgroups, mounts).iter().map(short).collect()
    }

    #[test]
    fn version_2_in_a_container_and_under_systemd() {
        assert_eq!(files("0::/\n", V2), ["memory.max"]);
        assert_eq!(
            files("0::/system.slice/a:b.service\n", V2),
            ["system.slice/a:b.service/memory.max", "system.slice/memory.max", "memory.max"]
        );
        assert_eq!(files("0::/../outside\n", V2), [""; 0]);
    }

    #[test]
    fn version_1_in_a_container_and_on_a_host() {
        let cgroups = "5:cpu:/other\n4:memory:/docker/a b\n0::/\n";
        let own = files(cgroups, &V1.replace("ROOT", "/docker/a\\040b"));
        assert_eq!(own, ["memory/memory.limit_in_bytes"]);
        let all = files(cgroups, &V1.replace("ROOT", "/"));
        assert_eq!((all.len(), &*all[0]), (3, "memory/docker/a b/memory.limit_in_bytes"));
        assert_eq!(files(cgroups, &V1.replace("ROOT", "/elsewhere")), [""; 0]);
        assert_eq!(files("", V1), [""; 0]);
    }

    #[test]
    fn version_1_tells_the_limit_of_hidden_ancestors() {
        let stat = "rss 4096\nhierarchical_memory_limit 268435456\nhierarchical_memsw_limit 1\n";
        assert_eq!(hierarchical_limit(stat), Some(256 << 20));
        assert_eq!(hierarchical_limit("hierarchical_memory_limit 9223372036854771712\n"), None);
    }

    #[test]
    fn no_limit_in_either_version() {
        assert_eq!(parse_limit("268435456\n"), Some(256 << 20));
        assert_eq!(["max\n", "9223372036854771712\n", ""].map(parse_limit), [None; 3]);
    }
}
