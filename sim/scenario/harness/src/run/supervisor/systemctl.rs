//! Executes the `systemctl` commands of sidecars. For units other than etcd's, it only remembers
//! whether they are stopped.

use detsim_record::MemberIndex;
use detsim_world::{CallId, WorldError};

use super::jobs::{self, State, Verb};
use super::policy::Kind;
use super::{KUBELET_UNITS, files, kubectl};
use crate::run::runner::Runner;
use crate::stop::Stop;

/// The hint for a command that is not simulated. It lists `cat` although [`parse`] does not know
/// that verb: a sidecar's `systemctl` is a shell script, which answers `cat` without the runner.
const SUPPORTED: &str = "only these commands are simulated: `systemctl start`, `stop`, `restart`, \
     `is-active`, `status`, `enable`, `cat`, `list-units`, `reset-failed` and `daemon-reload`";
/// The hint for `ssh` and `scp`, which are not simulated either.
const NO_SSH: &str = "give each host an `app` of its own, and move files with `copy`";

/// systemctl's exit codes for a unit that is not active, and for one that does not exist.
const INACTIVE: u8 = 3;
const NOT_FOUND: u8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Job(Verb),
    IsActive,
    Status,
    DaemonReload,
    List,
    /// The command changes nothing that is simulated.
    Nothing,
}

/// A parsed `systemctl` command line.
struct Request<'a> {
    command: Command,
    units: Vec<&'a str>,
    options: Vec<&'a str>,
}

/// Parses a command line. For an unsupported command, the error says what to use instead.
fn parse(line: &str) -> Result<Request<'_>, &'static str> {
    const OPTIONS: [&str; 8] =
        ["--no-block", "--quiet", "-q", "--no-pager", "--full", "-l", "--system", "--now"];
    let (options, words): (Vec<&str>, Vec<&str>) = line.split_whitespace().partition(|word| {
        OPTIONS.contains(word) || word.starts_with("--lines=") || *word == "--type=service"
    });
    let (verb, units) = match &words[..] {
        ["ssh" | "scp", ..] => return Err(NO_SSH),
        _ if words.iter().any(|word| word.starts_with('-') || word.contains('*')) => {
            return Err(SUPPORTED);
        }
        ["systemctl", verb, units @ ..] => (*verb, units),
        ["service", unit, verb] => (*verb, std::slice::from_ref(unit)),
        _ => return Err(SUPPORTED),
    };
    let command = match verb {
        "start" => Command::Job(Verb::Start),
        "enable" if options.contains(&"--now") => Command::Job(Verb::Start),
        "stop" => Command::Job(Verb::Stop),
        "restart" => Command::Job(Verb::Restart),
        "is-active" => Command::IsActive,
        "status" => Command::Status,
        "list-units" | "list-unit-files" => Command::List,
        "daemon-reload" | "daemon-reexec" => Command::DaemonReload,
        "enable" | "is-enabled" | "reset-failed" => Command::Nothing,
        _ => return Err(SUPPORTED),
    };
    let units = units.iter().map(|unit| unit.trim_end_matches(".service")).collect();
    Ok(Request { command, units, options })
}

/// Performs the command of a sidecar, and answers it at once or when its job is over. A command
/// that is not simulated stops the run as unsupported.
pub fn run(runner: &mut Runner<'_>, app: MemberIndex, id: CallId, line: &str) -> Result<(), Stop> {
    let member = runner.cluster.host_of(app);
    if let Some((code, output)) = kubectl::answer(runner, member, line) {
        runner.sidecars()?.answer(id, code, output);
        return Ok(());
    }
    let Request { command, units, options } = parse(line).map_err(|hint| {
        let what = format!("run `{line}`, for {}: {hint}", runner.cluster[app].name);
        WorldError::Unsupported { world: runner.world.name(), what }
    })?;

    runner.control().remember_data_directory(member);
    let is_pod = runner.supervisors.policy(member).kind == Kind::Kubelet;
    let loaded_unit =
        runner.supervisors.services.get(&member).and_then(|service| service.loaded.unit());
    let (etcd_units, other_units): (Vec<_>, Vec<_>) =
        units.into_iter().partition(|unit| *unit == "etcd" || Some(*unit) == loaded_unit);
    let is_of_etcd = !etcd_units.is_empty();
    let listed =
        format!("{}.service", if is_pod { "kubelet" } else { loaded_unit.unwrap_or("etcd") });

    let is_running = |unit: &&str| !runner.supervisors.is_stopped(member, unit);
    // A pod is no unit, so systemd knows nothing of an etcd that the kubelet runs. Other units
    // count as running until a script stops them. As with `is-active`, one active unit is enough.
    let state = if is_of_etcd && !is_pod {
        jobs::state(runner, member)
    } else if !is_of_etcd && other_units.iter().any(is_running) {
        State::Active
    } else {
        State::Inactive
    };
    if let Command::Job(verb) = command {
        for unit in other_units {
            change_other(runner, member, verb, unit);
        }
    }

    let (code, output) = match command {
        Command::IsActive | Command::Status => report(command, state, &options),
        Command::List => (0, listed),
        _ if is_of_etcd && is_pod => (NOT_FOUND, "Unit etcd.service not found.".to_owned()),
        Command::DaemonReload if !is_pod => {
            files::reload(runner, member)?;
            (0, String::new())
        }
        Command::Job(verb) if is_of_etcd && options.contains(&"--no-block") => {
            jobs::begin(runner, member, verb, None)?;
            (0, String::new())
        }
        Command::Job(verb) if is_of_etcd => return jobs::begin(runner, member, verb, Some(id)),
        // Jobs of other units were handled above, and systemd has nothing to reload for a pod.
        _ => (0, String::new()),
    };
    runner.sidecars()?.answer(id, code, &output);
    Ok(())
}

/// The exit code and the output of `is-active` or `status` for a unit in this state.
fn report(command: Command, state: State, options: &[&str]) -> (u8, String) {
    let name = format!("{state:?}").to_lowercase();
    let output = match command {
        Command::Status if state == State::Active => "     Active: active (running)".to_owned(),
        Command::Status => format!("     Active: {name}"),
        _ if options.contains(&"-q") || options.contains(&"--quiet") => String::new(),
        _ => name,
    };
    (if state == State::Active { 0 } else { INACTIVE }, output)
}

/// Starts or stops a unit that is not etcd's.
fn change_other(runner: &mut Runner<'_>, member: MemberIndex, verb: Verb, unit: &str) {
    let stopped = &mut runner.supervisors.stopped_units;
    let key = (member, unit.to_owned());
    if verb == Verb::Stop {
        stopped.insert(key);
    } else {
        stopped.remove(&key);
    }
    if runner.supervisors.policy(member).kind != Kind::Kubelet || !KUBELET_UNITS.contains(&unit) {
        runner.omissions.add(
            detsim_record::OmissionKind::IdleApp,
            &format!("{unit}.service"),
            "is not simulated, so `systemctl` only reported success",
        );
    }
}
