//! The files of `/dev` and `/proc`. Their formats are those of proc(5).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::PathCalls;
use crate::abi::{AT_SYMLINK_NOFOLLOW, ENOENT, ENOTDIR, ENXIO};
use crate::layout::MAPPINGS;
use crate::outcome::{DescriptionId, Outcome, refuse};
use crate::parts::clock::{CLOCK_MONOTONIC, SECOND};
use crate::parts::descriptors::Device;
use crate::parts::memory::STACK_BYTES;
use crate::parts::processes::Process;
use crate::parts::processes::settings::{RLIMIT_NOFILE, RLIMIT_STACK, Settings};
use crate::parts::removed;
use crate::parts::spaces::Spaces;
use crate::parts::system::{MEMORY_BYTES, RELEASE};
use crate::protocol::CLAIMS;
use crate::random::Entropy;

/// The resident memory that every process claims. The real figure would differ between runs.
const RESIDENT_KB: u64 = 64 << 10;
const RESIDENT_PAGES: u64 = RESIDENT_KB / 4;

/// Names in `/dev` and `/proc` that runtimes routinely look for, and that some real machines lack
/// too. Their absence is not reported as a refusal.
const OPTIONAL: &[&str] = &[
    "attr",
    "cgroups",
    "coredump_filter",
    "cpuset",
    "crypto",
    "ctty",
    "if_inet6",
    "ipv6_route",
    "log",
    "mptcp",
    "netstat",
    "sysgenid",
    "version_signature",
];

/// The entries that a listing of `/proc` shows, besides the process IDs. `cmdline` and
/// `thread-self` can be opened, but are not listed.
const OF_MACHINE: &str = "cpuinfo filesystems loadavg meminfo mounts self stat sys uptime version";
/// The entries of `/proc/PID`.
const OF_PROCESS: &str = "auxv cgroup cmdline comm cwd environ exe fd limits maps mountinfo mounts \
                          root stat statm status task";

/// The state that path lookup needs only to serve `/proc`.
pub struct Machine<'a> {
    pub entropy: &'a mut Entropy,
    pub spaces: &'a Spaces,
    pub cores: u32,
}

pub enum Special {
    Device(Device),
    Text(Vec<u8>),
    Link(String),
    /// Whatever a descriptor refers to.
    Open(DescriptionId),
    Directory(Vec<String>),
}

fn text(text: impl Into<String>) -> Special {
    Special::Text((text.into() + "\n").into_bytes())
}

fn directory(names: &str) -> Special {
    Special::Directory(names.split(' ').map(String::from).collect())
}

/// A file in which each string ends with a zero byte.
fn terminated(strings: &[Vec<u8>]) -> Special {
    Special::Text(strings.iter().flat_map(|string| string.iter().copied().chain([0])).collect())
}

