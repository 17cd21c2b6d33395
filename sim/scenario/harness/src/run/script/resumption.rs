//! Implements expectations such as `expect a1 watching`, which wait until applications have
//! recovered from the last fault.

use std::time::Duration;

use detsim_language::flags::OWN_NAME;
use detsim_language::value::show_duration;
use detsim_record::{Activity, Blob, Call, Deviation, DeviationKind, MemberIndex, Range, Time};

use crate::run::activity::{LastAttempt, shown};
use crate::run::runner::Runner;
use crate::stop::Stop;

/// How long an application may take to recover after the cluster has. This is gRPC's longest
/// reconnection backoff.
const PATIENCE: Duration = Duration::from_secs(120);
/// The longest TTL that is added to `PATIENCE`. This chosen bound keeps one long lease from making
/// a failing run take hours.
const TTL_AWAITED_MAX: Duration = Duration::from_secs(600);
/// The interval at which the applications' calls are examined.
const POLL: Duration = Duration::from_secs(2);

/// Records a deviation if more than `except` of the applications fail to show an activity in time.
/// The scenario continues in either case. It stops if a fault is still active, or if the activity
/// cannot be observed.
pub fn expect_resumption(
    runner: &mut Runner<'_>,
    hosts: &[MemberIndex],
    activity: Activity,
    prefix: Option<&str>,
    except: u64,
) -> Result<(), Stop> {
    // Activity during the cluster's recovery does not count, because the application may give up
    // after it.
    let since = healed_at(runner, hosts)?.after(runner.options.recovery());
    let history = &runner.history;
    // The lease of a process that was killed may be in the way until it expires.
    let ttl = history.apps.iter().filter_map(|app| history.ttl_of(app, Time::NEVER)).max();
    let patience = PATIENCE + ttl.unwrap_or_default().min(TTL_AWAITED_MAX);
    let until = since.after(patience);
    let template = prefix.unwrap_or_default();
    // The keys of all applications begin with the part before an application's own name.
    let common = template.split(OWN_NAME).next().unwrap_or_default();
    let mut lacking = hosts.to_vec();
    loop {
        // Registrations are judged by the keys that exist, so those must be read first.
        let is_known = activity != Activity::Registered || read_prefix(runner, common)?;
        let history = &runner.history;
        let period = since..runner.world.now();
        lacking.retain(|host| {
            let app = history.app_on(*host).expect("`healed_at` has checked that");
            let own_prefix = template.replace(OWN_NAME, history.app_name(app));
            !shown(history, app, activity, &period)
                .iter()
                .any(|key| key.0.starts_with(own_prefix.as_bytes()))
        });
        if lacking.len() as u64 <= except {
            runner
                .execution
                .met
                .push(format!("applications {} after the last fault", activity.describe(prefix)));
            return Ok(());
        }
        if period.end >= until {
            if is_known {
                break;
            }
            return Err(Stop::CutShort(
                "the scenario's client cannot read the keys that the applications register: it \
                 may need a new `login`"
                    .to_owned(),
            ));
        }
        runner.pass(POLL)?;
    }
    let expected = format!("{} within {}", activity.describe(prefix), show_duration(patience));
    let deviation = not_resumed(runner, lacking, activity, &expected);
    runner.execution.deviations.push(deviation);
    Ok(())
}

/// Builds the deviation for applications that have not resumed an activity. It describes the
/// application that tried last, so `apps` must not be empty.
fn not_resumed(
    runner: &Runner<'_>,
    mut apps: Vec<MemberIndex>,
    activity: Activity,
    expected: &str,
) -> Deviation {
    let history = &runner.history;
    let attempt = |host: MemberIndex| {
        LastAttempt::at(history, history.app_on(host).expect("it is an application"), activity)
    };
    apps.sort_by_cached_key(|host| std::cmp::Reverse(attempt(*host).call.map(|call| call.invoked)));
    let host = &runner.cluster[apps[0]];
    let LastAttempt { call, mut cause, mut story } = attempt(apps[0]);
    if !host.is_up() {
        cause = "exited";
        story = "has exited".to_owned();
    }
    let what = format!("{} does not {expected} of the cluster's recovery. It {story}", host.name);
    Deviation {
        operations: call.iter().map(|call| call.id).collect(),
        apps,
        detail: Some(cause.to_owned()),
        ..Deviation::new(runner.world.now(), DeviationKind::NotResumed(activity), what)
    }
}

/// The time at which the last fault ended. Fails if the scenario itself prevents the applications
/// from working.
fn healed_at(runner: &Runner<'_>, hosts: &[MemberIndex]) -> Result<Time, Stop> {
    let cluster = &runner.cluster;
    let history = &runner.history;
    for &host in hosts {
        let has_run = cluster[host].is_up() || history.own_exits().any(|exit| exit.member == host);
        if !cluster[host].is_app() || !has_run {
            return Err(Stop::Impossible(format!(
                "{} is not a running application",
                cluster[host].name
            )));
        }
    }
    if hosts.iter().filter_map(|host| history.app_on(*host)).any(|app| app.unread.is_some()) {
        return Err(Stop::CutShort(
            "the application's activity cannot be checked, because detsim cannot decode its calls"
                .to_owned(),
        ));
    }
    let matters = |host: MemberIndex| cluster[host].is_in_configuration();
    let facts = history.facts();
    // The extra nanosecond includes what has happened at this very moment, such as a `heal`.
    let now = runner.world.now().after(Duration::from_nanos(1));
    let is_member_down =
        cluster.members.iter().any(|host| host.is_in_configuration() && !host.is_up());
    let Some(calm) = facts.undisturbed_since(now, matters).filter(|_| !is_member_down) else {
        return Err(Stop::Impossible(
            "a fault is still active, or a member is down: add `heal` before this line".to_owned(),
        ));
    };
    // Only the first start and the restarts that faults have imposed count. An application that
    // keeps exiting and restarting has not recovered.
    let stops = history.imposed_restarts();
    let starts = hosts.iter().filter_map(|host| facts.processes.starts(*host).next());
    Ok(facts
        .faults
        .all()
        .map(|(at, _)| at)
        .chain(stops.map(|stop| stop.to))
        .chain(starts)
        .fold(calm, Time::max))
}

/// Reads the keys with a prefix, so that the history shows them with their leases. Returns whether
/// the read succeeded.
pub(super) fn read_prefix(runner: &mut Runner<'_>, prefix: &str) -> Result<bool, Stop> {
    let range = Range::with_prefix(&Blob::text(prefix));
    let via = runner.control().any_ready(None);
    Ok(runner.query(via, Call::Range(range))?.is_ok())
}
