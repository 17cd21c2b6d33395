//! Continues a run until nothing is pending. That means that the surviving members serve steadily,
//! the watches have caught up, and abandoned leases have expired. Each wait ends at the latest when
//! the deadline of its rule has passed, so the record of a stuck run shows the violation.
//!
//! Only simulated worlds wait like this, since it costs them no real time. [`settle`] and
//! [`await_starts`], which let operations and starts in flight complete, apply to every world.

use std::time::Duration;

use detsim_record::{
    Alarm, Awaited, Body, Call, Checker, DeviationKind, Hardware, MemberIndex, Operation, Outcome,
    PerMember, Policy, QuietPeriod, Reason, Reply, Time, Unchecked, Wait,
};
use detsim_spec::deadlines;
use detsim_spec::errors::CORRUPT;
use detsim_spec::outcomes::is_no_space_error;

use super::apps::stop_apps;
use super::converge::{is_caught_up, is_denial, probe_read, probe_timeout};
use super::pending;
use super::survivors::survivors_of;
use crate::cluster::hardware;
use crate::run::runner::{OVERDUE, Runner};
use crate::stop::Stop;
use crate::workload::LOGGED_OUT;

/// The minimum time that watches stay open after the last operation, so that spurious events can
/// show.
const DELIVERY: Duration = Duration::from_secs(2);
/// How long a process takes to check its flags and files.
const STARTUP: Duration = Duration::from_secs(1);
/// The interval at which the runner checks watches and leases. etcd looks for expired leases at the
/// same interval.
const POLL: Duration = Duration::from_millis(500);
/// The shortest period of steady service. With `option linger=0s`, time must still pass between
/// two probes.
const STEADY_MIN: Duration = Duration::from_millis(50);

/// How a wait for steady service has ended.
#[derive(PartialEq)]
pub enum Probing {
    /// The history shows whether the cluster has recovered.
    Conclusive,
    /// The cluster refuses the runner's client, so the probes prove nothing.
    Refused,
}

/// Stops the workloads and the applications, and waits for their operations. Watches get time
/// to deliver first.
pub fn settle(runner: &mut Runner<'_>) -> Result<(), Stop> {
    runner.begin_settling();
    stop_apps(runner)?;
    // The watches that the scenario has opened for a fixed time run to their end.
    runner.pass_until(Time::NEVER, &mut |runner| runner.watches.next_end() == Time::NEVER)?;
    runner.watches.forget_names();
    let until = runner.world.now().after(runner.traffic.longest_timeout() + OVERDUE);
    let is_quiet = runner.pass_until(until, &mut |runner| runner.traffic.is_quiet())?;
    if !is_quiet {
        return Err(Stop::Harness(
            "some operations were still open after their timeouts".to_owned(),
        ));
    }
    if !runner.traffic.has_watches() {
        return Ok(());
    }
    await_delivery(runner)?;
    runner.traffic.close_watches(&mut *runner.world);
    let until = runner.world.now().after(OVERDUE);
    let are_closed = runner.pass_until(until, &mut |runner| !runner.traffic.has_watches())?;
    if are_closed {
        return Ok(());
    }
    Err(Stop::Harness("some watches were still open after being closed".to_owned()))
}

/// Waits until processes that were just started serve or exit, and until exits in progress are
/// complete. Otherwise the end of a run could hide a failed start.
pub fn await_starts(runner: &mut Runner<'_>) -> Result<(), Stop> {
    let within = runner.time_limit(STARTUP);
    runner.pass_until(runner.world.now().after(within), &mut |runner| {
        runner.cluster.members.indices().all(|member| {
            if !runner.cluster.is_awake(member) {
                return true;
            }
            let is_recent = runner.world.now() < runner.cluster[member].started.after(within);
            let status = runner.world.status(member);
            status.running && (status.ready || !is_recent)
        })
    })?;
    Ok(())
}

