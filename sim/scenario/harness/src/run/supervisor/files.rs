//! Takes a member's flags from the unit or the static pod manifest on its host's disk.

use std::collections::BTreeMap;

use detsim_record::MemberIndex;
use detsim_settings::Flags;
use detsim_world::WorldError;

use super::policy::Kind;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// Reads a systemd unit or a pod manifest. The arguments are its path, and the texts of the host's
/// files by path. The result is the flags and variables that etcd gets, or the reason why they
/// cannot be determined.
pub type ReadLauncher = fn(&str, &BTreeMap<String, String>) -> Result<Flags, String>;

/// What a supervisor knows of a member's files.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The path of the unit or the manifest, if there is one.
    launcher: Option<String>,
    /// The directories of the unit's drop-ins, besides the one next to the unit.
    drop_ins: Vec<String>,
    /// The paths of the other files, such as environment files, which are read at each start.
    environment: Vec<String>,
    /// The unit with its drop-ins, or the manifest, as they were last read.
    texts: BTreeMap<String, String>,
}

impl Loaded {
    /// Whether the member is started from a unit or a manifest.
    pub fn has_files(&self) -> bool {
        self.launcher.is_some()
    }

    /// Whether the unit or the manifest was taken away.
    pub fn is_gone(&self) -> bool {
        self.launcher.as_ref().is_some_and(|path| !self.texts.contains_key(path))
    }

    /// The name of the unit.
    pub fn unit(&self) -> Option<&str> {
        self.launcher.as_ref()?.rsplit('/').next()?.strip_suffix(".service")
    }
}

fn unsupported(runner: &Runner<'_>, what: String) -> Stop {
    WorldError::Unsupported { world: runner.world.name(), what }.into()
}

/// Loads the files of `files=`: the unit or the manifest, followed by the files that it needs.
/// A path that ends in `.service.d` or `/service.d` is a directory of drop-ins.
pub fn adopt(runner: &mut Runner<'_>, member: MemberIndex, paths: &str) -> Result<(), Stop> {
    let mut paths = paths.split(',').map(str::to_owned);
    let launcher = paths.next();
    let (drop_ins, environment) = paths.partition(|path| path.ends_with("service.d"));
    runner.supervisors.service(member).loaded =
        Loaded { launcher, drop_ins, environment, ..Loaded::default() };
    // Nothing was loaded before, so a change means that the file exists.
    let exists = reload(runner, member)?;
    if exists {
        apply(runner, member)
    } else {
        Err(Stop::Impossible(
            "the unit or manifest in `files=` does not exist: write it with `disk-file` first"
                .to_owned(),
        ))
    }
}

/// Reads the unit or the manifest again. Returns whether it has changed.
pub fn reload(runner: &mut Runner<'_>, member: MemberIndex) -> Result<bool, Stop> {
    let service = runner.supervisors.services.get(&member);
    let Some(path) = service.and_then(|service| service.loaded.launcher.clone()) else {
        return Ok(false);
    };
    let texts = if runner.supervisors.policy(member).kind == Kind::Kubelet {
        BTreeMap::from_iter(manifest(runner, member, &path)?.map(|text| (path, text)))
    } else {
        let mut paths = runner.supervisors.service(member).loaded.drop_ins.clone();
        paths.extend([format!("{path}.d"), path]);
        let disk = runner.sidecars()?;
        paths.iter().flat_map(|path| disk.read_files(path, member)).collect()
    };
    let loaded = &mut runner.supervisors.service(member).loaded;
    let has_changed = loaded.texts != texts;
    loaded.texts = texts;
    Ok(has_changed)
}

/// Reads the manifest of etcd. The kubelet loads every file in the manifest directory that is not
/// hidden, including backup copies, so two different manifests of etcd are an error.
fn manifest(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    path: &str,
) -> Result<Option<String>, Stop> {
    let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
    let mut files = runner.sidecars()?.read_files(directory, member);
    // Other manifests may mention etcd too, as the API server's does, so the reader decides about
    // them. The search for the word only spares most files from being parsed at every poll. The
    // file at `path` counts even if the reader refuses it, so that `apply` reports the reason.
    let runs_etcd = |text: &str| {
        let texts = BTreeMap::from([(path.to_owned(), text.to_owned())]);
        runner.supervisors.read_launcher.is_some_and(|read| read(path, &texts).is_ok())
    };
    files.retain(|(file, text)| {
        is_loaded(file) && text.contains("etcd") && (file == path || runs_etcd(text))
    });
    files.dedup_by(|(_, one), (_, other)| one == other);
    if let [(one, _), (other, _), ..] = &files[..] {
        let what = format!(
            "tell whether the kubelet runs {one} or {other}: keep copies in another directory"
        );
        return Err(unsupported(runner, what));
    }
    Ok(files.pop().map(|(_, text)| text))
}

/// Whether a file in the manifest directory counts, by its name. The temporary file of `sed -i`
/// does not, because it is about to replace the manifest. GNU sed names that file `sed`, followed
/// by six random letters or digits.
fn is_loaded(path: &str) -> bool {
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    let is_temporary =
        name.strip_prefix("sed").is_some_and(|rest| rest.len() == 6 && !rest.contains('.'));
    !name.starts_with('.') && !is_temporary
}

/// Gives the member's next start the flags of its files, if it has any. The run stops as
/// unsupported if the flags cannot be determined.
pub fn apply(runner: &mut Runner<'_>, member: MemberIndex) -> Result<(), Stop> {
    let loaded = runner.supervisors.services.get(&member).map(|service| &service.loaded);
    let Some(Loaded { launcher: Some(path), environment, texts, .. }) = loaded else {
        return Ok(());
    };
    let path = path.clone();
    let mut texts = texts.clone();
    for file in environment.clone() {
        texts.extend(runner.sidecars()?.read_files(&file, member));
    }
    let flags = match runner.supervisors.read_launcher {
        Some(read) => read(&path, &texts),
        None => Err("this program has registered no reader of units and manifests".to_owned()),
    };
    let flags =
        flags.map_err(|why| unsupported(runner, format!("start etcd from {path}: {why}")))?;
    let host = &mut runner.cluster[member];
    host.new_flags.clear();
    if let Some(launch) = &mut host.launch {
        launch.flags.clone_from(&flags);
    }
    host.flags = flags;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_file_decides_whether_it_is_loaded() {
        assert!(is_loaded("/srv/k8s/.config/manifests/etcd.yaml"));
        assert!(is_loaded("/srv/sedona/manifests/etcd.yaml"));
        assert!(is_loaded("/etc/kubernetes/manifests/sedona-etcd.yaml"));
        assert!(is_loaded("/etc/kubernetes/manifests/seda.yaml"));
        assert!(!is_loaded("/etc/kubernetes/manifests/.etcd.yaml.swp"));
        assert!(!is_loaded("/etc/kubernetes/manifests/sedA1b2C3"));
    }
}
