//! The files of `/dev` and `/proc`. Their formats are those of proc(5).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::STACK_BYTES;
use super::descriptors::{DescriptionId, Device, Object};
use super::process::{MEMORY_BYTES, RELEASE, RLIMIT_NOFILE, RLIMIT_STACK};
use super::time::{CLOCK_MONOTONIC, SECOND};
use crate::abi::{ENOENT, ENOTDIR, ENXIO};
use crate::layout::MAPPINGS;
use crate::{Kernel, Outcome};

/// The resident memory that every process claims. The real figure would differ between runs.
const RESIDENT_KB: u64 = 64 << 10;

/// The last parts of paths that runtimes look for as a matter of routine, and that some real
/// machines lack too.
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

fn terminated(strings: &[Vec<u8>]) -> Special {
    Special::Text(strings.iter().flat_map(|it| it.iter().copied().chain([0])).collect())
}

impl Kernel {
    /// What the link in `/proc/self/fd` says of a description.
    pub fn link_to(&self, id: DescriptionId) -> String {
        match &self.descriptions[id].object {
            Object::File(file) => file.path.clone(),
            Object::Node(node) => node.path.clone(),
            Object::Pipe(_) | Object::Device(Device::Output(_)) => {
                format!("pipe:[{}]", self.known_status(id).inode)
            }
            Object::Socket(_) => format!("socket:[{}]", self.known_status(id).inode),
            Object::Device(Device::Null) => "/dev/null".into(),
            Object::Device(Device::Zero) => "/dev/zero".into(),
            Object::Device(Device::Full) => "/dev/full".into(),
            Object::Device(Device::Random) => "/dev/urandom".into(),
            _ => "anon_inode:[other]".into(),
        }
    }

    /// Follows a path as long as it is in `/dev` or `/proc`. Returns where it leads, and what is
    /// there unless that is the world's business.
    pub fn find_special(
        &mut self,
        path: String,
        follows: bool,
    ) -> Outcome<(String, Option<Special>)> {
        let parts: Vec<&str> = path.split('/').filter(|it| !matches!(*it, "" | ".")).collect();
        match parts[..] {
            ["dev", "shm", ..] => return Ok((path, None)),
            ["dev", "tty"] => return Err(ENXIO.into()),
            ["dev", ..] => {}
            ["proc", ..] if !self.program.is_minimal => {}
            _ => return Ok((path, None)),
        }
        for depth in 1..=parts.len() {
            let (here, rest) = parts.split_at(depth);
            let joined = |parts: &[&str]| format!("/{}", parts.join("/"));
            let next = match (self.special(here), rest) {
                (None, _) => {
                    // A process or a descriptor that does not exist.
                    let is_routine = here[depth - 1].parse::<u32>().is_ok()
                        || parts.iter().any(|it| OPTIONAL.contains(it));
                    return if is_routine {
                        Err(ENOENT.into())
                    } else {
                        self.refuse(format!("provide {path}"), ENOENT)
                    };
                }
                (Some(Special::Open(id)), []) if follows => {
                    return Ok((self.link_to(id), Some(Special::Open(id))));
                }
                (Some(Special::Open(id)), []) => {
                    return Ok((path, Some(Special::Link(self.link_to(id)))));
                }
                (Some(Special::Open(id)), _) => self.link_to(id),
                (Some(Special::Link(target)), _) if follows || !rest.is_empty() => {
                    if target.starts_with('/') { target } else { format!("/proc/{target}") }
                }
                (found, []) => return Ok((joined(here), found)),
                (Some(Special::Directory(_)), ["..", rest @ ..]) => {
                    return self
                        .find_special(joined(&[&here[..depth - 1], rest].concat()), follows);
                }
                (Some(Special::Directory(_)), _) => continue,
                _ => return Err(ENOTDIR.into()),
            };
            return self.find_special([&[&*next], rest].concat().join("/"), follows);
        }
        unreachable!("the last part returns")
    }

    fn special(&mut self, parts: &[&str]) -> Option<Special> {
        let open = |descriptor: u64| self.find(descriptor).ok().map(Special::Open);
        Some(match parts {
            ["dev"] => directory("claims fd full null random shm stderr stdin stdout urandom zero"),
            ["dev", "null"] => Special::Device(Device::Null),
            ["dev", "zero"] => Special::Device(Device::Zero),
            ["dev", "full"] => Special::Device(Device::Full),
            ["dev", "random" | "urandom"] => Special::Device(Device::Random),
            // For the SDKs with which applications make assertions.
            ["dev", "claims"] => Special::Device(Device::Output(3)),
            ["dev", "stdin"] => open(0)?,
            ["dev", "stdout"] => open(1)?,
            ["dev", "stderr"] => open(2)?,
            ["dev", "fd"] => Special::Link("/proc/self/fd".into()),
            ["proc"] => {
                let ids: String =
                    self.process.all.iter().map(|(_, it)| format!("{} ", it.id)).collect();
                directory(
                    &(ids
                        + "cpuinfo filesystems loadavg meminfo mounts self stat sys uptime version"),
                )
            }
            ["proc", "self" | "thread-self"] => Special::Link(self.process.id.to_string()),
            ["proc", "mounts"] => Special::Link("self/mounts".into()),
            ["proc", "sys", rest @ ..] => self.sysctl(&rest.join("/"))?,
            ["proc", name, rest @ ..] => match name.parse::<u32>() {
                Ok(id) => self.of_process(self.process.all.position(|it| it.id == id)?, rest)?,
                Err(_) => text(self.of_machine(name)?),
            },
            _ => return None,
        })
    }

