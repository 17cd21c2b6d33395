//! Schedules the faults of a `run` statement: its `at` lines and its nemeses.
//!
//! A nemesis repeatedly waits, begins a fault, and ends it later. Each fault is generated from the
//! nemesis' own random stream, and is written to the plan as fully resolved `at` lines. A replay
//! therefore makes no random choice here. A fault that would outlast its `run` ends with the `run`,
//! unless `heal` is the next statement.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::apps::hosts_of;
use detsim_language::ast::{Action, Answer, Named, Statement};
use detsim_language::capability::Capability;
use detsim_language::fault::End;
use detsim_language::statements::members_of;
use detsim_language::value::{Settings, Value};
use detsim_record::{MemberIndex, Rule, Time};

use super::actions::act;
use super::detached::{is_changing, note_unsent};
use super::plan::{Plan, Scheduled};
use super::registry::Registry;
use super::runner::Runner;
use crate::cluster::Source;
use crate::cluster::member::{Join, Member};
use crate::faults::application::{Caller, triggering_calls};
use crate::faults::nemesis::view::View;
use crate::faults::nemesis::{DrawFault, EVERY, draw_fault};
use crate::faults::{MEMBERSHIP, injection_of};
use crate::stop::Stop;

/// The retry interval of a nemesis that has not found a target yet. Other faults may leave only
/// short gaps, which the nemesis would miss at its usual pace.
const FIRST_RETRY: Duration = Duration::from_millis(20);

/// The schedule of faults during a `run`.
#[derive(Default)]
pub struct Schedule {
    began: Time,
    ends: Time,
    /// What is due, by its time and then in the order in which it was added.
    pending: BTreeMap<(Time, u32), Pending>,
    /// How many entries were ever added to `pending`.
    added: u32,
    nemeses: Vec<Running>,
    /// Whether the statement after this `run` is `heal`. If so, faults may outlast the `run`.
    pub is_heal_next: bool,
    /// The number of nemeses in earlier `run`s. The numbering continues, so that no two nemeses
    /// share a random stream.
    earlier_nemeses: usize,
    /// The injected faults, for the plan.
    done: Vec<Scheduled>,
}

enum Pending {
    /// An `at` line.
    Timed(Action),
    /// The nemesis with this index begins a fault.
    Begin(usize),
    /// The application on this host has made the call that a nemesis was waiting for.
    Called(usize, MemberIndex),
    /// One action of a fault that this nemesis has generated.
    Part(usize, Action),
}

/// A nemesis of the current `run`.
struct Running {
    /// The nemesis' statement, as the scenario has it.
    given: Statement,
    /// Whether any of its actions has had an effect.
    has_struck: bool,
    /// Whether the nemesis' next fault is due, and only waits for an application's call.
    is_waiting: bool,
    name: &'static str,
    /// The function that generates the faults. `None` for a built-in nemesis.
    own: Option<DrawFault>,
    settings: Settings,
    stream: Stream,
}

impl Schedule {
    /// When the next action is due.
    pub fn next_at(&self) -> Time {
        self.pending.first_key_value().map_or(Time::NEVER, |((at, _), _)| *at)
    }

    /// Notes that an application has made a call, which may trigger a waiting nemesis. `kind` is
    /// the call's kind, as `on=` names it. One call triggers at most one nemesis.
    pub fn called(&mut self, host: MemberIndex, kind: &str, now: Time) {
        for (index, nemesis) in self.nemeses.iter_mut().enumerate() {
            if !nemesis.is_waiting
                || !triggering_calls(&nemesis.settings).iter().any(|trigger| trigger == kind)
            {
                continue;
            }
            // A nemesis ignores a third of the calls at random. Otherwise the second call of a
            // sequence would never be hit.
            let is_taken = nemesis.stream.below(3) > 0;
            if is_taken {
                nemesis.is_waiting = false;
                // The fault comes a nanosecond later, because a replay might execute an `at` line
                // for this very instant before the call.
                self.push(now.after(Duration::from_nanos(1)), Pending::Called(index, host));
                return;
            }
        }
    }

