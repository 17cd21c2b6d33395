//! The settings of a process, and the system calls that read or change them.

use alloc::collections::BTreeMap;
use alloc::format;

use super::{Process, Processes};
use crate::abi::*;
use crate::machine::user;
use crate::names::prctl::*;
use crate::outcome::{Outcome, done, privileged, refuse, unsupported};
use crate::parts::memory::STACK_BYTES;
use crate::parts::scheduler::Thread;

const RLIMIT_FSIZE: usize = 1;
pub const RLIMIT_STACK: usize = 3;
pub const RLIMIT_NOFILE: usize = 7;

/// The settings of `prctl` that are stored but have no effect. Each row has the operation that sets
/// one, the operation that gets it, and Linux's default.
const REMEMBERED: [(u32, u32, u64); 5] = [
    (PR_SET_DUMPABLE, PR_GET_DUMPABLE, 1),
    (PR_SET_KEEPCAPS, PR_GET_KEEPCAPS, 0),
    (PR_SET_TIMERSLACK, PR_GET_TIMERSLACK, 50_000),
    (PR_SET_NO_NEW_PRIVS, PR_GET_NO_NEW_PRIVS, 0),
    (PR_SET_THP_DISABLE, PR_GET_THP_DISABLE, 0),
];

#[derive(Clone)]
pub struct Settings {
    pub umask: u64,
    /// The soft and the hard limit of each resource. Only RLIMIT_NOFILE is enforced.
    limits: [[u64; 2]; 16],
    pub(super) parent_death_signal: u64,
    pub nice: i32,
    /// The values of the `REMEMBERED` settings, by the operation that sets each.
    remembered: BTreeMap<u32, u64>,
}

impl Default for Settings {
    fn default() -> Settings {
        let mut limits = [[u64::MAX; 2]; 16];
        limits[RLIMIT_STACK] = [STACK_BYTES; 2];
        limits[RLIMIT_NOFILE] = [1 << 16; 2];
        Settings {
            umask: 0o22,
            limits,
            parent_death_signal: 0,
            nice: 0,
            remembered: BTreeMap::new(),
        }
    }
}

impl Settings {
    /// The soft and the hard limit of a resource.
    pub fn limits(&self, resource: usize) -> [u64; 2] {
        self.limits[resource]
    }
}

/// The name of a thread: at most 15 bytes, padded with zeros.
fn padded(name: &[u8]) -> [u8; 16] {
    let mut padded = [0; 16];
    let length = name.len().min(15);
    padded[..length].copy_from_slice(&name[..length]);
    padded
}

impl Process {
    /// Serves `prctl` for one of the process's threads. `value` is a number or an address,
    /// depending on the operation. Only PR_GET_AUXV needs the `auxiliary` vector, and `room`, which
    /// is the size in bytes of the buffer at `value`.
    pub fn prctl(
        &mut self,
        thread: &mut Thread,
        auxiliary: &[u64],
        operation: u32,
        value: u64,
        room: u64,
    ) -> Outcome {
        let own_name = padded(self.name.as_bytes());
        let settings = &mut self.settings;
        match operation {
            PR_SET_PDEATHSIG if value > SIGRTMAX => Err(EINVAL.into()),
            PR_SET_PDEATHSIG => done(settings.parent_death_signal = value),
            PR_GET_PDEATHSIG => done(user::write(value, settings.parent_death_signal as u32)),
            PR_SET_NAME => done(thread.name = Some(padded(user::string(value)))),
            PR_GET_NAME => done(user::write(value, thread.name.unwrap_or(own_name))),
            PR_GET_SECCOMP | PR_GET_SECUREBITS => Ok(0),
            // Linux has 41 capabilities.
            PR_CAPBSET_READ if value <= 40 => Ok(1),
            PR_GET_AUXV => {
                user::write_array(value, &auxiliary[..auxiliary.len().min(room as usize / 8)]);
                Ok(8 * auxiliary.len() as u64)
            }
            // Many real kernels are built without PR_SET_VMA and PR_SET_PTRACER.
            PR_CAPBSET_READ | PR_SET_VMA | PR_SET_PTRACER => Err(EINVAL.into()),
            _ => match REMEMBERED.iter().find(|(set, get, _)| [*set, *get].contains(&operation)) {
                Some((set, ..)) if *set == operation => {
                    settings.remembered.insert(*set, value);
                    Ok(0)
                }
                Some((set, _, default)) => Ok(*settings.remembered.get(set).unwrap_or(default)),
                None => refuse(format!("serve `prctl` with {}", name(operation)), EINVAL),
            },
        }
    }

    /// Serves `setuid`, `setgid` and their variants. They succeed only if no ID changes, and -1
    /// leaves an ID as it is.
    pub fn set_credentials(&self, ids: &[u64]) -> Outcome {
        let changes_nothing = ids.iter().all(|id| [self.user, u32::MAX].contains(&(*id as u32)));
        if changes_nothing { Ok(0) } else { privileged() }
    }
}

impl Processes {
    /// Serves `prlimit64`. Only root may raise a hard limit. A limit on the size of files ends the
    /// guest, because it would not be enforced.
    pub fn prlimit(&mut self, id: u64, resource: u64, new: u64, old: u64) -> Outcome {
        let process = self.find(id)?;
        let resource = resource as u32 as usize;
        let before @ [_, old_hard] =
            *self.all[process].settings.limits.get(resource).ok_or(EINVAL)?;
        if let Some([soft, hard]) = user::read_optional::<[u64; 2]>(new) {
            if soft > hard {
                return Err(EINVAL.into());
            }
            if hard > old_hard && self.current().user != 0 {
                return Err(EPERM.into());
            }
            if resource == RLIMIT_FSIZE && soft != u64::MAX {
                return unsupported("limit the size of files with RLIMIT_FSIZE");
            }
            self.all[process].settings.limits[resource] = [soft, hard];
        }
        done(user::write_optional(old, before))
    }
}
