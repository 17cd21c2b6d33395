//! Keeps the command lines of earlier versions working. A command or an option that detsim no
//! longer has is rewritten before it is parsed, and the user is told how it is written now.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

/// Each old command, and the words that replace it.
const COMMANDS: [(&str, &str); 3] =
    [("size", "bench --outages"), ("explain", "replay --explain"), ("diff", "replay --diff")];

/// Each old option, and the words that replace it. `{}` stands for the option's value. If `{}`
/// follows `=`, the replacement is repeated for each item of a comma-separated value. A word before
/// the old option limits the row to that command.
///
/// The first row that fits is used. So if an option has rows without and with a value, in that
/// order, it takes a value only if the value is attached with `=`.
const OPTIONS: &[(&str, &str)] = &[
    ("--strict", "--fail-on caveats"),
    ("--fail-on-remarks", "--fail-on remarks"),
    ("--fail-on-findings", "--fail-on findings"),
    ("--fail-on-warnings", "--fail-on warnings"),
    ("--fail-on-warnings {}", "--fail-on {}"),
    ("--allow-untested {}", "--accept untested={}"),
    ("rehearse --allow {}", "--accept step={}"),
    ("check --ignore-field {}", "--accept field={}"),
    ("--accept-file {}", "--muted {}"),
    ("--acknowledged {}", "--muted {}"),
    ("--rows", "--verbose"),
    ("sweep --print", "--verbose"),
    ("sweep --show {}", "--dry-run --seed {}"),
    ("--cpus {}", "--cores {}"),
    ("bisect --git {}", "{}"),
    ("bisect --max-seeds {}", "--seeds 1..{}"),
    ("enumerate --every {}", "--at every={}"),
    ("enumerate --back {}", "--restart {}"),
    ("rehearse --print", "--dry-run"),
    ("rehearse --upgrade-to {}", "--to {}"),
    ("rehearse --write-rate {}", "--load {}"),
    ("rehearse --compacted-every {}", "--load compacted-every={}"),
    ("--value-size {}", "--load size={}"),
    ("--iops {}", "--disk iops={}"),
    ("--bandwidth {}", "--disk bandwidth={}"),
    ("--throttle {}", "--disk throttle={}"),
    ("--requests-per-sync {}", "--disk requests-per-sync={}"),
    ("bench --reads {}", "--load reads={}"),
    ("bench --key-size {}", "--load key-size={}"),
    ("bench --keys {}", "--load keys={}"),
    ("bench --clients {}", "--load clients={}"),
    ("bench --connections {}", "--load connections={}"),
    ("bench --conns {}", "--load connections={}"),
    ("bench --via {}", "--load via={}"),
    ("bench --serializable", "--load serializable"),
    ("bench --watchers {}", "--load watchers={}"),
    ("bench --profile {}", "--load {}"),
    ("bench --rate {}", "--load rate={}/s"),
    ("bench --warm-up {}", "--load warm-up={}"),
    ("bench --client-zone {}", "--load zone={}"),
    ("bench --rounds {}", "--seeds 1..{}"),
    ("bench --local-rtt {}", "--rtt local={}"),
    ("bench --snapshot {}", "--preload {}"),
    ("bench --observe {}", "--time {}"),
    ("bench --absence {}", "--restart {}"),
];

const BRANCHES_REMOVED: &str = "`--branches` was removed. To crash a member at each of its disk \
                                operations, use `detsim enumerate`.\n";

/// Parses a command line that begins with the program's name. Old spellings are replaced in
/// `words`, and `notify` gets a sentence for the user about each.
pub fn parse(
    cli: &Command,
    words: &mut Vec<OsString>,
    mut notify: impl FnMut(String),
) -> Result<ArgMatches, clap::Error> {
    if let Some(notice) = replace_command(words) {
        notify(notice);
    }
    // Each pass replaces one unknown option by known ones, so the loop ends.
    loop {
        let error = match cli.clone().try_get_matches_from(&*words) {
            Err(error) if error.kind() == ErrorKind::UnknownArgument => error,
            parsed => return parsed,
        };
        let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg) else {
            return Err(error);
        };
        if unknown == "--branches" {
            return Err(clap::Error::raw(ErrorKind::UnknownArgument, BRANCHES_REMOVED));
        }
        notify(replace_option(cli, words, unknown).ok_or(error)?);
    }
}

/// Replaces an old command in `words`, if there is one, and returns the notice for the user.
fn replace_command(words: &mut Vec<OsString>) -> Option<String> {
    // An old command is the first argument, or follows `help`.
    let is_help = words.get(1)? == "help";
    let at = if is_help { 2 } else { 1 };
    let command = words.get(at)?;
    let (old, new) = COMMANDS.iter().find(|(old, _)| command == old)?;
    // `detsim help` accepts only a command's name, without its options.
    let new_words = new.split(' ').filter(|word| !(is_help && word.starts_with("--")));
    words.splice(at..=at, new_words.map(OsString::from));
    Some(format!("`{old}` is now written `{new}`"))
}

