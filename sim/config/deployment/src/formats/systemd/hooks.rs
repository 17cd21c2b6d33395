//! Reads what a unit runs and tests around etcd. detsim runs none of it.

use super::commands::Command;
use super::syntax::{Directive, Unit, Word, after_reset};
use super::time_span::time_span;
use crate::formats::Reader;
use crate::formats::command::program;
use crate::formats::docker::is_engine;
use crate::formats::script::{WITHOUT_SCRIPT, is_harmless};
use crate::formats::variables::Variables;
use crate::launcher::{Guard, Process, Test, Touch, Touched};
use crate::{Guess, Member, Source, Topic};

const HOOKS: [&str; 4] = ["ExecStartPre", "ExecStartPost", "ExecStop", "ExecStopPost"];

/// What a condition or an assertion tests, by the end of its key.
fn test_of(kind: &str) -> Option<Test> {
    match kind {
        "PathExists" => Some(Test::Exists),
        "PathIsDirectory" | "DirectoryNotEmpty" => Some(Test::IsDirectory),
        "FileNotEmpty" | "FileIsExecutable" => Some(Test::IsFile),
        _ => None,
    }
}

/// What a hook does to which paths. Returns `None` if it is not understood.
fn effects(hook: &Directive, command: &Command) -> Option<Vec<(Touch, String)>> {
    let words = Vec::from_iter(command.words.iter().map(String::as_str));
    let operands =
        || words[1..].iter().filter(|word| !word.starts_with('-')).map(|it| it.to_string());
    let test = match words[1..] {
        ["-e", _] => Some(Test::Exists),
        ["-d", _] => Some(Test::IsDirectory),
        ["-f" | "-s", _] => Some(Test::IsFile),
        _ => None,
    };
    Some(match program(words[0]) {
        _ if command.unset.iter().any(|name| name != "MAINPID") => return None,
        // With the prefix `-`, systemd ignores a failure, so such a test does not prevent a start.
        "test" if command.prefixes.contains('-') => Vec::new(),
        "test" if hook.key == "ExecStartPre" => vec![(Touch::Requires(test?), words[2].to_owned())],
        // No shell expands a `*`, but the author wants the data gone, and a shell is soon added.
        "rm" => {
            operands().map(|path| (Touch::Removes, path.trim_end_matches('*').into())).collect()
        }
        "mkdir" => operands().map(|path| (Touch::Creates, path)).collect(),
        "install" if words.contains(&"-d") => operands().map(|it| (Touch::Creates, it)).collect(),
        "kill" if hook.key == "ExecStop" => {
            let is_gentle =
                |it: &&str| ["-s", "-TERM", "-SIGTERM", "TERM", "SIGTERM", "-15", ""].contains(it);
            words[1..].iter().all(is_gentle).then(Vec::new)?
        }
        _ => is_harmless(&command.words).then(Vec::new)?,
    })
}

impl Reader<'_> {
    /// Reads the hooks and the conditions of a unit into `member`.
    pub(super) fn read_hooks(&mut self, unit: &Unit, variables: &Variables, member: &mut Member) {
        // An unknown program may write the files from which etcd takes its settings.
        let has_files =
            !member.launcher.environment_files.is_empty() || member.file_path().is_some();
        for hook in HOOKS.iter().flat_map(|key| unit.list(key)) {
            hook.skip();
            let place = hook.place();
            let what = format!("{} is not run.", hook.key);
            let command = Command::of(unit, &hook.value, variables).ok();
            let Some((command, effects)) =
                command.and_then(|it| effects(hook, &it).map(|effects| (it, effects)))
            else {
                let topic = if has_files && hook.key == "ExecStartPre" {
                    Topic::Everything
                } else {
                    Topic::Starts
                };
                let guess = place.guess(topic, &what, WITHOUT_SCRIPT);
                self.found.guesses.push(Guess { values: hook.value.clone(), ..guess });
                continue;
            };
            match &command.words[..] {
                [first, span] if program(first) == "sleep" && hook.key == "ExecStartPre" => {
                    member.launcher.start_delay += time_span(span).unwrap_or_default();
                }
                [first, verb, ..] if is_engine(first) && verb == "rm" => {
                    member.launcher.keeps_name = false
                }
                _ => {}
            }
            if program(&command.words[0]) != "test" {
                self.change(&place, &what);
            }
            member.touched.extend(effects.into_iter().map(|(how, path)| Touched {
                place: place.clone(),
                how,
                path,
            }));
        }
        // An empty assertion discards all earlier assertions, and likewise for conditions.
        for prefix in ["Assert", "Condition"] {
            let same = unit
                .directives
                .iter()
                .filter(|it| it.section == "Unit" && it.key.starts_with(prefix));
            for condition in after_reset(same.collect()) {
                let read = |value| {
                    let path = unit.specify(value).filter(|path| path.starts_with('/'))?;
                    Some((Touch::Requires(test_of(&condition.key[prefix.len()..])?), path))
                };
                let touched = |(how, path)| Touched { place: condition.place(), how, path };
                member.touched.extend(condition.parse(read).map(touched));
            }
        }
    }
}

/// Notes how a test for the member's data can be written into the unit, if it can. That test must
/// use the user's own expression for the directory.
pub fn prepare_guard(unit: &Unit, start: &Directive, command: &Command, member: &mut Member) {
    let after = unit.directives.iter().skip_while(|it| !std::ptr::eq(*it, start));
    let is_reset_later = after.filter(|it| it.key == "ExecStartPre").any(|it| it.value.is_empty());
    let is_root =
        unit.all("Service", "User").last().is_none_or(|it| ["root", "0"].contains(&&*it.value));
    // A container's files belong to root, and the unit's user could not look at them.
    if is_reset_later || (member.container.is_some() && !is_root) {
        return;
    }
    let is_direct = member.container.is_none()
        && member.launcher.process == Process::Main
        && command.words.contains(&member.launcher.program);
    let expression = match member.setting("data-dir") {
        _ if !is_direct || member.file_path().is_some() => None,
        Some(setting) if setting.source == Source::Flag => written_data_dir(&command.written),
        // A wrapper such as `env` may set the variable for etcd alone.
        Some(_)
            if command.words[0] == member.launcher.program && !command.prefixes.contains(':') =>
        {
            Some("${ETCD_DATA_DIR}".to_owned())
        }
        _ => None,
    };
    // The test must run with the rights of etcd, and its failure must count.
    let prefixes = command.prefixes.replace(['-', '@'], "");
    member.launcher.guard = Some(Guard { before: start.place(), prefixes, expression });
}

/// The value of the last `--data-dir` as it is written.
fn written_data_dir(words: &[Word]) -> Option<String> {
    let at =
        words.iter().rposition(|it| it.value.trim_start_matches('-').starts_with("data-dir"))?;
    let expression = match words[at].written.split_once('=') {
        Some((flag, value)) => flag.starts_with('-').then_some(value)?,
        None => &words.get(at + 1)?.written,
    };
    // A lone `$NAME` is expanded only as a whole word.
    Some(
        match expression
            .trim_matches('"')
            .strip_prefix('$')
            .filter(|it| !it.starts_with(['{', '$']))
        {
            Some(name) => format!("${{{name}}}"),
            None => expression.to_owned(),
        },
    )
}
