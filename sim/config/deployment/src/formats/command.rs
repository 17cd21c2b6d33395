//! Turns a command line and its environment into a member. It sees through shells and through
//! wrappers such as `ionice` by parsing them, and runs no command.

use std::collections::BTreeSet;

use detsim_language::flags::{is_flag, is_variable, set_by, with_right_prefix};
use detsim_outcomes::advice::Advice;
use detsim_settings::Type;

use super::docker::Run;
use super::script::{SOURCED_MAX, WITHOUT_SCRIPT};
use super::shell::unknown_in;
use super::unread::WITHOUT_IT;
use super::variables::{Variables, assignment, references};
use super::{RUNNING, Reader, SETTINGS_MAX};
use crate::files::Text;
use crate::secrets::{REPLACED, is_secret};
use crate::{CAUTION, Member, Origin, Problem, Remedy, Setting, Source, Topic, Unreadable};

/// The variables that change how Go's libraries connect, in upper case.
const OF_LIBRARIES: [&str; 5] =
    ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"];

pub const SHELLS: [&str; 4] = ["sh", "bash", "dash", "ash"];
const WRAPPERS: [&str; 11] = [
    "sudo",
    "nohup",
    "dumb-init",
    "exec",
    "env",
    "nice",
    "ionice",
    "chrt",
    "taskset",
    "numactl",
    "tini",
];

/// The last part of a program's path.
pub fn program(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or_default()
}

pub fn is_server(word: &str) -> bool {
    ["etcd", "detcd"].contains(&program(word))
}

/// Whether etcd or Go's runtime reads a variable. Others are often secrets, which must not end up
/// in a scenario.
fn is_for_etcd(name: &str) -> bool {
    is_variable(name)
        && (name.starts_with("ETCD_")
            || ["GOMAXPROCS", "GOGC", "GOMEMLIMIT", "GODEBUG"].contains(&name))
}

/// Whether a variable can matter to etcd or to its tools, or is meant to.
pub fn may_matter(name: &str) -> bool {
    is_for_etcd(name)
        || name.starts_with("ETCD")
        || with_right_prefix(name).is_some()
        || OF_LIBRARIES.contains(&&*name.to_uppercase())
}

/// Strips leading variable assignments and wrappers such as `sudo` from a command, so that it
/// begins with the actual program. A wrapper is stripped only if it runs etcd or a container,
/// because otherwise its options cannot be told from the program.
pub fn unwrapped(words: &[String]) -> &[String] {
    let words = &words[words.iter().take_while(|word| assignment(word).is_some()).count()..];
    if !words.first().is_some_and(|first| WRAPPERS.contains(&program(first))) {
        return words;
    }
    // In `sudo -u etcd` and in `env BIN=/bin/etcd`, the word `etcd` is not the program.
    let is_account = |at: usize| matches!(&*words[at - 1], "-u" | "--user" | "-g" | "--group");
    let belongs_to_wrapper = |at: &usize| {
        let word = &words[*at];
        word.starts_with(|first: char| first == '-' || first.is_ascii_digit())
            || is_account(*at)
            || assignment(word).is_some()
            || WRAPPERS.contains(&program(word))
    };
    let command = &words[(1..words.len()).find(|at| !belongs_to_wrapper(at)).unwrap_or(0)..];
    let is_known = is_server(&command[0])
        || SHELLS.contains(&program(&command[0]))
        || Run::of(command).is_some();
    if is_known { command } else { words }
}

/// Whether the wrappers of a command may withhold variables from it, as `sudo` and `env -i` do.
fn may_clear_environment(wrappers: &[String]) -> bool {
    let is_option = |word: Option<&String>| word.is_some_and(|word| word.starts_with('-'));
    wrappers.iter().enumerate().any(|(at, word)| match program(word) {
        "sudo" => !wrappers.iter().any(|word| word == "-E"),
        "env" | "exec" => is_option(wrappers.get(at + 1)),
        _ => false,
    })
}