/// Replaces the first use of an old `option` in `words`, and returns the notice for the user.
/// Returns `None`, and leaves `words` as they are, if this command has no replacement for it.
fn replace_option(cli: &Command, words: &mut Vec<OsString>, option: &str) -> Option<String> {
    let (range, new) =
        replacement(words, option).filter(|(_, new)| has_options(cli, words, new))?;
    let new_words = new.iter().map(OsString::from);
    if new[0].starts_with("--") {
        let old = words[range.clone()].join(" ".as_ref());
        words.splice(range, new_words);
        Some(format!("`{}` is now written `{}`", old.display(), new.join(" ")))
    } else {
        // The option has become a positional argument.
        words.drain(range);
        words.extend(new_words);
        Some(format!("`{option}` is no longer needed: give `{}` as the last argument", new[0]))
    }
}

/// Whether the command that the `words` name has all options among the `new` words. If it does
/// not, the error should name the option that the user wrote, and not its replacement.
fn has_options(cli: &Command, words: &[OsString], new: &[String]) -> bool {
    let mut command = cli;
    for word in &words[1..] {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
    }
    let mut options = new.iter().filter_map(|word| word.strip_prefix("--"));
    options.all(|option| command.get_arguments().any(|known| known.get_long() == Some(option)))
}

/// Finds an old option in `words`. Returns the range of words that it occupies, and the words that
/// replace them.
fn replacement(words: &[OsString], option: &str) -> Option<(std::ops::Range<usize>, Vec<String>)> {
    let text = |at: usize| words.get(at)?.to_str();
    let at = (1..words.len())
        .find(|at| text(*at).and_then(|word| word.split('=').next()) == Some(option))?;
    // A value is either attached with `=`, or is the next word.
    let attached = text(at)?.split_once('=').map(|(_, value)| value);
    OPTIONS.iter().find_map(|(old, new)| {
        // The first argument is the command, whose name is removed from its own rows. A row for
        // another command keeps its first word, and so does not begin with `option`.
        let old = old
            .strip_prefix(&format!("{} ", text(1)?))
            .filter(|rest| rest.starts_with("--"))
            .unwrap_or(old);
        // The rest of the row says whether the old option takes a value.
        match (old.strip_prefix(option)?, attached) {
            ("", None) => Some((at..at + 1, filled(new, ""))),
            (" {}", Some(value)) => Some((at..at + 1, filled(new, value))),
            (" {}", None) => Some((at..at + 2, filled(new, text(at + 1)?))),
            _ => None,
        }
    })
}

/// The words of a replacement in [`OPTIONS`], with `value` in place of `{}`.
fn filled(template: &str, value: &str) -> Vec<String> {
    let fill = |word: &str| {
        if word.contains("={}") {
            Vec::from_iter(value.split(',').map(|part| word.replace("{}", part))).join(",")
        } else {
            word.replace("{}", value)
        }
    };
    template.split(' ').map(fill).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    /// The command line as it is written now, and the number of notices.
    fn check(old: &str) -> Result<(String, usize), String> {
        let mut words = Vec::from_iter(format!("detsim {old}").split(' ').map(OsString::from));
        let mut notices = 0;
        parse(&Cli::command(), &mut words, |_| notices += 1).map_err(|error| error.to_string())?;
        Ok((words[1..].join(" ".as_ref()).into_string().unwrap(), notices))
    }

    #[test]
    fn old_command_lines_are_rewritten() {
        for (old, new, notices) in [
            ("--strict --rows", "--fail-on caveats --verbose", 2),
            ("run x --allow-untested=a,b", "run x --accept untested=a,untested=b", 1),
            ("sweep --fail-on-warnings x", "sweep --fail-on warnings x", 1),
            ("sweep --fail-on-warnings=watch-gap", "sweep --fail-on watch-gap", 1),
            ("sweep --show 7", "sweep --dry-run --seed 7", 1),
            ("rehearse --print", "rehearse --dry-run", 1),
            ("size --absence 5s", "bench --outages --restart 5s", 2),
            ("explain x -o x.html", "replay --explain x -o x.html", 1),
            ("diff x y", "replay --diff x y", 1),
            ("bisect --git ./a,b x --failure-rate 5%", "bisect x --failure-rate 5% ./a,b", 1),
            ("bench process --server a --rate 5", "bench process --server a --load rate=5/s", 1),
            ("run --fail-on remarks", "run --fail-on remarks", 0),
        ] {
            assert_eq!(check(old), Ok((new.to_owned(), notices)));
        }
    }

    #[test]
    fn every_replacement_is_an_option_of_today() {
        let cli = Cli::command();
        for (_, new) in OPTIONS {
            for flag in new.split(' ').filter_map(|word| word.strip_prefix("--")) {
                let mut all = cli.get_subcommands().flat_map(Command::get_arguments);
                assert!(all.any(|argument| argument.get_long() == Some(flag)), "{new}");
            }
        }
    }

    #[test]
    fn an_option_without_a_replacement_is_an_error() {
        assert!(check("sweep --branches 50%").unwrap_err().contains("`detsim enumerate`"));
        assert!(check("run --iops 7").unwrap_err().contains("unexpected argument '--iops'"));
        assert!(check("help size").unwrap_err().contains("--outages"));
        assert!(check("run --show 7").unwrap_err().contains("unexpected argument '--show'"));
    }
}
