//! Faults of single members: their processes, disks and clocks.
//!
//! Over a whole run, faults that lose synced data hit at most a minority. Such a member counts as
//! failed and stays down, unless its checksums detect the damage: then it is started and must
//! refuse to serve.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::CRASH_TRIGGERS;
use detsim_language::ast::{Action, Direction, Flag, StartAction, Targets};
use detsim_language::fault::OperationTime;
use detsim_language::fault::{
    ClockFault, CrashPoint, CrashTrigger, DiskFault, MessageClass, Side, Stall, StallSites,
};
use detsim_language::value::Settings;
use detsim_record::MemberIndex;

use super::kinds::{FILE_DAMAGES, MISSING, OTHER_FLAGS};
use super::view::View;
use super::{Parts, drawn, to_and_fro};

/// The delay between consecutive steps of one fault.
const STEP: Duration = Duration::from_millis(10);

/// How long syncs are slowed before a power loss interrupts them.
const BUSY: Duration = Duration::from_millis(150);

/// The time allowed for a member to catch up.
const CATCHES_UP: Duration = Duration::from_secs(2);

/// The salts of stalls are below this: enough to tell samples apart, and short in a plan.
const SALTS: u64 = 1_000_000;

/// Heartbeat intervals and election timeouts, in milliseconds, within etcd's rules.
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

/// Draws a fault of members.
pub fn draw(
    kind: &str,
    settings: &Settings,
    view: &View,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let members = match kind {
        "sync-error" | "rot" | "lies" | "roll-back" | "lost-files" | "damaged-files" => {
            view.expendable(settings, stream)
        }
        _ => view.targets(settings, stream),
    };
    let targets = view.named(&members);
    if targets.is_empty() {
        return Vec::new();
    }
    match kind {
        "kill" | "kill-at" | "power-loss" | "pause" | "slow-processor" | "restart" => {
            on_process(kind, settings, view, targets, stream, lasts)
        }
        "stall" => vec![
            (Duration::ZERO, Action::Stall(targets.clone(), Some(stall(settings, stream)))),
            (lasts, Action::Stall(targets, None)),
        ],
        "reconfigure" => {
            let what = match settings.words("flags") {
                [only] => only,
                several => stream.pick(several),
            };
            match OTHER_FLAGS.iter().find(|(name, ..)| name == what) {
                Some(flag) => reflag(flag, &members, view, stream, lasts),
                None => reconfigure(&members, view, stream, lasts),
            }
        }
        "clock" | "drift" | "strobe" | "freeze" => {
            on_clock(kind, settings, &targets, stream, lasts)
        }
        _ => on_disk(kind, settings, targets, stream, lasts),
    }
}

/// Draws where threads stall. The fewer the sites, the more often a thread stalls at each.
fn stall(settings: &Settings, stream: &mut Stream) -> Stall {
    let given = |name| settings.number(name).map(|count| count.clamp(1, u32::MAX.into()) as u32);
    let (sample, salt) = (given("sample"), stream.below(SALTS));
    let (sites, one_in, longest_ms) = match stream.pick(settings.words("sites")).as_str() {
        "all" => (StallSites::All, 300, 5),
        "call-sites" => (StallSites::Sample { one_in: sample.unwrap_or(10), salt }, 4, 5),
        _ => (StallSites::Functions { one_in: sample.unwrap_or(30), salt }, 4, 20),
    };
    let longest = settings.duration("longest").unwrap_or(Duration::from_millis(longest_ms));
    let longest = longest.max(Duration::from_nanos(1));
    Stall { sites, one_in: given("one-in").unwrap_or(one_in), longest }
}

/// A constant sync latency.
fn slow(latency: Duration) -> DiskFault {
    DiskFault::SyncLatency(OperationTime::constant(latency.as_nanos() as u64))
}

fn start(targets: &Targets) -> Action {
    Action::Start(StartAction::plain(targets.clone()))
}

