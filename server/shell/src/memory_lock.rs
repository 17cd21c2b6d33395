//! `--memory-mlock`: keeps the process's memory from being swapped out.

use std::io;

use detcd::config::Config;
use detcd::report::LogLine;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Locks all present and future memory of the process, if the configuration asks for that.
///
/// # Errors
///
/// The fatal log line, unless the process may lock any amount of memory.
pub fn lock_if_asked(config: &Config) -> Result<(), LogLine> {
    let flag = config.flags.effective_flag("memory-mlock");
    if !config.flags.is_on(flag) {
        return Ok(());
    }
    lock_all().map_err(|error| {
        let remedy = format!(
            "remove the limit on locked memory (systemd: LimitMEMLOCK=infinity; a shell: ulimit -l \
             unlimited), grant the capability CAP_IPC_LOCK, or omit --{flag}"
        );
        LogLine::fatal("cannot lock memory").with("error", error).with("remedy", remedy)
    })
}

fn lock_all() -> io::Result<()> {
    // Under a finite limit, the allocation that exceeds it would abort the member at some later
    // time. Such a limit is therefore lowered to 0, at which locking succeeds only for a process
    // that is exempt from the limit.
    let maximum = getrlimit(Resource::Memlock).maximum;
    setrlimit(Resource::Memlock, Rlimit { current: maximum.map(|_| 0), maximum })?;
    // Without `ONFAULT`, the address space that stacks and the allocator reserve would be filled.
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)?)
}
