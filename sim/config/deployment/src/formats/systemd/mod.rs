//! Reads a systemd unit with its drop-ins and environment files, by the rules of systemd.unit(5),
//! systemd.service(5) and systemd.exec(5).

mod sandboxing;
mod time_span;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use systemd_unit_edit::{Parse, SpecifierContext, SystemdUnit};

use self::time_span::time_span;
use super::command::program;
use super::script::WITHOUT_SCRIPT;
use super::variables::{self, Syntax, assignment, expand, is_name, lookup};
use super::{Reader, THIS_HOST, not_found};
use crate::container::Container;
use crate::files::Text;
use crate::launcher::EnvironmentFile;
use crate::{
    CAUTION, Launcher, LauncherKind, Member, Place, Problem, Remedy, Restart, Setting, Topic,
    Unreadable, is_tuning,
};
use detsim_outcomes::advice::Advice;

/// The directories that hold drop-ins, from the lowest precedence to the highest.
const UNIT_DIRECTORIES: [&str; 4] =
    ["lib/systemd/system", "usr/lib/systemd/system", "run/systemd/system", "etc/systemd/system"];

const HOOKS: [&str; 4] = ["ExecStartPre", "ExecStartPost", "ExecStop", "ExecStopPost"];

/// The directives that this module interprets, in addition to `HOOKS`.
const READ: [&str; 11] = [
    "Environment",
    "EnvironmentFile",
    "ExecStart",
    "Restart",
    "RestartSec",
    "RuntimeMaxSec",
    "TimeoutSec",
    "TimeoutStartSec",
    "TimeoutStopSec",
    "Type",
    "WatchdogSec",
];

/// The programs that a hook can run without affecting how etcd starts. The exception is `rm`, whose
/// arguments `removed_paths` interprets.
const UNDERSTOOD: [&str; 9] =
    ["chmod", "chown", "docker", "install", "kill", "mkdir", "podman", "rm", "sleep"];

/// Stands for a timeout that the unit disables. A scenario needs a finite one, and runs are far
/// shorter than a day.
const NO_TIMEOUT: Duration = Duration::from_secs(86_400);

/// A line of the section `[Service]`, or a condition, with its specifiers expanded.
struct Directive {
    text: Text,
    line: usize,
    key: String,
    value: String,
}

impl Directive {
    fn place(&self) -> Place {
        self.text.at(self.line)
    }

    fn words(&self) -> Result<Vec<String>, Unreadable> {
        // For systemd, `#` begins a comment only at the start of a line. A unit cannot contain NUL,
        // so that character stands in for `#` while the words are split as in a shell.
        let words = self.split(&self.value.replace('#', "\0"))?;
        Ok(words.iter().map(|word| word.replace('\0', "#")).collect())
    }

    /// Splits a text that this directive contains or refers to into words.
    fn split(&self, text: &str) -> Result<Vec<String>, Unreadable> {
        match shlex::split(text) {
            Some(words) => Ok(words),
            None => self.place().refuse("a quote is not closed"),
        }
    }
}

/// The effective directives for a key. An empty value discards all earlier ones.
fn effective<'a>(all: &'a [Directive], key: &str) -> Vec<&'a Directive> {
    let same = all.iter().rev().filter(|directive| directive.key == key);
    let mut kept: Vec<&Directive> =
        same.take_while(|directive| !directive.value.is_empty()).collect();
    kept.reverse();
    kept
}

