//! A process's resource usage, as the kernel reports it. A process is given as a PID or `self`.

use std::fmt::Display;
use std::fs;
use std::time::Duration;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::time::{ClockId, clock_gettime};

/// User plus system CPU time.
pub fn cpu_time(process: impl Display) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name may have spaces; user and system time are the 12th and 13th fields after it.
    let mut fields = stat.rsplit(") ").next()?.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    let ticks = ticks()? + ticks()?;
    Some(Duration::from_nanos(ticks * 1_000_000_000 / clock_ticks_per_second()))
}

/// CPU time of the calling thread.
pub fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The resident set size.
pub fn resident_bytes(process: impl Display) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{process}/statm")).ok()?;
    Some(statm.split(' ').nth(1)?.parse::<u64>().ok()? * page_size() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_reported_only_for_existing_processes() {
        assert!(cpu_time("self").is_some() && resident_bytes("self") > Some(100_000));
        assert_eq!((cpu_time("none"), resident_bytes("none")), (None, None));
    }
}