fn on_process(
    kind: &str,
    settings: &Settings,
    view: &View,
    targets: Targets,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let now = Duration::ZERO;
    match kind {
        "kill" => vec![(now, Action::Kill(targets.clone())), (lasts, start(&targets))],
        "kill-at" => {
            let crash_point = crash_point(settings, view, stream);
            vec![
                (now, Action::KillAt(targets.clone(), Some(crash_point))),
                (lasts, Action::KillAt(targets.clone(), None)),
                (lasts, start(&targets)),
            ]
        }
        "power-loss" => {
            let busy = settings.number("busy").expect("it has a default") as u32;
            if busy == 0 || !stream.chance_per_10k(busy) {
                return vec![(now, Action::PowerLoss(targets.clone())), (lasts, start(&targets))];
            }
            // Slow syncs let unsynced writes pile up.
            let disk = |fault| Action::Disk(targets.clone(), fault);
            vec![
                (now, disk(slow(BUSY * 2))),
                (BUSY, Action::PowerLoss(targets.clone())),
                (BUSY, disk(DiskFault::Recover)),
                (BUSY + lasts, start(&targets)),
            ]
        }
        "pause" => vec![(now, Action::Pause(targets.clone())), (lasts, Action::Resume(targets))],
        "slow-processor" => {
            let (low, high) = settings.span("step").expect("it has a default");
            let step = stream.duration(low, high);
            vec![
                (now, Action::Processor(targets.clone(), step)),
                (lasts, Action::Processor(targets, Duration::ZERO)),
            ]
        }
        _ => vec![(now, Action::Restart(StartAction::plain(targets)))],
    }
}

/// Partitions members for a while, then kills them as they catch up.
pub fn left_behind(
    settings: &Settings,
    view: &View,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let targets = view.targets(settings, stream);
    let others = view.others(&targets);
    if targets.is_empty() || others.is_empty() {
        return Vec::new();
    }
    let sides = view.sides(&others, &targets, Direction::Both);
    let (targets, crash_point) = (view.named(&targets), crash_point(settings, view, stream));
    let over = lasts + CATCHES_UP;
    vec![
        (Duration::ZERO, Action::Cut(sides.clone(), MessageClass::All)),
        (lasts, Action::KillAt(targets.clone(), Some(crash_point))),
        (lasts, Action::Heal(Some(sides))),
        (over, Action::KillAt(targets.clone(), None)),
        (over, start(&targets)),
    ]
}

fn crash_point(settings: &Settings, view: &View, stream: &mut Stream) -> CrashPoint {
    let occasion = match drawn(&CRASH_TRIGGERS, settings, "at", stream) {
        CrashTrigger::Send(_) if !view.sees_messages => CrashTrigger::Disk,
        occasion => occasion,
    };
    let side = *stream.pick(&[Side::Before, Side::After]);
    let most = settings.number("count").expect("it has a default").clamp(1, u64::from(u32::MAX));
    let count = stream.within(1..=most) as u32;
    CrashPoint { side, occasion, count, power: false, back: None }
}

/// Temporarily changes heartbeat and election timing, keeping the minimum lease TTL they imply.
fn reconfigure(
    members: &[MemberIndex],
    view: &View,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let ttl_s = |(heartbeat, election): (u64, u64)| {
        (election / heartbeat * 3 / 2 * heartbeat).div_ceil(1_000)
    };
    let mut parts = Vec::new();
    for &member in members {
        let before = view.timing[member];
        let like = |other: &(u64, u64)| *other != before && ttl_s(*other) == ttl_s(before);
        let choices: Vec<(u64, u64)> = TIMING.into_iter().filter(like).collect();
        if choices.is_empty() {
            continue;
        }
        let targets = view.named(&[member]);
        for (at, (heartbeat, election)) in
            [(Duration::ZERO, *stream.pick(&choices)), (lasts, before)]
        {
            let flags = vec![
                Flag::new("heartbeat-interval", &heartbeat.to_string()),
                Flag::new("election-timeout", &election.to_string()),
            ];
            let restart = StartAction { targets: targets.clone(), wipe: false, flags };
            parts.push((at, Action::Restart(restart)));
        }
    }
    parts
}

/// Temporarily changes one flag, drawing a value for each member.
fn reflag(
    (name, default, values): &(&str, &str, &[&str]),
    members: &[MemberIndex],
    view: &View,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let mut parts = Vec::new();
    for &member in members {
        let given = view.flags[member].iter().find(|(flag, _)| flag == name);
        let before = given.map_or(*default, |(_, value)| value.as_str());
        let others: Vec<&str> = values.iter().copied().filter(|value| *value != before).collect();
        let targets = view.named(&[member]);
        for (at, value) in [(Duration::ZERO, *stream.pick(&others)), (lasts, before)] {
            let flags = vec![Flag::new(name, value)];
            let restart = StartAction { targets: targets.clone(), wipe: false, flags };
            parts.push((at, Action::Restart(restart)));
        }
    }
    parts
}

