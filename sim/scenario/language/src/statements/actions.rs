//! The statements that start and stop members and inject faults. `at` can schedule each of them.

use std::time::Duration;

use super::disks::{DISK_FAULT, USUAL_DISK, needs_of_model};
use super::flags::{FLAGS, needs_of};
use super::hosts::{EXPIRE, RENEW};
use super::names::{ONE, TARGET, TARGETS};
use super::requests::{NOT_AWAITED, REQUEST, members_of};
use crate::ast::{Action, Address, Direction, Sides, StartAction, Target};
use crate::capability::Capability::*;
use crate::fault::*;
use crate::flags::host_name;
use crate::syntax::*;
use crate::value::{self, Parameter, ValueType, parameter, switch, words};

syntax! {
    pub const ACTION: Action;

    "start n1 n2": "starts members that are not running"
    Action::Start(start) = ["start" {start: START}],
        needs needs_of(&start.flags), members (START.members)(start);

    "restart n2 heartbeat-interval=50" or "reboot": "restarts a member with a changed flag"
    Action::Restart(start) = ["restart" {start: START}],
        needs needs_of(&start.flags), members (START.members)(start);

    "stop leader" or "terminate" "shutdown": "stops a process with SIGTERM, and waits for its exit"
    Action::Stop(targets) = ["stop" {targets: TARGETS}];

    "kill leader" or "crash": "kills a process with SIGKILL"
    Action::Kill(targets) = ["kill" {targets: TARGETS}];

    // An application can be killed at a disk operation, but only a member sends Raft messages or
    // can be stalled.
    "kill-at n1 after=sync count=3": "kills a process after its third disk sync from now"
    Action::KillAt(targets, Some(point)) = ["kill-at" {targets: TARGETS} {point: CRASH_POINT}],
        needs [point.occasion.capability()],
        members targets.iter().filter(|_| !point.occasion.is_on_disk());

    "kill-at n1 never": "cancels a pending `kill-at`"
    Action::KillAt(targets, None) = ["kill-at" {targets: TARGETS} "never"];

    "power-loss n1" or "poweroff" "power-off": "cuts a host's power; unsynced writes may be lost"
    Action::PowerLoss(targets) = ["power-loss" {targets: TARGETS}], needs [PowerLoss];

    "pause n1" or "freeze" "suspend": "freezes a process, as SIGSTOP does"
    Action::Pause(targets) = ["pause" {targets: TARGETS}];

    "resume n1" or "continue": "lets a paused process continue"
    Action::Resume(targets) = ["resume" {targets: TARGETS}];

    "partition leader | rest" or "isolate" "disconnect" "block": "partitions the network"
    "partition n1 -> n2 class=heartbeats": "drops one class of Raft messages, in one direction"
    Action::Partition(sides, class) = ["partition" {sides: SIDES}
        {class: Or(Set("class", OneOf("a class of messages", &CLASSES)), MessageClass::All)}],
        needs [if *class == MessageClass::All { LinkFaults } else { MessageClasses }];

    "heal" or "reconnect" "unpartition" "repair" "recover": "ends all faults"
    "heal n1 | n2": "ends the partition between two sides"
    Action::Heal(sides) = ["heal" {sides: Opt(SIDES)}];

    "reset n1 | n2": "resets the TCP connections between two sides"
    Action::Reset(sides) = ["reset" {sides: SIDES}], needs [LinkFaults];

    "half-open n1 -> n2": "drops the connections between n1 and n2 without notifying n1"
    Action::HalfOpen(sides) = ["half-open" {sides: Check(SIDES,
        |sides| sides.direction == Direction::OneWay,
        "write `half-open` with `->`, not `|`: the side left of the arrow is not notified")}],
        needs [LinkFaults];

    "link n1 -> n2 latency=20ms" or "delay" "latency" "slow": "sets the latency of a link"
    "link n1 -> n2 loss=5%" or "drop": "makes a link lose packets, which TCP then retransmits"
    Action::Link(sides, quality) = ["link" {sides: SIDES} {quality: QUALITY}],
        if !quality.0.is_empty(), needs [LinkFaults];

    "disk n4 copy-of n1": "replaces the disk of n4 with a copy of the disk of n1"
    Action::CopyDisk { from, to } = ["disk" {to: TARGET} "copy-of" {from: TARGET}],
        members [to, from];

    "disk all sync-latency=2ms iops=500 usual": "sets the normal speed of disks; this is no fault"
    "disk all iops=500 throttle=blk-throttle requests-per-sync=3 usual":
        "limits the IOPS of disks as a Linux cgroup does, instead of as a cloud volume does"
    Action::UsualDisk(targets, model) = ["disk" {targets: TARGETS} {model: USUAL_DISK}],
        needs needs_of_model(model), members targets;

    "disk n1 full": "fills a disk; other faults include `hang`, `sync-error`, `rot` and `lose-log`"
    Action::Disk(targets, fault) = ["disk" {targets: TARGETS} {fault: DISK_FAULT}],
        needs (DISK_FAULT.needs)(fault), members targets;

    "clock n1 jump=-1.5s" or "skew": "sets the wall clock back; clocks can also drift and freeze"
    Action::Clock(targets, fault) = ["clock" {targets: TARGETS} {fault: CLOCK_FAULT}],
        needs [ClockFaults];

    "processor n1 step=2ms": "slows a member's CPU, so that handling each input takes this long"
    Action::Processor(targets, step) =
        ["processor" {targets: TARGETS} {step: Set("step", DURATION)}],
        needs (!step.is_zero()).then_some(SlowProcessors);

    "processor n1 cores=4" or "cpu": "sets a host's number of cores, before its member starts"
    Action::Cores(targets, cores) = ["processor" {targets: TARGETS} {cores: Check(
        Set("cores", POSITIVE), |cores| *cores <= CORES_MAX, "`cores=` must be at most 64")}],
        needs [Cores], members targets;

    "stall n1 one-in=300 longest=5ms": "delays single threads of a real server at random"
    Action::Stall(targets, Some(stall)) = ["stall" {targets: TARGETS} {stall: STALL}],
        needs [Stalls], members targets;

    "stall n1 never": "stops delaying a server's threads"
    Action::Stall(targets, None) = ["stall" {targets: TARGETS} "never"], members targets;

    "intercept a1 fail=\"create jobs\" count=2": "fails a controller's second creation of a Job"
    "intercept a1 lag=configmaps": "holds back the events of its watches of a resource"
    Action::Intercept(targets, how) = ["intercept" {targets: TARGETS} {how: INTERCEPTION}],
        needs [Apps, VirtualTime];

    "resolve p1.test to=n1" or "dns" "hosts": "points a DNS name at a host; `to=nobody` removes it"
    Action::Resolve(name, to) = ["resolve" {name: HOST_NAME} {to: Set("to", ADDRESS)}],
        needs [HostNames];

    "expire n1": "makes a host's certificates expire now; `file=` selects one"
    Action::Expire(targets, which) = ["expire" {targets: TARGETS} {which: EXPIRE}],
        needs [HostSetup], members targets;

    "renew n1 expires=90d" or "rotate": "gives a host new certificates; `by=` changes the CA"
    Action::Renew(targets, how) = ["renew" {targets: TARGETS} {how: RENEW}],
        needs [HostSetup], members targets;

    // This entry matches only after `at`. On its own line, a request is a `Statement::Operation`.
    Action::Ask(operation) = [{operation: NOT_AWAITED}],
        needs (REQUEST.needs)(&operation.request), members members_of(operation);
}

