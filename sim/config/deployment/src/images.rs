//! What is known about the images that run etcd.
//!
//! The facts were read, not run. Their sources are `Dockerfile-release` and `Dockerfile` at each tag
//! of etcd, and `cluster/images/etcd` in Kubernetes. No official image has an entry point or a
//! volume, all run as root, and etcd is at [`PROGRAM`].

/// Where the official images have etcd.
pub const PROGRAM: &str = "/usr/local/bin/etcd";

/// The working directories of the earlier and of the later official images.
pub const WORKING_DIRS: [&str; 2] = ["/", "/var/lib/etcd"];

const OF_ETCD: [&str; 2] = ["quay.io/coreos/etcd", "gcr.io/etcd-development/etcd"];
const OF_KUBERNETES: [&str; 5] = [
    "registry.k8s.io/etcd",
    "k8s.gcr.io/etcd",
    "k8s.gcr.io/etcd-amd64",
    "gcr.io/google_containers/etcd",
    "gcr.io/google_containers/etcd-amd64",
];

/// What an image offers to a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shell {
    Missing,
    /// `sh`, but no tools such as `hostname`.
    Bare,
    /// `sh` and the usual tools.
    Full,
    /// `bash` too.
    Bash,
}

/// The facts of an official image. One that is `None` is not known for its tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Whether the image starts etcd if it is given no command.
    pub has_command: Option<bool>,
    pub working_dir: Option<&'static str>,
    pub shell: Option<Shell>,
}

/// The name of an image.
#[derive(Clone, Debug, Default)]
pub struct Image {
    pub repository: String,
    /// This is empty if there is none.
    pub tag: String,
}

impl Image {
    /// Splits a name such as `quay.io/coreos/etcd:v3.6.5`. A digest is dropped.
    pub fn named(name: &str) -> Image {
        let name = name.split('@').next().unwrap_or_default();
        let split = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (repository, tag) = split.unwrap_or((name, ""));
        Image { repository: repository.to_owned(), tag: tag.to_owned() }
    }

    /// The same image for another release, such as `3.6.5`. One without a patch number stands for
    /// its latest patch release.
    pub fn of_release(&self, release: &str) -> Image {
        let patch = if release.matches('.').count() == 1 { ".99" } else { "" };
        let prefix = if self.tag.starts_with('v') { "v" } else { "" };
        Image { tag: format!("{prefix}{}{patch}", release.trim_start_matches('v')), ..self.clone() }
    }

    /// Whether the name suggests etcd. Old releases of Kubernetes have an image for each
    /// architecture, such as `etcd-amd64`.
    pub fn suggests_etcd(&self) -> bool {
        let name = self.repository.rsplit('/').next().unwrap_or_default();
        name.ends_with("etcd") || (name.starts_with("etcd-a") && name.ends_with("64"))
    }

    /// The release in a tag such as `v3.6.5` or `3.6.5-0`.
    pub fn release(&self) -> Option<String> {
        let version = self.tag.trim_start_matches('v').split('-').next()?;
        let is_release =
            version.starts_with("3.") && version.split('.').all(|part| part.parse::<u32>().is_ok());
        is_release.then(|| version.to_owned())
    }

    /// The minor and the patch number. A preview such as `v3.6.0-alpha.0` has none.
    fn numbers(&self) -> Option<(u32, u32)> {
        let release = self.release().filter(|_| !self.tag.contains("alpha"))?;
        let (minor, patch) = release.strip_prefix("3.")?.split_once('.')?;
        Some((minor.parse().ok()?, patch.parse().ok()?))
    }

    /// The facts of the image, or `None` if it is not official.
    pub fn facts(&self) -> Option<Facts> {
        let is_of_kubernetes = OF_KUBERNETES.contains(&&*self.repository);
        let numbers = self.numbers();
        // The images before etcd 3 were built in other ways, and some have an entry point.
        let is_early = self.tag.trim_start_matches('v').starts_with(['0', '2']);
        if !is_of_kubernetes && !OF_ETCD.contains(&&*self.repository)
            || is_early
            || numbers == Some((0, 2))
        {
            return None;
        }
        // Kubernetes has stopped building its own images, and copies those of etcd.
        let is_own_build = is_of_kubernetes
            && !self.tag.starts_with('v')
            && !matches!(numbers, Some((5, 23..) | (6, 5..) | (7.., _)));
        let at_root =
            |has_command, shell| Facts { has_command, working_dir: Some(WORKING_DIRS[0]), shell };
        Some(match numbers {
            None | Some((5, 22)) if is_own_build => Facts::default(),
            Some((..=3, _) | (4, ..=3)) if is_own_build => at_root(Some(false), Some(Shell::Full)),
            Some((4, ..=12)) if is_own_build => at_root(Some(false), None),
            _ if is_own_build => at_root(Some(false), Some(Shell::Bare)),
            Some((3, 27) | (4, 18..=22) | (5, 1..=6)) => at_root(Some(true), Some(Shell::Bash)),
            Some((..=3, _) | (4, ..=17) | (5, 0)) => at_root(Some(true), Some(Shell::Full)),
            Some((4, 23)) => at_root(Some(true), Some(Shell::Bare)),
            Some((4..=7, _)) => Facts {
                has_command: Some(true),
                working_dir: Some(WORKING_DIRS[1]),
                shell: Some(Shell::Missing),
            },
            _ => Facts { has_command: Some(true), ..Facts::default() },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_facts_depend_on_the_tag() {
        for (name, working_dir, shell) in [
            ("quay.io/coreos/etcd:v3.5.6", Some("/"), Some(Shell::Bash)),
            ("quay.io/coreos/etcd:v3.5.7-arm64", Some("/var/lib/etcd"), Some(Shell::Missing)),
            ("quay.io/coreos/etcd", None, None),
            ("registry.k8s.io/etcd:3.6.4-0", Some("/"), Some(Shell::Bare)),
            ("registry.k8s.io/etcd:3.6.5-0@sha256:0", Some("/var/lib/etcd"), Some(Shell::Missing)),
        ] {
            let facts = Image::named(name).facts().unwrap();
            assert_eq!((facts.working_dir, facts.shell), (working_dir, shell), "{name}");
        }
        assert_eq!(Image::named("localhost:5000/coreos/etcd:v3.6.5").facts(), None);
        assert_eq!(Image::named("quay.io/coreos/etcd:v2.2.0").facts(), None);
    }
}
