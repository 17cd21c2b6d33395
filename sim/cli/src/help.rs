//! The first screen of help, which lists the commands by job. clap cannot group commands, so this
//! module lays out the list from their descriptions.

use clap::{Command, CommandFactory};

use crate::Cli;

const JOBS: [(&str, &[&str]); 4] = [
    ("Test", &["run", "sweep", "nightly", "merge", "enumerate", "rehearse", "serve", "check"]),
    ("Investigate", &["replay", "shrink", "explain", "diff", "bisect"]),
    ("Measure", &["bench", "size"]),
    ("Other", &["list", "show", "fmt", "completions"]),
];

const OPENING: &str = "\
detsim tests etcd clusters under faults, in a deterministic simulation.
Usage: detsim [COMMAND] [OPTIONS]     By default, simulates four accidents.
";
const CLOSING: &str = "\
`detsim COMMAND --help` lists the options. `detsim -V` prints the version.";

/// The command line, with this screen as its `-h` and `--help`.
pub fn command() -> Command {
    let cli = Cli::command();
    let mut screen = OPENING.to_owned();
    for (job, names) in JOBS {
        screen += &format!("\n{job}:\n");
        for name in names {
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            screen += &format!("  {name:<12} {}\n", about.expect("a listed command is described"));
        }
    }
    cli.override_help(screen + CLOSING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_fits_one_screen_and_lists_each_visible_command_once() {
        for flag in ["-h", "--help", "help"] {
            let screen = command().try_get_matches_from(["detsim", flag]).unwrap_err().to_string();
            assert!(screen.lines().count() <= 30, "{screen}");
            assert!(screen.lines().all(|line| line.len() <= 80), "{screen}");
            for it in command().get_subcommands() {
                let rows = screen.matches(&format!("\n  {} ", it.get_name())).count();
                assert_eq!(rows, usize::from(!it.is_hide_set()), "{}", it.get_name());
            }
        }
    }
}
