//! Where scenarios come from: the `scenarios` folder found upwards from where the command is given,
//! or else the copies in the binary; or any file that is named, be it a scenario, a plan, or what a
//! run left behind, which knows its plan.

use std::path::{Path, PathBuf};

use detsim_reports::page;
use serde::Deserialize;

use super::Usage;
use crate::language::{Script, SyntaxError, parse, refuse_idle};
use crate::run::VOCABULARY;

/// The scenarios that were there when the binary was built, by name.
const EMBEDDED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// Errors of one file that are told.
const ERRORS_MAX: usize = 10;

/// A scenario or plan that was read.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// `partition/leader-isolated`; for a file that was named, its path as it was named.
    pub name: String,
    /// What it says.
    pub script: Script,
    /// What it is about.
    pub story: Vec<String>,
}

impl Loaded {
    /// A script under a name, with the story that it tells.
    pub fn new(name: &str, script: Script) -> Loaded {
        let story = script.story().into_iter().map(str::to_owned).collect();
        Loaded { name: name.to_owned(), script, story }
    }
}

/// The scenarios at hand.
#[derive(Debug)]
pub struct Library {
    /// Names, texts and files, in the order of names.
    entries: Vec<(String, Text)>,
}

#[derive(Debug)]
enum Text {
    File(PathBuf),
    Embedded(&'static str),
}

impl Library {
    /// Looks for the folder.
    pub fn find() -> Library {
        let here = std::env::current_dir().unwrap_or_default();
        let root = here.ancestors().map(|above| above.join("scenarios")).find(|it| it.is_dir());
        let mut entries = Vec::new();
        match root {
            Some(root) => collect(&root, &root, &mut entries),
            None => {
                let embedded =
                    EMBEDDED.iter().map(|(name, text)| ((*name).to_owned(), Text::Embedded(text)));
                entries.extend(embedded);
            }
        }
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        Library { entries }
    }

    /// The scenarios' names.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.entries.iter().map(|(name, _)| name.as_str())
    }

    /// The files, where scenarios are files.
    pub fn files(&self) -> Vec<PathBuf> {
        let files = self.entries.iter().filter_map(|(_, text)| match text {
            Text::File(path) => Some(path.clone()),
            Text::Embedded(_) => None,
        });
        files.collect()
    }

    /// The scenarios that are named: by name, by the group before the slash, or by file. All of
    /// them when none is named.
    pub fn select(&self, wanted: &[String]) -> Result<Vec<Loaded>, Usage> {
        if wanted.is_empty() {
            return self.entries.iter().map(|(name, text)| load(name, text)).collect();
        }
        let mut selected = Vec::new();
        for wanted in wanted {
            selected.extend(self.matching(wanted)?);
        }
        Ok(selected)
    }

    /// The one scenario or plan that is named.
    pub fn one(&self, wanted: &str) -> Result<Loaded, Usage> {
        match self.matching(wanted)?.as_slice() {
            [one] => Ok(one.clone()),
            many => Err(Usage(format!("`{wanted}` matches {} scenarios: choose one", many.len()))),
        }
    }

    fn matching(&self, wanted: &str) -> Result<Vec<Loaded>, Usage> {
        let group = format!("{}/", wanted.trim_end_matches('/'));
        let found: Vec<&(String, Text)> = self
            .entries
            .iter()
            .filter(|(name, _)| name == wanted || name.starts_with(&group))
            .collect();
        if !found.is_empty() {
            return found.into_iter().map(|(name, text)| load(name, text)).collect();
        }
        let path = Path::new(wanted);
        if path.is_file() {
            return Ok(vec![load(wanted, &Text::File(path.to_owned()))?]);
        }
        let names = self.names();
        let groups = names.clone().filter_map(|name| name.split_once('/')).map(|(group, _)| group);
        let meant = crate::language::nearest(wanted, names.chain(groups))
            .map_or_else(String::new, |name| format!("; did you mean `{name}`?"));
        Err(Usage(format!("there is no scenario and no file `{wanted}`{meant}")))
    }
}

fn collect(root: &Path, directory: &Path, entries: &mut Vec<(String, Text)>) {
    // A folder that cannot be read holds no scenarios.
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect(root, &path, entries);
        } else if path.extension().is_some_and(|extension| extension == "scenario") {
            let name = path.strip_prefix(root).unwrap_or(&path).with_extension("");
            entries.push((name.display().to_string(), Text::File(path)));
        }
    }
}

fn load(name: &str, text: &Text) -> Result<Loaded, Usage> {
    let (file, text) = match text {
        Text::Embedded(text) => (format!("scenarios/{name}.scenario"), (*text).to_owned()),
        Text::File(path) => {
            let text = std::fs::read_to_string(path)
                .map_err(|error| Usage(format!("{}: {error}", path.display())))?;
            (shown(path), planned(path, text)?)
        }
    };
    let script = read(&file, &text)?;
    refuse_idle(&file, &script, VOCABULARY).map_err(|errors| told(&file, &errors))?;
    Ok(Loaded::new(name, script))
}

/// A script's text, or the plan in a record or page of a run.
fn planned(path: &Path, text: String) -> Result<String, Usage> {
    #[derive(Deserialize)]
    struct Record {
        plan: String,
    }
    let (what, plan) = match text.trim_start().chars().next() {
        Some('{') => {
            let record: Option<Record> = serde_json::from_str(&text).ok();
            ("record", record.map(|record| record.plan))
        }
        Some('<') => ("page", page::plan_of(&text)),
        _ => return Ok(text),
    };
    let plan = plan.filter(|plan| !plan.is_empty());
    plan.ok_or_else(|| Usage(format!("{}: not a {what} of a run with a plan", shown(path))))
}

/// Reads a script; what is wrong with it is told line by line.
pub fn read(name: &str, text: &str) -> Result<Script, Usage> {
    parse(name, text, VOCABULARY).map_err(|errors| told(name, &errors))
}

/// The first errors of a file: what follows is often of the same cause.
fn told(name: &str, errors: &[SyntaxError]) -> Usage {
    let mut shown: Vec<String> = errors.iter().take(ERRORS_MAX).map(ToString::to_string).collect();
    if errors.len() > ERRORS_MAX {
        shown.push(format!("{name}: and {} more errors", errors.len() - ERRORS_MAX));
    }
    Usage(shown.join("\n"))
}

/// A path as it is shorter to say from here.
pub fn shown(path: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(&here).unwrap_or(path).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_no_script_at_all_is_not_told_line_by_line() {
        let text = "cluster n1\n".to_owned() + &"nonsense\n".repeat(200);
        let Usage(told) = read("it", &text).expect_err("it is not legal");
        let lines: Vec<&str> = told.lines().collect();
        assert_eq!(lines.len(), ERRORS_MAX + 1);
        assert_eq!(lines[ERRORS_MAX], "it: and 190 more errors");
    }

    #[test]
    fn what_a_run_left_behind_knows_its_plan() {
        let plan = "seed 7\ncluster n1\nput k \"<a & b>\"\n";
        let path = Path::new("run.any");
        let planned = |text: String| planned(path, text).map_err(|Usage(what)| what);
        assert_eq!(planned(plan.to_owned()).as_deref(), Ok(plan));
        let record = serde_json::json!({"scenario": "it", "plan": plan});
        assert_eq!(planned(record.to_string()).as_deref(), Ok(plan));
        let refused = planned("{}".to_owned()).unwrap_err();
        assert_eq!(refused, "run.any: not a record of a run with a plan");
        assert!(planned("<!doctype html>".to_owned()).is_err());
    }
}
