//! A process's resource usage, as the kernel reports it. A process is given as a PID or `self`.

use std::fmt::Display;
use std::fs;
use std::time::Duration;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::time::{ClockId, clock_gettime};

/// User plus system CPU time.
pub fn cpu_time(process: impl Display) -> Option<Duration> {
    let [user, system, ..] = ticks(process)?;
    Some(duration_of(user + system))
}

/// The CPU time of this process, and of the children that it has waited for. It is zero on a system
/// without `/proc`.
pub fn family_cpu_time() -> Duration {
    duration_of(ticks("self").iter().flatten().sum())
}

/// The user and the system time of a process, and then those of its children.
fn ticks(process: impl Display) -> Option<[u64; 4]> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name may have spaces; the times begin at the 12th field after it.
    let mut fields = stat.rsplit(") ").next()?.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some([ticks()?, ticks()?, ticks()?, ticks()?])
}

/// Converts clock ticks. Multiplying by 10^9 in a `u64` would overflow after six years.
fn duration_of(ticks: u64) -> Duration {
    Duration::from_secs(ticks) / clock_ticks_per_second() as u32
}

/// CPU time of the calling thread.
pub fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The size of the address space in use.
pub fn virtual_bytes(process: impl Display) -> Option<u64> {
    memory(process).map(|[all, ..]| all)
}

/// The resident set size.
pub fn resident_bytes(process: impl Display) -> Option<u64> {
    memory(process).map(|[_, resident, _]| resident)
}

/// The resident memory that no file backs, and that the kernel cannot reclaim without swap.
pub fn anonymous_bytes(process: impl Display) -> Option<u64> {
    memory(process).map(|[_, resident, shared]| resident.saturating_sub(shared))
}

/// The first three fields of `statm`, in bytes: virtual, resident, and resident but file-backed.
fn memory(process: impl Display) -> Option<[u64; 3]> {
    let statm = fs::read_to_string(format!("/proc/{process}/statm")).ok()?;
    let mut fields = statm.split(' ');
    let mut bytes = || Some(fields.next()?.parse::<u64>().ok()? * page_size() as u64);
    Some([bytes()?, bytes()?, bytes()?])
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_century_of_cpu_time_does_not_overflow() {
        let seconds = 100 * 365 * 86_400;
        assert_eq!(duration_of(seconds * clock_ticks_per_second()), Duration::from_secs(seconds));
    }

    #[test]
    fn usage_is_reported_only_for_existing_processes() {
        assert!(cpu_time("self").is_some() && resident_bytes("self") > Some(100_000));
        assert_eq!((cpu_time("none"), resident_bytes("none")), (None, None));
    }
}