impl Reader<'_> {
    /// Reads the member that a unit starts. Fails if the unit is malformed, if a required
    /// environment file is missing, or unless exactly one `ExecStart` starts etcd.
    pub(super) fn unit(&mut self, unit: &Text) -> Result<Member, Unreadable> {
        let name = unit.path.file_name().unwrap_or_default().to_string_lossy();
        let specifiers = specifiers(&name);
        let mut all = directives(unit, &specifiers)?;
        for path in self.drop_ins(&unit.path, &name) {
            all.extend(directives(&self.files.read(&path)?, &specifiers)?);
        }
        self.note_unread(unit, &all);
        let hooks = Vec::from_iter(HOOKS.iter().flat_map(|key| effective(&all, key)));
        for hook in &hooks {
            self.note_hook(hook);
        }
        let (variables, environment_files) = self.environment(unit, &all)?;
        let start = exec_start(unit, &all)?;
        let words = self.command(start, &variables)?;
        let mut member = self.member(&start.text, start.line, &words, variables.clone())?;
        let tool_variables = member.launcher.tool_variables;
        member.launcher = Launcher { environment_files, tool_variables, ..launcher(&all, start) };
        // A container engine or a script may fork, so `Type=forking` is only wrong if the unit runs
        // etcd itself. If a script starts etcd, the place of the member is in that script.
        let is_direct = member.container.is_none() && member.place.file == start.text.at(0).file;
        if is_direct {
            self.found.problems.extend(fatal_directives(&all));
        }
        // The unit's sandboxing applies neither to a container, which runs outside the unit, nor to
        // a command with the prefix `+`.
        if member.container.is_none() && !start.value.starts_with('+') {
            member.access = sandboxing::access(&all);
            self.found.problems.extend(sandboxing::isolation(&all));
        }
        member.container.iter_mut().for_each(Container::replace_at_each_start);
        for hook in hooks {
            // A variable that no file sets is empty here, as it is for systemd.
            let command = expand(&hook.value, Syntax::Systemd, &variables, &mut Vec::new());
            member.removed.extend(removed_paths(&command));
            if hook.key == "ExecStartPre" {
                member.required.extend(tested_path(&command));
            }
        }
        // An empty assertion discards all earlier assertions, and likewise for conditions.
        for kind in ["Assert", "Condition"] {
            let same = all.iter().rev().filter(|directive| directive.key.starts_with(kind));
            let paths = same.map(|directive| directive.value.clone());
            member.required.extend(paths.take_while(|path| !path.is_empty()));
        }
        Ok(Member { place: unit.at(0), ..member })
    }

    /// Records a guess for the directives that this module does not interpret.
    fn note_unread(&mut self, unit: &Text, all: &[Directive]) {
        let is_read = |key: &&str| {
            READ.contains(key)
                || HOOKS.contains(key)
                || is_condition(key)
                || sandboxing::is_read(key)
        };
        let settings = all.iter().map(|directive| (&*directive.key, directive.value.clone()));
        self.note_unsimulated(&unit.at(0), settings.filter(|(key, _)| !is_read(key)));
    }

    /// Records that a hook is not run: as a change if its effect is understood, and otherwise as a
    /// guess. A test for a path needs neither, because `Member::required` models it.
    fn note_hook(&mut self, hook: &Directive) {
        let place = hook.place();
        let what = format!("{} is not run.", hook.key);
        match hook.value.trim_start_matches(['-', '+', '!']).split(' ').next().map(program) {
            _ if tested_path(&hook.value).is_some() => {}
            Some(name) if UNDERSTOOD.contains(&name) => self.change(&place, &what),
            _ => self.guess(&place, Topic::Starts, &what, WITHOUT_SCRIPT),
        }
    }

    /// The unit's `.conf` drop-ins, sorted by name. Of two with the same name, only the one with
    /// higher precedence is used.
    fn drop_ins(&self, unit: &Path, name: &str) -> Vec<PathBuf> {
        let root = self.files.root_of(unit);
        let system =
            root.iter().flat_map(|root| UNIT_DIRECTORIES.map(|directory| root.join(directory)));
        let directories = unit.parent().map(Path::to_owned).into_iter().chain(system);
        let entries =
            directories.flat_map(|directory| self.files.list(&directory.join(format!("{name}.d"))));
        let found = entries.map(|path| (path.file_name().map(ToOwned::to_owned), path));
        let is_used =
            |path: &PathBuf| path.extension() == Some("conf".as_ref()) && self.files.exists(path);
        BTreeMap::from_iter(found).into_values().filter(is_used).collect()
    }

    /// Collects the unit's variables, and the paths of its environment files. Variables from files
    /// override those of `Environment=`, regardless of their order in the unit.
    fn environment(
        &mut self,
        unit: &Text,
        directives: &[Directive],
    ) -> Result<(Vec<Setting>, Vec<EnvironmentFile>), Unreadable> {
        let mut all = Vec::new();
        let mut paths = Vec::new();
        for directive in effective(directives, "Environment") {
            for (name, value) in directive.words()?.iter().filter_map(|word| assignment(word)) {
                let place = directive.text.find(name, directive.line);
                all.push(Setting::variable(place, name, value));
            }
        }
        for directive in effective(directives, "EnvironmentFile") {
            let place = directive.place();
            let named = directive.value.trim_start_matches('-');
            match self.files.find(&unit.path, named) {
                Some(path) => {
                    let file = self.files.read(&path)?;
                    all.extend(variables::of_file(&file)?);
                    self.found.problems.extend(ignored_exports(&file));
                    paths.push(EnvironmentFile {
                        local: file.at(0).file,
                        on_host: named.to_owned(),
                    });
                }
                // Only the prefix `-` makes a file optional.
                None if named == directive.value => return place.refuse(not_found(named)),
                None => {
                    let settled_by = format!(
                        "Put {named} beside the unit, or an empty file if the host has none."
                    );
                    self.guess(
                        &place,
                        Topic::Everything,
                        &format!("The optional file {named} was not found."),
                        &settled_by,
                    );
                }
            }
        }
        Ok((all, paths))
    }

    /// Expands `ExecStart` into words. As in systemd, a lone `$NAME` is split at spaces, and
    /// `${NAME}` is not.
    fn command(
        &mut self,
        start: &Directive,
        variables: &[Setting],
    ) -> Result<Vec<String>, Unreadable> {
        let mut words = Vec::new();
        let mut unset = Vec::new();
        for word in start.words()? {
            match word.strip_prefix('$').filter(|name| is_name(name)) {
                // A variable that is not set yields no word. Units use this for optional flags.
                Some(name) => {
                    words.extend(start.split(&lookup(variables, name).unwrap_or_default())?)
                }
                None => words.push(expand(&word, Syntax::Systemd, variables, &mut unset)),
            }
        }
        self.note_unset(&start.place(), unset);
        if let Some(program) = words.first_mut() {
            *program = program.trim_start_matches(['-', '+', '!']).to_owned();
        }
        Ok(words)
    }
}