    /// Adds an entry, unless it is due at the end of the `run` or later.
    fn push(&mut self, at: Time, pending: Pending) {
        assert!(self.began <= at, "no fault is due before its `run`");
        if at < self.ends {
            self.added += 1;
            self.pending.insert((at, self.added), pending);
        }
    }

    /// Schedules the next fault of the nemesis `index`, a random delay after the time `after`.
    fn push_begin(&mut self, index: usize, after: Time) {
        let nemesis = &mut self.nemeses[index];
        let (low, high) =
            nemesis.settings.span(EVERY.name).expect("every nemesis has the parameter `every`");
        // With `every=0s`, faults without a duration would keep time from passing.
        let wait = nemesis.stream.duration(low, high).max(Duration::from_millis(1));
        self.push(after.after(wait), Pending::Begin(index));
    }
}

/// Lets time pass with the faults of `at` and `nemesis` statements, and writes them to the plan.
/// `faults` must hold no other statements.
pub fn run_for(
    runner: &mut Runner<'_>,
    registry: &Registry,
    plan: &mut Plan,
    faults: Vec<Statement>,
    time: Duration,
) -> Result<(), Stop> {
    assert!(runner.schedule.pending.is_empty(), "no fault outlives its `run`");
    let Schedule { earlier_nemeses, is_heal_next, .. } = runner.schedule;
    let began = runner.world.now();
    runner.execution.runs.push(began);
    let mut schedule =
        Schedule { began, ends: began.after(time), is_heal_next, ..Schedule::default() };
    for given in faults {
        match &given {
            Statement::At(after, _) if *after >= time => {
                runner
                    .omissions
                    .leave_out(&given, "was skipped, because it comes after the end of its `run`");
            }
            Statement::At(after, action) => {
                schedule.push(began.after(*after), Pending::Timed(action.clone()));
            }
            Statement::Nemesis(Named { kind, settings }) => {
                let entry = registry.vocabulary().nemeses.iter().find(|entry| entry.name == kind);
                let entry =
                    entry.ok_or_else(|| Stop::Harness(format!("there is no nemesis `{kind}`")))?;
                let index = schedule.nemeses.len();
                schedule.nemeses.push(Running {
                    name: entry.name,
                    own: registry.own_nemesis(kind),
                    settings: settings.with_defaults(entry.parameters),
                    stream: runner
                        .streams
                        .stream(&format!("nemesis/{}/{kind}", earlier_nemeses + index)),
                    has_struck: false,
                    is_waiting: false,
                    given,
                });
                schedule.push_begin(index, began);
            }
            _ => unreachable!("`{given}` schedules no fault"),
        }
    }
    runner.schedule = schedule;
    let passed = do_scheduled(runner).and_then(|()| runner.pass(time));
    runner.note_accepted_damage();
    let schedule = std::mem::take(&mut runner.schedule);
    runner.schedule.earlier_nemeses = earlier_nemeses + schedule.nemeses.len();
    for nemesis in schedule.nemeses.iter().filter(|nemesis| !nemesis.has_struck) {
        let why = format!("never fired in `{}`", Statement::Run(time));
        runner.omissions.leave_out(&nemesis.given, &why);
    }
    plan.push_scheduled(schedule.done);
    passed
}