/// Finishes a run whose statements have all been executed. It waits for recovery and for lease
/// expiry, as far as the run's checkers need that.
pub fn quiesce(runner: &mut Runner<'_>, policy: &Policy) -> Result<(), Stop> {
    // If a `converge` has followed the last fault, recovery is already checked.
    let is_last = |period: &QuietPeriod| Some(period.healed) == runner.history.healed;
    if runner.history.quiet_periods.last().is_some_and(is_last) {
        read_after_loss(runner, policy)?;
        return await_expiries(runner, policy);
    }
    // The survivors of an earlier `converge` say nothing about the faults since then.
    runner.history.survivors.clear();
    let quorums = match required_quorums(runner) {
        Ok(quorums) => quorums,
        Err(why) => {
            runner.execution.limits.push(Unchecked::new(
                Reason::NotReached,
                format!("recovery at the end of the run: {why}"),
            ));
            return read_after_loss(runner, policy);
        }
    };
    let healed = undisturbed_since(runner);
    let due = runner.world.now().after(recovery_bound(runner));
    if policy.checks(Checker::Recovery.name()) {
        for quorum in &quorums {
            // Raft draws each election timer from one to two election timeouts, so a follower that
            // has lost its leader shows that within this period.
            let probing = await_service(runner, quorum, runner.election() * 2, due)?;
            if probing == Probing::Refused {
                return Ok(());
            }
            runner.pass_until(due, &mut |runner| is_caught_up(runner, quorum))?;
        }
    }
    read_after_loss(runner, policy)?;
    // A member may have gone down during the waits, and the period is then not a quiet one.
    if required_quorums(runner).is_ok_and(|current| current == quorums) {
        await_expiries(runner, policy)?;
        let until = runner.world.now();
        let survivors = quorums.concat();
        runner.history.quiet_periods.push(QuietPeriod { healed, until, survivors });
    }
    Ok(())
}

/// The surviving voters of each cluster that must make progress now. The error says why no cluster
/// has to.
fn required_quorums(runner: &Runner<'_>) -> Result<Vec<Vec<MemberIndex>>, String> {
    if runner.world.simulation().is_none() {
        return Err("outside a simulation, recovery is checked only by `converge`".to_owned());
    }
    if runner.cluster.was_disturbed && runner.history.healed.is_none() {
        return Err("a fault was not healed".to_owned());
    }
    for link in runner.cluster.usual_links.values() {
        check_speed(runner, hardware::of_link(link), "a link is too slow to transfer the data")?;
    }
    for member in &runner.cluster.members {
        let disk = hardware::of_disk(&member.disk.usual);
        check_speed(runner, disk, "a disk is too slow to write the data")?;
    }
    let quorum = |cluster: &Vec<MemberIndex>| {
        let survivors = survivors_of(runner, cluster)?;
        match survivors.iter().find(|survivor| may_be_misconfigured(runner, **survivor)) {
            Some(survivor) => Err(format!(
                "the flags of {} may prevent it from joining its cluster",
                runner.cluster[*survivor].name
            )),
            None => Ok(survivors),
        }
    };
    let mut quorums: Vec<_> = runner.cluster.clusters().iter().map(quorum).collect();
    // The reasons matter only if no cluster is left.
    if quorums.iter().any(Result::is_ok) {
        quorums.retain(Result::is_ok);
    }
    quorums.into_iter().collect()
}

/// Fails with the reason if a link or a disk is too slow for the recovery deadline even without
/// faults. `too_slow` says what its bandwidth does not allow.
fn check_speed(runner: &Runner<'_>, hardware: Hardware, too_slow: &str) -> Result<(), String> {
    hardware.fits(runner.election())?;
    if let Some(bandwidth) = hardware.bandwidth
        && deadlines::transfer(&runner.history, bandwidth) > recovery_bound(runner)
    {
        return Err(format!("even without faults, {too_slow} within `option recovery=`"));
    }
    Ok(())
}

/// Whether a member's flags may prevent it from joining its cluster. A scenario can do that on
/// purpose, in two ways. It can restart the member with other directories or URLs, so that the
/// member misses its data or its peers miss the member. Or it can start an added member without
/// `--initial-cluster-state=existing`, so that the member tries to found a cluster. The result is
/// also true if the flags are unknown, because the history has no process of the member.
fn may_be_misconfigured(runner: &Runner<'_>, member: MemberIndex) -> bool {
    let processes = || runner.history.processes.iter().filter(|process| process.member == member);
    let Some((first, last)) = processes().next().zip(processes().next_back()) else { return true };
    let mut locations =
        last.flags.iter().filter(|(name, _)| name.ends_with("-dir") || name.ends_with("-urls"));
    let joins =
        || processes().any(|process| process.flag("initial-cluster-state") == Some("existing"));
    let has_moved = locations.any(|location| !first.flags.contains(location));
    has_moved || (runner.cluster[member].is_joining() && !joins())
}

