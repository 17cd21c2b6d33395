//! Implements the statements that wait for a Kubernetes controller, and compare its objects with the
//! expected ones.

use std::time::Duration;

use detsim_record::kubernetes::{Difference, Flaw};
use detsim_record::{Deviation, DeviationKind, FaultEvent, Rule, Time};

use crate::cluster::member::{Member, Restart};
use crate::run::kubernetes::{Expected, describe, tend};
use crate::run::runner::Runner;
use crate::stop::Stop;

/// How long a controller may take. After a minute of failures, its backoff is about a minute.
const PATIENCE: Duration = Duration::from_secs(180);
/// The interval between two rounds of the stand-ins.
const POLL: Duration = Duration::from_millis(500);
/// A controller counts as finished if nobody has written for this long.
const CALM: Duration = Duration::from_secs(4);
/// Some controllers write all the time. After this long, they count as finished too.
const CALM_WITHIN: Duration = Duration::from_secs(30);
/// Objects that never stop changing are taken as they are after this many periods of quiet.
const QUIET_PERIODS: u32 = 5;
/// The number of differences that a message lists at most.
const SHOWN: usize = 3;

/// Implements `collect-garbage`.
pub fn collect_garbage(runner: &mut Runner<'_>) -> Result<(), Stop> {
    runner.kubernetes.is_outdated = true;
    tend(runner).map(drop)
}

/// Lets a little time pass, and then the stand-ins work. Returns whether the objects were read again.
fn poll(runner: &mut Runner<'_>) -> Result<bool, Stop> {
    runner.pass(POLL)?;
    tend(runner)
}

/// Implements `stand-in TIME`.
pub fn stand_in(runner: &mut Runner<'_>, time: Duration) -> Result<(), Stop> {
    let until = runner.world.now().after(time);
    while runner.world.now() < until {
        poll(runner)?;
    }
    Ok(())
}

/// Implements `stand-in TIME quiet`.
pub fn await_quiet(runner: &mut Runner<'_>, time: Duration) -> Result<(), Stop> {
    let (began, mut state) = (runner.world.now(), Vec::new());
    let mut changed = began;
    while runner.world.now() < changed.after(time).min(began.after(time * QUIET_PERIODS)) {
        if poll(runner)? {
            let new = runner.kubernetes.compared_fields();
            if std::mem::replace(&mut state, new) != state {
                changed = runner.world.now();
            }
        }
    }
    runner.execution.reconciled.push(runner.kubernetes.note_reconciled());
    Ok(())
}

/// Implements `expect reconciled`.
pub fn expect_reconciled(runner: &mut Runner<'_>) -> Result<(), Stop> {
    let Some(expected) = runner.kubernetes.reference.next() else {
        // What has ended the runs without faults may then show in this one.
        await_quiet(runner, CALM_WITHIN)?;
        let why = runner.kubernetes.reference.why_missing();
        return Err(Stop::CutShort(format!("the objects cannot be compared, because {why}")));
    };
    await_objects(runner, &expected)?;
    runner.execution.reconciled.push(runner.kubernetes.note_reconciled());
    Ok(())
}

/// Implements `expect objects`.
pub fn expect_objects(runner: &mut Runner<'_>, listed: &[String]) -> Result<(), Stop> {
    await_objects(runner, &Expected::listed(listed))
}

/// Whether a host's program has ended, and is to be started again.
fn is_returning(host: &Member) -> bool {
    !host.is_up() && host.restart == Restart::ByHeal
}

/// The time by which a controller that was started again has had its turn: it may have to wait for a
/// Lease first.
fn resumed_by(runner: &Runner<'_>) -> Time {
    let is_restart = |event: &FaultEvent| matches!(event, FaultEvent::Started(host) if runner.cluster[*host].is_controller() && runner.cluster[*host].starts > 1);
    let last =
        runner.history.nemesis_events.iter().rfind(|it| it.fault_events.iter().any(is_restart));
    last.map_or(Time::ZERO, |event| event.at.after(runner.kubernetes.lease + 2 * CALM))
}