/// The unit's effective `ExecStart`. Fails unless there is exactly one.
fn exec_start<'a>(unit: &Text, all: &'a [Directive]) -> Result<&'a Directive, Unreadable> {
    match effective(all, "ExecStart")[..] {
        [start] => Ok(start),
        [] => unit.at(0).refuse(
            "this unit has no ExecStart. If it is a drop-in or a quadlet, pass what \
             `systemctl cat` prints for its service",
        ),
        [.., last] => last
            .place()
            .refuse("systemd refuses a second ExecStart: put an empty `ExecStart=` before it"),
    }
}

/// The values of the specifiers, such as `%i`, in the unit of this name. Source: systemd.unit(5).
fn specifiers(name: &str) -> SpecifierContext {
    let mut specifiers = SpecifierContext::with_unit_name(name);
    specifiers.set("p", name.split(['@', '.']).next().unwrap_or_default());
    for letter in ["H", "l", "m"] {
        specifiers.set(letter, THIS_HOST);
    }
    // An instance of a template is usually named after its host.
    if name.contains("@.") {
        specifiers.set("i", THIS_HOST);
        specifiers.set("I", THIS_HOST);
    }
    specifiers.set("S", "/var/lib");
    specifiers.set("E", "/etc");
    specifiers.set("t", "/run");
    specifiers
}

/// Reports each line of an environment file that exports an `ETCD_` variable. The remedy turns the
/// variable on, so it has an edit only if the variable just tunes the member.
fn ignored_exports(file: &Text) -> impl Iterator<Item = Problem> {
    file.numbered_lines().filter_map(|(number, line)| {
        let name = line.strip_prefix("export ETCD_")?.split('=').next()?;
        let place = file.at(number);
        let flag = Setting::variable(place.clone(), name, "").flag();
        let edit = is_tuning(&flag).then(|| place.replace("export ", ""));
        let remedy = Remedy::new(Advice::RemoveExport, edit).then(CAUTION);
        Some(Problem {
            topic: Topic::Settings,
            ..place.reject("systemd ignores a line that begins with `export`.", remedy)
        })
    })
}

/// Reports the directives with which systemd never considers a healthy etcd started, or kills it.
fn fatal_directives(all: &[Directive]) -> impl Iterator<Item = Problem> {
    ["Type", "WatchdogSec", "RuntimeMaxSec"].into_iter().filter_map(|key| {
        let directive = all.iter().rfind(|directive| directive.key == key)?;
        let value = &directive.value;
        let (what, right) = match (key, value.as_str()) {
            ("Type", "forking" | "oneshot" | "dbus") => (
                "etcd stays in the foreground, so with this Type systemd never considers it \
                    started.",
                "notify",
            ),
            ("Type", _) | (_, "") => return None,
            _ if is_disabled(value) => return None,
            ("WatchdogSec", _) => {
                ("etcd sends no keep-alive to the watchdog, so systemd aborts it.", "0")
            }
            _ => ("RuntimeMaxSec makes systemd stop every member after this time.", "infinity"),
        };
        let place = directive.place();
        Some(
            place.reject(what, Remedy::new(Advice::set(key, right), [place.replace(value, right)])),
        )
    })
}

