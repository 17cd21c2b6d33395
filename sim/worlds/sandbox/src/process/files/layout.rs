//! What a host's file system holds besides its disk. Paths are relative to the root.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

pub const HOME: &str = "home/detsim";
/// An application's working directory, which stands for that of `detsim`.
pub const WORK: &str = "home/detsim/work";
/// A directory with a symbolic link to each program in the user's `PATH`, so that a run does not
/// depend on which directories `PATH` has.
pub const COMMANDS: &str = "opt/detsim/bin";

/// The commands that detsim provides are in these too, because scripts often set their own `PATH`.
pub const SYSTEM_COMMANDS: &[&str] = &["bin", "sbin", "usr/bin", "usr/local/bin", "usr/sbin"];

/// The ID of the user and of the group, unless they are root.
pub const USER: u32 = 1000;

/// The only directories of the real machine that a server sees.
pub const LIBRARIES: &[&str] = &["lib", "lib64", "usr/lib", "usr/lib64"];

/// The further paths of the real machine that applications see. The rest of `/etc` is hidden,
/// because it describes the machine and holds its secrets.
pub const SYSTEM: &[&str] = &[
    "bin",
    "sbin",
    "usr",
    "nix/store",
    "etc/alternatives",
    "etc/crypto-policies",
    "etc/gnutls/config",
    "etc/ld.so.cache",
    "etc/mime.types",
    "etc/os-release",
    "etc/pki/tls/certs",
    "etc/protocols",
    "etc/services",
    "etc/ssl/certs",
    "etc/ssl/openssl.cnf",
];

/// The directories that an application finds on an empty disk.
pub const SKELETON: &[&str] = &[
    WORK,
    COMMANDS,
    "dev/shm",
    "mnt",
    "proc",
    "root",
    "run/lock",
    "srv",
    "tmp",
    "var/backups",
    "var/cache",
    "var/lib",
    "var/lock",
    "var/log",
    "var/run",
    "var/tmp",
];

/// The siblings of a `bin` directory that become visible along with a program in that directory.
pub const INSTALLATION: &[&str] =
    &["bin", "conf", "lib", "lib64", "libexec", "pyvenv.cfg", "release", "share", "ssl"];

/// The extensions of files that hold code. A guest sees such files even if `files=` does not name
/// them.
pub const CODE: &[&str] =
    &["bash", "cjs", "class", "jar", "java", "js", "mjs", "pl", "py", "rb", "sh", "so"];

/// The prefixes of paths that runtimes routinely look for, but do not need. Their absence is not
/// reported as a refusal.
pub const OPTIONAL: &[&str] = &[
    "etc/bash",
    "etc/gai.conf",
    "etc/gitconfig",
    "etc/host.conf",
    "etc/inputrc",
    "etc/ld.so.",
    "etc/locale",
    "etc/localtime",
    "etc/machine-id",
    "etc/perl",
    "etc/profile",
    "etc/selinux",
    "etc/terminfo",
    "etc/timezone",
    "etc/wgetrc",
    "run/systemd",
    "sys/class/dmi",
    "sys/devices/system",
    "sys/fs",
    "sys/kernel",
    "tmp/hsperfdata",
    "var/run/log",
    "var/run/nscd",
    "var/run/syslog",
];

/// The settings of an application's host, which sees the real machine's programs and libraries. A
/// server's host has none.
#[derive(Clone, Debug, Default)]
pub struct Userland {
    /// Further files and directories of the machine that it sees.
    pub named: Vec<String>,
    /// Commands that come before those in the user's `PATH`, with their paths on the machine.
    pub tools: BTreeMap<String, PathBuf>,
    /// It shares its host with a server, and its processes run as root.
    pub is_sidecar: bool,
}

impl Userland {
    /// The variables that a program has unless its command sets them.
    pub fn environment(&self) -> [String; 4] {
        [
            format!("PATH=/{COMMANDS}:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"),
            format!("HOME=/{HOME}"),
            format!("USER={}", if self.is_sidecar { "root" } else { "detsim" }),
            // Otherwise Python's lines would reach the log late, or never if it is killed.
            "PYTHONUNBUFFERED=1".to_owned(),
        ]
    }
}

/// The files that describe an application's host.
pub fn files(hostname: &str, ip: Ipv4Addr, cpus: u32) -> [(&'static str, String); 7] {
    let cpus = if cpus == 1 { "0\n".to_owned() } else { format!("0-{}\n", cpus - 1) };
    let accounts = [("root", 0), ("etcd", 999), ("detsim", USER), ("nobody", 65_534)];
    [
        ("etc/group", accounts.map(|(name, id)| format!("{name}:x:{id}:\n")).concat()),
        (
            "etc/passwd",
            accounts.map(|(name, id)| format!("{name}:x:{id}:{id}::/{HOME}:/bin/sh\n")).concat(),
        ),
        ("etc/hostname", format!("{hostname}\n")),
        ("etc/hosts", format!("127.0.0.1 localhost\n{ip} {hostname}\n")),
        ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n".to_owned()),
        ("sys/devices/system/cpu/online", cpus.clone()),
        ("sys/devices/system/cpu/possible", cpus),
    ]
}
