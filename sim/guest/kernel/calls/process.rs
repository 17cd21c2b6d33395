//! System calls that read or change the settings of a process, or tell facts about its machine.

use alloc::collections::BTreeMap;
use alloc::format;

use super::time::{CLOCK_MONOTONIC, SECOND};
use super::{STACK_BYTES, done, names};
use crate::abi::*;
use crate::machine::cpu::ARCH_SET_FS;
use crate::machine::user;
use crate::{Kernel, Outcome};

pub const MEMORY_BYTES: u64 = 8 << 30;
pub const RELEASE: &str = "6.1.0";

const RLIMIT_FSIZE: usize = 1;
pub const RLIMIT_STACK: usize = 3;
pub const RLIMIT_NOFILE: usize = 7;

/// Settings of `prctl` that nothing here depends on: the operations that set and get each, and its
/// default. They are DUMPABLE, KEEPCAPS, TIMERSLACK, NO_NEW_PRIVS and THP_DISABLE.
const REMEMBERED: [(u32, u32, u64); 5] =
    [(4, 3, 1), (8, 7, 0), (29, 30, 50_000), (38, 39, 0), (41, 42, 0)];

#[derive(Clone)]
pub struct Settings {
    pub umask: u64,
    /// The soft and the hard limit of each resource. Only that of descriptors is enforced.
    pub limits: [[u64; 2]; 16],
    pub parent_death_signal: u64,
    pub nice: i32,
    /// By the operation that sets each.
    remembered: BTreeMap<u32, u64>,
}

impl Default for Settings {
    fn default() -> Settings {
        let mut limits = [[u64::MAX; 2]; 16];
        (limits[RLIMIT_STACK], limits[RLIMIT_NOFILE]) = ([STACK_BYTES; 2], [1 << 16; 2]);
        let (parent_death_signal, nice, remembered) = Default::default();
        Settings { umask: 0o22, limits, parent_death_signal, nice, remembered }
    }
}

impl Kernel {
    pub fn set_tid_address(&mut self, futex: u64) -> Outcome {
        let thread = self.threads.current();
        thread.exit_futex = futex;
        Ok(thread.id.into())
    }

    pub fn arch_prctl(&mut self, operation: u64, address: u64) -> Outcome {
        match operation {
            ARCH_SET_FS => done(self.threads.current().thread_pointer = address),
            // ARCH_GET_FS
            0x1003 => done(user::write(address, self.threads.current().thread_pointer)),
            0x1001 | 0x1004 => self.refuse("use the register `gs`", EINVAL),
            // The others are for features that the processor lacks.
            _ => Err(EINVAL.into()),
        }
    }

    pub fn prctl(&mut self, operation: u32, value: u64, room: u64) -> Outcome {
        use names::prctl::*;
        let padded = |name: &[u8]| -> [u8; 16] {
            core::array::from_fn(|at| name.get(at).copied().filter(|_| at < 15).unwrap_or(0))
        };
        let (own_name, settings) =
            (padded(self.process.name.as_bytes()), &mut self.process.settings);
        match operation {
            PR_SET_PDEATHSIG if value > 64 => Err(EINVAL.into()),
            PR_SET_PDEATHSIG => done(settings.parent_death_signal = value),
            PR_GET_PDEATHSIG => done(user::write(value, settings.parent_death_signal as u32)),
            PR_SET_NAME => done(self.threads.current().name = Some(padded(user::string(value)))),
            PR_GET_NAME => {
                done(user::write(value, self.threads.current().name.unwrap_or(own_name)))
            }
            PR_GET_SECCOMP | PR_GET_SECUREBITS => Ok(0),
            // Linux has 41 capabilities.
            PR_CAPBSET_READ if value <= 40 => Ok(1),
            PR_GET_AUXV => {
                let words = &self.space.auxiliary;
                (0..room / 8).zip(words).for_each(|(at, word)| user::write(value + 8 * at, *word));
                Ok(8 * words.len() as u64)
            }
            // Many kernels are built without the last two.
            PR_CAPBSET_READ | PR_SET_VMA | PR_SET_PTRACER => Err(EINVAL.into()),
            _ => match REMEMBERED.iter().find(|it| [it.0, it.1].contains(&operation)) {
                Some((set, ..)) if *set == operation => {
                    done(_ = settings.remembered.insert(*set, value))
                }
                Some((set, _, default)) => Ok(*settings.remembered.get(set).unwrap_or(default)),
                None => self.refuse(format!("serve `prctl` with {}", name(operation)), EINVAL),
            },
        }
    }

    pub fn limit(&mut self, process: u64, resource: u64, new: u64, old: u64) -> Outcome {
        let (process, resource) = (self.find_process(process)?, resource as u32 as usize);
        let before = *self.process.all[process].settings.limits.get(resource).ok_or(EINVAL)?;
        if new != 0 {
            let [soft, hard]: [u64; 2] = user::read(new);
            if soft > hard {
                return Err(EINVAL.into());
            } else if hard > before[1] && self.process.credentials[0] != 0 {
                return Err(EPERM.into());
            } else if resource == RLIMIT_FSIZE && soft != u64::MAX {
                self.unsupported("limit the size of files with RLIMIT_FSIZE".into());
            }
            self.process.all[process].settings.limits[resource] = [soft, hard];
        }
        done(user::write_optional(old, before))
    }

    /// `setuid` and its kin, for the user (0) or the group (1). An ID can only be set to itself.
    pub fn set_credentials(&mut self, which: usize, ids: &[u64]) -> Outcome {
        let own = self.process.credentials[which];
        match ids.iter().all(|id| [own, u32::MAX].contains(&(*id as u32))) {
            true => Ok(0),
            false => self.privileged(),
        }
    }

    pub fn capget(&mut self, header: u64, to: u64) -> Outcome {
        const VERSION_3: u32 = 0x2008_0522;
        if user::read::<u32>(header) != VERSION_3 {
            user::write(header, VERSION_3);
            return if to == 0 { Ok(0) } else { Err(EINVAL.into()) };
        }
        done(user::write_optional(to, [0_u32; 6]))
    }

    pub fn uname(&self, to: u64) -> Outcome {
        let fields = ["Linux", &self.program.hostname, RELEASE, "#1", "x86_64", ""];
        user::bytes(to, 6 * 65).fill(0);
        done(
            (0..)
                .zip(fields)
                .for_each(|(at, it)| _ = user::write_bytes(to + 65 * at, 64, it.as_bytes())),
        )
    }

    pub fn sysinfo(&self, to: u64) -> Outcome {
        let uptime = self.reading(CLOCK_MONOTONIC) / SECOND;
        // Total and free memory, in units of one byte.
        done(user::write(to, [uptime, 0, 0, 0, MEMORY_BYTES, MEMORY_BYTES, 0, 0, 0, 0, 1, 0, 0, 1]))
    }

    pub fn affinity(&self, room: u64, to: u64) -> Outcome {
        if room < 8 {
            return Err(EINVAL.into());
        }
        user::write(to, u64::MAX >> (64 - self.cores.count()));
        Ok(8)
    }
}
