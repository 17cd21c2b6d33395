//! Finds how much memory a restore drill may use: the memory that Linux has available, capped by
//! the limits of the process's cgroup and its ancestors.

use std::path::Path;

/// The files of a cgroup version: where its hierarchy is mounted, the limit, the usage, and the
/// field of `memory.stat` for page cache that the kernel reclaims first.
const V2: [&str; 4] = ["sys/fs/cgroup", "memory.max", "memory.current", "inactive_file "];
const V1: [&str; 4] = [
    "sys/fs/cgroup/memory",
    "memory.limit_in_bytes",
    "memory.usage_in_bytes",
    "total_inactive_file ",
];

/// The bytes that can still be allocated, by the files below `root`; `None` on other systems.
pub fn available(root: &Path) -> Option<u64> {
    let machine = number(&root.join("proc/meminfo"), "MemAvailable:").map(|kib| kib << 10);
    let groups = std::fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let of_groups = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let is_v1 = controllers.split(',').any(|it| it == "memory");
        let files = if controllers.is_empty() { V2 } else { is_v1.then_some(V1)? };
        // A container may see its own group as the hierarchy's root, which is the last ancestor.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        groups.filter_map(|group| capacity(&root.join(files[0]).join(group), files)).min()
    });
    of_groups.chain(machine).min()
}

/// What is left of one group's limit, if it has one.
fn capacity(group: &Path, [_, limit, usage, cache]: [&str; 4]) -> Option<u64> {
    let usage = number(&group.join(usage), "").unwrap_or(0);
    let cache = number(&group.join("memory.stat"), cache).unwrap_or(0);
    Some(number(&group.join(limit), "")?.saturating_sub(usage.saturating_sub(cache)))
}

/// The number after `label` in the first line that begins with it.
fn number(file: &Path, label: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::folder::write;

    #[test]
    fn the_tightest_limit_decides() {
        let root = std::env::temp_dir().join(format!("detsim-memory-{}", std::process::id()));
        let put = |file: &str, text: &str| write(&root.join(file), text).unwrap();
        assert_eq!(available(&root), None);
        put("proc/meminfo", "MemTotal:  9 kB\nMemAvailable:   8 kB\n");
        put("proc/self/cgroup", "4:memory:/docker/1\n0::/pods/one\n");
        put("sys/fs/cgroup/pods/one/memory.max", "max\n");
        assert_eq!(available(&root), Some(8_192));
        put("sys/fs/cgroup/pods/memory.max", "5000\n");
        put("sys/fs/cgroup/pods/memory.current", "3000\n");
        put("sys/fs/cgroup/pods/memory.stat", "anon 2000\ninactive_file 1000\n");
        assert_eq!(available(&root), Some(3_000));
        put("sys/fs/cgroup/memory/memory.limit_in_bytes", "2500\n");
        assert_eq!(available(&root), Some(2_500));
        std::fs::remove_dir_all(root).unwrap();
    }
}
