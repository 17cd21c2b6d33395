//! Reserves cores for a member, and keeps detsim's own thread off them.

use std::io;
use std::process::{Child, Command};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Cores that are reserved for one member. They are removed from the affinity of the reserving
/// thread, so the same thread must drop them.
#[derive(Debug)]
pub struct Cores(Vec<usize>);

/// Applies `CpuSet::set` or `CpuSet::unset` to these cores in the current thread's affinity.
fn change_affinity(cores: &[usize], change: fn(&mut CpuSet, usize)) -> io::Result<()> {
    let mut own = sched_getaffinity(None)?;
    for &core in cores {
        change(&mut own, core);
    }
    Ok(sched_setaffinity(None, &own)?)
}

impl Cores {
    /// Reserves the last `count` cores that are still free. One must be left for the clients.
    /// `taken` is the number already reserved, which only the error message needs.
    pub fn take(count: usize, taken: usize) -> io::Result<Cores> {
        let own = sched_getaffinity(None)?;
        let free = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| own.is_set(*core)));
        if count >= free.len() {
            let wanted = count + taken;
            let all = free.len() + taken;
            let what = format!(
                "members ask for {wanted} cores and clients need one, but there are {all}: give \
                 the members fewer"
            );
            return Err(io::Error::other(what));
        }
        let cores = free[free.len() - count..].to_vec();
        change_affinity(&cores, CpuSet::unset)?;
        Ok(Cores(cores))
    }

    /// The reserved cores as an affinity mask.
    pub fn mask(&self) -> CpuSet {
        let mut set = CpuSet::new();
        for core in &self.0 {
            set.set(*core);
        }
        set
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        // If this fails, the thread only keeps fewer cores than it could use.
        let _ = change_affinity(&self.0, CpuSet::set);
    }
}

/// Starts a process on these cores, which it inherits from the current thread.
pub fn spawn_on(cores: Option<CpuSet>, command: &mut Command) -> io::Result<Child> {
    let Some(cores) = cores else { return command.spawn() };
    let own = sched_getaffinity(None)?;
    sched_setaffinity(None, &cores)?;
    let child = command.spawn();
    sched_setaffinity(None, &own).expect("the thread had these cores a moment ago");
    child
}
