//! Finds the commands that start etcd in a shell script, and tracks the values of the variables
//! that they use.

use std::collections::BTreeSet;

use super::command::{is_server, program, unwrapped};
use super::docker::{Run, is_engine};
use super::shell::{self, Command};
use super::variables::{Variables, assignment};
use super::{MEMBERS_MAX, RUNNING, Reader};
use crate::container::Volume;
use crate::files::Text;
use crate::launcher::{Process, Touch, Touched};
use crate::{Member, Place, Setting, Topic, Unreadable};

/// The advice that accompanies a guess about what a script does.
pub const WITHOUT_SCRIPT: &str =
    "To test etcd without the script, pass the command line and environment of a running etcd.";

/// Scripts that source or call files more often than this are assumed to form a cycle. The next file
/// is then reported as not found.
pub const SOURCED_MAX: usize = 100;

/// The variables of a shell.
#[derive(Clone)]
struct Scope {
    variables: Variables,
    exported: BTreeSet<String>,
    /// Whether `set -a` is in effect, which exports each variable that is assigned.
    exports_all: bool,
    /// Whether the script has changed its working directory.
    changes_dir: bool,
    /// The directories that the script creates.
    created: Vec<Touched>,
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
                    self.variables.get(name).unwrap_or_default() + value
                }
                Some((_, value)) => value.to_owned(),
            };
            self.variables.set(Setting::variable(text.find(name, line), name, &value));
        }
    }

    /// Applies a command that changes the scope in a known way. Returns whether it is one.
    fn apply(&mut self, place: &Place, command: &Command, words: &[String]) -> bool {
        match words {
            [verb, arguments @ ..] if verb == "set" => self.set_options(arguments),
            [verb, ..] if verb == "cd" => self.changes_dir = true,
            [verb, names @ ..] if verb == "unset" && !command.is_conditional => {
                names.iter().for_each(|name| self.variables.remove(name));
            }
            // This is the head of a loop, without its `for`.
            [name, keyword, ..] if keyword == "in" => {
                let value = shell::unknown(&format!("${name}"));
                self.variables.set(Setting::variable(place.clone(), name, &value));
            }
            [verb, paths @ ..] if verb == "mkdir" => {
                let created = |path: &String| Touched {
                    place: place.clone(),
                    how: Touch::Creates,
                    path: path.clone(),
                };
                self.created.extend(paths.iter().map(created));
            }
            _ => return false,
        }
        true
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
    fn environment(&self) -> Variables {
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
    environment: Variables,
    is_conditional: bool,
    process: Process,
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
pub fn starts_etcd(words: &[String]) -> bool {
    let words = unwrapped(words);
    let is_no_member = words
        .iter()
        .any(|word| ["--version", "--help", "grpc-proxy", "gateway"].contains(&&**word));
    !is_no_member
        && (words.first().is_some_and(|first| is_server(first))
            || Run::of(words).is_some_and(|run| run.may_run_etcd()))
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

/// Whether a command cannot change how etcd starts, nor its data.
pub fn is_harmless(words: &[String]) -> bool {
    const PROGRAMS: &str =
        ": chmod chown date echo hostname logger mkdir printf sleep true ulimit umask wait";
    let words = match words {
        [sudo, rest @ ..] if sudo == "sudo" => rest,
        _ => words,
    };
    match &Vec::from_iter(words.iter().map(String::as_str))[..] {
        [engine, "network" | "volume", "create", ..] => is_engine(engine),
        [engine, "kill" | "logs" | "ps" | "pull" | "rm" | "stop" | "wait", ..]
            if is_engine(engine) =>
        {
            true
        }
        [first, "--version" | "version"] if program(first).starts_with("etcd") => true,
        [first, ..] => PROGRAMS.split(' ').any(|known| known == program(first)),
        [] => true,
    }
}

/// Whether a command that is not understood could change the shell's own variables.
fn may_assign(words: &[String]) -> bool {
    const BUILTINS: &str = "alias declare eval getopts let mapfile read shift typeset";
    BUILTINS.split(' ').any(|known| known == words[0])
        || shell::unknown_in(&words[0]).is_some()
        || words[0].contains('=')
}

/// What going through a script has found.
#[derive(Default)]
struct Followed {
    starts: Vec<Start>,
    unknown: Vec<Unknown>,
    /// A file whose lines end with CRLF.
    with_crlf: Option<Place>,
}

/// A command that is not understood.
struct Unknown {
    place: Place,
    /// How a message names its program.
    name: String,
    command: String,
    may_assign: bool,
}

impl Reader<'_> {
    /// Reads the members that `script` starts. The script is part of `text`, and begins at or after
    /// `line`. Fails if a sourced file cannot be read, or if a start of etcd is malformed.
    pub(super) fn script(
        &mut self,
        text: &Text,
        line: usize,
        script: &str,
        variables: Variables,
    ) -> Result<Vec<Member>, Unreadable> {
        let exported = variables.iter().map(|variable| variable.name.clone()).collect();
        let mut scope = Scope {
            variables,
            exported,
            exports_all: false,
            changes_dir: false,
            created: Vec::new(),
        };
        let guesses_before = self.found.guesses.len();
        let mut followed = Followed::default();
        self.follow(text, line, script, &mut scope, &mut followed, 0)?;
        if followed.starts.is_empty() {
            // What is unknown about a script does not matter unless the script starts etcd.
            self.found.guesses.truncate(guesses_before);
            return Ok(Vec::new());
        }
        if let Some(place) = followed.with_crlf {
            return place
                .refuse("a shell does not accept the line ends of this file: save it with LF");
        }
        let decides =
            followed.starts.iter().any(|start| start.is_conditional) || manages_members(script);
        if decides {
            let what = "This script decides how a member starts, but detsim does not run it.";
            self.guess(&text.at(line), Topic::Starts, what, WITHOUT_SCRIPT);
        }
        let mut members = Vec::new();
        for Start { line, words, environment, process, .. } in assumed_starts(followed.starts) {
            for mut member in self.launch(text, line, &words, environment)? {
                member.launcher.process = member.launcher.process.max(process);
                member.launcher.changes_dir |= scope.changes_dir && member.container.is_none();
                let mut mounts = member.container.iter().flat_map(|container| &container.mounts);
                if scope.changes_dir
                    && mounts
                        .any(|it| matches!(&it.volume, Volume::Host(path) if path.is_relative()))
                {
                    let what = "a volume that is relative to the directory of `cd`";
                    self.not_understood(
                        &member.place,
                        Topic::Data,
                        what,
                        "",
                        "Write its absolute path.",
                    );
                }
                member.touched.extend(scope.created.iter().cloned());
                members.push(member);
            }
        }
        // Another program cannot change the shell's variables, but it can write etcd's file.
        let has_file = members.iter().any(|member| member.file_path().is_some());
        for Unknown { place, name, command, may_assign } in followed.unknown {
            let topic = if may_assign || has_file { Topic::Everything } else { Topic::Starts };
            if !(decides && topic == Topic::Starts) {
                self.not_understood(
                    &place,
                    topic,
                    &format!("what {name} does here"),
                    command,
                    WITHOUT_SCRIPT,
                );
            }
        }
        Ok(members)
    }

    /// Goes through a script's commands, and updates `scope` and `followed`. `depth` counts the
    /// `source` commands that led to this script.
    fn follow(
        &mut self,
        text: &Text,
        line: usize,
        script: &str,
        scope: &mut Scope,
        followed: &mut Followed,
        depth: usize,
    ) -> Result<(), Unreadable> {
        // A script that is embedded in YAML begins somewhere after `line`, so search for its first
        // line.
        let first = script.lines().next().map(str::trim);
        let first = first.filter(|first| !first.is_empty() && script != &*text.text);
        let begins = first.map_or(line, |first| text.find(first, line).line);
        if script.contains("\r\n") {
            followed.with_crlf = Some(text.at(0));
        }
        let mut commands = shell::commands(&script.replace("\r\n", "\n"));
        commands.retain(|command| !command.text.trim().is_empty());
        for (index, command) in commands.iter().enumerate() {
            let line = begins + command.offset;
            let (words, files) = shell::words_and_files(&command.text, &scope.variables);
            let writes = files.iter().any(|file| !file.starts_with("/dev/"));
            match &words[..] {
                _ if only_assigns(&words) => scope.assign(text, line, command, &words),
                _ if scope.apply(&text.at(line), command, &words) => {}
                [verb, named, ..] if verb == "source" || verb == "." => {
                    self.source(text, line, named, scope, followed, depth)?;
                }
                _ if starts_etcd(&words) && depth == 0 => {
                    if followed.starts.len() == MEMBERS_MAX {
                        return text
                            .at(line)
                            .refuse(format!("expected at most {MEMBERS_MAX} members"));
                    }
                    let is_last = index + 1 == commands.len() || command.is_conditional;
                    // A shell replaces itself with the only command of `-c`.
                    let is_only = commands.len() == 1 && script != &*text.text;
                    let process = match words.iter().find(|word| assignment(word).is_none()) {
                        _ if command.is_concurrent => Process::Detached,
                        Some(first) if first == "exec" || is_only => Process::Main,
                        _ if is_last => Process::Child,
                        _ => Process::Detached,
                    };
                    let is_conditional = command.is_conditional;
                    followed.starts.push(Start {
                        line,
                        words,
                        environment: scope.environment(),
                        is_conditional,
                        process,
                    });
                }
                // These end a script, or may, but only before a start can that matter.
                [verb, ..]
                    if ["exit", "return", "false", "[", "[[", "test"].contains(&&**verb)
                        && (command.is_conditional
                            || verb != "exit"
                            || !followed.starts.is_empty()) => {}
                _ if is_harmless(&words) && !writes => {}
                _ => {
                    let name = program(words[0].split(['=', '\u{1}']).next().unwrap_or_default());
                    let name =
                        if name.is_empty() { "the script".to_owned() } else { format!("`{name}`") };
                    followed.unknown.push(Unknown {
                        place: text.at(line),
                        name,
                        command: command.text.clone(),
                        may_assign: may_assign(&words),
                    });
                }
            }
        }
        Ok(())
    }

    /// Goes through a file that the script at `line` of `text` sources.
    fn source(
        &mut self,
        text: &Text,
        line: usize,
        named: &str,
        scope: &mut Scope,
        followed: &mut Followed,
        depth: usize,
    ) -> Result<(), Unreadable> {
        self.sourced += 1;
        let Some(file) = self.named_file(text, named)?.filter(|_| self.sourced <= SOURCED_MAX)
        else {
            let what =
                format!("The script reads {}, which was not found.", program(named).escape_debug());
            self.guess(&text.at(line), Topic::Everything, &what, RUNNING);
            return Ok(());
        };
        // An unknown command before this one may have written the file.
        followed.unknown.iter_mut().for_each(|unknown| unknown.may_assign = true);
        self.follow(&file, 1, &file.text, scope, followed, depth + 1)
    }
}