/// Fails unless the objects are the expected ones in time, at a moment when the user's steps and the
/// controller have finished. That is impossible while a fault is active or a controller is down.
fn await_objects(runner: &mut Runner<'_>, expected: &Expected) -> Result<(), Stop> {
    let is_stopped =
        |host: &Member| host.restart_delay().is_some() && !host.is_up() && !is_returning(host);
    let has_fault =
        runner.history.facts().faults.lasting.iter().any(|fault| fault.to == Time::NEVER);
    if has_fault || runner.cluster.members.iter().any(is_stopped) {
        let why = "a fault is still active, or a controller is down: add `heal` and `start` \
             before this line";
        return Err(Stop::Impossible(why.to_owned()));
    }
    let (began, mut found) = (runner.world.now(), None);
    runner.kubernetes.is_outdated = true;
    loop {
        if poll(runner)? {
            found = None;
        }
        let now = runner.world.now();
        let is_busy = |host: &Member| is_returning(host) || (host.is_step() && host.is_up());
        let is_busy = runner.cluster.members.iter().any(is_busy);
        let calm_from = runner.kubernetes.last_write.max(began).after(CALM);
        let is_finished =
            !is_busy && calm_from.min(began.after(CALM_WITHIN)).max(resumed_by(runner)) <= now;
        let is_late = now >= began.after(PATIENCE);
        if !is_finished && !is_late {
            continue;
        }
        let found = found.get_or_insert_with(|| runner.kubernetes.differences(expected));
        if !found.is_empty() && is_late {
            runner.execution.deviations.push(deviation(runner, found));
            return Err(Stop::Failed);
        } else if found.is_empty() && !is_finished {
            let what = "the controller or the user's kubectl keeps exiting after the faults";
            return Err(runner.unmet(Rule::ExpectRunning, what.to_owned()));
        } else if found.is_empty() {
            runner.execution.met.push("Kubernetes held the expected objects".to_owned());
            return Ok(());
        }
    }
}

/// The deviation for some differences. There must be at least one.
fn deviation(runner: &Runner<'_>, found: &[Difference]) -> Deviation {
    let Difference { flaw, object, .. } = &found[0];
    let mut clauses = Vec::from_iter(found.iter().take(SHOWN).map(describe));
    if found.len() > SHOWN {
        clauses.push(format!("{} more differ", found.len() - SHOWN));
    }
    let writes = runner.history.api_writes();
    let by_controller = |write: &detsim_record::kubernetes::Write<'_>| {
        let host = runner.cluster.index_of(&write.request?.user).ok()?;
        runner.cluster[host].is_controller().then_some((write.at, host))
    };
    // The report opens at the last change of the object, or else of any object.
    let mut changes = writes.iter().rev().filter(|write| write.version.is_some());
    let is_own = |it: &detsim_record::kubernetes::Version| it.object().name() == *object;
    let own = changes
        .clone()
        .filter(|write| write.version.as_ref().is_some_and(is_own))
        .find_map(by_controller);
    let own = own.filter(|_| *flaw == Flaw::Duplicate);
    let last = own.or_else(|| changes.find_map(by_controller));
    let resumed = Some(resumed_by(runner)).filter(|at| *at > Time::ZERO);
    let disturbed =
        runner.history.facts().disturbances().chain(resumed).filter(|_| own.is_none()).max();
    let at = disturbed.max(last.map(|(at, _)| at)).map_or(runner.world.now(), |at| at.after(POLL));
    let kind = object.split(' ').next().unwrap_or_default();
    Deviation {
        apps: Vec::from_iter(last.map(|(_, host)| host)),
        detail: Some(format!("{} {kind}", format!("{flaw:?}").to_lowercase())),
        objects: found.to_vec(),
        ..Deviation::new(at, DeviationKind::OtherObjects, clauses.join("; "))
    }
}
