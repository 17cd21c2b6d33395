//! What both sides must agree on, and the rules of etcd and its image that all oracles share.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

/// The image that the generated files run.
pub const IMAGE: &str = "quay.io/coreos/etcd:v3.6.5";

/// Where etcd is, in the image and on the hosts of the generated units.
pub const ETCD: &str = "/usr/local/bin/etcd";

/// The Boolean flags among those that are generated. They take no value from the next argument.
pub const SWITCHES: [&str; 4] =
    ["enable-pprof", "force-new-cluster", "strict-reconfig-check", "unsafe-no-fsync"];

pub type Variables = BTreeMap<String, String>;

/// A real tool.
pub trait Oracle {
    /// Reads the members that the file `given` starts, or says why they cannot start. `root` holds
    /// the files of the variation.
    fn read(&self, root: &Path, given: &Path) -> Result<Vec<Reading>, String>;
}

/// What holds a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// No volume: the container's own files, or the host's for a unit.
    Nothing,
    /// A directory of the host. This is the path of the data directory there.
    Host(PathBuf),
    /// A volume of Compose, by its key in the file, and the path within it.
    Named(String, PathBuf),
    /// A claim, by its name in the API, and the path within it.
    Claim(String, PathBuf),
    /// A volume that survives a restart, but not the replacement of the container or the pod.
    Scratch,
    /// A `tmpfs` that ends with the process.
    Memory,
    /// Other persistent storage, such as NFS.
    Other,
}

impl Holder {
    /// The holder of `path` within this one.
    fn join(self, path: &Path) -> Holder {
        let join = |base: PathBuf| clean(&base.join(path));
        match self {
            Holder::Host(base) => Holder::Host(join(base)),
            Holder::Named(name, base) => Holder::Named(name, join(base)),
            Holder::Claim(name, base) => Holder::Claim(name, join(base)),
            other => other,
        }
    }
}

pub struct Mount {
    pub target: PathBuf,
    pub holder: Holder,
    pub is_read_only: bool,
}

/// How one member is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The last value of each flag.
    pub flags: Variables,
    /// The `ETCD_` variables, without the empty ones, which etcd ignores.
    pub variables: Variables,
    /// The absolute data directory as etcd sees it. An oracle always knows it.
    pub data_dir: Option<PathBuf>,
    /// What holds the data directory. An oracle always knows it.
    pub holder: Option<Holder>,
    /// Whether the data survives a reboot, and the replacement of the container.
    pub is_persistent: bool,
    /// The restart policy, as systemd would name it.
    pub restart: String,
    /// Whether a unit refuses to start without the data directory's `member`.
    pub is_guarded: bool,
}

impl Reading {
    /// The member that these arguments and variables start, with its data on the innermost mount.
    pub fn of_process(
        arguments: &[String],
        mut variables: Variables,
        working_dir: &Path,
        mounts: &[Mount],
        restart: &str,
    ) -> Result<Reading, String> {
        variables.retain(|name, value| name.starts_with("ETCD_") && !value.is_empty());
        let flags = parse_flags(arguments)?;
        let get = |flag: &str| flags.get(flag).or(variables.get(&variable_of(flag))).cloned();
        let name = get("name").unwrap_or("default".into());
        let data_dir = get("data-dir").filter(|path| !path.is_empty());
        let data_dir = clean(&working_dir.join(data_dir.unwrap_or(format!("{name}.etcd"))));
        let around = mounts.iter().filter_map(|mount| {
            Some((mount, data_dir.strip_prefix(clean(&Path::new("/").join(&mount.target))).ok()?))
        });
        let holder = match around.min_by_key(|(_, within)| within.components().count()) {
            Some((mount, _)) if mount.is_read_only => {
                return Err("etcd cannot write to its data directory".into());
            }
            Some((mount, within)) => mount.holder.clone().join(within),
            None => Holder::Nothing,
        };
        Ok(Reading {
            is_persistent: !matches!(holder, Holder::Nothing | Holder::Scratch | Holder::Memory),
            flags,
            variables,
            data_dir: Some(data_dir),
            holder: Some(holder),
            restart: restart.to_owned(),
            is_guarded: false,
        })
    }

    /// The value of each flag, however it is given. A variable beside its flag keeps its own name.
    pub fn settings(&self) -> Variables {
        let mut settings = self.flags.clone();
        for (name, value) in &self.variables {
            let flag = name.trim_start_matches("ETCD_").to_lowercase().replace('_', "-");
            let key = if settings.contains_key(&flag) { name.clone() } else { flag };
            settings.insert(key, value.clone());
        }
        settings
    }
}

pub fn variable_of(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

/// Read, not run: `FlagSet.parseOne` in Go's package `flag`, and `config.parse` in etcd's
/// `server/etcdmain/config.go`, which refuses any argument that is left.
fn parse_flags(arguments: &[String]) -> Result<Variables, String> {
    let mut flags = Variables::new();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let flag = argument.strip_prefix("--").or(argument.strip_prefix('-'));
        let Some(flag) = flag.filter(|flag| !flag.is_empty()) else {
            return Err(format!("etcd: {argument:?} is not a valid flag"));
        };
        let (name, value) = match flag.split_once('=') {
            Some(pair) => pair,
            None if SWITCHES.contains(&flag) => (flag, "true"),
            None => (flag, &**rest.next().ok_or(format!("etcd: {argument} needs an argument"))?),
        };
        if name.contains(' ') {
            return Err(format!("etcd: the flag {name:?} is not defined"));
        }
        flags.insert(name.to_owned(), value.to_owned());
    }
    Ok(flags)
}

/// The arguments that etcd gets in a container of `IMAGE`, and its working directory.
///
/// Read, not run: etcd's `Dockerfile`, which has no `ENTRYPOINT` and no shell, and `merge` in
/// Moby's `daemon/commit.go`. containerd's `WithProcessArgs` has the same rule.
pub fn in_image(
    entrypoint: Vec<String>,
    command: Vec<String>,
    working_dir: &Value,
) -> Result<(Vec<String>, PathBuf), String> {
    let words = [entrypoint, command].concat();
    let working_dir = Path::new(working_dir.as_str().unwrap_or("/var/lib/etcd"));
    if working_dir.is_relative() {
        return Err("the engine needs an absolute working directory".into());
    }
    match words.split_first() {
        Some((program, _)) if program != "etcd" && program != ETCD => {
            Err(format!("the image has no program {program:?}"))
        }
        _ => Ok((words.into_iter().skip(1).collect(), working_dir.to_owned())),
    }
}

/// Removes `.`, `..` and superfluous slashes from a path.
pub fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(cleaned.pop()),
            other => cleaned.push(other),
        }
    }
    cleaned
}

/// The items of a JSON array. A missing array has none.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A JSON string. A missing string is empty.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A command whose environment has only the `PATH`, so that no setting of the user affects it.
pub fn command(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

/// Runs a program, which must be installed.
pub fn output(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("{command:?} does not start: {error}"))
}

/// Runs a program. Returns what it prints, or its complaint if it fails.
pub fn answer(command: &mut Command) -> Result<String, String> {
    let Output { status, stdout, stderr } = output(command);
    let [said, complaint] = [stdout, stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    if status.success() { Ok(said) } else { Err((complaint + &said).trim().to_owned()) }
}
