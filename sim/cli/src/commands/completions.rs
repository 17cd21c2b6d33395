//! Shell completions for commands, options, option values and scenario names.

use std::collections::BTreeSet;

use clap::{Arg, Command};
use clap_complete::Shell;
use detsim_jobs::engine::library::Library;
use detsim_jobs::sweep;

/// The (subcommand, argument) pairs for which the shell offers the names of scenarios. An argument
/// is given by its clap ID, which is the name of its field.
const SCENARIOS: [(&str, &str); 5] = [
    ("run", "scenarios"),
    ("show", "scenario"),
    ("replay", "run"),
    ("enumerate", "scenario"),
    ("planted", "scenarios"),
];

/// The completion script for a shell.
pub fn script(mut cli: Command, library: &Library, shell: Shell) -> String {
    let names: BTreeSet<&str> = library.names_and_groups().chain([sweep::NAME]).collect();
    // clap needs `'static` names. Leaking is harmless, since the program exits next.
    let names: Vec<&'static str> = names.into_iter().map(|name| &*name.to_owned().leak()).collect();
    for (command, id) in SCENARIOS {
        let with_names = |argument: Arg| {
            if argument.get_id() == id { argument.value_parser(names.clone()) } else { argument }
        };
        // Unlike `mut_arg`, `mut_args` keeps the order of the positional arguments.
        cli = cli.mut_subcommand(command, |command| command.mut_args(with_names));
    }
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut cli, "detsim", &mut text);
    let mut script = String::from_utf8(text).expect("names and words are text");
    if shell == Shell::Fish {
        script.push_str(&fish_positionals(&cli));
    }
    script
}

/// Completions for positional arguments, which the fish generator omits.
fn fish_positionals(cli: &Command) -> String {
    let line_for = |command: &Command| {
        let values = command.get_positionals().flat_map(Arg::get_possible_values);
        let names: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
        let condition = format!("__fish_detsim_using_subcommand {}", command.get_name());
        format!("complete -c detsim -n \"{condition}\" -a \"{}\"\n", names.join(" "))
    };
    cli.get_subcommands().map(line_for).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use detsim_jobs::engine::Context;

    use super::*;

    #[test]
    fn completions_include_scenarios_groups_and_list_topics() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = script(crate::Cli::command(), &Context::default().library(), shell);
            for word in ["partition/leader-with-minority", "partition", "swarm", "nemeses"] {
                assert!(script.contains(word), "{shell} does not know {word}");
            }
        }
    }

    #[test]
    fn zsh_offers_the_scenarios_for_the_first_argument_of_replay() {
        let script = script(crate::Cli::command(), &Context::default().library(), Shell::Zsh);
        let before_second = script.lines().take_while(|line| !line.contains("::other -- "));
        let first = before_second.last().unwrap();
        assert!(first.contains("::run -- ") && first.contains("partition/"), "{first}");
    }
}