/// Reads the restart policy and the timeouts of a unit. `start` is its `ExecStart`. As in systemd,
/// a malformed time span counts as not given.
fn launcher(all: &[Directive], start: &Directive) -> Launcher {
    let last = |keys: &[&str]| all.iter().rfind(|directive| keys.contains(&&*directive.key));
    let timeout = |key| match &*last(&[key, "TimeoutSec"])?.value {
        span if is_disabled(span) => Some(NO_TIMEOUT),
        span => time_span(span),
    };
    let policy = last(&["Restart"]);
    Launcher {
        kind: LauncherKind::Systemd,
        restart: policy.and_then(|policy| match &*policy.value {
            "always" => Some(Restart::Always),
            // A scenario has no narrower policy than `on-failure`, so the other two restart more
            // often than on a real host.
            "on-failure" | "on-abnormal" | "on-abort" => Some(Restart::OnFailure),
            _ => None,
        }),
        enable_restart: Some(match policy {
            Some(policy) => policy.place().replace(&policy.value, "on-failure"),
            None => start.place().insert("ExecStart", "Restart=on-failure\nRestartSec=5"),
        }),
        start_delay: effective(all, "ExecStartPre")
            .iter()
            .filter_map(|directive| time_span(directive.value.split_once("sleep ")?.1))
            .sum(),
        restart_delay: last(&["RestartSec"]).and_then(|directive| time_span(&directive.value)),
        exec_start: Some(start.place()),
        start_timeout: timeout("TimeoutStartSec"),
        stop_timeout: timeout("TimeoutStopSec"),
        is_simple: last(&["Type"]).is_none_or(|directive| directive.value != "notify"),
        ..Launcher::default()
    }
}

/// Whether a time span turns its timer off. Zero does so with any unit, as in `0s`.
fn is_disabled(span: &str) -> bool {
    span == "infinity" || time_span(span) == Some(Duration::ZERO)
}

/// Whether a directive keeps a unit from starting unless a path exists. Source: systemd.unit(5).
///
/// The prefixes `!` and `|`, which negate a condition or make it one of several alternatives, stay
/// in the value. It is then no absolute path, so `Member::is_guarded` does not count it.
fn is_condition(key: &str) -> bool {
    let test = key.strip_prefix("Assert").or(key.strip_prefix("Condition"));
    test.is_some_and(|kind| kind.starts_with("Path") || kind == "DirectoryNotEmpty")
}

/// If a command only tests that a path exists, as `test -d PATH` does, returns that path.
fn tested_path(command: &str) -> Option<String> {
    let [test, option, path] = &shlex::split(command)?[..] else { return None };
    // With the prefix `-`, systemd ignores a failure, so such a test does not prevent a start.
    let is_test = program(test) == "test" && !test.starts_with('-');
    (is_test && ["-d", "-e", "-f", "-s"].contains(&&**option)).then(|| path.clone())
}

/// The absolute paths that a command line passes to `rm`, also within `sh -c '...'`. A path ends
/// at its first space.
fn removed_paths(command: &str) -> Vec<String> {
    let arguments = command.split([';', '&', '|']).flat_map(|simple| {
        simple.split([' ', '"', '\'']).skip_while(|word| program(word) != "rm").skip(1)
    });
    arguments.filter(|word| word.starts_with('/')).map(str::to_owned).collect()
}

/// Blanks out the comments of a unit, and keeps its line numbers. systemd skips a comment within a
/// continued line, but the parser library does not. Fails if a line is not continued as intended.
fn without_comments(text: &Text) -> Result<String, Unreadable> {
    let mut plain = String::new();
    let mut continues = false;
    for (number, whole) in text.numbered_lines() {
        let line = whole.trim();
        let is_comment = line.starts_with(['#', ';']);
        if !is_comment && line.ends_with('\\') && !whole.ends_with('\\') {
            return text
                .at(number)
                .refuse("remove the space after `\\`: with it, systemd ends the line here");
        }
        let is_directive = line.contains('=') && !line.starts_with('-');
        let is_valid =
            is_directive || is_comment || continues || line.is_empty() || line.starts_with('[');
        if !is_valid {
            return text
                .at(number)
                .refuse("expected `Key=value`. Does the line above lack its `\\`?");
        }
        if !is_comment {
            plain += line;
        } else if continues {
            plain += "\\";
        }
        continues = plain.ends_with('\\');
        plain.push('\n');
    }
    Ok(plain)
}

/// Parses the section `[Service]` and the conditions of a unit or a drop-in.
fn directives(text: &Text, specifiers: &SpecifierContext) -> Result<Vec<Directive>, Unreadable> {
    let plain = without_comments(text)?;
    let parsed = Parse::<SystemdUnit>::parse_unit(&plain);
    if let Some(reason) = parsed.errors().first() {
        let before = parsed
            .positioned_errors()
            .first()
            .and_then(|error| plain.get(..error.range.start().into()));
        return text.at(before.map_or(0, |prefix| prefix.matches('\n').count() + 1)).refuse(reason);
    }
    let mut all = Vec::new();
    for section in parsed.tree().sections() {
        let is_service = section.name().as_deref() == Some("Service");
        for entry in section.entries() {
            let key = entry.key().unwrap_or_default();
            if is_service || is_condition(&key) {
                let value = specifiers.expand(entry.value().unwrap_or_default().trim());
                all.push(Directive { text: text.clone(), line: entry.line() + 1, key, value });
            }
        }
    }
    Ok(all)
}
