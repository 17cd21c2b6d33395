//! Notices that a run is about to exhaust the memory of this machine or container. The kernel would
//! kill the process, and with it the results of all other runs.

/// A process that uses fewer bytes is not the cause of a memory shortage, and is never stopped.
const USED_MIN: u64 = 256 << 20;

/// Returns a message for the user if too little memory is left to check the current run.
///
/// Only this process's own memory is counted against a cgroup's limit, so a shortage that other
/// processes of the cgroup cause goes unnoticed. Without Linux's `/proc`, the result is `None`.
pub fn shortage() -> Option<String> {
    shortage_by(|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// `read` returns the text of a file, which is empty if the file does not exist.
fn shortage_by(read: impl Fn(&str) -> String) -> Option<String> {
    let used = field(&read("/proc/self/status"), "RssAnon:")?;
    if used < USED_MIN {
        return None;
    }
    let available = field(&read("/proc/meminfo"), "MemAvailable:");
    let below_limit = cgroup_limit(read).map(|limit| limit.saturating_sub(used));
    let free = below_limit.into_iter().chain(available).min()?;
    // The checkers need up to half of the history's size in addition. The process's memory stands
    // in for that size.
    (free < used / 2).then(|| {
        format!(
            "detsim uses {} MB of memory, and only {} MB are left: shorten the \
             scenario, lower its request rate, or use fewer --jobs",
            used >> 20,
            free >> 20
        )
    })
}

/// The lowest memory limit, in bytes, of this process's cgroups and their ancestors.
fn cgroup_limit(read: impl Fn(&str) -> String) -> Option<u64> {
    let mut limits = Vec::new();
    // A line is `ID:CONTROLLERS:PATH`, and the path may contain colons too.
    for path in read("/proc/self/cgroup").lines().filter_map(|line| line.splitn(3, ':').nth(2)) {
        // A container sees its own group as the root, which is the first of these ancestors.
        let ancestors = path.match_indices('/').map(|(at, _)| &path[..at]);
        for cgroup in ancestors.chain([path]) {
            // The first file belongs to version 2 of cgroups, and the second to version 1.
            limits.push(read(&format!("/sys/fs/cgroup{cgroup}/memory.max")));
            limits.push(read(&format!("/sys/fs/cgroup/memory{cgroup}/memory.limit_in_bytes")));
        }
    }
    // A group without a limit has no such file, or has the word `max` in it.
    limits.iter().filter_map(|text| text.trim().parse().ok()).min()
}

/// Reads a field in kB from the text of a file in `/proc`, and returns it in bytes.
fn field(text: &str, name: &str) -> Option<u64> {
    let kilobytes = text.lines().find_map(|line| line.strip_prefix(name))?.strip_suffix("kB")?;
    Some(kilobytes.trim().parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_machine_and_every_enclosing_cgroup_limit_memory() {
        let is_short = |file: &str, text: &str| {
            let read = |path: &str| match path {
                _ if path == file => text,
                "/proc/self/status" => "RssAnon:\t 1000000 kB\n",
                "/proc/self/cgroup" => "0::/job/step\n",
                _ => "",
            };
            super::shortage_by(|path| read(path).to_owned()).is_some()
        };
        assert!(is_short("/proc/meminfo", "MemAvailable:  400000 kB\n"));
        assert!(!is_short("/proc/meminfo", "MemAvailable:  600000 kB\n"));
        for file in ["memory.max", "job/step/memory.max", "memory/job/memory.limit_in_bytes"] {
            let file = format!("/sys/fs/cgroup/{file}");
            assert!(is_short(&file, "1200000000\n") && !is_short(&file, "max\n"), "{file}");
        }
    }

    #[test]
    fn the_path_of_a_cgroup_may_contain_colons() {
        let read = |path: &str| match path {
            "/proc/self/cgroup" => "0::/pod.slice:cri-containerd:1\n".to_owned(),
            "/sys/fs/cgroup/pod.slice:cri-containerd:1/memory.max" => "1000\n".to_owned(),
            _ => String::new(),
        };
        assert_eq!(super::cgroup_limit(read), Some(1_000));
    }
}