impl PathCalls<'_> {
    /// Resolves a path as long as it stays in `/dev` or `/proc`. Returns the path that it leads to,
    /// and the file there, or `None` if the world must resolve the rest. A link at the end is
    /// followed unless `flags` has AT_SYMLINK_NOFOLLOW.
    pub(super) fn find_special(
        &mut self,
        path: String,
        flags: u64,
    ) -> Outcome<(String, Option<Special>)> {
        let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        match parts[..] {
            // `/dev/shm` holds ordinary files, so the world serves it.
            ["dev", "shm", ..] => return Ok((path, None)),
            // No process has a controlling terminal.
            ["dev", "tty"] => return Err(ENXIO.into()),
            ["dev", ..] => {}
            // A server's host has no `/proc` (see `Program::is_server`).
            ["proc", ..] if !self.program.is_server => {}
            _ => return Ok((path, None)),
        }
        let follows = flags & AT_SYMLINK_NOFOLLOW == 0;
        for depth in 1..=parts.len() {
            let (here, rest) = parts.split_at(depth);
            let link_target = match (self.special_at(here), rest) {
                (None, _) => {
                    // A missing process, descriptor or optional file is normal. Any other missing
                    // file is a gap in the sandbox, and is reported as a refusal.
                    let is_routine = here[depth - 1].parse::<u32>().is_ok()
                        || parts.iter().any(|part| OPTIONAL.contains(part));
                    return if is_routine {
                        Err(ENOENT.into())
                    } else {
                        refuse(format!("provide {path}"), ENOENT)
                    };
                }
                (Some(open @ Special::Open(id)), []) => {
                    let target = self.files.link_to(self.descriptions, id);
                    return Ok(if follows {
                        (target, Some(open))
                    } else {
                        (path, Some(Special::Link(removed::shown(&target))))
                    });
                }
                (Some(Special::Open(id)), _) => self.files.link_to(self.descriptions, id),
                (Some(Special::Link(target)), _) if follows || !rest.is_empty() => {
                    // All relative links lie directly in `/proc`.
                    if target.starts_with('/') { target } else { format!("/proc/{target}") }
                }
                (found, []) => return Ok((format!("/{}", here.join("/")), found)),
                (Some(Special::Directory(_)), ["..", rest @ ..]) => {
                    let shortened = [&here[..depth - 1], rest].concat().join("/");
                    return self.find_special(format!("/{shortened}"), flags);
                }
                (Some(Special::Directory(_)), _) => continue,
                _ => return Err(ENOTDIR.into()),
            };
            return self.find_special([&[&*link_target], rest].concat().join("/"), flags);
        }
        unreachable!("the last part returns")
    }

    /// The file at exactly this path. No link is followed.
    fn special_at(&mut self, parts: &[&str]) -> Option<Special> {
        let descriptors = &self.processes.current().descriptors;
        let open = |descriptor: u64| descriptors.find(descriptor).ok().map(Special::Open);
        Some(match parts {
            ["dev"] => directory("claims fd full null random shm stderr stdin stdout urandom zero"),
            ["dev", "null"] => Special::Device(Device::Null),
            ["dev", "zero"] => Special::Device(Device::Zero),
            // The generation number of a virtual machine that is never cloned. Without this device,
            // AWS-LC seeds itself from the processor's jitter, and aborts because there is none.
            ["dev", "sysgenid"] => Special::Device(Device::Zero),
            ["dev", "full"] => Special::Device(Device::Full),
            ["dev", "random" | "urandom"] => Special::Device(Device::Random),
            // For the SDKs with which applications make assertions.
            ["dev", "claims"] => Special::Device(Device::Output(CLAIMS)),
            ["dev", "stdin"] => open(0)?,
            ["dev", "stdout"] => open(1)?,
            ["dev", "stderr"] => open(2)?,
            ["dev", "fd"] => Special::Link("/proc/self/fd".into()),
            ["proc"] => {
                let ids: String = self.processes.ids().map(|id| format!("{id} ")).collect();
                directory(&(ids + OF_MACHINE))
            }
            ["proc", "self" | "thread-self"] => {
                Special::Link(self.processes.current().id().to_string())
            }
            ["proc", "mounts"] => Special::Link("self/mounts".into()),
            ["proc", "sys", rest @ ..] => self.sysctl(&rest.join("/"))?,
            ["proc", name, rest @ ..] => match name.parse::<u32>() {
                Ok(id) => self.of_process(self.processes.index_of(id)?, rest)?,
                Err(_) => text(self.of_machine(name)?),
            },
            _ => return None,
        })
    }

    /// The file `/proc/sys/NAME`. The values are only reported, and limit nothing.
    fn sysctl(&mut self, name: &str) -> Option<Special> {
        let entropy = &mut *self.machine.entropy;
        // The digits 4 and 8 are the version and the variant of a random UUID.
        let uuid = |high: u64, low: u64| {
            let hex = format!("{high:016x}{low:016x}");
            text(format!(
                "{}-{}-4{}-8{}-{}",
                &hex[..8],
                &hex[8..12],
                &hex[13..16],
                &hex[17..20],
                &hex[20..]
            ))
        };
        Some(match name {
            "" => directory("fs kernel net vm"),
            "fs" => directory("nr_open pipe-max-size"),
            "fs/nr_open" | "fs/pipe-max-size" => text("1048576"),
            "kernel" => directory("cap_last_cap hostname ngroups_max osrelease pid_max random"),
            "kernel/cap_last_cap" => text("40"),
            "kernel/hostname" => text(&self.program.hostname),
            "kernel/ngroups_max" | "vm/mmap_min_addr" => text("65536"),
            "kernel/osrelease" => text(RELEASE),
            "kernel/pid_max" => text("4194304"),
            "kernel/random" => directory("boot_id uuid"),
            "kernel/random/boot_id" => uuid(entropy.ticks_at_boot, self.program.ip.into()),
            "kernel/random/uuid" => uuid(entropy.stream.word(), entropy.stream.word()),
            "net" => directory("core ipv4"),
            "net/core" => directory("somaxconn"),
            "net/core/somaxconn" => text("4096"),
            "net/ipv4" => directory("ip_local_port_range tcp_fastopen"),
            "net/ipv4/ip_local_port_range" => text("32768\t60999"),
            "vm" => directory("max_map_count mmap_min_addr overcommit_memory"),
            "vm/max_map_count" => text("65530"),
            "net/ipv4/tcp_fastopen" | "vm/overcommit_memory" => text("0"),
            _ => return None,
        })
    }

    /// The content of the file `/proc/NAME`.
    fn of_machine(&self, name: &str) -> Option<String> {
        let clock = self.scheduler.clock();
        let uptime = clock.reading(CLOCK_MONOTONIC) / SECOND;
        let cores = 0..self.machine.cores;
        Some(match name {
            "cpuinfo" => {
                let model = "model name\t: Simulated processor\ncpu MHz\t\t: 1000.000";
                Vec::from_iter(cores.map(|core| format!("processor\t: {core}\n{model}\n")))
                    .join("\n")
            }
            "cmdline" => "root=/dev/root".into(),
            "filesystems" => "\text4\nnodev\tproc".into(),
            "loadavg" => {
                let threads = self.scheduler.threads().len();
                format!("0.00 0.00 0.00 1/{threads} {}", self.processes.current().id())
            }
            "meminfo" => meminfo(),
            "stat" => {
                // The line of totals has a space in place of a core's number. All time is idle.
                let names = [" ".into()].into_iter().chain(cores.map(|core| core.to_string()));
                let booted = format!("btime {}", clock.wall() / SECOND as i64 - uptime as i64);
                let times = names.map(|name| format!("cpu{name} 0 0 0 {uptime}00 0 0 0 0 0 0"));
                Vec::from_iter(times.chain([booted])).join("\n")
            }
            "uptime" => format!("{uptime}.00 {uptime}.00"),
            "version" => format!("Linux version {RELEASE} #1"),
            _ => return None,
        })
    }

    /// The file at a path below `/proc/PID`, for the process with this index.
    fn of_process(&self, index: usize, parts: &[&str]) -> Option<Special> {
        let process = &self.processes[index];
        let threads = Vec::from_iter(self.scheduler.threads_of(index));
        let state = match threads.first() {
            None => "Z (zombie)",
            Some(thread) if thread.is_stopped() => "T (stopped)",
            _ if index == self.processes.current_index() => "R (running)",
            _ => "S (sleeping)",
        };
        let space = self.machine.spaces.get(process.space);
        Some(match parts {
            [] => directory(OF_PROCESS),
            ["auxv"] => Special::Text(
                space?.auxiliary().iter().flat_map(|word| word.to_le_bytes()).collect(),
            ),
            ["cgroup"] => text("0::/"),
            ["cmdline"] => terminated(&process.arguments),
            ["comm"] => text(comm(process)),
            ["cwd"] => Special::Link(removed::shown(&process.directory)),
            ["environ"] => terminated(&process.environment),
            ["exe"] => Special::Link(process.executable.clone()),
            ["fd"] => Special::Directory(
                process.descriptors.iter().map(|(number, _)| number.to_string()).collect(),
            ),
            ["fd", number] => {
                Special::Open(process.descriptors.find(number.parse::<u32>().ok()?.into()).ok()?)
            }
            ["limits"] => text(limits(&process.settings)),
            ["maps"] => Special::Text(space?.memory().listing().into_bytes()),
            ["mountinfo"] => text("1 1 0:1 / / rw - ext4 /dev/root rw"),
            ["mounts"] => text("/dev/root / ext4 rw 0 0"),
            ["root"] => Special::Link("/".into()),
            ["stat"] => text(stat(process, state, threads.len())),
            ["statm"] => text(format!("{RESIDENT_PAGES} {RESIDENT_PAGES} 0 0 0 0 0")),
            ["status"] => text(status(process, state, threads.len())),
            ["task"] => {
                Special::Directory(threads.iter().map(|thread| thread.id.to_string()).collect())
            }
            // A thread's directory shows the files of its process, and nothing of the thread's own.
            ["task", id, rest @ ..] if threads.iter().any(|thread| id.parse() == Ok(thread.id)) => {
                self.of_process(index, rest)?
            }
            _ => return None,
        })
    }
}