impl Reader<'_> {
    /// Reads the member that a command starts, and fails unless there is exactly one. `line` is the
    /// line of `text` at which the command begins.
    pub(super) fn member(
        &mut self,
        text: &Text,
        line: usize,
        words: &[String],
        variables: Variables,
    ) -> Result<Member, Unreadable> {
        let first = unwrapped(words).first().map_or("", |word| program(word));
        match &self.launch(text, line, words, variables)?[..] {
            [member] => Ok(member.clone()),
            _ => text.at(line).refuse(format!(
                "this starts `{first}` instead of etcd, and detsim runs no command to see what it \
                 does"
            )),
        }
    }

    /// Reads the members that a command starts, either directly or through a container or a script.
    pub(super) fn launch(
        &mut self,
        text: &Text,
        line: usize,
        words: &[String],
        mut variables: Variables,
    ) -> Result<Vec<Member>, Unreadable> {
        let command = unwrapped(words);
        let wrappers = &words[..words.len() - command.len()];
        let is_container = Run::of(command).is_some();
        if may_clear_environment(wrappers)
            && !is_container
            && variables.iter().any(|it| is_for_etcd(&it.name))
        {
            let what = "which variables this command passes on";
            self.not_understood(&text.at(line), Topic::Everything, what, "", RUNNING);
        }
        let assigned = wrappers.iter().filter_map(|word| assignment(word));
        variables.extend(
            assigned.map(|(name, value)| Setting::variable(text.find(name, line), name, value)),
        );
        if let Some(run) = Run::of(command) {
            return self.container(text, line, &run, &variables).map(Vec::from_iter);
        }
        let Some((mut target, arguments)) = command.split_first() else { return Ok(Vec::new()) };
        if is_server(target) {
            let mut member = self.server(text, line, arguments, &variables)?;
            target.clone_into(&mut member.launcher.program);
            return Ok(vec![member]);
        }
        let mut passed = arguments;
        if SHELLS.contains(&program(target)) {
            // `pipefail` is the value of `-o`, as in `bash -euo pipefail -c SCRIPT`.
            let is_option = |word: &&String| word.starts_with('-') || *word == "pipefail";
            // The shell's first operand is a script file, or with `-c` the script itself.
            let operands = &arguments[arguments.iter().take_while(is_option).count()..];
            (target, passed) = operands.split_first().unwrap_or((target, &[]));
            let is_inline =
                arguments.iter().take_while(is_option).any(|option| option.contains('c'));
            // An inline script of one word other than `etcd` names a file, which is read below.
            if is_inline && (target.contains(' ') || is_server(target.trim())) {
                return self.called_script(text, line, target, passed, variables);
            }
        }
        self.sourced += 1;
        match self.named_file(text, target.trim()) {
            Ok(Some(file)) if !file.text.contains('\0') && self.sourced <= SOURCED_MAX => {
                self.called_script(&file, 1, &file.text, passed, variables)
            }
            // The program is missing, unreadable or binary. `member` fails if it had to start etcd.
            _ => Ok(Vec::new()),
        }
    }

    /// Like [`Reader::script`], for a script whose arguments are known.
    fn called_script(
        &mut self,
        text: &Text,
        line: usize,
        script: &str,
        arguments: &[String],
        variables: Variables,
    ) -> Result<Vec<Member>, Unreadable> {
        let is_positional = |name: &str| name.starts_with(|first: char| first.is_ascii_digit());
        if !arguments.is_empty() && references(script).any(is_positional) {
            self.not_understood(
                &text.at(line),
                Topic::Everything,
                "the arguments of this script",
                arguments.join(" "),
                RUNNING,
            );
        }
        let outer = std::mem::replace(&mut self.has_no_arguments, arguments.is_empty());
        let members = self.script(text, line, script, variables);
        self.has_no_arguments = outer;
        members
    }

    /// Builds the member that etcd runs with these arguments and environment variables.
    fn server(
        &mut self,
        text: &Text,
        line: usize,
        arguments: &[String],
        variables: &Variables,
    ) -> Result<Member, Unreadable> {
        let mut member = Member { place: text.at(line), ..Member::default() };
        let own = Vec::from_iter(variables.iter().filter(|variable| may_matter(&variable.name)));
        if arguments.len() + own.len() > SETTINGS_MAX {
            return member.place.refuse(format!(
                "expected at most {SETTINGS_MAX} arguments and variables of etcd"
            ));
        }
        let (mut flags, unknown) = parse_flags(text, line, arguments)?;
        for what in unknown {
            if what != "$@" || !self.has_no_arguments {
                self.guess(
                    &member.place,
                    Topic::Everything,
                    &format!("The flags in {what} are not known."),
                    RUNNING,
                );
            }
        }
        // A flag that the command does not spell out came from a variable, so it gets that place.
        for flag in &mut flags {
            let spelled = flag.spelled();
            // The first dash is skipped, because Go also accepts a flag with one dash.
            if !text.text.contains(&spelled[1..])
                && let Some(variable) =
                    variables.iter().rfind(|known| known.value.contains(&spelled))
            {
                flag.place = variable.place.clone();
            }
        }
        // Drop variables that only serve to be expanded in the command, and that etcd itself does
        // not read.
        let used = BTreeSet::from_iter(references(&text.text));
        let is_expanded = |name: &str| set_by(name).is_none() && used.contains(name);
        for setting in variables.iter().filter(|it| !is_expanded(&it.name)).cloned().chain(flags) {
            self.add_setting(&mut member, setting)?;
        }
        Ok(member)
    }

    /// Looks at a variable that is not for etcd.
    fn other_variable(&mut self, member: &mut Member, setting: Setting) {
        let Setting { name, place, value, .. } = &setting;
        // An operator's script may rely on these variables of `etcdctl`. A value with `@` may hold a
        // password, and one with `$` was not expanded.
        let of_tools = ["API", "ENDPOINTS", "CACERT", "CERT", "KEY"];
        if name.strip_prefix("ETCDCTL_").is_some_and(|name| of_tools.contains(&name))
            && !value.contains(['@', '$'])
        {
            return member.launcher.tool_variables.push(setting);
        }
        if let Some(correct) = with_right_prefix(name) {
            let remedy =
                Remedy::new(Advice::Rename { name: name.clone(), correct }, []).then(CAUTION);
            let problem = place.reject(format!("etcd ignores {name}."), remedy);
            self.found.problems.push(Problem { topic: Topic::Settings, ..problem });
        } else if OF_LIBRARIES.contains(&&*name.to_uppercase()) && !value.is_empty() {
            self.not_understood(
                place,
                Topic::FirstStart,
                &format!("how {name} affects connections"),
                "",
                WITHOUT_IT,
            );
        }
        if is_secret(&setting.flag(), value) {
            member.withheld.push(setting);
        }
    }

    /// Adds a flag or variable to a member. It withholds secrets, drops variables that are not for
    /// etcd, and fails if etcd needs a value that only running a command could reveal.
    fn add_setting(&mut self, member: &mut Member, mut setting: Setting) -> Result<(), Unreadable> {
        let name = &setting.name;
        let place = &setting.place;
        if setting.source == Source::Variable && !is_for_etcd(name) {
            self.other_variable(member, setting);
            return Ok(());
        }
        if let Some(unknown) = unknown_in(&setting.value) {
            let flag = ["initial-cluster", "initial-cluster-state", "initial-cluster-token"]
                .into_iter()
                .find(|flag| *flag == setting.flag());
            match flag {
                // The flags that bootstrap a cluster can be assumed, unlike any other flag.
                Some(flag) => {
                    member.origins.insert(flag, Origin::Assumed);
                    self.guess(
                        place,
                        Topic::Bootstrap,
                        &format!("A script computes {flag}, but detsim does not run the script."),
                        WITHOUT_SCRIPT,
                    );
                }
                None if setting.source == Source::Variable && set_by(name).is_none() => self
                    .change(place, &format!("{name} is left out, because its value is not known.")),
                None => {
                    return place.refuse(format!(
                        "{name} depends on `{unknown}`, and detsim runs no command to get its \
                         value: pass a copy with the value written out"
                    ));
                }
            }
            return Ok(());
        }
        // The variables of Go's runtime are not flags, so `is_secret` would withhold them.
        if !name.starts_with("GO") && is_secret(&setting.flag(), &setting.value) {
            member.withheld.push(setting.clone());
            REPLACED.clone_into(&mut setting.value);
        }
        if setting.value.contains("${") || setting.value.contains("{{") {
            let why = "no variable is expanded there, so etcd would get this text as it stands";
            return place.refuse(format!("the value of {name} is `{}`: {why}", setting.value));
        }
        insert(member, setting);
        Ok(())
    }
}

