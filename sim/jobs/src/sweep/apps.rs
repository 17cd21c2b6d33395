//! Turns the commands of `--app` into a profile, from which a sweep generates scenarios.

use std::borrow::Cow;
use std::path::PathBuf;
use std::time::Duration;

use crate::engine::Usage;
use crate::engine::library::{Loaded, parse};
use crate::engine::paths::shown;
use crate::engine::store::Store;
use detsim::language::apps::split;
use detsim::language::ast::Statement;
use detsim::language::value::{Settings, Value, quoted_if_needed};
use detsim::run::Registry;

use super::kubernetes;

/// The name of the generated profile.
const NAME: &str = "app";

/// The user's programs, at which a sweep aims its faults.
#[derive(Clone, Debug, Default)]
pub struct Apps {
    /// A command for each program, in which `${endpoints}` stands for the members' URLs.
    pub commands: Vec<String>,
    /// How many copies of each program run, each on its own host. 0 counts as 1.
    pub copies: u8,
    /// The files and directories that the programs read, separated by commas.
    pub files: Option<String>,
    /// How long after its exit a program is restarted. No exit then fails a run.
    pub restart: Option<Duration>,
    /// How many processors each program sees.
    pub cores: Option<u64>,
    /// Whether the cluster is also restored from a snapshot.
    pub restore: bool,
    /// The directory with `kube-apiserver` and `kubectl`, if the programs are controllers.
    pub kubernetes: Option<PathBuf>,
    /// The user's steps. Each has files or directories of manifests, separated by commas, which it
    /// applies. After `delete=`, it deletes their objects.
    pub steps: Vec<String>,
    /// The nemeses to leave out. For a controller also `built-in`, and the kinds and fields that are not
    /// compared.
    pub without: Vec<String>,
}

impl Apps {
    /// Writes the profile to a file, from which any seed can be replayed. Returns its path.
    /// `None` if there is no program, or if there was an error, which the directory then notes.
    pub(super) fn save(&self, directory: &Store, registry: Registry) -> Option<String> {
        let profile = directory.defer_error(self.profile(registry))??;
        let path =
            directory.defer_error(directory.put(&format!("{NAME}.scenario"), profile.text()))?;
        Some(shown(&path))
    }

    /// Builds the profile. `None` if the user has named no program.
    ///
    /// # Errors
    ///
    /// If a command needs a shell, a controller has no manifests, or the parser refuses an option.
    pub(super) fn profile(&self, registry: Registry) -> Result<Option<Loaded>, Usage> {
        if self.commands.is_empty() {
            return Ok(None);
        }
        // A command that cannot be split is refused by the parser below.
        let mut words =
            self.commands.iter().filter_map(|command| split(command)).flat_map(|line| line.words);
        if let Some(word) = words.find(|word| ["&&", "||", "|", ">"].contains(&word.as_str())) {
            return Err(Usage(format!("--app: `{word}` needs a shell: use `bash -c \"...\"`")));
        }
        let mut text = format!("profile{}", if self.restore { " restore" } else { "" });
        let nemeses =
            self.without.iter().filter(|it| self.kubernetes.is_none() || !kubernetes::is_own(it));
        let known =
            Vec::from_iter(registry.vocabulary().nemeses.iter().map(|nemesis| nemesis.name));
        if let Some(word) = nemeses.clone().find(|word| !known.contains(&word.as_str())) {
            let own =
                if self.kubernetes.is_some() { "built-in, a kind such as Job, or " } else { "" };
            return Err(Usage(format!(
                "--without: expected {own}one of {}; found `{word}`",
                known.join(", ")
            )));
        }
        text.extend(nemeses.map(|nemesis| format!(" without={}", quoted_if_needed(nemesis))));
        text += &match &self.kubernetes {
            Some(directory) => kubernetes::cluster(self, directory),
            None => "\ncluster n1 n2 n3\n".to_owned(),
        };
        // A controller exits when it loses its Lease, and the kubelet then restarts it.
        let restart = self.restart.or(self.kubernetes.as_ref().map(|_| Duration::from_secs(1)));
        let commands = self
            .commands
            .iter()
            .flat_map(|command| std::iter::repeat_n(command, self.copies.max(1).into()));
        for (command, number) in commands.zip(1..) {
            let all = [
                ("cmd", Some(Value::Text(command.clone()))),
                ("files", self.files.clone().map(Value::Text)),
                ("restart", restart.map(Value::Duration)),
                ("cpus", self.cores.map(Value::Count)),
            ];
            let settings =
                Settings::of(all.into_iter().filter_map(|(name, value)| Some((name, value?))));
            text += &format!("{}\n", Statement::App { name: format!("a{number}"), settings });
        }
        if let Some(directory) = &self.kubernetes {
            text += &kubernetes::steps(&self.steps, directory)?;
        }
        // The user has written no file, so a line and a column would mean nothing.
        let without_position = |Usage(all)| {
            let first = all.lines().next().and_then(|line| line.split_once(": "));
            Usage(format!("--app: {}", first.map_or(&*all, |(_, what)| what)))
        };
        Ok(Some(parse(NAME, NAME, &text, registry).map_err(without_position)?.0))
    }
}

/// Renames the profile of `--app` to the path that [`Apps::save`] returned, so that `replay` can
/// find it. Other scenarios are returned unchanged.
pub(super) fn as_file<'a>(scenario: &'a Loaded, file: Option<&str>) -> Cow<'a, Loaded> {
    match file {
        Some(file) if scenario.name == NAME => {
            Cow::Owned(Loaded { name: file.to_owned(), ..scenario.clone() })
        }
        _ => Cow::Borrowed(scenario),
    }
}
