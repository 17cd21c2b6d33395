//! Models the parts of a container that affect a member: its volumes and its networks.

use std::path::{Path, PathBuf};

/// What a volume is stored on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// A directory of the host, or a named volume of Compose.
    Host(PathBuf),
    /// Disk space that is deleted when the container is replaced: an `emptyDir` or an anonymous
    /// volume.
    Scratch,
    /// Storage that is lost whenever the member's process ends: a `tmpfs`, or the files of a
    /// container that is replaced at each start.
    Memory,
    /// A volume claim template that requests this many bytes.
    Claim(u64),
    /// Any other persistent storage whose contents detsim cannot see, such as a claim of unknown
    /// size or a secret.
    Other,
}

/// Which network namespace a container has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Network {
    /// The host's namespace.
    Host,
    /// A pod's namespace, whose address is not known in advance.
    Pod,
    /// The container's own namespace, attached to these Compose networks.
    Named(Vec<String>),
}

/// The container in which a member runs.
#[derive(Clone, Debug)]
pub struct Container {
    /// Each volume with the directory at which it is mounted.
    pub mounts: Vec<(String, Volume)>,
    /// The storage of the files outside all volumes.
    pub root: Volume,
    /// The directory against which relative paths are resolved.
    pub working_dir: PathBuf,
    pub network: Network,
    /// Whether the container shares its machine with the other containers of its file.
    pub is_colocated: bool,
    /// Whether the image starts etcd through its own scripts, as Bitnami's image does.
    pub has_scripts: bool,
    /// The ports that the host forwards to a different port of the container.
    pub published: Vec<Published>,
}

/// A port that a container publishes under another number.
#[derive(Clone, Debug)]
pub struct Published {
    /// The port on the host.
    pub outer: String,
    /// The port in the container.
    pub inner: String,
}

/// The circumstances in which a member loses its data directory although its disk is intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volatile {
    /// The reason, as the predicate of a sentence about the directory: `is on no volume`.
    pub why: &'static str,
    /// Whether the data is lost when the member is stopped and started. A restart is assumed to
    /// replace a container.
    pub at_restart: bool,
    /// Whether the data is lost when the host loses power. If both flags are set, a crash loses it
    /// too.
    pub at_power_loss: bool,
}

impl Container {
    /// Records that every start creates a new container, as `docker run` in a unit does. Scratch
    /// volumes then survive no restart.
    pub fn replace_at_each_start(&mut self) {
        for volume in self.mounts.iter_mut().map(|(_, volume)| volume).chain([&mut self.root]) {
            if *volume == Volume::Scratch {
                *volume = Volume::Memory;
            }
        }
    }

    /// The innermost volume that holds a path, and the rest of that path.
    pub fn mount_of(&self, path: &str) -> Option<(&Volume, PathBuf)> {
        let path = self.working_dir.join(path);
        let holding = self.mounts.iter().filter(|(at, _)| path.starts_with(at));
        let (at, volume) = holding.max_by_key(|(at, _)| at.len())?;
        Some((volume, path.strip_prefix(at).ok()?.to_owned()))
    }

    /// Translates a path in the container to the path on the host, if a host volume holds it.
    pub fn source_of(&self, path: &str) -> Option<PathBuf> {
        let (Volume::Host(source), rest) = self.mount_of(path)? else { return None };
        Some(source.components().chain(rest.components()).collect())
    }

    /// Translates a path on the host to the path in the container, if it is mounted there.
    pub fn inside(&self, path: &str) -> Option<String> {
        self.mounts.iter().find_map(|(at, volume)| {
            let Volume::Host(source) = volume else { return None };
            let rest = Path::new(path).strip_prefix(source).ok()?;
            Some(Path::new(at).join(rest).to_str()?.trim_end_matches('/').to_owned())
        })
    }

    /// Says when the files at a path in the container are lost. Returns `None` if they are
    /// persistent.
    pub fn volatile(&self, path: &str) -> Option<Volatile> {
        let (why, volume) = match self.mount_of(path) {
            Some((volume, _)) => ("is on a volume that does not outlive its container", volume),
            None => ("is on no volume", &self.root),
        };
        match volume {
            Volume::Host(_) => on_host(&self.source_of(path)?),
            Volume::Scratch | Volume::Memory => {
                Some(Volatile { why, at_restart: true, at_power_loss: *volume == Volume::Memory })
            }
            Volume::Claim(_) | Volume::Other => None,
        }
    }
}

/// Says when the files at a path on a host are lost, or returns `None` if they are persistent.
/// Source: file-hierarchy(7). `/tmp` counts as temporary, although some systems keep it.
pub fn on_host(path: &Path) -> Option<Volatile> {
    let is_temporary = ["/dev/shm", "/run", "/var/run", "/tmp"]
        .iter()
        .any(|directory| path.starts_with(directory));
    let why = "is in a directory that is emptied at each boot";
    is_temporary.then_some(Volatile { why, at_restart: false, at_power_loss: true })
}

/// Parses a Kubernetes quantity or a similar size into bytes: `8Gi`, `2GB`, `8.5e+09`. As in
/// Kubernetes, `G` is decimal and `Gi` is binary. `GB` is taken as binary too, because etcd's
/// documentation calls its quota of 2 GiB "2GB". The case of a unit is ignored. Returns `None` for
/// a negative number, a unit above `T`, and any other text.
pub fn bytes(quantity: &str) -> Option<u64> {
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let unit = quantity[number.len()..].to_ascii_uppercase();
    let power = ["", "K", "M", "G", "T"]
        .iter()
        .position(|prefix| *prefix == unit.trim_end_matches(['I', 'B']))?;
    let base = if unit.len() > 1 { 1_024f64 } else { 1_000f64 };
    match number.trim().parse::<f64>() {
        Ok(count @ 0.0..) => Some((count * base.powi(power as i32)) as u64),
        _ => None,
    }
}
