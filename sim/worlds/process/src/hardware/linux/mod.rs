//! One host's disk and cores, on Linux.

mod cores;
mod syncs;
mod throttle;

use std::io;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::{DiskFault, DiskModel, SyncTime};

use self::cores::Cores;
use self::syncs::{Delay, SlowSyncs, measure_sync_time};
use self::throttle::Throttle;

/// Why this machine lacks a capability for members whose files are in this directory, if it does.
pub fn lacks(capability: Capability, directory: &Path) -> Option<String> {
    let (needs, error) = match capability {
        Capability::SlowDisks => ("seccomp's notifications", SlowSyncs::probe().err()?),
        Capability::ThrottledDisks => {
            ("root, and a cgroup for a block device", Throttle::new(directory).err()?)
        }
        _ => return None,
    };
    Some(format!("that needs {needs} ({error})"))
}

/// The limits on the disk and cores of a host's processes. The default sets none.
#[derive(Debug, Default)]
pub struct Hardware {
    syncs: Option<SlowSyncs>,
    throttle: Option<Throttle>,
    /// The duration of a sync on the real disk. It is measured only if disks can be throttled.
    real_sync_time: Duration,
    cores: Option<Cores>,
    /// The disk's speed without faults.
    usual: DiskModel,
    /// The parts of the disk model that faults currently override.
    faults: DiskModel,
}

impl Hardware {
    /// For a world with these capabilities, and a host whose files are in this directory.
    pub fn new(capabilities: &Capabilities, directory: &Path) -> io::Result<Hardware> {
        let syncs = capabilities.has(Capability::SlowDisks).then(SlowSyncs::default);
        let mut hardware = Hardware { syncs, ..Hardware::default() };
        if capabilities.has(Capability::ThrottledDisks) {
            hardware.throttle = Some(Throttle::new(directory)?);
            hardware.real_sync_time = measure_sync_time(directory)?;
        }
        Ok(hardware)
    }

    /// Merges `model` over the disk's speed without faults. What `model` leaves out stays as it is.
    pub fn amend_usual_disk(&mut self, model: &DiskModel) -> io::Result<()> {
        self.usual = model.over(&self.usual);
        self.apply()
    }

    /// Injects a fault that slows the disk down, or ends all slowdowns on `Recover`.
    ///
    /// # Errors
    ///
    /// If the fault is of any other kind, or the cgroup's limits cannot be set.
    pub fn disk_fault(&mut self, fault: &DiskFault) -> io::Result<()> {
        match *fault {
            DiskFault::SyncLatency(time) => self.faults.sync = Some(SyncTime::Between(time)),
            DiskFault::Bandwidth(bytes) => self.faults.bandwidth = Some(bytes),
            DiskFault::Iops(requests) => self.faults.iops = Some(requests),
            DiskFault::Recover => self.faults = DiskModel::default(),
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }
        self.apply()
    }

    /// Imposes the usual speed, as far as no fault overrides it.
    fn apply(&mut self) -> io::Result<()> {
        let DiskModel { sync, bandwidth, iops, .. } = self.faults.over(&self.usual);
        // As on the simulated disk, a fault slows the whole device down, so syncs wait for each
        // other. The usual latencies of different files overlap.
        let is_serial = self.faults.sync.is_some();
        // Limits apply only to writes that reach the disk, so they need the real sync. Without
        // limits it is skipped, and this machine's disk adds nothing to the delay.
        let is_limited = bandwidth.or(iops).is_some();
        if let Some(syncs) = &self.syncs {
            syncs.set(sync.map(|time| Delay {
                time,
                is_serial,
                real_sync_time: is_limited.then_some(self.real_sync_time),
            }));
        }
        if let Some(throttle) = &self.throttle {
            throttle.limit(bandwidth, iops)?;
        }
        Ok(())
    }

    /// The number of delayed syncs, plus the number of write requests in the host's cgroup. All
    /// those requests count, whether or not a limit has held them up.
    pub fn slowed(&self) -> u64 {
        self.syncs.as_ref().map_or(0, SlowSyncs::delayed)
            + self.throttle.as_ref().map_or(0, Throttle::requests)
    }

    /// Confines the host's future processes to `count` cores of their own. `taken` is the number of
    /// cores that other hosts have reserved, which only an error message needs.
    pub fn take_cores(&mut self, count: usize, taken: usize) -> io::Result<()> {
        // Give the old cores back first, so that they can be reserved again.
        self.cores = None;
        self.cores = Some(Cores::take(count, taken)?);
        Ok(())
    }

    /// Starts a process under this host's limits.
    pub fn spawn(&mut self, mut command: Command) -> io::Result<Child> {
        let cores = self.cores.as_ref().map(Cores::mask);
        let mut spawn = move || cores::spawn_on(cores, &mut command);
        let mut child = match &mut self.syncs {
            Some(syncs) => syncs.supervise(spawn)?,
            None => spawn()?,
        };
        if let Some(throttle) = &self.throttle
            && let Err(error) = throttle.admit(child.id())
        {
            // The process must not run without its limits. Ending it fails only if it has ended.
            let _ = (child.kill(), child.wait());
            return Err(error);
        }
        Ok(child)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recovery_ends_a_slowdown() {
        let mut hardware = Hardware::default();
        hardware.disk_fault(&DiskFault::Iops(10)).unwrap();
        assert!(hardware.disk_fault(&DiskFault::Full).is_err());
        assert_eq!(hardware.faults.iops, Some(10));
        hardware.disk_fault(&DiskFault::Recover).unwrap();
        assert_eq!(hardware.faults.iops, None);
    }
}
