//! Notices that a run is about to exhaust the memory of this machine or container. The kernel would
//! kill the process, and with it the results of all other runs.

use std::fs::read_to_string;

/// A smaller process is not what makes memory short.
const USED_MIN: u64 = 256 << 20;

/// Says why a run cannot go on, if too little memory is left to check it.
pub fn shortage() -> Option<String> {
    let used = field("/proc/self/status", "RssAnon:").filter(|used| *used >= USED_MIN)?;
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    // A container sees its own group as the root.
    let groups = groups.lines().filter_map(|line| line.rsplit(':').next()).chain([""]);
    let files = groups.flat_map(|it| {
        [
            format!("/sys/fs/cgroup{it}/memory.max"),
            format!("/sys/fs/cgroup/memory{it}/memory.limit_in_bytes"),
        ]
    });
    let limits = files.filter_map(|it| read_to_string(it).ok()?.trim().parse::<u64>().ok());
    let free = limits
        .map(|it| it.saturating_sub(used))
        .chain(field("/proc/meminfo", "MemAvailable:"))
        .min()?;
    // The checkers take up to half as much again as the history.
    (free < used / 2).then(|| format!("detsim uses {} MB of memory, and only {} MB are left: run it for less time, at a lower rate, or with fewer --jobs", used >> 20, free >> 20))
}

/// A size in a file of `/proc`, in bytes.
fn field(file: &str, name: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let kilobytes = text.lines().find_map(|line| line.strip_prefix(name))?.strip_suffix("kB")?;
    Some(kilobytes.trim().parse::<u64>().ok()? << 10)
}