// Applications can be started too, but they take no flags of etcd.
syntax! {
    pub const START: StartAction;
    StartAction { targets, wipe, flags } =
        [{targets: TARGETS} {wipe: Switch("wipe")} {flags: FLAGS}],
        members targets.iter().filter(|_| !flags.is_empty());
}

/// The two sides of a link: `n1 | n2 n3` for both directions, or `n1 -> n2` for one.
pub const SIDES: Check<Table<Sides>> = Check(
    ANY_SIDES,
    |sides| !(sides.from.contains(&Target::Rest) && sides.to.contains(&Target::Rest)),
    "only one side can be `rest`, which means the members that the other side does not name",
);

syntax! {
    const ANY_SIDES: Sides;
    Sides { from, to, direction: Direction::Both } = [{from: Many(END)} "|" {to: Many(END)}];
    Sides { from, to, direction: Direction::OneWay } = [{from: Many(END)} "->" {to: Many(END)}];
}

syntax! {
    pub const END: Target;
    Target::Clients = ["clients"];
    host = [{host: TARGET}];
}

syntax! {
    pub const ADDRESS: Address;
    Address::Of(target) = [{target: ONE}];
    Address::Ip(ip) = [{ip: plain::<std::net::IpAddr>("an IP address")}];
    Address::Nobody = ["nobody"];
}

/// A name that needs a DNS lookup. `host_name` reads URLs, so the name is wrapped in one, whose
/// port is ignored.
const HOST_NAME: Word<String> = Word(
    "a host name like `p1.test`",
    |text| host_name(&format!("http://{text}:0")),
    String::clone,
);

