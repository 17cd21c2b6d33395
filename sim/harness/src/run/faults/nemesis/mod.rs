//! Scheduled faults: the `at` lines and nemeses of a `run`.
//!
//! A nemesis repeatedly waits, begins a fault, and ends it later. Each fault is drawn from the
//! nemesis' own stream and written to the plan as fully resolved `at` lines, so a replay draws
//! nothing here. A fault that would outlast its `run` ends with it.
//!
//! Faults are bounded so that etcd's guarantees remain provable: they only hit healthy members, and
//! destroy durable data on at most a minority, which then counts as failed.

mod changes;
mod feasibility;
mod hosts;
mod kinds;
mod links;
mod view;

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::apps::members_of;
use detsim_language::ast::{Action, Named, Statement};
use detsim_language::capability::Capability;
use detsim_language::fault::End;
use detsim_language::value::{Entry, Settings, Value, meant};
use detsim_record::{MemberIndex, PerMember, Time};
pub use feasibility::feasible;
pub use kinds::{EVERY, FOR, KINDS, TARGETS};
pub use view::View;

use super::actions::Source;
use crate::run::Registry;
use crate::run::member::{Member, Role};
use crate::run::runner::{Runner, Stop};

/// A fault's actions, each with its offset from the fault's start.
pub type Parts = Vec<(Duration, Action)>;

/// Draws one fault from a nemesis' settings and its random stream; none if it has no target. The
/// duration is drawn from `for=`, or zero. Some member is healthy.
pub type DrawFault = fn(&Settings, &View, &mut Stream, Duration) -> Parts;

/// The schedule of faults during a `run`.
#[derive(Default)]
pub struct Schedule {
    began: Time,
    ends: Time,
    pending: BTreeMap<(Time, u32), Pending>,
    numbered: u32,
    nemeses: Vec<Nemesis>,
    /// The nemeses of earlier `run`s. Numbering continues, so that no two share a random stream.
    earlier: usize,
    /// What was done, as `at` lines for the plan, each with the statement behind it.
    done: Vec<(Statement, Statement)>,
}

enum Pending {
    /// An `at` line.
    Timed(Action),
    /// A nemesis begins a fault.
    Begin(usize),
    /// A part of a fault of this nemesis.
    Part(usize, Action),
}

struct Nemesis {
    given: Statement,
    has_struck: bool,
    entry: &'static Entry,
    settings: Settings,
    stream: Stream,
}

impl Schedule {
    /// When the next action is due.
    pub fn next_at(&self) -> Time {
        self.pending.first_key_value().map_or(Time::NEVER, |((at, _), _)| *at)
    }

    fn push(&mut self, at: Time, pending: Pending) {
        if at < self.ends {
            self.numbered += 1;
            self.pending.insert((at, self.numbered), pending);
        }
    }

    fn push_begin(&mut self, index: usize, after: Time) {
        let nemesis = &mut self.nemeses[index];
        let (low, high) = nemesis.settings.span("every").expect("every nemesis has it");
        let wait = nemesis.stream.duration(low, high).max(Duration::from_millis(1));
        self.push(after.after(wait), Pending::Begin(index));
    }
}

