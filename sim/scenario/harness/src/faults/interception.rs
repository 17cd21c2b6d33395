//! Faults of single requests that a Kubernetes controller sends to its API server.

use std::time::Duration;

use detsim_language::ast::{Action, Targets};
use detsim_language::fault::{Fate, Fault, Interception};
use detsim_record::kubernetes::USER;
use detsim_record::{FaultKind, History, MemberIndex, Situation};
use detsim_world::WorldError;

use super::Kind;
use super::injection::{Injection, Scope};
use crate::cluster::Control;
use crate::cluster::active_faults::{ActiveFault, Lifetime};

pub const KIND: Kind = Kind { heal_network: end, unshrinkable: &["stale-at="], ..Kind::DEFAULT };

const HELD_BACK: ActiveFault =
    ActiveFault { lifetime: Lifetime::UntilEnded, ..ActiveFault::lasting(FaultKind::Api, &[]) };
const STRUCK: ActiveFault = ActiveFault::instant(FaultKind::Api, &[]);
/// How long a killed controller stays down, unless it has `restart=`.
const RESTART: Duration = Duration::from_secs(1);

/// Implements the statement `intercept TARGETS ...`.
pub fn intercept<'a>(targets: &'a mut Targets, how: &'a Interception) -> Injection<'a> {
    let (given, names) = (Action::Intercept(targets.clone(), how.clone()), targets.clone());
    let begin = move |control: &mut Control<'_>, hosts: Vec<MemberIndex>| {
        if let Some(host) = hosts.iter().find(|host| !control.cluster[**host].is_controller()) {
            let name = &control.cluster[*host].name;
            return Err(WorldError::Harness(format!("{name} is no Kubernetes controller")));
        }
        let how = match how {
            Interception::StaleAfter(step) => {
                let host =
                    control.cluster.select(|host| host.is_step() && host.name == *step).pop();
                let revision = host.and_then(|host| revision_after(control.history, host));
                let why = || format!("`stale-after=` must name a `step` that has written: {step}");
                Interception::StaleAt(revision.ok_or_else(|| WorldError::Harness(why()))?)
            }
            other => other.clone(),
        };
        if !matches!(how, Interception::Request { fate, .. } if fate != Fate::IsLate) {
            hosts.iter().for_each(|host| control.begin_member_fault(HELD_BACK, *host));
        }
        control.cluster.is_intercepted = true;
        control.omissions.interceptions.push((how.clone(), given.clone()));
        control.world.inject(Fault::Intercept(hosts, Some(how)))
    };
    let noun = match how {
        Interception::Request { fate: Fate::Fails, .. } => "failed request",
        Interception::Request { fate: Fate::IsLate, .. } => "late response",
        Interception::Request { fate: Fate::LosesResponse, .. } => "lost response",
        Interception::Request { fate: Fate::Kills, .. } => "kill",
        Interception::Lag(_) => "lagging watch",
        Interception::StaleAt(_) | Interception::StaleAfter(_) => "stale API server",
    };
    let scope = Scope::Cluster(targets.iter_mut().collect(), Box::new(begin));
    Injection { names: vec![(noun.to_owned(), names)], ..Injection::new(scope) }
}

/// etcd's revision when the API server answered the last write of a step.
fn revision_after(history: &History, step: MemberIndex) -> Option<i64> {
    let ended = history.own_exits().rfind(|exit| exit.member == step)?.at;
    let mut requests = history.api_server()?.api_requests();
    let (answered, _) = requests.rfind(|(at, it)| {
        *at <= ended && it.user == USER && it.kind() == "write" && it.has_succeeded()
    })?;
    history
        .operations
        .iter()
        .filter(|it| it.completed <= answered)
        .filter_map(|it| it.revision())
        .max()
}

/// Records that an interception has taken effect on a `request` of a controller, and kills the
/// controller if that is the fate of its write. Returns what the controller has met.
pub fn note_struck(
    control: &mut Control<'_>,
    host: MemberIndex,
    how: &Interception,
    request: &str,
) -> Result<Situation, WorldError> {
    control.omissions.interceptions.retain(|(armed, _)| armed != how);
    let Interception::Request { fate, .. } = how else {
        let is_lag = matches!(how, Interception::Lag(_));
        return Ok(if is_lag { Situation::LaggingCache } else { Situation::StaleApiServer });
    };
    let name = control.cluster[host].name.clone();
    let (situation, what) = match fate {
        Fate::Fails => (Situation::FailedRequest, format!("{name}'s `{request}` fails")),
        Fate::LosesResponse => {
            (Situation::LostAnswer, format!("{name} loses the response to `{request}`"))
        }
        Fate::IsLate => {
            (Situation::LateResponse, format!("{name} waits for the response to `{request}`"))
        }
        Fate::Kills => (Situation::KillAfterWrite, format!("kill {name} after `{request}`")),
    };
    if *fate != Fate::Kills {
        control.begin_member_fault(STRUCK, host);
    } else if control.cluster[host].is_up() {
        control.world.inject(Fault::Kill(host))?;
        control.note_killed(host);
        let delay = control.cluster[host].restart_delay().unwrap_or(RESTART);
        control.cluster.returning.push((control.world.now().after(delay), host));
    }
    control.nemesis_event(vec![host], what);
    Ok(situation)
}

/// Ends all interceptions.
pub fn end(control: &mut Control<'_>) -> Result<(), WorldError> {
    if std::mem::take(&mut control.cluster.is_intercepted) {
        control.cluster.faults.end_where(|fault, _| fault == HELD_BACK);
        control.world.inject(Fault::Intercept(Vec::new(), None))?;
    }
    Ok(())
}
