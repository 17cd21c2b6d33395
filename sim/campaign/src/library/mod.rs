//! Finds scenarios: in the nearest `scenarios` directory in or above the current directory, or else
//! embedded in the binary. Also loads named files: a scenario, a plan, or a run's record or report,
//! which contain its plan.
//!
//! A scenario's name is its top-level directory (its group) plus its file name without the
//! extension. Subdirectories are not part of the name, so moving a scenario within its group does
//! not rename it.

pub mod cluster;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use detsim::capability::Capability;
use detsim::language::ast::{Expect, Statement};
use detsim::language::choices::Template;
use detsim::language::{Script, SyntaxError, refuse_idle};
use detsim::run::{Options, Registry};
use detsim::swarm::Cluster;
use detsim::swarm::profiles::SwarmProfile;
use detsim::swarm::replaced::{current_name, successor};
use detsim_record::Build;
use detsim_record::words::counted;
use detsim_reports::run_report;
use detsim_results::tally::GENERATED;
use serde::Deserialize;

use crate::paths::{is_bundle, shown};
use crate::{About, Usage, criteria, header};

/// The scenarios embedded at build time, by path.
const EMBEDDED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// Maximum number of errors reported per file.
const ERRORS_MAX: usize = 10;

/// A parsed scenario or plan.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// `partition/leader-isolated`, or a file's path as given.
    pub name: String,
    /// The script. If it depends on the seed, this is only a sample: see [`crate::job::draw`].
    pub script: Script,
    /// The lines of the file's first comment block.
    pub story: Vec<String>,
    /// How the script depends on the seed.
    pub form: Form,
    /// The build of detsim that recorded the file, if it is a plan whose header names one.
    pub recorded_by: Option<Build>,
    /// The workloads, nemeses and checkers with which the scenario is parsed and run.
    pub registry: Registry,
}

/// How a scenario's script depends on the seed.
#[derive(Clone, Debug)]
pub enum Form {
    /// All seeds run the same script.
    Fixed,
    /// The file has random choices, and each seed resolves them.
    Choices(Arc<Template>),
    /// Each seed generates a scenario around this profile.
    Profile(Arc<SwarmProfile>),
    /// Each seed generates a load and faults for this cluster, which deployment files describe.
    Cluster(Arc<Cluster>),
    /// The script was generated for one seed. Only that seed generates it again.
    Drawn,
}

impl Loaded {
    /// Names a script and extracts its header comment.
    pub fn new(name: &str, script: Script, registry: Registry) -> Loaded {
        let story = script.story().into_iter().map(str::to_owned).collect();
        let name = name.to_owned();
        Loaded { name, script, story, form: Form::Fixed, recorded_by: None, registry }
    }

    /// Parses a script that has no choices.
    ///
    /// # Errors
    ///
    /// With the script's first errors, one on each line.
    pub fn read(name: &str, text: &str, registry: Registry) -> Result<Loaded, Usage> {
        let script = registry.parse(name, text).map_err(|errors| syntax_errors(name, &errors))?;
        Ok(Loaded::new(name, script, registry))
    }

    /// Returns a scenario with the same name and another script.
    #[must_use]
    pub fn with_script(&self, script: Script) -> Loaded {
        Loaded::new(&self.name, script, self.registry)
    }

    /// A scenario that a sweep has generated.
    pub fn generated(script: Script, registry: Registry) -> Loaded {
        Loaded { form: Form::Drawn, ..Loaded::new(GENERATED, script, registry) }
    }

    /// Returns this scenario with the script that one seed has generated from it.
    #[must_use]
    pub fn drawn(&self, script: Script) -> Loaded {
        Loaded { story: self.story.clone(), form: Form::Drawn, ..self.with_script(script) }
    }

    /// The scenario's text with its random choices, if it has any that are still open.
    pub fn template(&self) -> Option<&Template> {
        match &self.form {
            Form::Fixed | Form::Drawn | Form::Cluster(_) => None,
            Form::Choices(template) => Some(template),
            Form::Profile(profile) => Some(&profile.template),
        }
    }

    /// Whether the scenario's file has a `profile` line.
    pub fn is_profile(&self) -> bool {
        matches!(self.form, Form::Profile(_))
    }

