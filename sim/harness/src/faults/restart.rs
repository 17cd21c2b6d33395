//! Starts, graceful stops and restarts, also with other flags or on a wiped disk.

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::ast::{Action, Flag, StartAction, Targets};
use detsim_language::fault::Fault;
use detsim_language::flags::setting;
use detsim_language::value::Parameter;
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::WorldError;

use super::Kind;
use super::injection::{Injection, is_named};
use super::kill::NONE_RAN;
use super::nemesis::{Aim, EVERY, FOR, NOW, Nemesis, Parts, Strike, TARGETS, choice};
use crate::cluster::active_faults::ActiveFault;
use crate::cluster::launch::{changed_launch, launch};
use crate::cluster::member::{Process, Restart};
use crate::cluster::settings::lease_ttl_min_s;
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

/// Flags that a restart can change: name, default, and alternative values.
const OTHER_FLAGS: [(&str, &str, &[&str]); 7] = [
    ("compaction-batch-limit", "0", &["10", "100"]),
    ("max-snapshots", "5", &["1", "2"]),
    ("max-wals", "5", &["1", "2"]),
    ("pre-vote", "true", &["false", "true"]),
    ("snapshot-catchup-entries", "5000", &["5", "100"]),
    ("snapshot-count", "10000", &["10", "100", "1000"]),
    ("watch-progress-notify-interval", "0s", &["100ms", "1s"]),
];

const FLAG_WORDS: [&str; 8] = {
    let [a, b, c, d, e, f, g] = OTHER_FLAGS;
    ["timing", a.0, b.0, c.0, d.0, e.0, f.0, g.0]
};

/// The flags that decide which cluster a member is in, and with which data.
const IDENTITY: [&str; 5] =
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

fn reconfigure(strike: &mut Strike<'_>) -> Parts {
    let what = match strike.settings.words("flags") {
        [only] => only.as_str(),
        _ => strike.word("flags"),
    };
    let mut parts = Vec::new();
    for &member in &strike.members {
        let change = match OTHER_FLAGS.iter().find(|(name, ..)| *name == what) {
            Some((name, default, values)) => {
                let given = strike.view.flags[member].iter().find(|(flag, _)| flag == name);
                let before = given.map_or(*default, |(_, value)| value.as_str());
                let others: Vec<&str> = values.iter().copied().filter(|it| *it != before).collect();
                Some(
                    [*strike.stream.pick(&others), before]
                        .map(|value| vec![Flag::new(name, value)]),
                )
            }
            None => other_timing(strike.view.timing[member], strike.stream),
        };
        for (at, flags) in [NOW, strike.lasts].into_iter().zip(change.into_iter().flatten()) {
            let targets = strike.view.named(&[member]);
            parts.push((at, Action::Restart(StartAction { targets, wipe: false, flags })));
        }
    }
    parts
}

/// Picks another timing that gives the same minimum lease TTL as `before`. Returns the flags of the
/// new timing and of the old one.
fn other_timing(before: (u64, u64), stream: &mut Stream) -> Option<[Vec<Flag>; 2]> {
    let like =
        |other: &(u64, u64)| *other != before && lease_ttl_min_s(*other) == lease_ttl_min_s(before);
    let choices: Vec<(u64, u64)> = TIMING.into_iter().filter(like).collect();
    let flags = |(heartbeat, election): (u64, u64)| {
        let heartbeat = Flag::new("heartbeat-interval", &heartbeat.to_string());
        vec![heartbeat, Flag::new("election-timeout", &election.to_string())]
    };
    (!choices.is_empty()).then(|| [*stream.pick(&choices), before].map(flags))
}

/// Implements the statement `start TARGETS ...`. A member that is still stopping starts when its
/// process has exited.
pub fn start(action: &mut StartAction) -> Injection<'_> {
    let flags = &action.flags;
    let wipe = action.wipe;
    let injection = Injection::on_members(&mut action.targets, move |control, index| {
        let member = &control.cluster[index];
        let stays_up = matches!(member.process, Process::Running | Process::Stopping(Some(_)));
        let is_off = member.on.is_some_and(|host| control.cluster[host].is_off);
        if stays_up || control.source == Source::Schedule && (is_off || !member.may_start(wipe)) {
            return Ok(false);
        }
        // A member keeps its previous flags if a fault took it down, or if systemd starts it.
        let is_service = control.source == Source::Supervisor && member.launch.is_some();
        let keeps_flags = member.restart == Restart::ByHeal || is_service;
        let launch = if keeps_flags && flags.is_empty() && !wipe {
            control.launch_again(index)
        } else {
            launch(control.world, &control.cluster.members, index, flags, wipe)
        };
        let bootstraps = |flag: &Flag| {
            matches!(&*setting(&flag.name), "initial-cluster" | "initial-cluster-token")
        };
        control.cluster.has_other_bootstrap |=
            member.launch.is_none() && flags.iter().any(bootstraps);
        match &mut control.cluster[index].process {
            Process::Stopping(next) => *next = Some(launch),
            _ => control.start_process(index, launch)?,
        }
        Ok(true)
    });
    let injection = with_overrides(injection, flags, wipe);
    let why_missed = "none of these members was down and able to start";
    Injection { is_fault: false, awaits_exits: true, may_miss: true, why_missed, ..injection }
}

/// Implements the statement `restart TARGETS ...`.
pub fn restart(action: &mut StartAction) -> Injection<'_> {
    let flags = &action.flags;
    let wipe = action.wipe;
    let injection = Injection::on_members(&mut action.targets, move |control, index| {
        let again = changed_launch(control.world, &control.cluster.members, index, flags, wipe);
        let member = &mut control.cluster[index];
        if member.is_up() {
            member.process = Process::Stopping(Some(again));
            return terminate(control, index);
        }
        if control.source == Source::Schedule && !member.may_start(wipe) {
            return Ok(false);
        }
        control.start_process(index, again).map(|()| true)
    });
    let injection = with_overrides(injection.called("restart"), flags, wipe);
    Injection { finish, awaits_exits: true, ..injection }
}

/// Implements the statement `stop TARGETS`.
pub fn stop(targets: &mut Targets) -> Injection<'_> {
    // A named member that is down is an error, unless it was removed and has exited. That one case
    // may miss.
    let may_miss = is_named(targets);
    let injection = Injection::on_members(targets, terminate).called("graceful stop");
    Injection { finish, awaits_exits: true, may_miss, why_missed: NONE_RAN, ..injection }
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

fn finish(control: &mut Control<'_>, members: &[MemberIndex]) -> Result<(), WorldError> {
    for &member in members {
        control.begin_member_fault(ActiveFault::instant(FaultKind::Stop, &[]), member);
    }
    Ok(())
}

/// Adds separate fault names for a wipe, and for each flag that changes a member's identity.
fn with_overrides<'a>(injection: Injection<'a>, flags: &[Flag], wipe: bool) -> Injection<'a> {
    let flags = flags.iter().filter(|flag| IDENTITY.contains(&flag.name.as_str()));
    let injection = injection.called(wipe.then_some("disk wipe"));
    flags.fold(injection, |it, flag| it.called(&*format!("`{}` override", flag.name)))
}