fn on_disk(
    kind: &str,
    settings: &Settings,
    targets: Targets,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let now = Duration::ZERO;
    let disk = |fault| Action::Disk(targets.clone(), fault);
    let recovers = (lasts, disk(DiskFault::Recover));
    let starts = (lasts + STEP, start(&targets));
    let kill = || Action::Kill(targets.clone());
    match kind {
        "hang" => vec![(now, disk(DiskFault::Hang)), recovers],
        "slow-disk" => {
            let (low, high) = settings.span("latency").expect("it has a default");
            let latency = stream.duration(low, high);
            vec![(now, disk(slow(latency))), recovers]
        }
        "narrow-disk" => {
            let bytes = settings.number("bandwidth").expect("it has a default").max(1);
            vec![(now, disk(DiskFault::Bandwidth(bytes))), recovers]
        }
        "full" => vec![(now, disk(DiskFault::Full)), recovers, starts],
        "sync-error" => vec![(now, disk(DiskFault::SyncError)), recovers, starts],
        "write-error" => vec![(now, disk(DiskFault::WriteError)), recovers, starts],
        "read-error" => vec![
            (now, kill()),
            (now, disk(DiskFault::ReadError)),
            (STEP, start(&targets)),
            recovers,
            starts,
        ],
        "rot" => vec![(now, kill()), (now, disk(DiskFault::Rot)), (lasts, start(&targets))],
        "roll-back" => vec![
            (now, disk(DiskFault::Remember)),
            (lasts, kill()),
            (lasts, disk(DiskFault::RollBack)),
        ],
        "read-only" => vec![
            (now, disk(DiskFault::ReadOnly)),
            (lasts, Action::PowerLoss(targets.clone())),
            (lasts + STEP, start(&targets)),
        ],
        "lost-files" => {
            let missing = drawn(&MISSING, settings, "what", stream);
            vec![(now, kill()), (now, disk(DiskFault::Lose(missing)))]
        }
        "damaged-files" => {
            let harm = drawn(&FILE_DAMAGES, settings, "what", stream);
            vec![(now, kill()), (now, disk(DiskFault::FileDamage(harm))), (lasts, start(&targets))]
        }
        "lies" => {
            let fault = match stream.pick(settings.words("about")).as_str() {
                "syncs" => DiskFault::SyncsLie,
                "names" => DiskFault::NamesLie,
                "lost-write" => DiskFault::LostWrite,
                _ => DiskFault::MisdirectedWrite,
            };
            vec![(now, disk(fault)), (lasts, Action::PowerLoss(targets.clone())), recovers]
        }
        other => unreachable!("{other} is no nemesis of disks"),
    }
}

fn on_clock(
    kind: &str,
    settings: &Settings,
    targets: &Targets,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let now = Duration::ZERO;
    let clock = |fault| Action::Clock(targets.clone(), fault);
    let jump = |by_ms| clock(ClockFault::JumpWall { by_ms });
    let sign = |stream: &mut Stream| if stream.chance_per_10k(5_000) { 1 } else { -1 };
    let far = |stream: &mut Stream| {
        let (low, high) = settings.span("jump").expect("it has a default");
        let far = stream.duration(low, high).as_millis() as i64;
        far * sign(stream)
    };
    let of_both = |stream: &mut Stream| stream.pick(settings.words("of")) == "both";
    let normal = (lasts, clock(ClockFault::Drift { ppm: 0 }));
    match kind {
        "clock" => {
            let by_ms = far(stream);
            vec![(now, jump(by_ms)), (lasts, jump(-by_ms))]
        }
        "strobe" => {
            let by_ms = far(stream);
            to_and_fro(&jump(by_ms), &jump(-by_ms), settings, stream, lasts)
        }
        "drift" => {
            let most = settings.number("ppm").expect("it has a default").min(500_000);
            let ppm = stream.within(most.min(1)..=most) as i32 * sign(stream) as i32;
            let fault = match of_both(stream) {
                true => ClockFault::Drift { ppm },
                false => ClockFault::DriftWall { ppm },
            };
            vec![(now, clock(fault)), normal]
        }
        _ => {
            let fault = match of_both(stream) {
                true => ClockFault::Freeze,
                false => ClockFault::FreezeWall,
            };
            vec![(now, clock(fault)), normal]
        }
    }
}
