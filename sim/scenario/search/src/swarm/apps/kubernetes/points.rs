//! The points at which a fault can strike a controller, as a run without faults shows them, and the
//! statements of each fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_language::ast::{Action, Statement, Target};
use detsim_language::fault::{Interception, WriteFate};
use detsim_language::value::show_duration;
use detsim_record::kubernetes::Object;
use detsim_record::{RunRecord, Time};

use super::super::{RESTORE, restore};
use super::CHECK;
use super::steps::{Purpose, Step, user_objects};

/// The hosts that faults name.
pub struct Cast<'a> {
    pub api: &'a str,
    pub copies: Vec<&'a str>,
    pub members: &'a [String],
}

/// One fault in one step.
#[derive(Clone, Debug)]
pub struct Point {
    /// The index of the step.
    pub step: usize,
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    /// One write meets its fate.
    Write(Interception),
    /// The cache of a resource lags, while writes succeed.
    Lag(String),
    /// The controller is killed before it has seen the events of a resource.
    Missed(String),
    /// The controller is down during the step.
    Down,
    /// The controller is down during this deletion, and until the objects are created again.
    DownForTwo,
    /// After the step, the controller restarts and sees the objects as the user's step with this index
    /// has left them.
    Stale(usize),
    /// The controller's responses and events are late.
    Partition,
    /// The controller's watches break, and expire before they are resumed.
    BrokenWatch,
    /// Each copy in turn is paused until its Lease has expired.
    Paused,
    /// etcd is restored from a snapshot, and the step is repeated.
    Restore,
}

/// The lines of a fault. Each of them ends with a newline, except for the last of `then`.
#[derive(Default)]
pub struct Fault {
    /// The lines before and after the statement that begins the step.
    pub before: String,
    pub after: String,
    /// Whether the next step follows without a look at the objects.
    pub skips_check: bool,
    /// The lines after that look.
    pub then: String,
}

/// Lists the points of a run that has taken all `steps` without faults, and counts the writes of each
/// step. `stored` has the objects after the user's first manifests.
pub fn of(
    record: &RunRecord,
    cast: &Cast<'_>,
    steps: &mut [Step],
    stored: &[Object],
) -> Vec<Point> {
    let history = &record.history;
    let requests = history.api_server().into_iter().flat_map(|server| server.api_requests());
    let requests = Vec::from_iter(requests.filter(|(_, request)| request.code.is_none()));
    let is_own = |user: &str| cast.copies.contains(&user);
    let watches = requests.iter().filter(|(_, it)| is_own(&it.user) && it.verb == "watch");
    let watched = BTreeSet::from_iter(watches.map(|(_, request)| request.resource()));
    let has_webhooks = stored.iter().any(|object| object.kind().ends_with("WebhookConfiguration"));
    let has_finalizers = user_objects(stored).iter().any(|it| !it.metadata("finalizers").is_null());
    let has_lease = history.election_lease().is_some();
    let (mut points, mut began) = (Vec::new(), Time::ZERO);
    for (index, read) in record.execution.reconciled.iter().enumerate() {
        let ended = history.operation(*read).completed;
        let period = std::mem::replace(&mut began, ended)..ended;
        let writes = requests.iter().filter(|(at, it)| period.contains(at) && it.kind() == "write");
        let writes = Vec::from_iter(writes.map(|(_, request)| *request));
        let mut kinds = Vec::new();
        // The stand-ins write past the API server: they delete garbage, and start pods.
        let is_deletion = steps[index].purpose == Purpose::Deletion;
        let changed = watched
            .iter()
            .filter(|it| is_deletion || writes.iter().any(|write| write.resource() == **it));
        for resource in changed.filter(|_| index > 0) {
            kinds.extend([Kind::Lag((*resource).to_owned()), Kind::Missed((*resource).to_owned())]);
        }
        let mut counts = BTreeMap::new();
        for write in writes.iter().filter(|write| is_own(&write.user)) {
            let count = *counts.entry(write.class()).and_modify(|count| *count += 1).or_insert(1);
            steps[index].writes += 1;
            for fate in [WriteFate::Kills, WriteFate::LosesResponse, WriteFate::Fails] {
                kinds.push(Kind::Write(Interception::Write {
                    fate,
                    request: write.class(),
                    count,
                }));
            }
        }
        if index > 0 {
            // A webhook that is down keeps the user from acting at all.
            kinds.push(if has_webhooks {
                Kind::Missed(Interception::ALL.to_owned())
            } else {
                Kind::Down
            });
            kinds.extend((index.max(2) - 1..=index).map(Kind::Stale));
            kinds.extend([Kind::Partition, Kind::BrokenWatch, Kind::Restore]);
            kinds.extend(has_lease.then_some(Kind::Paused));
        }
        let is_undone =
            steps.get(index + 1).is_some_and(|next| next.purpose == Purpose::Recreation);
        kinds.extend(
            (is_deletion && is_undone && !has_finalizers && !has_webhooks)
                .then_some(Kind::DownForTwo),
        );
        points.push(kinds);
    }
    // The steps take turns, so that a sweep that is cut short has tried each of them. To create objects
    // again mostly repeats the first step, so that comes last.
    let mut turns = Vec::new();
    for (step, kinds) in points.into_iter().enumerate() {
        let mut places = BTreeMap::new();
        for kind in kinds {
            let is_repeated =
                steps[step].purpose == Purpose::Recreation && !matches!(kind, Kind::Stale(_));
            let round = (is_repeated, kind.round(step));
            let place = *places.entry(round).and_modify(|place| *place += 1).or_insert(0);
            turns.push(((round, place), Point { step, kind }));
        }
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, point)| point).collect()
}