    /// Whether each seed generates a whole script from this scenario, which is then a profile or a
    /// deployment.
    pub fn is_generator(&self) -> bool {
        matches!(self.form, Form::Profile(_) | Form::Cluster(_))
    }

    /// The scenario's text in the standard format, including its random choices.
    pub fn text(&self) -> String {
        self.template().map_or_else(|| self.script.to_string(), Template::to_string)
    }

    /// The header comment as one paragraph.
    pub fn description(&self) -> String {
        let prose = self.story.iter().filter(|line| !header::is_header_line(line));
        Vec::from_iter(prose.cloned()).join(" ")
    }

    /// The capabilities that a world must have to run this scenario with any seed.
    pub fn needs(&self) -> Vec<Capability> {
        if let Some(template) = self.template() {
            return template.needs().to_vec();
        }
        let needs = detsim::language::needs(&self.script, self.registry.vocabulary());
        needs.map(|need| need.capability).collect()
    }

    /// Whether this scenario is built into detsim. A user's file with the same name and another
    /// text is not.
    pub fn is_shipped(&self) -> bool {
        let mut namesakes = EMBEDDED.iter().filter(|(path, _)| name_of(path) == self.name);
        namesakes.any(|(_, text)| {
            canonical("", text, self.registry).is_ok_and(|text| text == self.text())
        })
    }

    /// Whether one of the words in `sought` is this scenario's name or path, and not just its
    /// group.
    pub(crate) fn is_named_in(&self, sought: &[String]) -> bool {
        sought.iter().any(|word| *word == self.name || name_of(word) == self.name)
    }

    /// Whether the scenario has an `expect finding` line, and so passes only if a checker finds a
    /// violation.
    pub fn expects_finding(&self) -> bool {
        self.script
            .statements()
            .any(|(_, statement)| matches!(statement, Statement::Expect(Expect::Finding(_))))
    }
}

/// The available scenarios.
#[derive(Debug)]
pub struct Library {
    /// Sorted by name.
    entries: Vec<Entry>,
    registry: Registry,
}

/// A scenario that has been found, but not yet parsed.
#[derive(Debug)]
struct Entry {
    /// A name such as `disk/full`. If two scenarios would have the same name, each has its path
    /// instead.
    name: String,
    /// The path below the library's directory, without the extension: `disk/space/full`.
    path: String,
    text: Text,
}

/// Where the text of a scenario is.
#[derive(Debug)]
enum Text {
    File(PathBuf),
    Embedded(&'static str),
}

impl Entry {
    /// Whether `selected` is this entry's name, its path, or a directory above it.
    fn is_selected_by(&self, selected: &str) -> bool {
        !selected.is_empty()
            && (self.name == selected || Path::new(&self.path).starts_with(selected))
    }

    fn file(&self) -> Option<PathBuf> {
        match &self.text {
            Text::File(path) => Some(path.clone()),
            Text::Embedded(_) => None,
        }
    }

    fn load(&self, registry: Registry) -> Result<Loaded, Usage> {
        match &self.text {
            Text::File(path) => load_file(&self.name, path, registry),
            Text::Embedded(text) => {
                load(&self.name, &format!("scenarios/{}.scenario", self.path), text, registry)
            }
        }
    }
}

/// The name of the scenario at a path: `disk/space/full` becomes `disk/full`.
fn name_of(path: &str) -> String {
    match (path.split_once('/'), path.rsplit_once('/')) {
        (Some((group, _)), Some((_, stem))) => format!("{group}/{stem}"),
        _ => path.to_owned(),
    }
}

impl Library {
    /// Finds the `scenarios` directory, falling back to the embedded copies.
    pub fn find(registry: Registry) -> Library {
        // If the current directory is unknown, only the relative path `scenarios` is tried.
        let here = std::env::current_dir().unwrap_or_default();
        let root = here.ancestors().map(|above| above.join("scenarios")).find(|root| root.is_dir());
        match root {
            Some(root) => Library::in_directory(&root, registry),
            None => Library::embedded(registry),
        }
    }

    /// The scenarios that were shipped with the binary.
    pub fn embedded(registry: Registry) -> Library {
        let embedded =
            EMBEDDED.iter().map(|(path, text)| ((*path).to_owned(), Text::Embedded(text)));
        Library::named(embedded.collect(), registry)
    }

