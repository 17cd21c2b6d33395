//! Performs the actions of statements, `at` lines and nemeses. It resolves their targets, calls the
//! fault's [`Injection`], and records the nemesis event. It treats all kinds of faults alike.

use detsim_language::ast::{Action, Direction, Target};
use detsim_language::fault::End;
use detsim_record::{DeviationKind, FaultKind, MemberIndex};
use detsim_spec::deadlines;

use super::detached::request_detached;
use super::runner::Runner;
use crate::cluster::active_faults::ActiveFault;
use crate::cluster::{Cluster, Control, Source};
use crate::faults::injection::{Injection, Scope, is_named};
use crate::faults::injection_of;
use crate::stop::Stop;

/// Performs an action. Returns it with the targets that it hit, or `None` if it hit nothing. For a
/// statement, hitting nothing is `Stop::Impossible` unless [`Injection::may_miss`] allows it.
pub fn act(
    runner: &mut Runner<'_>,
    given: &Action,
    source: Source,
) -> Result<Option<Action>, Stop> {
    let mut action = given.clone();
    if let Action::Start(start) | Action::Restart(start) = &mut action {
        start.flags = runner.draw_flags(&start.flags, &start.targets);
    }
    let mut injection = injection_of(&mut action);
    let Injection { finish, is_fault, awaits_exits, may_miss, why_missed, .. } = injection;
    let is_statement = source == Source::Statement;
    if is_statement && let Some(why) = (injection.why_needless)(&runner.cluster) {
        runner.omissions.leave_out(given, &format!("did nothing: {why}"));
    }
    let Some(members) = inject(runner, &mut injection, source)? else {
        if is_statement {
            if !may_miss {
                let what = format!("this statement is impossible now: {why_missed}");
                return Err(Stop::Impossible(what));
            }
            runner.omissions.leave_out(given, &format!("did nothing: {why_missed}"));
        }
        return Ok(None);
    };
    drop(injection);
    let mut control = Control { source, ..runner.control() };
    control.note_names();
    control.note_certificates();
    finish(&mut control, &members)?;
    control.nemesis_event(members.clone(), action.to_string());
    control.cluster.was_disturbed |= is_fault;
    if is_fault && is_statement {
        control.cluster.last_scripted_fault = Some(control.world.now());
    }
    control.note_healed();
    if is_statement && awaits_exits {
        await_stopped(runner, &members)?;
    }
    Ok(Some(action))
}

/// Injects a fault, and writes its resolved targets back into the action. Returns the members that
/// it has hit, or `None` if it hit nothing.
fn inject(
    runner: &mut Runner<'_>,
    injection: &mut Injection<'_>,
    source: Source,
) -> Result<Option<Vec<MemberIndex>>, Stop> {
    let mut members = Vec::new();
    let has_hit = match &mut injection.scope {
        Scope::Members(targets, apply) => {
            let must_hit = source == Source::Statement && is_named(targets) && !injection.may_skip;
            for member in runner.resolve(targets, source)? {
                let is_hit = apply(&mut Control { source, ..runner.control() }, member)?;
                if is_hit {
                    members.push(member);
                } else if must_hit && !runner.cluster[member].has_left() {
                    return Err(impossible_for(&runner.cluster, member));
                }
            }
            **targets = runner.cluster.named(&members);
            !members.is_empty()
        }
        Scope::Links(sides, apply) => {
            let (from, to) = runner.ends(sides, source)?;
            let pairs = from.iter().flat_map(|one| to.iter().map(|other| (*one, *other)));
            let links: Vec<(End, End)> = pairs.filter(|(one, other)| one != other).collect();
            let mut control = Control { source, ..runner.control() };
            for &(one, other) in &links {
                apply(&mut control, (one, other))?;
                if sides.direction == Direction::Both {
                    apply(&mut control, (other, one))?;
                }
            }
            for end in from.iter().chain(&to) {
                if let End::Member(member) = end {
                    members.push(*member);
                }
            }
            let name = |end| match end {
                End::Member(member) => runner.cluster.name_of(member),
                End::Clients => Target::Clients,
            };
            sides.from = from.into_iter().map(name).collect();
            sides.to = to.into_iter().map(name).collect();
            !links.is_empty()
        }
        Scope::Cluster(targets, apply) => {
            for target in targets {
                let member = runner.one(target)?;
                **target = runner.cluster.name_of(member);
                members.push(member);
            }
            apply(&mut Control { source, ..runner.control() }, members.clone())?;
            true
        }
        Scope::Request(operation) => {
            members.extend(request_detached(runner, operation)?);
            !members.is_empty()
        }
    };
    Ok(has_hit.then_some(members))
}

fn impossible_for(cluster: &Cluster, member: MemberIndex) -> Stop {
    let state = match cluster[member].is_up() {
        true if cluster.is_paused(member) => "is paused",
        true => "runs",
        false => "does not run",
    };
    Stop::Impossible(format!("this statement is impossible now: {} {state}", cluster[member].name))
}

/// The first of these members that is stopping and able to exit. A member that is paused, or whose
/// disk hangs, cannot exit until a later statement ends that fault.
fn first_stopping(runner: &Runner<'_>, members: &[MemberIndex]) -> Option<MemberIndex> {
    let is_held = |fault: ActiveFault| matches!(fault.kind, FaultKind::Pause | FaultKind::Hang);
    members.iter().copied().find(|&member| {
        runner.cluster[member].is_stopping() && !runner.cluster.faults.has_any(member, is_held)
    })
}

/// Waits until the stopping members among `members` have exited, as far as they are able to. A
/// member that misses its deadline fails the run. If that member's disk is throttled, the run is
/// cut short instead.
pub fn await_stopped(runner: &mut Runner<'_>, members: &[MemberIndex]) -> Result<(), Stop> {
    let have_stopped = &mut |runner: &mut Runner<'_>| first_stopping(runner, members).is_none();
    let mut within = deadlines::stop(runner.election());
    let until = runner.deadline(within);
    runner.pass_until(until, have_stopped)?;
    // The limit is extended only if etcd has a known reason to be slow on every late member.
    let why_slow = |member: MemberIndex| deadlines::slow_stop(&runner.history, member);
    let late = members.iter().filter(|member| runner.cluster[**member].is_stopping());
    if let Some(slow) = first_stopping(runner, members)
        && late.copied().all(|member| why_slow(member).is_some())
        && let Some(work) = why_slow(slow)
    {
        let (member, seconds) = (runner.cluster[slow].name.to_string(), within.as_secs());
        runner.note(detsim_record::Remark::SlowStop { member, seconds, work: work.to_string() });
        within += deadlines::SLOW_STOP;
        runner.pass_until(until.after(deadlines::SLOW_STOP), have_stopped)?;
    }
    let Some(stuck) = first_stopping(runner, members) else { return Ok(()) };
    let name = &runner.cluster[stuck].name;
    let within = within.as_secs();
    let what = format!("{name} did not stop within {within}s of SIGTERM");
    let disk = &runner.cluster[stuck].disk.usual;
    if disk.bandwidth.or(disk.iops).is_some() {
        return Err(Stop::CutShort(format!(
            "{what}, but the bandwidth or IOPS limit of its disk may explain that"
        )));
    }
    Err(runner.observe(DeviationKind::StillRunning(stuck), what))
}
