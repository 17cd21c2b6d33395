//! Parses actions on the cluster, immediate or scheduled.

use super::super::ast::{Action, Address, AlarmOf, Direction, Sides, StartAction, Target, Targets};
use super::super::flags::host_name;
use super::super::value::{Parameter, Value, ValueType, meant, parameter, words};
use super::Scope;
use super::cursor::{Cursor, Parsed};
use crate::fault::{ClockFault, CrashPoint, CrashTrigger, DiskFault, MessageClass, Side};
use crate::fault::{FileDamage, Missing, OperationTime};

/// The words that begin an action.
pub const WORDS: [&str; 18] = [
    "start",
    "restart",
    "stop",
    "kill",
    "kill-at",
    "power-loss",
    "pause",
    "resume",
    "cut",
    "heal",
    "reset",
    "half-open",
    "link",
    "disk",
    "clock",
    "processor",
    "stall",
    "resolve",
];

/// Parameters of `cut`.
const CLASS: [Parameter; 1] = [parameter("class", ValueType::Text, "which messages are lost")];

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
pub const QUALITY: [Parameter; 7] = [
    parameter("latency", ValueType::Span, "message latency"),
    parameter("loss", ValueType::Percent, "share of messages that are retransmitted"),
    parameter("duplicate", ValueType::Percent, "share of messages that are duplicated"),
    parameter("reorder", ValueType::Percent, "share of messages that are reordered"),
    parameter("tail", ValueType::Percent, "probability that latency doubles, applied repeatedly"),
    parameter("bandwidth", ValueType::Size, "bytes per second"),
    parameter(USUAL, ValueType::Switch, "the link's baseline, which `heal` keeps"),
];

/// Marks a link quality as the link's baseline rather than a fault.
pub const USUAL: &str = "usual";

/// Parameters of a slow disk.
const SLOW_DISK: [Parameter; 3] = [
    parameter("sync-latency", ValueType::Span, "sync latency"),
    parameter(
        "tail",
        ValueType::Percent,
        "probability that sync latency doubles, applied repeatedly",
    ),
    parameter("bandwidth", ValueType::Size, "bytes per second that are read or written"),
];

/// Disk faults that are one word.
pub const DISK_FAULTS: [(&str, DiskFault); 27] = [
    ("hang", DiskFault::Hang),
    ("sync-error", DiskFault::SyncError),
    ("write-error", DiskFault::WriteError),
    ("full", DiskFault::Full),
    ("read-only", DiskFault::ReadOnly),
    ("tear-tail", DiskFault::TearLogTail),
    ("corrupt-middle", DiskFault::CorruptLogMiddle),
    ("read-error", DiskFault::ReadError),
    ("rot", DiskFault::Rot),
    ("lost-write", DiskFault::LostWrite),
    ("misdirected-write", DiskFault::MisdirectedWrite),
    ("syncs-lie", DiskFault::SyncsLie),
    ("names-lie", DiskFault::NamesLie),
    ("remember", DiskFault::Remember),
    ("roll-back", DiskFault::RollBack),
    ("lose-first-segment", DiskFault::Lose(Missing::FirstSegment)),
    ("lose-last-segment", DiskFault::Lose(Missing::LastSegment)),
    ("lose-log", DiskFault::Lose(Missing::Log)),
    ("rot-value", DiskFault::FileDamage(FileDamage::RotValue)),
    ("rot-index", DiskFault::FileDamage(FileDamage::RotIndex)),
    ("rot-meta", DiskFault::FileDamage(FileDamage::RotMeta)),
    ("rot-snapshot", DiskFault::FileDamage(FileDamage::RotSnapshot)),
    ("truncate-database", DiskFault::FileDamage(FileDamage::TruncateDatabase)),
    ("zero-database", DiskFault::FileDamage(FileDamage::ZeroDatabase)),
    ("lose-database", DiskFault::FileDamage(FileDamage::LoseDatabase)),
    ("lose-snapshot", DiskFault::FileDamage(FileDamage::LoseSnapshot)),
    ("recover", DiskFault::Recover),
];

/// The crash triggers by keyword.
pub const CRASH_TRIGGERS: [(&str, CrashTrigger); 10] = [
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
];

/// The words of `CRASH_TRIGGERS`.
pub const CRASH_TRIGGER_WORDS: &[&str] = &words(&CRASH_TRIGGERS);

/// The disk operations among `CRASH_TRIGGER_WORDS`; only these take time.
const DISK_WORDS: &[&str] = CRASH_TRIGGER_WORDS.split_at(4).0;

/// Parameters of `kill-at`.
const CRASH_POINT: [Parameter; 7] = [
    parameter("never", ValueType::Switch, "cancels a pending kill"),
    parameter("before", ValueType::Words(CRASH_TRIGGER_WORDS), "kill before this event"),
    parameter("within", ValueType::Words(DISK_WORDS), "kill halfway through this event"),
    parameter("after", ValueType::Words(CRASH_TRIGGER_WORDS), "kill after this event"),
    parameter("count", ValueType::Count, "the nth time from now"),
    parameter("power", ValueType::Switch, "the host loses power too"),
    parameter("back", ValueType::Duration, "restart after this delay"),
];

