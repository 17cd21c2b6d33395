//! Models the parts of a container that affect a member: its image, its volumes and its networks.

use std::path::{Component, Path, PathBuf};

use detsim_outcomes::advice::Advice;

use crate::Place;
use crate::access::{Access, ReadOnly};
use crate::images::{Image, Shell};

/// What a volume is stored on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// A directory of the host. A relative path begins at the directory of the user's file.
    Host(PathBuf),
    /// A volume that the container engine manages.
    Named {
        /// How the user's file refers to it.
        key: String,
        /// What tells it from the engine's other volumes.
        identity: String,
    },
    /// A persistent volume claim.
    Claim {
        /// Its namespace, which is empty if the manifest names none.
        namespace: String,
        /// Its name in the API.
        name: String,
    },
    /// Other persistent storage, such as NFS, with its settings.
    Remote(String),
    /// Storage that is deleted when the container is replaced: an `emptyDir` or an anonymous
    /// volume.
    Scratch,
    /// Storage that is lost whenever the member's process ends: a `tmpfs`, or the files of a
    /// container that is replaced at each start.
    Memory,
    /// Files that the launcher provides, such as those of a secret.
    Provided,
}

impl Volume {
    /// Whether two volumes are one, even if the files refer to it in two ways.
    pub(crate) fn is_same(&self, other: &Volume) -> bool {
        match (self, other) {
            (Volume::Named { identity, .. }, Volume::Named { identity: other, .. }) => {
                identity == other
            }
            _ => self == other,
        }
    }
}

/// A volume in a container.
#[derive(Clone, Debug)]
pub struct Mount {
    /// The absolute path in the container.
    pub at: PathBuf,
    pub volume: Volume,
    /// The directory of the volume that is mounted. It is empty for the whole volume.
    pub sub_path: PathBuf,
    pub read_only: Option<ReadOnly>,
    /// The size that a claim requests.
    pub bytes: Option<u64>,
}

impl Mount {
    /// A writable mount of a whole volume.
    pub fn new(at: &str, volume: Volume) -> Mount {
        let at = clean(&Path::new("/").join(at));
        Mount { at, volume, sub_path: PathBuf::new(), read_only: None, bytes: None }
    }
}

/// Where a directory of a member is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// The absolute path that etcd sees.
    pub path: PathBuf,
    /// The volume that holds the directory, if one does, and the directory's path within it.
    pub volume: Option<(Volume, PathBuf)>,
}

impl Location {
    /// The path on the host, if a host volume holds the directory.
    pub fn source(&self) -> Option<PathBuf> {
        let Some((Volume::Host(source), within)) = &self.volume else { return None };
        Some(clean(&source.join(within)))
    }

    /// The path on the host. `None` if a volume holds the directory that is no directory of the host.
    fn on_host(&self) -> Option<PathBuf> {
        self.source().or(self.volume.is_none().then(|| self.path.clone()))
    }

    /// The path on the host, or else the path that etcd sees.
    pub(crate) fn outer_path(&self) -> PathBuf {
        self.on_host().unwrap_or_else(|| self.path.clone())
    }

    /// Whether two locations are the same directory of one machine.
    pub(crate) fn is_same(&self, other: &Location) -> bool {
        match (self.on_host(), other.on_host()) {
            (None, None) => self
                .volume
                .iter()
                .zip(&other.volume)
                .all(|((one, at), (other, other_at))| one.is_same(other) && at == other_at),
            (one, other) => one == other,
        }
    }
}

/// Which network namespace a container has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Network {
    /// The host's namespace.
    Host,
    /// A pod's namespace, whose address is not known in advance.
    Pod,
    /// The container's own namespace, attached to these networks. Without any, it is on Docker's
    /// default network, which resolves no names.
    Named(Vec<String>),
}