    /// The scenarios and plans in and below `root`.
    pub fn in_directory(root: &Path, registry: Registry) -> Library {
        let mut entries = Vec::new();
        collect(root, root, &mut entries);
        Library::named(entries, registry)
    }

    /// Names the scenarios that were found at these paths.
    fn named(by_path: Vec<(String, Text)>, registry: Registry) -> Library {
        let mut namesakes: BTreeMap<String, usize> = BTreeMap::new();
        for (path, _) in &by_path {
            *namesakes.entry(name_of(path)).or_default() += 1;
        }
        let entry = |(path, text): (String, Text)| {
            let name = name_of(&path);
            Entry { name: if namesakes[&name] == 1 { name } else { path.clone() }, path, text }
        };
        let mut entries: Vec<Entry> = by_path.into_iter().map(entry).collect();
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Library { entries, registry }
    }

    /// The scenarios' names.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.entries.iter().map(|entry| entry.name.as_str())
    }

    /// The scenario files; empty for embedded scenarios.
    pub fn files(&self) -> Vec<PathBuf> {
        self.entries.iter().filter_map(Entry::file).collect()
    }

    /// The files of the scenarios that have this name or are in this group.
    pub fn files_named(&self, name: &str) -> Vec<PathBuf> {
        let found = self.entries.iter().filter(|entry| entry.is_selected_by(name));
        found.filter_map(Entry::file).collect()
    }

    /// Loads scenarios by name, group (`planted`), subdirectory (`planted/raft`), file or
    /// directory. If `sought` is empty, it loads all scenarios except the profiles. All deployment
    /// files together become one scenario.
    ///
    /// # Errors
    ///
    /// If a name matches nothing, or a script cannot be read or has errors.
    pub fn select(&self, sought: &[String]) -> Result<Vec<Loaded>, Usage> {
        if sought.is_empty() {
            let all = self.entries.iter().map(|entry| entry.load(self.registry));
            return all.filter(|loaded| !loaded.as_ref().is_ok_and(Loaded::is_profile)).collect();
        }
        let (files, mut names): (Vec<_>, Vec<_>) =
            sought.iter().cloned().partition(|name| cluster::is_deployment(name));
        if !files.is_empty() {
            names.push(files.join(","));
        }
        let mut selected = Vec::new();
        for name in names {
            selected.extend(self.matching(&name)?);
        }
        Ok(selected)
    }

    /// Loads the scenarios that have this name or are in this group, such as `profiles`.
    ///
    /// # Errors
    ///
    /// If one of them has errors.
    pub fn group(&self, name: &str) -> Result<Vec<Loaded>, Usage> {
        let found = self.entries.iter().filter(|entry| entry.is_selected_by(name));
        found.map(|entry| entry.load(self.registry)).collect()
    }

    /// Loads exactly one scenario or plan.
    ///
    /// # Errors
    ///
    /// As `select`, and if the name matches several.
    pub fn one(&self, selected: &str) -> Result<Loaded, Usage> {
        match self.matching(selected)?.as_slice() {
            [one] => Ok(one.clone()),
            several => {
                Err(Usage(format!("`{selected}` matches {} scenarios: choose one", several.len())))
            }
        }
    }

    /// Loads what one name selects. The order of the attempts decides what an ambiguous name means.
    fn matching(&self, selected: &str) -> Result<Vec<Loaded>, Usage> {
        // A directory of the user's takes precedence over a group with the same name.
        let files = Library::in_directory(Path::new(selected), self.registry).files();
        if !files.is_empty() {
            let load = |path: PathBuf| load_file(&path.display().to_string(), &path, self.registry);
            return files.into_iter().map(load).collect();
        }
        let found = self.group(selected)?;
        if !found.is_empty() {
            return Ok(found);
        }
        if cluster::is_deployment(selected) {
            return Ok(vec![cluster::load(selected, self.registry)?]);
        }
        let path = Path::new(selected);
        if path.is_file() {
            return Ok(vec![load_file(selected, path, self.registry)?]);
        }
        // A directory of the user's own scenarios does not hide the shipped ones.
        let shipped = Library::embedded(self.registry).group(selected)?;
        if !shipped.is_empty() {
            return Ok(shipped);
        }
        if path.is_dir() {
            return Err(Usage(format!("the directory {selected} has no file named *.scenario")));
        }
        // Earlier versions had profiles that have since been renamed or replaced.
        if let Some(stem) = name_of(selected).strip_prefix("profiles/") {
            if current_name(stem) != stem {
                return self.matching(&format!("profiles/{}", current_name(stem)));
            }
            if let Some(now) = successor(stem) {
                let what = format!("`{selected}` no longer exists: use `{now}` in its place");
                return Err(Usage(what));
            }
        }
        let names = self.names();
        let groups = names.clone().filter_map(|name| name.split_once('/')).map(|(group, _)| group);
        let meant = detsim::language::did_you_mean(selected, names.chain(groups));
        Err(Usage(format!("there is no scenario and no file `{selected}`{meant}")))
    }
}