/// The most cores that a host may have, because the sandbox describes a program's cores by a CPU
/// mask of 64 bits. The error message for `cores=` repeats this number.
pub const CORES_MAX: u32 = 64;

/// The message classes by keyword.
pub const CLASSES: [(&str, MessageClass); 6] = [
    ("all", MessageClass::All),
    ("heartbeats", MessageClass::Heartbeats),
    ("appends", MessageClass::Appends),
    ("votes", MessageClass::Votes),
    ("read-index", MessageClass::ReadIndex),
    ("snapshots", MessageClass::Snapshots),
];

/// Parameters of `link`.
const QUALITY: &[Parameter] = &[
    parameter("latency", ValueType::Span, "message latency"),
    parameter("loss", ValueType::Percent, "share of messages that are retransmitted"),
    parameter("duplicate", ValueType::Percent, "share of messages that are duplicated"),
    parameter("reorder", ValueType::Percent, "share of messages that are reordered"),
    parameter("tail", ValueType::Percent, "probability that latency doubles, applied repeatedly"),
    parameter("bandwidth", ValueType::Size, "bytes per second"),
    switch(USUAL, "the link's baseline, which `heal` keeps"),
];

/// Marks the quality of a link, or the speed of a disk, as its baseline rather than a fault.
pub const USUAL: &str = "usual";

/// The crash triggers by keyword.
pub const CRASH_TRIGGERS: [(&str, CrashTrigger); 11] = [
    ("write", CrashTrigger::Write),
    ("sync", CrashTrigger::Sync),
    ("name", CrashTrigger::Name),
    ("disk", CrashTrigger::Disk),
    ("message", CrashTrigger::Send(MessageClass::All)),
    ("heartbeats", CrashTrigger::Send(MessageClass::Heartbeats)),
    ("appends", CrashTrigger::Send(MessageClass::Appends)),
    ("votes", CrashTrigger::Send(MessageClass::Votes)),
    ("read-index", CrashTrigger::Send(MessageClass::ReadIndex)),
    ("snapshots", CrashTrigger::Send(MessageClass::Snapshots)),
    ("stall", CrashTrigger::Stall),
];

/// The words of `CRASH_TRIGGERS`.
pub const CRASH_TRIGGER_WORDS: &[&str] = &words(&CRASH_TRIGGERS);

const TRIGGER: OneOf<CrashTrigger> = OneOf("an event", &CRASH_TRIGGERS);
const DISK_TRIGGER: Check<OneOf<CrashTrigger>> = Check(
    TRIGGER,
    |trigger| trigger.is_on_disk(),
    "`within=` needs a disk operation; for a message or a stall, use `before=` or `after=`",
);
const COUNT: Or<Set<Word<u32>>> = Or(Set("count", POSITIVE), 1);
const POWER: Switch = Switch("power");
const BACK: Opt<Set<Word<Duration>>> = Opt(Set("back", DURATION));

const CRASH_POINT: Check<Table<CrashPoint>> = Check(
    ANY_CRASH_POINT,
    |point| !point.names_only || (point.power && point.occasion.is_on_disk()),
    "`names-only` needs `power`, and an event that is a disk operation, such as `after=sync`",
);

// The name of the first setting gives the side, so each side needs an entry of its own.
syntax! {
    const ANY_CRASH_POINT: CrashPoint;
    CrashPoint { side: Side::Before, occasion, count, power, names_only, back } =
        [{occasion: Set("before", TRIGGER)} {count: COUNT} {power: POWER}
        {names_only: Switch("names-only")} {back: BACK}];
    CrashPoint { side: Side::Within, occasion, count, power, names_only, back } =
        [{occasion: Set("within", DISK_TRIGGER)} {count: COUNT} {power: POWER}
        {names_only: Switch("names-only")} {back: BACK}];
    CrashPoint { side: Side::After, occasion, count, power, names_only, back } =
        [{occasion: Set("after", TRIGGER)} {count: COUNT} {power: POWER}
        {names_only: Switch("names-only")} {back: BACK}];
}

const API_REQUEST: Check<Word<String>> = Check(
    QUOTED,
    |text| {
        let verbs = ["create", "update", "patch", "delete", "deletecollection", "get", "list"];
        text.split_once(' ').is_some_and(|(verb, _)| verbs.contains(&verb))
    },
    "name a request by its verb and resource, as in `\"create jobs\"` or `\"update widgets/status\"`",
);