impl Runner<'_> {
    /// Lets time pass with faults.
    pub(in crate::run) fn run_for(&mut self, time: Duration) -> Result<(), Stop> {
        let (began, earlier) = (self.world.now(), self.schedule.earlier);
        let mut schedule = Schedule { began, ends: began.after(time), ..Schedule::default() };
        for statement in std::mem::take(&mut self.timed) {
            if let Statement::At(after, action) = statement {
                if after >= time {
                    let given = Statement::At(after, action);
                    self.omissions.leave_out(&given, "comes after the end of its `run`");
                    continue;
                }
                schedule.push(began.after(after), Pending::Timed(action));
            }
        }
        for (index, named) in std::mem::take(&mut self.nemeses).into_iter().enumerate() {
            schedule.nemeses.push(self.nemesis(earlier + index, &named)?);
            schedule.push_begin(index, began);
        }
        self.schedule = schedule;
        let passed = self.do_scheduled().and_then(|()| self.pass(time));
        self.find_accepted_damage();
        let schedule = std::mem::take(&mut self.schedule);
        self.schedule.earlier = earlier + schedule.nemeses.len();
        for nemesis in schedule.nemeses.iter().filter(|nemesis| !nemesis.has_struck) {
            let why = format!("never fired in `{}`", Statement::Run(time));
            self.omissions.leave_out(&nemesis.given, &why);
        }
        self.plan.push_scheduled(schedule.done);
        // On failure, the plan gets this statement with the unexecuted rest of the script.
        if passed.is_ok() {
            self.plan.push(Statement::Run(time));
        }
        passed
    }

    fn nemesis(&self, index: usize, named: &Named) -> Result<Nemesis, Stop> {
        let entry = self.registry.vocabulary().nemeses.iter().find(|it| it.name == named.kind);
        let Some(entry) = entry else {
            return Err(Stop::Harness(format!("there is no nemesis `{}`", named.kind)));
        };
        Ok(Nemesis {
            given: Statement::Nemesis(named.clone()),
            has_struck: false,
            entry,
            settings: named.settings.with_defaults(entry.parameters),
            stream: self.streams.stream(&format!("nemesis/{index}/{}", named.kind)),
        })
    }

    /// Performs the actions that are due.
    pub(in crate::run) fn do_scheduled(&mut self) -> Result<(), Stop> {
        while self.schedule.next_at() <= self.world.now() {
            let Some(((at, _), pending)) = self.schedule.pending.pop_first() else { return Ok(()) };
            match pending {
                Pending::Timed(action) => {
                    let given = Statement::At(at.since(self.schedule.began), action.clone());
                    if !self.do_fault(at, &action, given.clone())? {
                        self.omissions.did_nothing(&given);
                    }
                }
                Pending::Part(nemesis, action) => {
                    let given = self.schedule.nemeses[nemesis].given.clone();
                    let is_done = self.do_fault(at, &action, given)?;
                    self.schedule.nemeses[nemesis].has_struck |= is_done;
                }
                Pending::Begin(index) => self.begin_fault(at, index),
            }
        }
        Ok(())
    }

    /// Performs an action that an application has asked for. Only a repair may be needless.
    pub(in crate::run) fn do_asked(&mut self, action: &Action) -> Result<(), Stop> {
        let (now, asked) = (self.world.now(), Statement::Do(action.clone()));
        let given = Statement::At(now.since(self.schedule.began), action.clone());
        let is_repair = matches!(action, Action::Heal(_) | Action::Start(_) | Action::Resume(_));
        let why = match now < self.schedule.ends {
            true if self.do_fault(now, action, given)? || is_repair => return Ok(()),
            true => "which found nobody to act on",
            false => "while the scenario was not in a `run`",
        };
        Err(self.unmet("possible", format!("the application asked for `{asked}`, {why}")))
    }

    /// Performs an action that `given` has scheduled. Returns whether it had any effect.
    fn do_fault(&mut self, at: Time, action: &Action, given: Statement) -> Result<bool, Stop> {
        self.in_fault = true;
        let done = self.act(action, Source::Fault);
        self.in_fault = false;
        // What is possible at this moment depends on the seed.
        let done = if matches!(done, Err(Stop::Impossible(_))) { None } else { done? };
        let Some(done) = done else { return Ok(false) };
        let after = at.since(self.schedule.began);
        self.schedule.done.push((Statement::At(after, done), given));
        Ok(true)
    }

    fn begin_fault(&mut self, at: Time, index: usize) {
        let view = self.view();
        let nemesis = &mut self.schedule.nemeses[index];
        // The steps of a membership change need their time, and are no fault to be ended.
        let must_end = !self.is_heal_next && nemesis.entry.name != "membership";
        let left = self.schedule.ends.before(Duration::from_nanos(1)).since(at);
        let longest = if must_end { left } else { Duration::MAX };
        let settings = lasting_at_most(&nemesis.settings, longest);
        let mut parts =
            draw(&self.registry, nemesis.entry.name, &settings, &view, &mut nemesis.stream);
        // Not every fault is one that an application can have.
        let apps = view.named(&view.apps);
        if parts.iter().flat_map(|(_, action)| members_of(action)).any(|it| apps.contains(it)) {
            parts.clear();
        }
        let mut last = at;
        for (after, action) in parts {
            let after = after.min(longest);
            last = last.max(at.after(after));
            self.schedule.push(at.after(after), Pending::Part(index, action));
        }
        self.schedule.push_begin(index, last);
    }

    /// Clears `is_joining` for members that have become ready.
    pub(super) fn note_joined(&mut self) {
        for member in self.members.indices() {
            if self.members[member].is_joining && self.world.status(member).ready {
                self.members[member].is_joining = false;
            }
        }
    }

    /// The cluster state visible to a nemesis.
    fn view(&mut self) -> View {
        let leader = self.leader();
        self.note_joined();
        let indices = |test: &dyn Fn(&Member) -> bool| -> Vec<MemberIndex> {
            self.members.indices().filter(|index| test(&self.members[*index])).collect()
        };
        let is_client = |end| !matches!(end, End::Member(host) if !self.members[host].is_app());
        let is_clients = |(from, to): (End, End)| is_client(from) || is_client(to);
        let inside = indices(&Member::is_in_configuration);
        View {
            names: self.members.iter().map(|member| member.name.clone()).collect(),
            members: inside.len(),
            healthy: inside.into_iter().filter(|index| self.is_healthy(*index)).collect(),
            leader,
            apps: self.apps().into_iter().filter(|host| self.is_healthy(*host)).collect(),
            has_cuts: !self.active_faults.impaired_links().all(is_clients),
            has_client_cuts: self.active_faults.impaired_links().any(is_clients),
            voters: indices(&|member| member.role == Role::Voter).len(),
            lost: indices(&|member| {
                member.role == Role::Voter
                    && (member.has_failed_permanently() || member.is_remembered)
            }),
            joining: indices(&|member| {
                let is_new = member.is_joining || member.has_new_identity;
                member.role == Role::Voter && is_new && !member.has_failed_permanently()
            })
            .len(),
            spare: indices(&|member| {
                !member.is_in_configuration() && !member.is_up && !member.is_app()
            }),
            is_config_uncertain: self.is_config_doubtful || !self.is_config_known,
            is_changing: self.is_changing(),
            sees_messages: self.world.capabilities().has(Capability::MessageClasses),
            timing: self.members.iter().map(|member| timing(&flags(member))).collect(),
            flags: self.members.iter().map(flags).collect(),
        }
    }
}