/// Adds the scenarios and plans in and below `directory`, each with its path below `root`.
fn collect(root: &Path, directory: &Path, entries: &mut Vec<(String, Text)>) {
    // A directory that cannot be read holds no scenarios.
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        // Output directories contain the scenarios of failed runs, which are not the user's tests.
        if path.ends_with("detsim-out") || path.join("sweep.jsonl").exists() {
            continue;
        }
        if path.is_dir() {
            collect(root, &path, entries);
        } else if path
            .extension()
            .is_some_and(|extension| extension == "scenario" || extension == "plan")
        {
            let name = path.strip_prefix(root).unwrap_or(&path).display().to_string();
            let name = name.strip_suffix(".scenario").unwrap_or(&name).to_owned();
            entries.push((name, Text::File(path)));
        }
    }
}

fn load_file(name: &str, path: &Path, registry: Registry) -> Result<Loaded, Usage> {
    if is_bundle(path) {
        return Err(Usage(format!("{name} is a bundle: `detsim replay {name}` unpacks its plan")));
    }
    let text = std::fs::read_to_string(path).in_file(path)?;
    load(name, &shown(path), &extract_plan(path, text)?, registry)
}

/// Like [`parse`], but also refuses a script that could not test what it seems to test. `file` is
/// the name for error messages.
pub(crate) fn load(
    name: &str,
    file: &str,
    text: &str,
    registry: Registry,
) -> Result<Loaded, Usage> {
    let (loaded, samples) = parse(name, file, text, registry)?;
    for script in &samples {
        if !loaded.is_profile() {
            refuse_idle(file, script, registry.vocabulary())
                .map_err(|errors| syntax_errors(file, &errors))?;
        }
        if let Some(stray) = header::find_misplaced(script) {
            return Err(Usage(format!("{file}:{stray}")));
        }
        for defect in Options::of(script, 0).accepted() {
            criteria::require_known(&format!("{file}: `option accept=`"), defect)?;
        }
    }
    Ok(loaded)
}

/// Parses a scenario, plan or profile. Also returns sample scripts that together contain every
/// alternative of its random choices.
///
/// # Errors
///
/// As [`Loaded::read`], and if a plan is truncated or names a build that this one cannot read.
pub fn parse(
    name: &str,
    file: &str,
    text: &str,
    registry: Registry,
) -> Result<(Loaded, Vec<Script>), Usage> {
    // This check comes first, because a truncated line would give a misleading syntax error.
    let recorded_by = header::recorded_by(text).about(file)?;
    if let Some(recorder) = &recorded_by {
        header::require_complete(text, recorder).about(file)?;
    }
    let vocabulary = registry.vocabulary();
    let refuse = |errors: Vec<SyntaxError>| syntax_errors(file, &errors);
    let (form, samples) = match Template::read(file, text, vocabulary).map_err(refuse)? {
        None => (Form::Fixed, vec![Loaded::read(file, text, registry)?.script]),
        Some((template, samples)) if template.profile().is_some() => {
            let profile = SwarmProfile::new(file, template, &samples, vocabulary);
            (Form::Profile(Arc::new(profile.map_err(refuse)?)), samples)
        }
        Some((template, samples)) => (Form::Choices(Arc::new(template)), samples),
    };
    Ok((Loaded { form, recorded_by, ..Loaded::new(name, samples[0].clone(), registry) }, samples))
}

/// A file's text as `detsim fmt` writes it.
///
/// # Errors
///
/// As [`parse`].
pub fn canonical(file: &str, text: &str, registry: Registry) -> Result<String, Usage> {
    Ok(parse(file, file, text, registry)?.0.text())
}

