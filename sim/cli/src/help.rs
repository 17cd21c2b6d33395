//! The help that fits one screen: the list of commands, and `-h` of each command. clap cannot group
//! commands, so this module lays out that list from their descriptions.

use std::ffi::OsString;

use clap::Command;

/// The commands, grouped by purpose. Each comes with the options that its `-h` shows. `--help`
/// shows all options.
const COMMANDS_BY_PURPOSE: [(&str, &[(&str, &str)]); 4] = [
    (
        "Test",
        &[
            ("run", "seed seeds budget server jobs junit accept fail-on"),
            ("sweep", "seeds budget server app copies shard dry-run junit"),
            ("nightly", "budget seeds server archive muted shard junit"),
            ("merge", "out junit archive muted"),
            ("enumerate", "seed members at budget server junit"),
            ("rehearse", "server to since backup restore-script only dry-run"),
            ("serve", "seed server tls"),
            ("check", "initial accept json junit"),
        ],
    ),
    (
        "Investigate",
        &[
            ("replay", "seed server explain diff export stop-at bundle fail-on"),
            ("shrink", "seed budget pin out server"),
            ("bisect", "finding seeds failure-rate"),
        ],
    ),
    ("Measure", &[("bench", "server load rtt sync outages seeds")]),
    ("Other", &[("list", "world json all"), ("show", ""), ("fmt", "check"), ("completions", "")]),
];

/// The options that `-h` shows for the subcommand `process` of `bench`.
const BENCH_PROCESS_OPTIONS: &str = "server load members time seeds";

const OPENING: &str = "\
detsim tests etcd clusters under faults, in a deterministic simulation.
Usage: detsim [COMMAND] [OPTIONS]     By default, simulates four accidents.
";
const CLOSING: &str = "`detsim COMMAND -h` lists the main options. `detsim -V` prints the version.";

/// Adds the short help screens to `cli`. `words` are the process's arguments, which say whether the
/// user asked for `-h` or `--help`.
pub fn command(mut cli: Command, words: &[OsString]) -> Command {
    // `-h` has no room for the headings of option groups, but `--help` keeps them. clap cannot set
    // a heading for only one of the two.
    let is_short = words.iter().any(|word| word == "-h");
    let shorten = |command, options| shortened(command, options, is_short);
    let mut screen = OPENING.to_owned();
    for (purpose, commands) in COMMANDS_BY_PURPOSE {
        screen += &format!("{purpose}:\n");
        for &(name, options) in commands {
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            screen += &format!("  {name:<12} {}\n", about.expect("a listed command is described"));
            cli = cli.mut_subcommand(name, |command| shorten(command, options));
        }
    }
    let process = |command| shorten(command, BENCH_PROCESS_OPTIONS);
    cli.mut_subcommand("bench", |bench| bench.mut_subcommand("process", process))
        .override_help(screen + CLOSING)
}

/// Limits the `-h` of a command to these space-separated `options`. If `is_short`, their headings
/// are removed too.
fn shortened(command: Command, options: &str, is_short: bool) -> Command {
    command.mut_args(|argument| match argument.get_long() {
        Some(name) if !options.split(' ').any(|shown| shown == name) => {
            argument.hide_short_help(true)
        }
        Some(_) if is_short => argument.help_heading(None),
        _ => argument,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    /// What a terminal of 80 columns shows for a command line.
    fn screen(words: &str) -> String {
        let words =
            Vec::from_iter(format!("detsim {words}").split_whitespace().map(OsString::from));
        let cli = command(Cli::command(), &words).term_width(80);
        cli.try_get_matches_from(words).unwrap_err().to_string()
    }

    fn all_commands() -> impl Iterator<Item = &'static str> {
        let listed =
            COMMANDS_BY_PURPOSE.iter().flat_map(|(_, commands)| *commands).map(|(name, _)| *name);
        listed.chain(["", "bench process", "bench disk", "planted"])
    }

    #[test]
    fn the_first_screen_lists_each_visible_command_once() {
        for flag in ["-h", "--help", "help"] {
            let screen = screen(flag);
            assert!(screen.lines().all(|line| line.len() <= 80), "{screen}");
            for command in Cli::command().get_subcommands() {
                let rows = screen.matches(&format!("\n  {} ", command.get_name())).count();
                assert_eq!(rows, usize::from(!command.is_hide_set()), "{}", command.get_name());
            }
        }
    }

    #[test]
    fn short_help_has_at_most_25_lines_and_the_options_that_are_listed_for_it() {
        for name in all_commands() {
            let screen = screen(&format!("{name} -h"));
            assert!(screen.lines().count() <= 25, "{screen}");
        }
        for (name, options) in COMMANDS_BY_PURPOSE.iter().flat_map(|(_, commands)| *commands) {
            let screen = screen(&format!("{name} -h"));
            for option in options.split_whitespace() {
                assert!(screen.contains(&format!(" --{option} ")), "--{option}: {screen}");
            }
        }
    }

    /// A new flag should replace one, or become a setting of one.
    #[test]
    fn the_help_names_at_most_16_commands_and_95_flags() {
        assert!(
            COMMANDS_BY_PURPOSE.iter().map(|(_, commands)| commands.len()).sum::<usize>() <= 16
        );
        let visible = all_commands().filter(|name| *name != "planted");
        let help = String::from_iter(visible.map(|name| screen(&format!("{name} --help"))));
        let words = help.split(|letter: char| !letter.is_ascii_lowercase() && letter != '-');
        let flags =
            BTreeSet::from_iter(words.filter(|word| word.starts_with("--")).chain(["--version"]));
        assert!(flags.len() <= 95, "{}: {flags:?}", flags.len());
    }
}