impl Kind {
    /// In which round a sweep tries it in this step. A fault comes later if an earlier one is similar.
    fn round(&self, step: usize) -> u8 {
        match self {
            Kind::Write(Interception::Write { fate: WriteFate::LosesResponse, .. })
            | Kind::Paused => 1,
            Kind::Stale(seen) if *seen == step => 1,
            Kind::Write(_) | Kind::Lag(_) | Kind::Down | Kind::DownForTwo | Kind::Stale(_) => 0,
            Kind::Missed(resource) if resource == Interception::ALL => 0,
            Kind::Missed(_) | Kind::Partition | Kind::BrokenWatch | Kind::Restore => 2,
        }
    }
}

impl Point {
    /// How many steps its run takes. A fault can leave a controller with a wrong memory, which may show
    /// only in the next step. A restart leaves none.
    pub fn steps_needed(&self) -> usize {
        let ends_with_restart = self.nemesis() == "kill" || matches!(self.kind, Kind::Stale(_));
        self.step + if ends_with_restart && self.is_within_step() { 1 } else { 2 }
    }

    /// The nemesis by which `without=` leaves it out.
    pub fn nemesis(&self) -> &'static str {
        match self.kind {
            Kind::Write(Interception::Write { fate: WriteFate::Kills, .. })
            | Kind::Missed(_)
            | Kind::Down
            | Kind::DownForTwo => "kill",
            Kind::Write(_) => "lost-answer",
            Kind::Lag(_) | Kind::Partition => "partition",
            Kind::Stale(_) => "stale-member",
            Kind::BrokenWatch => "broken-watch",
            Kind::Paused => "lease-timeout",
            Kind::Restore => RESTORE,
        }
    }

    /// Whether its fault leaves the other steps alone.
    pub fn is_within_step(&self) -> bool {
        !matches!(self.kind, Kind::DownForTwo)
    }

    /// Its statements, by the indices of their steps. A lasting fault takes `time`.
    pub fn faults(
        &self,
        cast: &Cast<'_>,
        steps: &[Step],
        lease: Option<Duration>,
        time: Duration,
    ) -> Vec<(usize, Fault)> {
        let (api, copies) = (cast.api, cast.copies.join(" "));
        let targets =
            Vec::from_iter(cast.copies.iter().map(|name| Target::Name((*name).to_owned())));
        let intercept =
            |how| format!("{}\n", Statement::Do(Action::Intercept(targets.clone(), how)));
        let pass = |time| format!("stand-in {}\n", show_duration(time));
        let (wait, lease) = (pass(time), lease.unwrap_or_default());
        let (kill, start) = (format!("kill {copies}\n"), format!("start {copies}\n"));
        let (before, after) = match &self.kind {
            Kind::Write(how) => (intercept(how.clone()), String::new()),
            Kind::Lag(resource) => {
                (intercept(Interception::Lag(resource.clone())), wait + "heal\n")
            }
            Kind::Missed(resource) => (
                intercept(Interception::Lag(resource.clone())),
                format!("{wait}{kill}heal\n{start}"),
            ),
            Kind::Down => (kill, wait + &start),
            Kind::DownForTwo => {
                let after = steps[self.step].exits() + &wait;
                let deletion = Fault { before: kill, after, skips_check: true, ..Fault::default() };
                return vec![
                    (self.step, deletion),
                    (self.step + 1, Fault { after: wait + &start, ..Fault::default() }),
                ];
            }
            Kind::Stale(seen) => {
                let stale =
                    intercept(Interception::StaleAfter(steps[*seen].last_name().to_owned()));
                let then = format!("\n{kill}{stale}{start}{}heal\n{CHECK}", pass(lease + 2 * time));
                return vec![(self.step, Fault { then, ..Fault::default() })];
            }
            Kind::Partition => (format!("partition {api} -> {copies}\n"), wait + "heal\n"),
            // The compaction removes the revisions from which the watches would resume.
            Kind::BrokenWatch => (
                format!("partition {api} | {copies}\n"),
                format!(
                    "{wait}put detsim/tick 1\nput detsim/tick 2\ncompact\nreset {api} | {copies}\nheal\n"
                ),
            ),
            // Any copy may be the leader. A pause of twice the Lease lets it expire, and leaves another
            // copy time to take it.
            Kind::Paused => {
                let turn = |copy| format!("pause {copy}\n{}resume {copy}\n", pass(2 * lease));
                let turns = String::from_iter(cast.copies.iter().map(turn));
                let (first, rest) = turns.split_once('\n').expect("there is a copy");
                (format!("{first}\n"), format!("{rest}{}", pass(2 * lease)))
            }
            Kind::Restore => {
                let again = steps[self.step].statement();
                (
                    "save backup\n".to_owned(),
                    format!("{}\nwait 30s\n{again}\nheal\n", restore(cast.members, time)),
                )
            }
        };
        vec![(self.step, Fault { before, after, ..Fault::default() })]
    }
}