    fn sysctl(&mut self, name: &str) -> Option<Special> {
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
            "kernel/random/boot_id" => uuid(self.random.ticks_at_boot, self.program.ip.into()),
            "kernel/random/uuid" => uuid(self.random.entropy.word(), self.random.entropy.word()),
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

    fn of_machine(&self, name: &str) -> Option<String> {
        let (uptime, cores) = (self.reading(CLOCK_MONOTONIC) / SECOND, 0..self.cores.count());
        let lines = |all: &mut dyn Iterator<Item = String>| Vec::from_iter(all).join("\n");
        Some(match name {
            "cpuinfo" => lines(&mut cores.map(|core| {
                format!("processor\t: {core}\nmodel name\t: Simulated processor\ncpu MHz\t\t: 1000.000\n")
            })),
"cmdline" => "root=/dev/root".into(),
            "filesystems" => "\text4\nnodev\tproc".into(),
            "loadavg" => format!("0.00 0.00 0.00 1/{} {}", self.threads.all.len(), self.process.id),
            "meminfo" => {
                let full = ["MemTotal", "MemFree", "MemAvailable"].map(|it| (it, MEMORY_BYTES >> 10));
                let empty = ["Buffers", "Cached", "Active", "Inactive", "SwapTotal", "SwapFree", "Shmem"].map(|it| (it, 0));
                lines(&mut full.iter().chain(&empty).map(|(name, it)| format!("{name}: {it} kB")))
            }
            "stat" => {
                let names = [" ".into()].into_iter().chain(cores.map(|it| it.to_string()));
                let booted = format!("btime {}", self.clock.wall() / SECOND as i64 - uptime as i64);
                lines(&mut names.map(|it| format!("cpu{it} 0 0 0 {uptime}00 0 0 0 0 0 0")).chain([booted]))
            }
            "uptime" => format!("{uptime}.00 {uptime}.00"),
            "version" => format!("Linux version {RELEASE} #1"),
            _ => return None,
        })
    }

    fn of_process(&self, index: usize, parts: &[&str]) -> Option<Special> {
        let process = &self.process.all[index];
        let super::Process { id, parent, group, session, credentials: [user, _], .. } = process;
        let threads = Vec::from_iter(self.threads.all.iter().filter(|it| it.process == index));
        let state = match threads.first() {
            None => "Z (zombie)",
            Some(thread) if thread.is_stopped => "T (stopped)",
            _ if index == self.process.index => "R (running)",
            _ => "S (sleeping)",
        };
        let (name, count) = (String::from_iter(process.name.chars().take(15)), threads.len());
        let (space, pages) = (self.space.all.get(process.space), RESIDENT_KB / 4);
        Some(match parts {
            [] => directory(
                "auxv cgroup cmdline comm cwd environ exe fd limits maps mountinfo mounts root stat statm status task",
            ),
            ["auxv"] => {
                Special::Text(space?.auxiliary.iter().flat_map(|it| it.to_le_bytes()).collect())
            }
            ["cgroup"] => text("0::/"),
            ["cmdline"] => terminated(&process.arguments),
            ["comm"] => text(name),
            ["cwd"] => Special::Link(process.directory.clone()),
            ["environ"] => terminated(&process.environment),
            ["exe"] => Special::Link(process.executable.clone()),
            ["fd"] => {
                Special::Directory(process.descriptors.iter().map(|it| it.0.to_string()).collect())
            }
            ["fd", number] => Special::Open(process.descriptors.get(number.parse().ok()?)?.id),
            ["limits"] => text(limits(&process.settings.limits)),
            ["maps"] => Special::Text(space?.memory.listing().into_bytes()),
            ["mountinfo"] => text("1 1 0:1 / / rw - ext4 /dev/root rw"),
            ["mounts"] => text("/dev/root / ext4 rw 0 0"),
            ["root"] => Special::Link("/".into()),
            ["stat"] => {
                let (stack, zeros) = (MAPPINGS.start + STACK_BYTES - 8, |count| " 0".repeat(count));
                let who = format!("{id} ({name}) {state:.1} {parent} {group} {session} 0 -1");
                let memory = format!("{} {pages} {} 0 0 {stack}", RESIDENT_KB << 10, u64::MAX);
                text(format!("{who}{} 20 0 {count} 0 100000 {memory}{}", zeros(9), zeros(24)))
            }
            ["statm"] => text(format!("{pages} {pages} 0 0 0 0 0")),
            ["status"] => {
                let ids = format!("\t{user}").repeat(4);
                text(format!(
                    "Name:\t{name}\nState:\t{state}\nTgid:\t{id}\nPid:\t{id}\nPPid:\t{parent}\n\
                     TracerPid:\t0\nUid:{ids}\nGid:{ids}\nVmSize:\t{RESIDENT_KB} kB\n\
                     VmRSS:\t{RESIDENT_KB} kB\nThreads:\t{count}"
                ))
            }
            ["task"] => Special::Directory(threads.iter().map(|it| it.id.to_string()).collect()),
            ["task", id, rest @ ..] if threads.iter().any(|it| id.parse() == Ok(it.id)) => {
                self.of_process(index, rest)?
            }
            _ => return None,
        })
    }
}

fn limits(all: &[[u64; 2]]) -> String {
    let rows = [("stack size", RLIMIT_STACK, "bytes"), ("open files", RLIMIT_NOFILE, "files")];
    let rows = rows.map(|(name, at, unit)| {
        format!("\nMax {name:22}{:<21}{:<21}{unit}", all[at][0], all[at][1])
    });
    format!("{:26}{:21}{:21}Units{}", "Limit", "Soft Limit", "Hard Limit", rows.concat())
}