syntax! {
    const INTERCEPTION: Interception;
    Interception::Request { fate: Fate::Fails, request, count } =
        [{request: Set("fail", API_REQUEST)} {count: COUNT}];
    Interception::Request { fate: Fate::LosesResponse, request, count } =
        [{request: Set("lose-response", API_REQUEST)} {count: COUNT}];
    Interception::Request { fate: Fate::Kills, request, count } =
        [{request: Set("kill-after", API_REQUEST)} {count: COUNT}];
    Interception::Request { fate: Fate::IsLate, request, count } =
        [{request: Set("hold-response", API_REQUEST)} {count: COUNT}];
    Interception::Lag(resource) = [{resource: Set("lag", TEXT)}];
    Interception::StaleAt(revision) = [{revision: Set("stale-at", INTEGER)}];
    Interception::StaleAfter(step) = [{step: Set("stale-after", TEXT)}];
}

syntax! {
    const CLOCK_FAULT: ClockFault;
    ClockFault::Freeze = ["freeze"];
    ClockFault::FreezeWall = ["freeze-wall"];
    ClockFault::JumpWall { by_ms } = [{by_ms: Set("jump", JUMP)}];
    ClockFault::Drift { ppm } = [{ppm: Set("drift", PPM)}];
    ClockFault::DriftWall { ppm } = [{ppm: Set("wall-drift", PPM)}];
}

/// The drift of a clock. At minus a million, the clock would stand still.
const PPM: Word<i32> = Word(
    "parts per million like `+200ppm`, less than a million",
    |text| {
        text.strip_suffix("ppm")?.parse().ok().filter(|ppm: &i32| ppm.unsigned_abs() < 1_000_000)
    },
    |ppm| format!("{ppm:+}ppm"),
);

/// The signed jump of a wall clock, in milliseconds.
const JUMP: Word<i64> = Word(
    "a duration in whole milliseconds, like `+5s` or `-200ms`",
    |text| {
        let by = value::duration(text.strip_prefix(['+', '-']).unwrap_or(text))?;
        let sign = if text.starts_with('-') { -1 } else { 1 };
        by.subsec_nanos().is_multiple_of(1_000_000).then_some(sign * by.as_millis() as i64)
    },
    |ms| {
        let by = value::show_duration(Duration::from_millis(ms.unsigned_abs()));
        format!("{}{by}", if *ms < 0 { '-' } else { '+' })
    },
);

pub const STALL: Check<Table<Stall>> = Check(
    ANY_STALL,
    |stall| stall.shortest <= stall.longest,
    "`shortest=` must not be more than `longest=`",
);

syntax! {
    const ANY_STALL: Stall;
    Stall { sites, one_in, longest, shortest } = [{sites: SITES}
        {one_in: Or(Set("one-in", POSITIVE), 1)}
        {shortest: Or(Set("shortest", DURATION), Duration::ZERO)}
        {longest: Check(Set("longest", DURATION), |longest| !longest.is_zero(),
            "`longest=` must be more than 0s; to end the stalls, use `never`")}];
}

syntax! {
    const SITES: StallSites;
    StallSites::All = [];
    StallSites::Sample { one_in, salt } = [{one_in: Set("call-sites", POSITIVE)} {salt: SALT}];
    StallSites::Functions { one_in, salt } = [{one_in: Set("functions", POSITIVE)} {salt: SALT}];
    StallSites::Named(name) = [{name: Check(Set("function", QUOTED), |name| !name.is_empty(),
        "`function=` is empty: give the end of a Go function's name")}];
    StallSites::Lines { one_in, salt } = [{one_in: Set("lines", POSITIVE)} {salt: SALT}];
    StallSites::Unlocks { one_in, salt } = [{one_in: Set("unlocks", POSITIVE)} {salt: SALT}];
    StallSites::Within(name) = [{name: Check(Set("within", QUOTED), |name| !name.is_empty(),
        "`within=` is empty: give the end of a Go function's name")}];
    StallSites::Places(list) = [{list: Check(Set("places", QUOTED),
        |list| list.split(',').all(is_place),
        "`places=` expects source lines like `mvcc/kvstore.go:212,wal/wal.go:840`")}];
}

/// Whether a text has the form `FILE:LINE`.
fn is_place(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(file, line)| !file.is_empty() && line.parse::<u32>().is_ok())
}

/// Selects which sample of a program's places may stall: see [`StallSites`].
const SALT: OrShown<Set<Word<u64>>> = OrShown(Set("salt", NUMBER), 0);
