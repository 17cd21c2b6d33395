//! Finds the commands that start etcd in a shell script, and tracks the values of the variables
//! that they use.

use std::collections::BTreeSet;

use super::command::{is_server, program, unwrapped};
use super::images::is_etcd;
use super::shell::{self, Command};
use super::variables::{assignment, lookup};
use super::{RUNNING, Reader, docker};
use crate::files::Text;
use crate::{Member, Setting, Topic, Unreadable};

/// The advice that accompanies a guess about what a script does.
pub const WITHOUT_SCRIPT: &str =
    "To test etcd without the script, pass the command line and environment of a running etcd.";

/// Scripts that source each other more deeply than this are assumed to form a cycle. The next file
/// is then reported as not found.
const DEPTH_MAX: usize = 4;

/// The variables of a shell.
#[derive(Clone)]
struct Scope {
    variables: Vec<Setting>,
    exported: BTreeSet<String>,
    /// Whether `set -a` is in effect, which exports each variable that is assigned.
    exports_all: bool,
}

impl Scope {
    /// Applies a command for which `only_assigns` is true.
    fn assign(&mut self, text: &Text, line: usize, command: &Command, words: &[String]) {
        let exports = words.first().is_some_and(|word| word == "export");
        for word in &words[usize::from(is_declaration(words))..] {
            let name = word.split(['=', '+']).next().unwrap_or_default();
            if exports || self.exports_all {
                self.exported.insert(name.to_owned());
            }
            let value = match word.split_once('=') {
                None => continue,
                // The assignment may not run, so neither the old nor the new value is certain.
                Some(_) if command.is_conditional => shell::unknown(&format!("${name}")),
                // `NAME+=value` appends.
                Some((left, value)) if left != name => {
                    lookup(&self.variables, name).unwrap_or_default() + value
                }
                Some((_, value)) => value.to_owned(),
            };
            self.variables.retain(|variable| variable.name != name);
            self.variables.push(Setting::variable(
                text.find(name, line),
                name,
                &shell::bounded(value),
            ));
        }
    }

    /// Applies the arguments of `set`, of which only `-a` and its long form `-o allexport` matter.
    fn set_options(&mut self, arguments: &[String]) {
        // Options can be combined, as in `-ea`, and `+` turns them off. `--` ends them.
        let mut options = "";
        for word in arguments.iter().take_while(|word| *word != "--") {
            let is_options = word.starts_with(['-', '+']);
            if is_options {
                options = word;
            }
            if (is_options && word.contains('a')) || word == "allexport" {
                self.exports_all = options.starts_with('-');
            }
        }
    }

    /// The variables that a command inherits.
    fn environment(&self) -> Vec<Setting> {
        self.variables
            .iter()
            .filter(|variable| self.exported.contains(&variable.name))
            .cloned()
            .collect()
    }
}

/// A command that starts etcd.
struct Start {
    line: usize,
    words: Vec<String>,
    environment: Vec<Setting>,
    is_conditional: bool,
}

/// Whether a command begins with a keyword that declares variables.
fn is_declaration(words: &[String]) -> bool {
    words.first().is_some_and(|first| ["export", "local", "readonly"].contains(&&**first))
}

/// Whether a command does nothing but declare or assign variables.
fn only_assigns(words: &[String]) -> bool {
    is_declaration(words)
        || words.iter().all(|word| assignment(&word.replacen("+=", "=", 1)).is_some())
}

/// Whether a command starts a member, directly or in a container.
fn starts_etcd(words: &[String]) -> bool {
    let words = unwrapped(words);
    let is_no_member = words
        .iter()
        .any(|word| ["--version", "--help", "grpc-proxy", "gateway"].contains(&&**word));
    !is_no_member
        && (words.first().is_some_and(|first| is_server(first))
            || docker::service_of(words).is_some_and(|service| is_etcd(&service)))
}