/// Performs the actions that are due.
pub fn do_scheduled(runner: &mut Runner<'_>) -> Result<(), Stop> {
    while runner.schedule.next_at() <= runner.world.now() {
        let ((at, _), pending) = runner.schedule.pending.pop_first().expect("an entry is due");
        match pending {
            Pending::Timed(action) => do_timed(runner, at, action)?,
            Pending::Part(nemesis, action) => {
                let given = runner.schedule.nemeses[nemesis].given.clone();
                let is_done = do_fault(runner, at, &action, given)?;
                runner.schedule.nemeses[nemesis].has_struck |= is_done;
            }
            Pending::Begin(index) => {
                let nemesis = &mut runner.schedule.nemeses[index];
                // A user's nemesis may have a parameter `on=` too, but it is never a trigger.
                if nemesis.own.is_none() && !triggering_calls(&nemesis.settings).is_empty() {
                    nemesis.is_waiting = true;
                } else {
                    begin_fault(runner, at, index, None);
                }
            }
            Pending::Called(index, host) => begin_fault(runner, at, index, Some(host)),
        }
    }
    Ok(())
}

/// Performs the action of an `at` line. An action without effect gets a remark. If it is a request
/// with an expected response, that expectation fails too.
fn do_timed(runner: &mut Runner<'_>, at: Time, mut action: Action) -> Result<(), Stop> {
    let given = Statement::At(at.since(runner.schedule.began), action.clone());
    let is_done = do_fault(runner, at, &action, given.clone())?;
    if is_done {
        return Ok(());
    }
    let why = injection_of(&mut action).why_missed;
    runner.omissions.leave_out(&given, &format!("did nothing: {why}"));
    if let Action::Ask(operation) = &action
        && operation.expect.iter().any(|answer| *answer != Answer::Any)
    {
        note_unsent(runner, operation);
        // The plan keeps the line, so that a replay fails in the same way.
        runner.schedule.done.push(Scheduled::unchanged(given));
    }
    Ok(())
}

/// Performs a fault that an application has asked for. A fault that is impossible counts as a
/// failed expectation, but a repair may have nothing to do.
pub fn do_asked(runner: &mut Runner<'_>, action: &Action) -> Result<(), Stop> {
    let now = runner.world.now();
    let asked = Statement::Do(action.clone());
    let given = Statement::At(now.since(runner.schedule.began), action.clone());
    let is_repair = matches!(action, Action::Heal(_) | Action::Start(_) | Action::Resume(_));
    let why = if now < runner.schedule.ends {
        let is_done = do_fault(runner, now, action, given)?;
        if is_done || is_repair {
            return Ok(());
        }
        "but that fault had no eligible target"
    } else {
        "but faults are possible only during a `run` statement"
    };
    Err(runner.unmet(Rule::ExpectPossible, format!("the application asked for `{asked}`, {why}")))
}

/// Performs an action that `given` has scheduled. Returns whether it had any effect.
fn do_fault(
    runner: &mut Runner<'_>,
    at: Time,
    action: &Action,
    given: Statement,
) -> Result<bool, Stop> {
    let done = match act(runner, action, Source::Schedule) {
        Ok(Some(done)) => done,
        // Whether a fault is possible at this moment depends on the seed, so an impossible one is
        // only skipped.
        Ok(None) | Err(Stop::Impossible(_)) => return Ok(false),
        Err(stop) => return Err(stop),
    };
    let after = at.since(runner.schedule.began);
    runner.schedule.done.push(Scheduled { statement: Statement::At(after, done), cause: given });
    Ok(true)
}

