//! Collects the variables of a unit. Source: "Environment" in systemd.exec(5).

use detsim_outcomes::advice::Advice;

use super::sandboxing::{MANAGED, paths};
use super::syntax::{Directive, Unit, Word};
use crate::files::Text;
use crate::formats::variables::{Variables, assignment, is_name};
use crate::formats::{Reader, env_files, not_found};
use crate::launcher::HostFile;
use crate::{CAUTION, Problem, Remedy, Setting, Topic, Unreadable, is_tuning};

/// Reports a line about an `ETCD_` variable that systemd ignores. The remedy turns the variable on,
/// so it has an edit only if the variable just tunes the member.
fn ignored_line(file: &Text, number: usize, key: &str) -> Option<Problem> {
    let place = file.at(number);
    let (what, remedy) = if let Some(name) = key.strip_prefix("export ETCD_") {
        let is_safe = is_tuning(&Setting::variable(place.clone(), name, "").flag());
        let edit = is_safe.then(|| place.replace(Topic::Settings, "export ", ""));
        (
            "systemd ignores a line that begins with `export`.",
            Remedy::new(Advice::RemoveExport, edit),
        )
    } else if key.starts_with("ETCD_") {
        (
            "systemd ignores a line that is not `NAME=value`.",
            Remedy::new(Advice::CorrectIneffective, []),
        )
    } else {
        return None;
    };
    Some(Problem { topic: Topic::Settings, ..place.reject(what, remedy.then(CAUTION)) })
}

/// The variables of one `Environment=`, if all of its words are assignments.
fn assignments(unit: &Unit, directive: &Directive) -> Option<Vec<Setting>> {
    let mut line = directive.line;
    let variable = |word: Word| {
        let (name, value) = assignment(&word.value)?;
        let place = directive.text.find(name, line);
        line = place.line;
        Some(Setting::variable(place, name, value))
    };
    directive.parse(|value| unit.words(value)?.into_iter().map(variable).collect())
}

impl Reader<'_> {
    /// Collects the unit's variables, and the paths of its environment files. Variables from files
    /// override those of `Environment=`, regardless of their order in the unit.
    pub(super) fn environment(
        &mut self,
        text: &Text,
        unit: &Unit,
    ) -> Result<(Variables, Vec<HostFile>), Unreadable> {
        let mut all = Variables::default();
        for (key, variable, parent) in MANAGED {
            let paths =
                Vec::from_iter(paths(unit, key).into_iter().map(|it| format!("{parent}/{}", it.0)));
            all.extend(
                (!paths.is_empty())
                    .then(|| Setting::variable(text.at(0), variable, &paths.join(":"))),
            );
        }
        for directive in unit.list("Environment") {
            all.extend(assignments(unit, directive).into_iter().flatten());
        }
        let mut files = Vec::new();
        for directive in unit.list("EnvironmentFile") {
            let is_plain = |path: &String| path.starts_with('/') && !path.contains(['*', '?', '[']);
            let read = |value: &str| {
                unit.specify(value.strip_prefix('-').unwrap_or(value)).filter(is_plain)
            };
            let Some(named) = directive.parse(read) else { continue };
            let Some(path) = self.files.find(&text.path, &named) else {
                // Only the prefix `-` makes a file optional.
                if !directive.value.starts_with('-') {
                    return directive.place().refuse(not_found(&named));
                }
                self.note_missing_optional(&directive.place(), &named);
                continue;
            };
            let file = self.files.read(&path)?;
            let content = env_files::of_systemd(&file)?;
            if self.files.marked.contains(&path)
                && content.variables.first().is_some_and(|it| it.place.line == 1)
            {
                return file.at(1).refuse("systemd ignores this line, because the file begins with a byte order mark: save it without one");
            }
            all.extend(content.variables);
            let ignored =
                content.ignored.iter().filter_map(|(line, key)| ignored_line(&file, *line, key));
            self.found.problems.extend(ignored);
            files.push(HostFile { local: file.at(0).file, on_host: named });
        }
        for directive in unit.list("UnsetEnvironment") {
            let names = directive.parse(|it| it.split(' ').all(is_name).then(|| it.split(' ')));
            names.into_iter().flatten().for_each(|name| all.remove(name));
        }
        Ok((all, files))
    }
}