/// Sends a final read, and lists the leases, if nothing else could reveal that a quorum has lost
/// data.
fn read_after_loss(runner: &mut Runner<'_>, policy: &Policy) -> Result<(), Stop> {
    let must_list =
        policy.checks(Checker::Leases.name()) && pending::may_have_lost_leases(&runner.history);
    let must_read =
        policy.checks(Checker::Linearizability.name()) && pending::has_unread_loss(&runner.history);
    if must_read || must_list {
        // A lease list is served from local state, so the linearizable read comes first to bring
        // that up to date.
        let member = runner.control().any_ready(None);
        runner.ask(member, probe_read(), probe_timeout(runner))?;
        if must_list {
            runner.ask(member, Call::LeaseLeases, probe_timeout(runner))?;
        }
    }
    Ok(())
}

/// The time since which a scenario without `converge` has not disturbed the cluster. A run without
/// faults may have overloaded the cluster on purpose, so for such a run it is the time at which the
/// clients stopped.
fn undisturbed_since(runner: &Runner<'_>) -> Time {
    let history = &runner.history;
    // The last disturbance is an event on a server, an administrative request, a `NOSPACE` error,
    // or an error that the scenario expected. A request that is still open lasts until now.
    let is_server = |host: &MemberIndex| history.app_on(*host).is_none();
    let event = history.nemesis_events.iter().rfind(|event| event.members.iter().any(is_server));
    let requests = history.operations.iter().filter(|request| {
        is_administrative(request) || request.outcome.as_ref().is_some_and(is_no_space_error)
    });
    let times = requests
        .map(|request| request.completed.min(runner.world.now()))
        .chain(event.map(|event| event.at));
    let disturbed = times.fold(runner.traffic.last_expected_error, Time::max);
    // The runner records a wait only after it has stopped the clients. Without a wait since the
    // last disturbance, the period begins now.
    let clients_stopped = history.waits.last().map(|wait| wait.from).filter(|at| *at >= disturbed);
    history.healed.or(clients_stopped).unwrap_or(runner.world.now()).max(disturbed)
}

/// How long the cluster may take to recover from now on.
pub fn recovery_bound(runner: &Runner<'_>) -> Duration {
    runner.history.recovery_within(runner.world.now())
}

/// Records a wait that began at `from` and ends now.
fn note_wait(runner: &mut Runner<'_>, what: Awaited, members: Vec<MemberIndex>, from: Time) {
    runner.history.waits.push(Wait { what, members, from, until: runner.world.now() });
}

/// Waits for a period of length `steady_for` in which the cluster serves steadily. Each survivor
/// must serve a read, fail no request, and keep its term and leader. The last period that is tried
/// begins at `due` or later. A survivor that serves no read even then is recorded as a deviation.
pub fn await_service(
    runner: &mut Runner<'_>,
    survivors: &[MemberIndex],
    steady_for: Duration,
    due: Time,
) -> Result<Probing, Stop> {
    loop {
        let mut survivors = survivors.to_vec();
        survivors.retain(|member| {
            runner.cluster.is_awake(*member) && runner.cluster[*member].is_voter()
        });
        let from = runner.world.now();
        let before = leadership(runner, &survivors);
        let mut unanswered = None;
        for &member in &survivors {
            let outcome = runner.ask(member, probe_read(), probe_timeout(runner))?.outcome;
            match &outcome {
                Outcome::Ok(_) => {}
                // The checkers decide whether the member should have accepted the token.
                Outcome::Fail(text) if text.contains(LOGGED_OUT) => {}
                Outcome::Fail(text) if text == CORRUPT || is_denial(&outcome) => {
                    runner.execution.limits.push(Unchecked::new(
                        Reason::NotReached,
                        format!(
                            "recovery: the cluster refused detsim's probe request with {text:?}"
                        ),
                    ));
                    return Ok(Probing::Refused);
                }
                Outcome::Fail(_) | Outcome::Unknown(_) => unanswered = Some(member),
            }
        }
        runner.pass(steady_for.max(STEADY_MIN))?;
        if unanswered.is_none()
            && before == leadership(runner, &survivors)
            && !pending::has_failed_request(&runner.history, &survivors, from)
        {
            note_wait(runner, Awaited::Service, survivors, from);
            return Ok(Probing::Conclusive);
        }
        if from >= due {
            if let Some(member) = unanswered {
                let state = runner.control().describe_members();
                let name = &runner.cluster[member].name;
                let hint = runner.traffic.stale_token_hint(&runner.history);
                let what = format!(
                    "no linearizable read succeeds through {name} within \
                     `option recovery=`{hint}: {state}"
                );
                // The `Stop` is dropped, so that the remaining waits and checks still happen.
                runner.observe(DeviationKind::NoRecovery(survivors), what);
            }
            return Ok(Probing::Conclusive);
        }
    }
}