/// Draws a fault of the nemesis `index`, and schedules its actions and the next fault. `caller` is
/// the application whose call has triggered the fault, if one has.
fn begin_fault(runner: &mut Runner<'_>, at: Time, index: usize, caller: Option<MemberIndex>) {
    let view = view(runner, caller);
    let nemesis = &mut runner.schedule.nemeses[index];
    // A membership change is not shortened to fit the `run`. Its steps need their time, and leave
    // no fault that must be ended.
    let must_end = !runner.schedule.is_heal_next && nemesis.name != MEMBERSHIP;
    // `Schedule::push` drops what is due at the very end of the `run`, so a fault ends just before.
    let left = runner.schedule.ends.before(Duration::from_nanos(1)).since(at);
    let longest = if must_end { left } else { Duration::MAX };
    let settings = lasting_at_most(&nemesis.settings, longest);
    let mut parts = draw_fault(nemesis.name, nemesis.own, &settings, &view, &mut nemesis.stream);
    // Drop the fault if one of its actions cannot apply to the application or sidecar that it
    // targets.
    let apps = view.named(&view.apps);
    let sidecars = view.named(&runner.cluster.select(|host| host.on.is_some()));
    let actions = || parts.iter().map(|(_, action)| action);
    if actions().flat_map(members_of).any(|target| apps.contains(target))
        || actions().flat_map(hosts_of).any(|target| sidecars.contains(target))
    {
        parts.clear();
    }
    if parts.is_empty() && !runner.schedule.nemeses[index].has_struck {
        return runner.schedule.push(at.after(FIRST_RETRY), Pending::Begin(index));
    }
    let mut last = at;
    for (after, action) in parts {
        // A fault may have actions after its `for=` duration, which must fit into the `run` too.
        let after = after.min(longest);
        last = last.max(at.after(after));
        runner.schedule.push(at.after(after), Pending::Part(index, action));
    }
    runner.schedule.push_begin(index, last);
}

/// The cluster state visible to a nemesis. A nemesis that was triggered by a call has only the
/// application `caller` in `View::callers`.
fn view(runner: &mut Runner<'_>, caller: Option<MemberIndex>) -> View {
    let leader = runner.control().leader();
    runner.control().note_joined();
    let cluster = &runner.cluster;
    let is_server = |end| matches!(end, End::Member(host) if !cluster[host].is_app());
    let is_peer_link = |(from, to): (End, End)| is_server(from) && is_server(to);
    let configured = cluster.select(Member::is_in_configuration);
    let mut apps = cluster.apps();
    apps.retain(|host| cluster.is_healthy(*host) && !cluster[*host].is_api_server());
    let has_intact_links = |host| {
        cluster.faults.impaired_links().all(|(from, to)| ![from, to].contains(&End::Member(host)))
    };
    let callers = apps
        .iter()
        .copied()
        .filter(|host| has_intact_links(*host) && caller.is_none_or(|calling| calling == *host));
    View {
        names: cluster.members.iter().map(|member| member.name.clone()).collect(),
        healthy: configured.iter().copied().filter(|index| cluster.is_working(*index)).collect(),
        configured,
        leader,
        callers: callers.filter_map(|host| Caller::of(&runner.history, host)).collect(),
        apps,
        has_peer_link_faults: cluster.faults.impaired_links().any(is_peer_link),
        has_client_link_faults: !cluster.faults.impaired_links().all(is_peer_link),
        voters: cluster.select(Member::is_voter).len(),
        lost: cluster.select(|member| {
            member.is_voter() && (member.has_failed_permanently() || member.disk.has_checkpoint)
        }),
        joining: cluster
            .select(|member| {
                let is_new = member.membership.join != Join::Joined;
                member.is_voter() && is_new && !member.has_failed_permanently()
            })
            .len(),
        spare: cluster
            .select(|member| !member.is_in_configuration() && !member.is_up() && !member.is_app()),
        is_config_uncertain: cluster.is_config_uncertain(),
        is_changing: is_changing(runner),
        sees_messages: runner.world.capabilities().has(Capability::MessageClasses),
        flags: cluster.members.iter().map(flags).collect(),
    }
}

/// The settings with `for=` limited to `longest`.
fn lasting_at_most(settings: &Settings, longest: Duration) -> Settings {
    let mut limited = settings.clone();
    if let Some((low, high)) = settings.span("for") {
        limited.set("for", Value::Span(low.min(longest), high.min(longest)));
    }
    limited
}

/// The flags that a member was started with.
fn flags(member: &Member) -> Vec<(String, String)> {
    member.launch.as_ref().map(|launch| launch.flags.clone()).unwrap_or_default()
}
