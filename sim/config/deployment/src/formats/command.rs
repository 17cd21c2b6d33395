//! Turns a command line and its environment into a member. It sees through shells and through
//! wrappers such as `ionice` by parsing them, and runs no command.

use detcd_config::flags::TABLE;
use detcd_config::value::ValueKind;
use detsim_language::flags::{is_variable, set_by};

use super::script::WITHOUT_SCRIPT;
use super::shell::unknown_in;
use super::variables::{assignment, is_referenced};
use super::{RUNNING, Reader, docker};
use crate::files::Text;
use crate::secrets::{REPLACED, is_secret};
use crate::{Member, Origin, Place, Setting, Source, Topic, Unreadable};

const SHELLS: [&str; 4] = ["sh", "bash", "dash", "ash"];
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

/// Strips leading variable assignments and wrappers such as `sudo` from a command, so that it
/// begins with the actual program. A wrapper is stripped only if it runs etcd or a container,
/// because otherwise its options cannot be told from the program.
pub fn unwrapped(words: &[String]) -> &[String] {
    let words = &words[words.iter().take_while(|word| assignment(word).is_some()).count()..];
    if !words.first().is_some_and(|first| WRAPPERS.contains(&program(first))) {
        return words;
    }
    // In `sudo -u etcd` and in `env BIN=/bin/etcd`, the word `etcd` is not the program.
    let is_program = |at: &usize| {
        let is_known = is_server(&words[*at]) || docker::service_of(&words[*at..]).is_some();
        let is_account = matches!(&*words[at - 1], "-u" | "--user" | "-g" | "--group");
        is_known && assignment(&words[*at]).is_none() && !is_account
    };
    &words[(1..words.len()).find(is_program).unwrap_or(0)..]
}

impl Reader<'_> {
    /// Reads the member that a command starts, and fails unless there is exactly one. `line` is the
    /// line of `text` at which the command begins.
    pub(super) fn member(
        &mut self,
        text: &Text,
        line: usize,
        words: &[String],
        variables: Vec<Setting>,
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
        mut variables: Vec<Setting>,
    ) -> Result<Vec<Member>, Unreadable> {
        let command = unwrapped(words);
        let assigned =
            words[..words.len() - command.len()].iter().filter_map(|word| assignment(word));
        variables.extend(
            assigned.map(|(name, value)| Setting::variable(text.find(name, line), name, value)),
        );
        if let Some(service) = docker::service_of(command) {
            return self.container(text, line, &service, &variables).map(Vec::from_iter);
        }
        let Some((mut target, arguments)) = command.split_first() else { return Ok(Vec::new()) };
        if is_server(target) {
            return Ok(vec![self.server(text, line, arguments, variables)?]);
        }
        if SHELLS.contains(&program(target)) {
            // `pipefail` is the value of `-o`, as in `bash -euo pipefail -c SCRIPT`.
            let is_option = |word: &&String| word.starts_with('-') || *word == "pipefail";
            // The shell's first operand is a script file, or with `-c` the script itself.
            target = arguments.iter().find(|word| !is_option(word)).unwrap_or(target);
            let is_inline =
                arguments.iter().take_while(is_option).any(|option| option.contains('c'));
            // An inline script of one word other than `etcd` names a file, which is read below.
            if is_inline && (target.contains(' ') || is_server(target.trim())) {
                return self.script(text, line, target, variables);
            }
        }
        match self.named_file(text, target.trim()) {
            Ok(Some(file)) if !file.text.contains('\0') && file.text != text.text => {
                self.script(&file, 1, &file.text, variables)
            }
            // The program is missing, unreadable, binary, or the very script that calls it. Most
            // commands of a script are like that, and `member` fails if one had to start etcd.
            _ => Ok(Vec::new()),
        }
    }

    /// Builds the member that etcd runs with these arguments and environment variables.
    fn server(
        &mut self,
        text: &Text,
        line: usize,
        arguments: &[String],
        mut variables: Vec<Setting>,
    ) -> Result<Member, Unreadable> {
        let mut member = Member { place: text.at(line), ..Member::default() };
        let (mut flags, unknown) = parse_flags(text, line, arguments)?;
        // A wrapper script passes on its own arguments with `$@`, and is assumed to get none.
        for what in unknown.iter().filter(|what| *what != "$@") {
            self.guess(
                &member.place,
                Topic::Everything,
                &format!("The flags in {what} are not known."),
                RUNNING,
            );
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
        variables.retain(|variable| {
            set_by(&variable.name).is_some() || !is_referenced(&variable.name, &text.text)
        });
        for setting in variables.into_iter().chain(flags) {
            self.add_setting(&mut member, setting)?;
        }
        Ok(member)
    }

    /// Records a guess for each variable that a command uses but no file sets.
    pub(super) fn note_unset(&mut self, place: &Place, names: Vec<String>) {
        for name in names {
            self.guess(
                place,
                Topic::Everything,
                &format!("The variable {name} is used, but no file sets it."),
                RUNNING,
            );
        }
    }

    /// Adds a flag or variable to a member. It withholds secrets, drops variables that are not for
    /// etcd, and fails if etcd needs a value that only running a command could reveal.
    fn add_setting(&mut self, member: &mut Member, mut setting: Setting) -> Result<(), Unreadable> {
        let name = &setting.name;
        let place = &setting.place;
        if setting.source == Source::Variable && !is_for_etcd(name) {
            // An operator's script may rely on these variables of `etcdctl`. A value with `@` may
            // hold a password, and one with `$` was not expanded.
            let of_tools = ["API", "ENDPOINTS", "CACERT", "CERT", "KEY"];
            if name.strip_prefix("ETCDCTL_").is_some_and(|name| of_tools.contains(&name))
                && !setting.value.contains(['@', '$'])
            {
                member.launcher.tool_variables.push(setting);
            }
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
        if !is_name || name == dashed {
            let hint = match name {
                "true" | "false" => "a Boolean flag takes its value after `=`",
                _ => "it is not a flag",
            };
            return place.refuse(format!("etcd would refuse the argument `{word}`: {hint}"));
        }
        let takes_next = |next: &&String| match TABLE.iter().find(|flag| flag.name == name) {
            Some(known) => known.kind != ValueKind::Bool,
            None => !next.starts_with('-'),
        };
        let value = value.or_else(|| words.next_if(takes_next).map(String::as_str));
        flags.push(Setting::flag_at(place, name, value.unwrap_or("true")));
    }
    Ok((flags, unknown))
}