/// The settings with `for=` cut down to `longest`.
fn lasting_at_most(settings: &Settings, longest: Duration) -> Settings {
    let cut = |(name, value): &(String, Value)| match value {
        Value::Span(low, high) if name == "for" => {
            (name.clone(), Value::Span(longest.min(*low), longest.min(*high)))
        }
        other => (name.clone(), other.clone()),
    };
    Settings(settings.0.iter().map(cut).collect())
}

/// Draws a fault; empty if it has no eligible target. `settings` must include the defaults.
fn draw(
    registry: &Registry,
    kind: &str,
    settings: &Settings,
    view: &View,
    stream: &mut Stream,
) -> Parts {
    if view.healthy.is_empty() {
        return Vec::new();
    }
    let lasts = match settings.span("for") {
        Some((low, high)) => stream.duration(low, high),
        None => Duration::ZERO,
    };
    match kind {
        _ if let Some(draw) = registry.own_nemesis(kind) => draw(settings, view, stream, lasts),
        "slow-link" | "lossy" | "heavy-tail" | "narrow" if are_clients(settings, stream) => {
            match view.has_client_cuts {
                true => Vec::new(),
                false => links::degrade_client_links(kind, settings, view, stream, lasts),
            }
        }
        "partition" | "one-way" | "flapping" | "messages" | "slow-link" | "lossy"
        | "heavy-tail" | "narrow" | "reset" | "half-open" => {
            match view.has_cuts || view.healthy.len() < 2 {
                true => Vec::new(),
                false => links::draw(kind, settings, view, stream, lasts),
            }
        }
        "left-behind" if view.has_cuts => Vec::new(),
        "left-behind" => hosts::left_behind(settings, view, stream, lasts),
        "clients" if view.has_client_cuts => Vec::new(),
        "clients" => links::clients(settings, view, stream, lasts),
        "membership" => changes::membership(settings, view, stream, lasts),
        "defragment" => changes::defragment(settings, view, stream),
        "move-leader" => changes::move_leader(view, stream),
        "calls" => changes::call(settings, view, stream),
        _ => hosts::draw(kind, settings, view, stream, lasts),
    }
}

/// Draws whether a fault hits client links, with probability `clients=`.
fn are_clients(settings: &Settings, stream: &mut Stream) -> bool {
    let rate = settings.number("clients").expect("it has a default") as u32;
    rate > 0 && stream.chance_per_10k(rate)
}

/// The flags that a member was started with.
fn flags(member: &Member) -> Vec<(String, String)> {
    member.launch.as_ref().map(|launch| launch.flags.clone()).unwrap_or_default()
}

/// A member's heartbeat interval and election timeout in milliseconds.
fn timing(flags: &[(String, String)]) -> (u64, u64) {
    let of = |expected: &str, default| {
        let value = flags.iter().find(|(name, _)| name == expected);
        value.and_then(|(_, value)| value.parse().ok()).unwrap_or(default)
    };
    (of("heartbeat-interval", 100), of("election-timeout", 1_000))
}

/// Draws one of a setting's keywords and looks it up in `table`.
fn drawn<T: Copy>(table: &[(&str, T)], settings: &Settings, name: &str, stream: &mut Stream) -> T {
    let word = stream.pick(settings.words(name));
    meant(table, word).expect("a setting holds only words of its table")
}

/// Toggles a fault on and off, with each phase lasting `period=`.
fn to_and_fro(
    begin: &Action,
    end: &Action,
    settings: &Settings,
    stream: &mut Stream,
    lasts: Duration,
) -> Parts {
    let (low, high) = settings.span("period").expect("it has a default");
    let least = Duration::from_millis(1);
    let mut parts = Vec::new();
    let mut at = Duration::ZERO;
    while at < lasts {
        parts.push((at, begin.clone()));
        at += stream.duration(low, high).max(least);
        parts.push((at.min(lasts), end.clone()));
        at += stream.duration(low, high).max(least);
    }
    parts
}