/// Stores a setting in place of an earlier one of the same name. Only feature gates accumulate. If
/// the repetition looks like a mistake, the earlier setting is kept in `Member::overridden`.
fn insert(member: &mut Member, setting: Setting) {
    match member.given.iter_mut().find(|given| given.name == setting.name) {
        Some(gates) if gates.name == "feature-gates" => {
            gates.value += &format!(",{}", setting.value)
        }
        Some(earlier) => {
            // An environment file is meant to override its unit's defaults, so that is no
            // mistake.
            let is_mistake = earlier.source == Source::Flag
                || (earlier.place.file == setting.place.file && earlier.value != setting.value);
            let earlier = std::mem::replace(earlier, setting);
            if is_mistake {
                member.overridden.push(earlier);
            }
        }
        None => member.given.push(setting),
    }
}

/// Parses arguments like Go's `flag` package, but gives a flag without a value the value `true`. It
/// also returns the shell expansions of unknown value that stand in place of flags. Fails at an
/// argument that is not a flag.
fn parse_flags(
    text: &Text,
    mut line: usize,
    words: &[String],
) -> Result<(Vec<Setting>, Vec<String>), Unreadable> {
    let mut unknown = Vec::new();
    let mut flags = Vec::new();
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        let (before_value, value) = word.split_once('=').unzip();
        let dashed = before_value.unwrap_or(word);
        if let Some(what) = unknown_in(dashed) {
            unknown.push(what.to_owned());
            continue;
        }
        let name = dashed.trim_start_matches('-');
        // Search for the flag together with its value, because the launcher may have an option of
        // the same name, as in `docker run --name`.
        let with_next = format!("{word} {}", words.peek().map_or("", |next| next.as_str()));
        let given = if value.is_some() { word } else { &with_next };
        let place =
            text.find(if text.text.contains(given.as_str()) { given.trim() } else { dashed }, line);
        line = place.line;
        let is_name = name.starts_with(|character: char| character.is_ascii_lowercase())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        if !is_name || name == dashed || dashed.starts_with("---") {
            let hint = match name {
                "true" | "false" => "a Boolean flag takes its value after `=`",
                _ => "it is not a flag",
            };
            return place.refuse(format!("etcd would refuse the argument `{word}`: {hint}"));
        }
        let takes_next = |next: &&String| {
            Type::of(name) != Type::Switch && (is_flag(name) || !next.starts_with('-'))
        };
        let value = value.or_else(|| words.next_if(takes_next).map(String::as_str));
        flags.push(Setting::flag_at(place, name, value.unwrap_or("true")));
    }
    Ok((flags, unknown))
}