/// The term and the leader of each of these members.
fn leadership(runner: &mut Runner<'_>, members: &[MemberIndex]) -> Vec<(u64, Option<MemberIndex>)> {
    let statuses = members.iter().map(|member| runner.world.status(*member));
    statuses.map(|status| (status.term, status.leader)).collect()
}

/// Waits until the watches on the survivors have received every acknowledged change. No other
/// request may be in flight.
fn await_delivery(runner: &mut Runner<'_>) -> Result<(), Stop> {
    let from = runner.world.now();
    runner.pass(DELIVERY)?;
    let Ok(survivors) = required_quorums(runner).map(|quorums| quorums.concat()) else {
        return Ok(());
    };
    // A restart may have outlasted the last request.
    let from = from.max(runner.history.healed.unwrap_or_default());
    let due = from.after(recovery_bound(runner));
    while runner.world.now() <= due && pending::has_lagging_watch(&runner.history, &survivors, from)
    {
        runner.pass(POLL)?;
    }
    note_wait(runner, Awaited::Delivery, survivors, from);
    Ok(())
}

/// Asks a member for its alarms. A failed request counts as no alarm.
fn lists_corrupt_alarm(runner: &mut Runner<'_>, member: MemberIndex) -> Result<bool, Stop> {
    Ok(match runner.ask(member, Call::AlarmList, probe_timeout(runner))?.outcome {
        Outcome::Ok(Reply { body: Body::Alarms(raised), .. }) => {
            raised.iter().any(|entry| entry.alarm == Alarm::Corrupt)
        }
        _ => false,
    })
}

/// Lists the leases until those that were about to expire are gone.
fn await_expiries(runner: &mut Runner<'_>, policy: &Policy) -> Result<(), Stop> {
    if runner.world.simulation().is_none() || !policy.checks(Checker::Leases.name()) {
        return Ok(());
    }
    let from = runner.world.now();
    let (abandoned, due) = pending::abandoned_leases(&runner.history, from);
    if abandoned.is_empty() {
        return Ok(());
    }
    loop {
        let is_last = runner.world.now() > due;
        let member = runner.control().leader().unwrap_or_else(|| runner.control().any_ready(None));
        let is_over = match runner.ask(member, Call::LeaseLeases, probe_timeout(runner))?.outcome {
            Outcome::Ok(Reply { body: Body::LeaseLeases { ids }, .. }) => {
                !ids.iter().any(|id| abandoned.contains(id))
            }
            // A client that may not list the leases has nothing to wait for.
            outcome => is_denial(&outcome),
        };
        if !is_over && is_last && lists_corrupt_alarm(runner, member)? {
            let what = "lease expiry: a CORRUPT alarm prevents leases from being revoked";
            runner.execution.limits.push(Unchecked::new(Reason::NotSpecified, what.to_owned()));
            return Ok(());
        }
        if is_over || is_last {
            note_wait(runner, Awaited::Expiry, vec![member], from);
            return Ok(());
        }
        runner.pass(POLL)?;
    }
}

/// Whether an operation may interrupt the service of other clients by design.
fn is_administrative(operation: &Operation) -> bool {
    use Call::{AlarmDisarm, AlarmRaise, Auth, Defragment, MoveLeader};
    let call = &operation.call;
    call.is_membership_change()
        || matches!(call, MoveLeader { .. } | Auth(_) | AlarmRaise(_) | AlarmDisarm(_) | Defragment)
}
