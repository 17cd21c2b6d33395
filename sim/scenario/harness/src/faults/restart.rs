//! Starts, graceful stops and restarts, also with other flags or on a wiped disk.

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Action, Flag, StartAction, Targets};
use detsim_language::fault::Fault;
use detsim_language::flags::setting;
use detsim_language::value::Parameter;
use detsim_record::{FaultKind, MemberIndex};
use detsim_settings::{Config, Timing, value_of};
use detsim_world::{Launch, WorldError};

use super::Kind;
use super::injection::{Injection, is_named};
use super::kill::NONE_RAN;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, TARGETS, choice};
use crate::cluster::active_faults::ActiveFault;
use crate::cluster::launch::{changed_launch, launch};
use crate::cluster::member::{Process, Restart};
use crate::cluster::{Control, Source};

/// Pairs of heartbeat interval and election timeout that etcd accepts, in milliseconds.
const TIMING: [(u64, u64); 8] = [
    (100, 1_000),
    (50, 1_000),
    (200, 1_000),
    (50, 800),
    (150, 1_200),
    (100, 1_300),
    (20, 700),
    (300, 3_000),
];

/// Flags that a restart can change: name, default, and alternative values. Each has at least two
/// alternatives, so that one always differs from a member's current value.
const OTHER_FLAGS: [(&str, &str, &[&str]); 7] = [
    ("compaction-batch-limit", "0", &["10", "100"]),
    ("max-snapshots", "5", &["1", "2"]),
    ("max-wals", "5", &["1", "2"]),
    ("pre-vote", "true", &["false", "true"]),
    ("snapshot-catchup-entries", "5000", &["5", "100"]),
    ("snapshot-count", "10000", &["10", "100", "1000"]),
    ("watch-progress-notify-interval", "0s", &["100ms", "1s"]),
];

/// The words of `flags=`: `timing`, and then the names in `OTHER_FLAGS`.
const FLAG_WORDS: [&str; OTHER_FLAGS.len() + 1] = {
    let mut words = ["timing"; _];
    let mut at = 1;
    while at < words.len() {
        words[at] = OTHER_FLAGS[at - 1].0;
        at += 1;
    }
    words
};

/// The flags that decide which cluster a member is in, and with which data.
const IDENTITY_FLAGS: [&str; 5] =
    ["force-new-cluster", "initial-cluster", "initial-cluster-token", "data-dir", "name"];

pub const KIND: Kind = Kind {
    nemeses: NEMESES,
    heal: |control, member| control.separately(|control| control.restart_after_fault(member)),
    // Without these settings, the member would start in another cluster.
    unshrinkable: &["token=", "state="],
    ..Kind::DEFAULT
};

const FLAGS: Parameter = choice(
    "flags",
    &FLAG_WORDS,
    "timing",
    "the flag to change; `timing` is the heartbeat interval with the election timeout",
);

const NEMESES: &[Nemesis] = &[
    Nemesis::new("restart", "members are stopped gracefully and started again")
        .takes(&[TARGETS, EVERY])
        .draws(Aim::Members, |strike| {
            vec![(NOW, Action::Restart(StartAction::plain(strike.targets())))]
        }),
    Nemesis::new("reconfigure", "members are restarted with other flags, then with the old ones")
        .takes(&[FLAGS, TARGETS, EVERY, FOR])
        .draws(Aim::Members, reconfigure),
];

/// Restarts each target with other flags, and later with its old ones.
fn reconfigure(strike: &mut Strike<'_>) -> Parts {
    // A single value takes no random number.
    let what = match strike.settings.words("flags") {
        [only] => only.as_str(),
        _ => strike.word("flags"),
    };
    let mut parts = Vec::new();
    for &member in &strike.members {
        let Some([new, old]) = draw_change(what, &strike.view.flags[member], strike.stream) else {
            continue;
        };
        let restart = |flags| {
            Action::Restart(StartAction {
                targets: strike.view.named(&[member]),
                wipe: false,
                flags,
            })
        };
        parts.extend(strike.between(restart(new), restart(old)));
    }
    parts
}

/// Draws other values for the flags that a word of `flags=` stands for. Returns the flags with the
/// new values and with the current ones, or `None` if no other value fits.
fn draw_change(
    what: &str,
    current: &[(String, String)],
    stream: &mut Stream,
) -> Option<[Vec<Flag>; 2]> {
    // The only word that is not in `OTHER_FLAGS` is `timing`.
    let Some((name, default, values)) = OTHER_FLAGS.iter().find(|(name, ..)| *name == what) else {
        return other_timing(Config::of_readable(current).timing, stream);
    };
    let before = value_of(current, name).unwrap_or(default);
    let others = Vec::from_iter(values.iter().copied().filter(|value| *value != before));
    Some([*stream.pick(&others), before].map(|value| vec![Flag::new(name, value)]))
}

/// Like [`draw_change`], for a timing. The new timing gives the same minimum lease TTL as `before`.
fn other_timing(before: Timing, stream: &mut Stream) -> Option<[Vec<Flag>; 2]> {
    let mut choices =
        TIMING.map(|(heartbeat_ms, election_ms)| Timing { heartbeat_ms, election_ms }).to_vec();
    choices.retain(|other| *other != before && other.lease_ttl_min_s() == before.lease_ttl_min_s());
    if choices.is_empty() {
        return None;
    }
    Some([*stream.pick(&choices), before].map(|timing| {
        vec![
            Flag::new("heartbeat-interval", &timing.heartbeat_ms.to_string()),
            Flag::new("election-timeout", &timing.election_ms.to_string()),
        ]
    }))
}