impl Scope {
    pub(super) fn action(&self, word: &str, cursor: &mut Cursor) -> Parsed<Action> {
        Ok(match word {
            "start" => Action::Start(self.start(cursor)?),
            "restart" => Action::Restart(self.start(cursor)?),
            "stop" => Action::Stop(self.targets(cursor)?),
            "kill" => Action::Kill(self.targets(cursor)?),
            "kill-at" => {
                let targets = self.targets(cursor)?;
                Action::KillAt(targets, crash_point(cursor)?)
            }
            "power-loss" => Action::PowerLoss(self.targets(cursor)?),
            "pause" => Action::Pause(self.targets(cursor)?),
            "resume" => Action::Resume(self.targets(cursor)?),
            "cut" => {
                let sides = self.sides(cursor)?;
                Action::Cut(sides, message_class(cursor)?)
            }
            "heal" if cursor.at_end() => Action::Heal(None),
            "heal" => Action::Heal(Some(self.sides(cursor)?)),
            "reset" => Action::Reset(self.sides(cursor)?),
            "half-open" => {
                let column = cursor.column();
                let sides = self.sides(cursor)?;
                if sides.direction != Direction::OneWay {
                    let what = "`half-open` takes `->`, from the side that is not notified";
                    return Err((column, super::Problem::Invalid(what.to_owned())));
                }
                Action::HalfOpen(sides)
            }
            "link" => {
                let sides = self.sides(cursor)?;
                let settings = cursor.settings(&QUALITY)?;
                if settings.0.is_empty() {
                    return Err(cursor.unexpected());
                }
                Action::Link(sides, settings)
            }
            "disk" => {
                let targets = self.targets(cursor)?;
                match targets.as_slice() {
                    [copy] if cursor.takes("copy-of") => {
                        Action::CopyDisk(copy.clone(), self.target(cursor)?)
                    }
                    _ => Action::Disk(targets, disk_fault(cursor)?),
                }
            }
            "clock" => {
                let targets = self.targets(cursor)?;
                Action::Clock(targets, clock_fault(cursor)?)
            }
            "processor" => {
                let targets = self.targets(cursor)?;
                let step = [parameter("step", ValueType::Duration, "how long a step takes")];
                match cursor.settings(&step)?.duration("step") {
                    Some(step) => Action::Processor(targets, step),
                    None => return Err(cursor.unexpected()),
                }
            }
            "stall" => Action::Stall(self.targets(cursor)?, super::stalls::stall(cursor)?),
            "resolve" => self.resolve(cursor)?,
            _ => unreachable!("every action's word is handled"),
        })
    }

    /// `p1.test to=n1`, `to=10.0.0.9`, `to=nobody`.
    fn resolve(&self, cursor: &mut Cursor) -> Parsed<Action> {
        let column = cursor.column();
        let written = cursor.free("a host name")?;
        let Some(name) = host_name(&format!("http://{written}:0")) else {
            let what = format!("expected a host name like `p1.test`, found `{written}`");
            return Err((column, super::Problem::Invalid(what)));
        };
        let column = cursor.column();
        let settings =
            cursor.settings(&[parameter("to", ValueType::Text, "what it resolves to")])?;
        let Some(to) = settings.text("to") else { return Err(cursor.unexpected()) };
        let address = match (self.find_target(to).filter(Target::is_one), to.parse()) {
            (Some(target), _) => Address::Of(target),
            (None, Ok(ip)) => Address::Ip(ip),
            _ if to == AlarmOf::NOBODY => Address::Nobody,
            _ => {
                let known = self.members.join(", ");
                let what = format!(
                    "`to=` takes a member ({known}), an IP address or nobody, found `{to}`"
                );
                return Err((column, super::Problem::Invalid(what)));
            }
        };
        Ok(Action::Resolve(name, address))
    }

    fn start(&self, cursor: &mut Cursor) -> Parsed<StartAction> {
        let targets = self.targets(cursor)?;
        let wipe = cursor.takes("wipe");
        Ok(StartAction { targets, wipe, flags: self.flags(cursor)? })
    }

    fn sides(&self, cursor: &mut Cursor) -> Parsed<Sides> {
        let from = self.side(cursor)?;
        let direction = match cursor.peek_word() {
            Some("|") => Direction::Both,
            Some("->") => Direction::OneWay,
            _ => {
                cursor.would_take("`|`", []);
                cursor.would_take("`->`", []);
                return Err(cursor.unexpected());
            }
        };
        cursor.advance();
        let to = self.side(cursor)?;
        if from.contains(&Target::Rest) && to.contains(&Target::Rest) {
            return cursor.invalid("`rest` is what the other side does not name");
        }
        Ok(Sides { from, to, direction })
    }

    fn side(&self, cursor: &mut Cursor) -> Parsed<Targets> {
        let mut side = Vec::new();
        loop {
            if cursor.takes("clients") {
                side.push(Target::Clients);
            } else if let Some(target) = cursor.peek_word().and_then(|word| self.find_target(word))
            {
                cursor.advance();
                side.push(target);
            } else {
                self.would_take_target(cursor);
                break;
            }
        }
        if side.is_empty() { Err(cursor.unexpected()) } else { Ok(side) }
    }
}