/// The starts that are assumed to run: all unconditional ones, or else the best conditional one.
fn assumed_starts(mut starts: Vec<Start>) -> Vec<Start> {
    if starts.iter().any(|start| !start.is_conditional) {
        starts.retain(|start| !start.is_conditional);
        return starts;
    }
    // Of several branches, prefer the one that creates a new cluster, because it has the most
    // settings.
    let preference = |start: &Start| {
        (!start.words.iter().any(|word| word.ends_with("existing")), start.words.len())
    };
    Vec::from_iter(starts.into_iter().max_by_key(preference))
}

/// Whether a script seems to change the membership or the data by itself. Only its text is
/// searched, so any recursive `rm` counts.
pub fn manages_members(script: &str) -> bool {
    let mut lines = script.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.any(|line| {
        ["member add", "member remove", "snapshot restore", "rm -r", "rm -fr"]
            .iter()
            .any(|command| line.contains(command))
    })
}

impl Reader<'_> {
    /// Reads the members that `script` starts. The script is part of `text`, and begins at or after
    /// `line`. Fails if a sourced file cannot be read, or if a start of etcd is malformed.
    pub(super) fn script(
        &mut self,
        text: &Text,
        line: usize,
        script: &str,
        variables: Vec<Setting>,
    ) -> Result<Vec<Member>, Unreadable> {
        let exported = variables.iter().map(|variable| variable.name.clone()).collect();
        let mut scope = Scope { variables, exported, exports_all: false };
        let guesses_before = self.found.guesses.len();
        let starts = self.follow(text, line, script, &mut scope, 0)?;
        let has_branches = starts.iter().any(|start| start.is_conditional);
        if starts.is_empty() {
            // What is unknown about a script does not matter unless the script starts etcd.
            self.found.guesses.truncate(guesses_before);
        } else if has_branches || manages_members(script) {
            let what = "This script decides how a member starts, but detsim does not run it.";
            self.guess(&text.at(line), Topic::Starts, what, WITHOUT_SCRIPT);
        }
        let mut members = Vec::new();
        for Start { line, words, environment, .. } in assumed_starts(starts) {
            members.extend(self.launch(text, line, &words, environment)?);
        }
        Ok(members)
    }

    /// Goes through a script's commands, updates `scope`, and returns the commands that start etcd.
    /// `depth` counts the `source` commands that led to this script.
    fn follow(
        &mut self,
        text: &Text,
        line: usize,
        script: &str,
        scope: &mut Scope,
        depth: usize,
    ) -> Result<Vec<Start>, Unreadable> {
        // A script that is embedded in YAML begins somewhere after `line`, so search for its first
        // line.
        let first = script
            .lines()
            .next()
            .map(str::trim)
            .filter(|first| !first.is_empty() && script != text.text);
        let begins = first.map_or(line, |first| text.find(first, line).line);
        let mut starts = Vec::new();
        for command in shell::commands(&script.replace("\r\n", "\n")) {
            let line = begins + command.offset;
            let words = shell::words(&command.text, &scope.variables);
            match &words[..] {
                _ if only_assigns(&words) => scope.assign(text, line, &command, &words),
                [verb, arguments @ ..] if verb == "set" => scope.set_options(arguments),
                [verb, named, ..] if verb == "source" || verb == "." => {
                    match self.named_file(text, named)?.filter(|_| depth < DEPTH_MAX) {
                        // Only the variables of a sourced file count, and not its commands.
                        Some(file) => {
                            self.follow(&file, 1, &file.text, scope, depth + 1)?;
                        }
                        None => {
                            let what = format!(
                                "The script reads {}, which was not found.",
                                program(named).escape_debug()
                            );
                            self.guess(&text.at(line), Topic::Everything, &what, RUNNING);
                        }
                    }
                }
                _ if starts_etcd(&words) => {
                    starts.push(Start {
                        line,
                        words,
                        environment: scope.environment(),
                        is_conditional: command.is_conditional,
                    });
                }
                _ => {}
            }
        }
        Ok(starts)
    }
}