/// Extracts the plan if `text` is a run's record or HTML report. Any other text is returned
/// unchanged.
fn extract_plan(path: &Path, text: String) -> Result<String, Usage> {
    #[derive(Deserialize)]
    struct Record {
        plan: String,
    }
    let (what, plan) = match text.trim_start().chars().next() {
        Some('{') => ("record", serde_json::from_str(&text).ok().map(|Record { plan }| plan)),
        Some('<') => ("report", run_report::plan_of(&text)),
        _ => return Ok(text),
    };
    let plan = plan.filter(|plan| !plan.is_empty());
    plan.ok_or_else(|| {
        Usage(format!(
            "{}: this {what} contains no plan to replay; name the `.plan` or `.bundle` file of a \
             run",
            shown(path)
        ))
    })
}

/// Whether a file is named like a systemd unit or a manifest.
fn has_deployment_extension(name: &str) -> bool {
    [".service", ".yaml", ".yml"].iter().any(|extension| name.ends_with(extension))
}

/// Formats only a file's first errors, since later ones often have the same cause. A deployment
/// file gets advice instead, because none of its lines is meant as a statement.
fn syntax_errors(name: &str, errors: &[SyntaxError]) -> Usage {
    if has_deployment_extension(name) {
        return Usage(format!(
            "{name} is not a scenario. To test a configuration of etcd, use `detsim rehearse`"
        ));
    }
    let mut shown: Vec<String> = errors.iter().take(ERRORS_MAX).map(ToString::to_string).collect();
    if errors.len() > ERRORS_MAX {
        shown.push(format!("{name}: and {}", counted(errors.len() - ERRORS_MAX, "more errors")));
    }
    Usage(shown.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_within_a_group_are_no_part_of_a_name_unless_two_would_share_it() {
        let paths = ["alone", "a/b", "a/x/c", "a/x/d", "a/y/d", "a/xx/e", "b/x/c"];
        let entries = paths.map(|path| (path.to_owned(), Text::Embedded("cluster n1\nstart n1\n")));
        let library = Library::named(entries.into(), Registry::BUILT_IN);
        let selected = |sought: &str| {
            let found = library.entries.iter().filter(|entry| entry.is_selected_by(sought));
            found.map(|entry| entry.name.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(selected("a"), ["a/b", "a/c", "a/e", "a/x/d", "a/y/d"]);
        assert_eq!(selected("a/x/"), ["a/c", "a/x/d"]);
        assert_eq!((selected("a/c"), selected("a/x/c")), (vec!["a/c"], vec!["a/c"]));
        assert!(selected("a/d").is_empty() && selected("").is_empty());
    }

    #[test]
    fn every_shipped_scenario_is_named_by_its_group_and_its_stem() {
        // Some short profiles have the stem of a long one.
        for name in
            Library::embedded(Registry::BUILT_IN).names().filter(|it| !it.starts_with("profiles/"))
        {
            assert_eq!(name.matches('/').count(), 1, "{name}");
        }
    }

    #[test]
    fn the_number_of_reported_errors_is_capped() {
        let text = "cluster n1\n".to_owned() + &"nonsense\n".repeat(200);
        let Usage(message) =
            Loaded::read("it", &text, Registry::BUILT_IN).expect_err("it is not legal");
        let lines: Vec<&str> = message.lines().collect();
        assert_eq!(lines.len(), ERRORS_MAX + 1);
        assert_eq!(lines[ERRORS_MAX], "it: and 190 more errors");
    }

    #[test]
    fn the_plan_is_extracted_from_a_run_record() {
        let plan = "seed 7\ncluster n1\nput k \"<a & b>\"\n";
        let path = Path::new("run.any");
        let extract_plan = |text: String| extract_plan(path, text).map_err(|Usage(what)| what);
        assert_eq!(extract_plan(plan.to_owned()).as_deref(), Ok(plan));
        let record = serde_json::json!({"scenario": "it", "plan": plan});
        assert_eq!(extract_plan(record.to_string()).as_deref(), Ok(plan));
        let refused = extract_plan("{}".to_owned()).unwrap_err();
        assert!(
            refused.starts_with("run.any: this record contains no plan to replay;"),
            "{refused}"
        );
        assert!(extract_plan("<!doctype html>".to_owned()).is_err());
    }
}