fn message_class(cursor: &mut Cursor) -> Parsed<MessageClass> {
    let column = cursor.column();
    let settings = cursor.settings(&CLASS)?;
    let Some(text) = settings.text("class") else { return Ok(MessageClass::All) };
    meant(&CLASSES, text).ok_or_else(|| {
        let words = words(&CLASSES);
        (
            column,
            super::Problem::Unexpected {
                expected: vec![format!("a class of messages ({})", words.join(", "))],
                found: text.to_owned(),
                suggestion: super::super::error::nearest(text, words.iter().copied()),
            },
        )
    })
}

fn disk_fault(cursor: &mut Cursor) -> Parsed<DiskFault> {
    let (column, settings) = (cursor.column(), cursor.settings(&SLOW_DISK)?);
    let tail = settings.number("tail").map(|rate| rate as u32);
    match (settings.span("sync-latency"), tail, settings.number("bandwidth")) {
        (Some((low, high)), tail, None) => {
            let time = OperationTime::between(low.as_nanos() as u64, high.as_nanos() as u64);
            let tail_per_10k = tail.unwrap_or(0);
            return Ok(DiskFault::SyncLatency(OperationTime { tail_per_10k, ..time }));
        }
        (None, None, Some(bytes @ 1..)) => return Ok(DiskFault::Bandwidth(bytes)),
        (None, None, None) => {}
        _ => {
            let what = "a disk takes one of `sync-latency=20ms`, `bandwidth=1MB`";
            return Err((column, super::Problem::Invalid(what.to_owned())));
        }
    }
    for (word, fault) in &DISK_FAULTS {
        if cursor.takes(word) {
            return Ok(fault.clone());
        }
    }
    Err(cursor.unexpected())
}

/// `after=sync count=3`, `before=appends`, `never`.
fn crash_point(cursor: &mut Cursor) -> Parsed<Option<CrashPoint>> {
    let column = cursor.column();
    let settings = cursor.settings(&CRASH_POINT)?;
    if settings.0.is_empty() {
        return Err(cursor.unexpected());
    }
    if settings.has("never") && settings.0.len() == 1 {
        return Ok(None);
    }
    let of = |side: &str| {
        let [word] = settings.words(side) else { return None };
        meant(&CRASH_TRIGGERS, word)
    };
    let sides = [("before", Side::Before), ("within", Side::Within), ("after", Side::After)];
    let mut given = sides.into_iter().filter(|(word, _)| settings.has(word));
    let found = match (given.next(), given.next(), settings.has("never")) {
        (Some((word, side)), None, false) => of(word).map(|occasion| (side, occasion)),
        _ => None,
    };
    let count = u32::try_from(settings.number("count").unwrap_or(1)).unwrap_or(0);
    let (power, back) = (settings.has("power"), settings.duration("back"));
    match found {
        Some((side, occasion)) if count > 0 => {
            Ok(Some(CrashPoint { side, occasion, count, power, back }))
        }
        _ => {
            let what = "a kill takes one of `after=sync count=3`, `before=appends`, `never`";
            Err((column, super::Problem::Invalid(what.to_owned())))
        }
    }
}

fn clock_fault(cursor: &mut Cursor) -> Parsed<ClockFault> {
    let column = cursor.column();
    if cursor.takes("freeze") {
        return Ok(ClockFault::Freeze);
    }
    if cursor.takes("freeze-wall") {
        return Ok(ClockFault::FreezeWall);
    }
    let settings = cursor.settings(&[
        parameter("jump", ValueType::Text, "how far the wall clock jumps"),
        parameter("drift", ValueType::Text, "how much faster both clocks run"),
        parameter("wall-drift", ValueType::Text, "how much faster the wall clock alone runs"),
    ])?;
    let fault = match settings.0.as_slice() {
        [] => return Err(cursor.unexpected()),
        [(name, Value::Text(text))] => match name.as_str() {
            "jump" => signed_ms(text).map(|by_ms| ClockFault::JumpWall { by_ms }),
            "drift" => ppm(text).map(|ppm| ClockFault::Drift { ppm }),
            _ => ppm(text).map(|ppm| ClockFault::DriftWall { ppm }),
        },
        _ => None,
    };
    fault.ok_or_else(|| {
        let what = "a clock takes one of `jump=+5s`, `jump=-200ms`, `drift=+200ppm`";
        (column, super::Problem::Invalid(what.to_owned()))
    })
}

/// Parts per million with a sign.
fn ppm(text: &str) -> Option<i32> {
    let number = text.strip_suffix("ppm")?.parse().ok();
    number.filter(|ppm: &i32| ppm.unsigned_abs() < 1_000_000)
}

/// Whole milliseconds with a sign.
fn signed_ms(text: &str) -> Option<i64> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let duration = super::super::value::duration(rest)?;
    let is_whole = duration.subsec_nanos() % 1_000_000 == 0;
    is_whole.then(|| i64::try_from(duration.as_millis()).ok()).flatten().map(|ms| sign * ms)
}