fn meminfo() -> String {
    let full = ["MemTotal", "MemFree", "MemAvailable"];
    let empty = ["Buffers", "Cached", "Active", "Inactive", "SwapTotal", "SwapFree", "Shmem"];
    let full = full.map(|name| format!("{name}: {} kB\n", MEMORY_BYTES >> 10));
    full.concat() + &empty.map(|name| format!("{name}: 0 kB")).join("\n")
}

/// A process's name, cut to 15 characters. Linux cuts it to 15 bytes, which is the same for ASCII.
fn comm(process: &Process) -> String {
    process.name.chars().take(15).collect()
}

/// The content of `/proc/PID/stat`. All counters and times are zero, and the start time is fixed.
fn stat(process: &Process, state: &str, threads: usize) -> String {
    // This is the last word of the first stack (see `Memory::map_stack`).
    let stack = MAPPINGS.start + STACK_BYTES - 8;
    let zeros = |count| " 0".repeat(count);
    // The session is followed by the terminal and its foreground group, which do not exist.
    let relatives = format!("{} {} {}", process.parent(), process.group(), process.session());
    let who = format!("{} ({}) {state:.1} {relatives} 0 -1", process.id(), comm(process));
    let memory = format!("{} {RESIDENT_PAGES} {} 0 0 {stack}", RESIDENT_KB << 10, u64::MAX);
    // The 9 zeros are the flags, page faults and CPU times. Then come the priority, the nice value,
    // the threads, an obsolete timer and the start time. The 24 zeros are fields 29 to 52.
    format!("{who}{} 20 0 {threads} 0 100000 {memory}{}", zeros(9), zeros(24))
}

fn status(process: &Process, state: &str, threads: usize) -> String {
    let name = comm(process);
    let id = process.id();
    let parent = process.parent();
    let ids = format!("\t{}", process.user()).repeat(4);
    format!(
        "Name:\t{name}\nState:\t{state}\nTgid:\t{id}\nPid:\t{id}\nPPid:\t{parent}\n\
         TracerPid:\t0\nUid:{ids}\nGid:{ids}\nVmSize:\t{RESIDENT_KB} kB\n\
         VmRSS:\t{RESIDENT_KB} kB\nThreads:\t{threads}"
    )
}

fn limits(settings: &Settings) -> String {
    let rows = [("stack size", RLIMIT_STACK, "bytes"), ("open files", RLIMIT_NOFILE, "files")];
    let rows = rows.map(|(name, resource, unit)| {
        let [soft, hard] = settings.limits(resource);
        format!("\nMax {name:22}{soft:<21}{hard:<21}{unit}")
    });
    format!("{:26}{:21}{:21}Units{}", "Limit", "Soft Limit", "Hard Limit", rows.concat())
}
