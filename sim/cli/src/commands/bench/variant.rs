//! Reads `--variant`, whose text may have the options of `detsim bench` itself.

use clap::Parser;
use detsim_jobs::bench::{ClusterOptions, Load, Setup, Variant};
use detsim_jobs::engine::{About, Usage};

use super::ClusterArgs;

/// The options that a variant can have, besides `--flag`.
const INPUTS: [&str; 11] = [
    "zones", "members", "rtt", "leader", "sync", "disk", "tail", "cores", "preload", "load",
    "server",
];

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Changed {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[arg(long, value_delimiter = ',')]
    load: Vec<String>,
    #[arg(long)]
    server: Option<String>,
}

/// Whether a word begins such an option, as `members=5` and `--members` do.
fn is_input(word: &str) -> bool {
    let name = word.split_once('=').map(|(name, _)| name).or(word.strip_prefix("--"));
    // In a scenario, `server=2` selects one of several servers.
    let is_number = word.strip_prefix("server=").is_some_and(|it| it.parse::<u32>().is_ok());
    !is_number && name.is_some_and(|name| INPUTS.contains(&name.trim_start_matches('-')))
}

/// Whether a variant has any such option. A statement has none.
pub fn changes_inputs(text: &str) -> bool {
    let mut words = text.split_whitespace().peekable();
    words.peek().is_some_and(|first| first.contains('=') || first.starts_with("--"))
        && words.any(is_input)
}

/// The variant as arguments. A word that is no option's name or value is a flag of etcd.
fn arguments(text: &str) -> Vec<String> {
    let mut is_value = false;
    let argument = |word: &str| match (std::mem::take(&mut is_value), is_input(word)) {
        (true, _) => word.to_owned(),
        (false, true) => {
            is_value = !word.contains('=');
            format!("--{}", word.trim_start_matches('-'))
        }
        (false, false) => format!("--flag={word}"),
    };
    text.split_whitespace().map(argument).collect()
}

/// Lays the options that `new` has over `old`. In a list, a later setting replaces an earlier one.
fn merged(old: ClusterOptions, new: ClusterOptions) -> ClusterOptions {
    let has_zones = !new.zones.is_empty();
    ClusterOptions {
        members: new.members.or(old.members.filter(|_| !has_zones)),
        zones: if has_zones { new.zones } else { old.zones },
        rtt: [old.rtt, new.rtt].concat(),
        disk: new.disk.over(old.disk),
        tail: new.tail.or(old.tail),
        cores: new.cores.or(old.cores),
        cpu: new.cpu.or(old.cpu),
        preload: new.preload.or(old.preload),
        flags: [old.flags, new.flags].concat(),
        ..old
    }
}

/// Reads a variant of `setup`, whose load has the words `load`.
pub fn read(text: &str, setup: &Setup, load: &[String]) -> Result<Variant, Usage> {
    if !changes_inputs(text) {
        return Ok(Variant::Scenario(text.to_owned()));
    }
    let inputs = || {
        let changed = Changed::try_parse_from(arguments(text)).map_err(|error| {
            let said = error.to_string();
            Usage(said.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned())
        })?;
        let mut setup = setup.clone();
        setup.leader = changed.cluster.leader.clone().or(setup.leader);
        setup.cluster = merged(setup.cluster, changed.cluster.options()?);
        if !changed.load.is_empty() {
            setup.load = Some(Load::read(&Load::changed(load, &changed.load))?);
        }
        Ok(Variant::Inputs {
            text: text.to_owned(),
            setup: Box::new(setup),
            server: changed.server,
        })
    };
    Result::<_, Usage>::about(inputs(), format!("--variant `{text}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_told_from_flags_and_statements() {
        for text in ["members=5", "--zones a=2,b=1", "pre-vote=false sync=1ms", "server=etcd=3.6"] {
            assert!(changes_inputs(text), "{text}");
        }
        for text in ["disk all iops=500 usual", "link all | all tail=1%", "server=2", "max-wals=2"]
        {
            assert!(!changes_inputs(text), "{text}");
        }
        assert_eq!(
            arguments("--zones a=2 sync=1ms --max-wals=2"),
            ["--zones", "a=2", "--sync=1ms", "--flag=--max-wals=2"]
        );
    }
}