/// Implements the statement `start TARGETS ...`. A member that is still stopping starts when its
/// process has exited.
pub fn start(action: &mut StartAction) -> Injection<'_> {
    let flags = &action.flags;
    let wipe = action.wipe;
    let injection = Injection::on_members(&mut action.targets, move |control, index| {
        start_host(control, index, flags, wipe)
    });
    let injection = name_overrides(injection, flags, wipe);
    let why_missed = "none of these members was down and able to start";
    Injection { is_fault: false, awaits_exits: true, may_miss: true, why_missed, ..injection }
}

/// Starts one host, or makes it start when its stopping process exits. Returns false if the host is
/// going to run anyway, or if a scheduled start is not safe.
fn start_host(
    control: &mut Control<'_>,
    index: MemberIndex,
    flags: &[Flag],
    wipe: bool,
) -> Result<bool, WorldError> {
    let member = &control.cluster[index];
    let stays_up = matches!(member.process, Process::Running | Process::Stopping(Some(_)));
    if stays_up || is_unsafe_scheduled_start(control, index, wipe) {
        return Ok(false);
    }
    // A member keeps its previous flags if a fault took it down, or if systemd starts it.
    let is_service = control.source == Source::Supervisor && member.launch.is_some();
    let keeps_flags = member.restart == Restart::ByHeal || is_service;
    let launch = if keeps_flags && flags.is_empty() && !wipe {
        control.launch_again(index)
    } else {
        Launch { wipe, ..launch(control.world, &control.cluster.members, index, flags) }
    };
    // A first start with its own bootstrap flags may form a cluster that the runner does not track.
    let bootstraps =
        |flag: &Flag| matches!(&*setting(&flag.name), "initial-cluster" | "initial-cluster-token");
    control.cluster.has_other_bootstrap |= member.launch.is_none() && flags.iter().any(bootstraps);
    match &mut control.cluster[index].process {
        Process::Stopping(next) => *next = Some(launch),
        _ => control.start_process(index, launch)?,
    }
    Ok(true)
}

/// Whether a start comes from a nemesis or an `at` line, and must be skipped. Such a start may
/// neither void etcd's guarantees, nor run a sidecar on a host that has no power.
fn is_unsafe_scheduled_start(control: &Control<'_>, index: MemberIndex, wipe: bool) -> bool {
    let member = &control.cluster[index];
    let is_host_off = member.on.is_some_and(|host| control.cluster[host].is_off);
    control.source == Source::Schedule && (is_host_off || !member.may_start(wipe))
}

/// Implements the statement `restart TARGETS ...`. A member that is down is just started.
pub fn restart(action: &mut StartAction) -> Injection<'_> {
    let flags = &action.flags;
    let wipe = action.wipe;
    let injection = Injection::on_members(&mut action.targets, move |control, index| {
        let again = Launch {
            wipe,
            ..changed_launch(control.world, &control.cluster.members, index, flags)
        };
        let member = &mut control.cluster[index];
        if member.is_up() {
            member.process = Process::Stopping(Some(again));
            return terminate(control, index);
        }
        if is_unsafe_scheduled_start(control, index, wipe) {
            return Ok(false);
        }
        control.start_process(index, again).map(|()| true)
    });
    let injection = name_overrides(injection.called("restart"), flags, wipe);
    Injection { finish: record_stops, awaits_exits: true, ..injection }
}

/// Implements the statement `stop TARGETS`.
pub fn stop(targets: &mut Targets) -> Injection<'_> {
    // The runner already rejects a named member that is down, unless it has exited after its
    // removal. So a statement with names misses only in that case, which is no error.
    let may_miss = is_named(targets);
    let injection = Injection::on_members(targets, terminate).called("graceful stop");
    Injection {
        finish: record_stops,
        awaits_exits: true,
        may_miss,
        why_missed: NONE_RAN,
        ..injection
    }
}

/// Sends SIGTERM to a host's process. Returns false if there is none.
fn terminate(control: &mut Control<'_>, index: MemberIndex) -> Result<bool, WorldError> {
    let member = &mut control.cluster[index];
    match member.process {
        Process::Running => member.process = Process::Stopping(None),
        Process::Stopping(_) => {}
        Process::Down | Process::Exited(_) | Process::Settled | Process::Interrupted => {
            return Ok(false);
        }
    }
    if control.source == Source::Schedule {
        member.restart = Restart::ByHeal;
    }
    control.world.inject(Fault::Stop(index)).map(|()| true)
}

/// Records the graceful stops of a `stop` or a `restart`.
fn record_stops(control: &mut Control<'_>, members: &[MemberIndex]) -> Result<(), WorldError> {
    for &member in members {
        control.begin_member_fault(ActiveFault::instant(FaultKind::Stop, &[]), member);
    }
    Ok(())
}

/// Adds separate fault names for a wipe, and for each flag that changes a member's identity.
fn name_overrides<'a>(injection: Injection<'a>, flags: &[Flag], wipe: bool) -> Injection<'a> {
    let flags = flags.iter().filter(|flag| IDENTITY_FLAGS.contains(&setting(&flag.name).as_str()));
    let mut injection = injection.called(wipe.then_some("disk wipe"));
    for flag in flags {
        injection = injection.called(&*format!("`{}` override", flag.name));
    }
    injection
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_changes_the_identity_like_its_flag() {
        let flags = vec![Flag::new("ETCD_DATA_DIR", "/other"), Flag::new("ETCD_MAX_WALS", "1")];
        let mut action = StartAction { targets: Vec::new(), wipe: false, flags };
        let names = start(&mut action).names;
        assert_eq!(names, [("`ETCD_DATA_DIR` override".to_owned(), Vec::new())]);
    }
}