/// The container in which a member runs.
#[derive(Clone, Debug)]
pub struct Container {
    pub image: Image,
    /// What the container's command needs of the image.
    pub needs: Shell,
    pub mounts: Vec<Mount>,
    /// The storage of the files outside all volumes.
    pub root: Volume,
    /// The directory against which relative paths are resolved, if it is known.
    pub working_dir: Option<PathBuf>,
    /// Whether the container sets `working_dir` itself, so that it does not depend on the image.
    pub sets_working_dir: bool,
    pub network: Network,
    /// Whether the container shares its machine with the other containers of its file.
    pub is_colocated: bool,
    /// Whether the image starts etcd through Bitnami's scripts.
    pub has_scripts: bool,
    /// The ports that the host forwards to the container.
    pub published: Vec<Published>,
    /// The volumes to which other containers can write, each with the place of its mount.
    pub shared: Vec<(Volume, Place)>,
}

/// A port that a container publishes.
#[derive(Clone, Debug)]
pub struct Published {
    /// The address of the host. It is empty for all addresses.
    pub address: String,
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

impl Volatile {
    /// The data is deleted by a command of the unit.
    pub(crate) const REMOVED: Volatile =
        Volatile { why: "is removed by its unit", at_restart: true, at_power_loss: true };

    /// How to keep the data.
    pub fn advice(&self) -> Advice {
        if *self == Volatile::REMOVED { Advice::StopRemovingData } else { Advice::PersistData }
    }
}

impl Container {
    /// Where etcd can write. `root` is the setting that makes the root file system read-only.
    pub fn access(&self, root: Option<ReadOnly>) -> Access {
        let mounts = self.mounts.iter().map(|mount| (mount.at.clone(), mount.read_only.clone()));
        Access {
            working_dir: self.working_dir.clone().unwrap_or_default(),
            directories: [("/".into(), root)].into_iter().chain(mounts).collect(),
        }
    }

    /// Records that every start creates a new container, as `docker run` in a unit does. Scratch
    /// volumes then survive no restart.
    pub fn replace_at_each_start(&mut self) {
        for volume in self.mounts.iter_mut().map(|mount| &mut mount.volume).chain([&mut self.root])
        {
            if *volume == Volume::Scratch {
                *volume = Volume::Memory;
            }
        }
    }

    /// The innermost mount that holds an absolute path. Of two at one directory, the last counts.
    pub fn mount_of(&self, path: &Path) -> Option<&Mount> {
        let holding = self.mounts.iter().filter(|mount| path.starts_with(&mount.at));
        holding.max_by_key(|mount| mount.at.components().count())
    }

    /// Finds where a path in the container is stored. An unknown working directory counts as `/`.
    pub fn locate(&self, path: &str) -> Location {
        let path = absolute(self.working_dir.as_deref().unwrap_or("/".as_ref()), path);
        let volume = self.mount_of(&path).map(|mount| {
            let rest = path.strip_prefix(&mount.at).expect("the mount holds the path");
            (mount.volume.clone(), clean(&mount.sub_path.join(rest)))
        });
        Location { path, volume }
    }

    /// Says when the files at a location in the container are lost. Returns `None` if they are
    /// persistent.
    pub fn volatile(&self, location: &Location) -> Option<Volatile> {
        let (why, volume) = match &location.volume {
            Some((volume, _)) => ("is on a volume that does not outlive its container", volume),
            None => ("is on no volume", &self.root),
        };
        match volume {
            Volume::Host(_) => on_host(&location.source()?),
            Volume::Scratch | Volume::Memory => {
                Some(Volatile { why, at_restart: true, at_power_loss: *volume == Volume::Memory })
            }
            _ => None,
        }
    }
}

/// Resolves `.`, `..` and repeated slashes in a path, without looking at any file.
pub fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components().filter(|part| *part != Component::CurDir) {
        match part {
            Component::ParentDir if cleaned.file_name().is_some() || cleaned.has_root() => {
                cleaned.pop();
            }
            _ => cleaned.push(part),
        }
    }
    cleaned
}

/// The absolute path that a process in `working_dir` means. An empty directory is `/`.
pub fn absolute(working_dir: &Path, path: &str) -> PathBuf {
    clean(&Path::new("/").join(working_dir).join(path))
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
