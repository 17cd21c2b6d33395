//! What a container adds to a member's configuration: its volumes and its networks.

use std::path::{Path, PathBuf};

/// What a volume is stored on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// A directory of the host, or a named volume of Compose.
    Host(PathBuf),
    /// A disk, until the container is replaced: an `emptyDir` or an anonymous volume.
    Scratch,
    /// A `tmpfs`.
    Memory,
    /// Something that lasts and that detsim cannot look into, such as a claim or a secret.
    Other,
}

/// Which network namespace a container has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Network {
    /// That of its host.
    Host,
    /// That of a pod, whose address is not known in advance.
    Pod,
    /// Its own, attached to these networks of Compose.
    Named(Vec<String>),
}

#[derive(Clone, Debug)]
pub struct Container {
    /// Each volume with the directory at which it is mounted.
    pub mounts: Vec<(String, Volume)>,
    /// What becomes of the files outside all volumes.
    pub root: Volume,
    pub working_dir: PathBuf,
    pub network: Network,
    /// It shares its machine with the other containers of its file.
    pub is_colocated: bool,
    /// Its image starts etcd through scripts, as Bitnami's does.
    pub has_scripts: bool,
    /// The size of each claim, by the directory at which it is mounted.
    pub capacities: Vec<(String, u64)>,
    /// The ports that it publishes under other numbers: that of the host, and its own.
    pub published: Vec<(String, String)>,
}

/// When a member loses its data directory although its disk is intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volatile {
    /// Where the data directory is, or what happens to it, as the rest of a sentence about it.
    pub why: &'static str,
    /// When it is stopped and started. A container is then taken to be replaced.
    pub at_restart: bool,
    /// When its host loses power. Data that both destroy does not outlast a crash either.
    pub at_power_loss: bool,
}

impl Container {
    /// Notes that no restart finds the files of the earlier container, as with `docker run` in a
    /// unit.
    pub fn replace_at_each_start(&mut self) {
        let volumes = self.mounts.iter_mut().map(|(_, volume)| volume).chain([&mut self.root]);
        volumes
            .filter(|volume| **volume == Volume::Scratch)
            .for_each(|volume| *volume = Volume::Memory);
    }

    /// The volume that holds a path, and the rest of that path.
    pub fn mount_of(&self, path: &str) -> Option<(&Volume, PathBuf)> {
        let path = self.working_dir.join(path);
        let holding = self.mounts.iter().filter(|(at, _)| path.starts_with(at));
        let (at, volume) = holding.max_by_key(|(at, _)| at.len())?;
        Some((volume, path.strip_prefix(at).ok()?.to_owned()))
    }

    /// Where a path of the container is on its host.
    pub fn source_of(&self, path: &str) -> Option<PathBuf> {
        let (Volume::Host(source), rest) = self.mount_of(path)? else { return None };
        Some(source.components().chain(rest.components()).collect())
    }

    /// Where a path of its host is in the container.
    pub fn inside(&self, path: &str) -> Option<String> {
        self.mounts.iter().find_map(|(at, volume)| {
            let Volume::Host(source) = volume else { return None };
            let rest = Path::new(path).strip_prefix(source).ok()?;
            Some(Path::new(at).join(rest).to_str()?.trim_end_matches('/').to_owned())
        })
    }

    /// When the files at a path are lost.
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
            Volume::Other => None,
        }
    }
}

/// When the files at a path of a host are lost. Source: file-hierarchy(7).
pub fn on_host(path: &Path) -> Option<Volatile> {
    let is_temporary = ["/dev/shm", "/run", "/var/run", "/tmp"]
        .iter()
        .any(|directory| path.starts_with(directory));
    let why = "is in a directory that is emptied at each boot";
    is_temporary.then_some(Volatile { why, at_restart: false, at_power_loss: true })
}

/// The bytes in a quantity of Kubernetes or a size like it: `8Gi`, `2GB`, `8.5e+09`.
pub fn bytes(quantity: &str) -> Option<u64> {
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let unit = quantity[number.len()..].to_ascii_uppercase();
    let power = ["", "K", "M", "G", "T"]
        .iter()
        .position(|prefix| *prefix == unit.trim_end_matches(['I', 'B']))?;
    let base = if unit.len() > 1 { 1_024f64 } else { 1_000f64 };
    Some(
        (number.trim().parse::<f64>().ok().filter(|value| *value >= 0.0)? * base.powi(power as i32))
            as u64,
    )
}
