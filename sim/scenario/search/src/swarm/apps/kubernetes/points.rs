//! The points at which a fault can strike a controller, as a run without faults shows them, and the
//! statements of each fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_language::ast::{Action, Statement, Target};
use detsim_language::fault::{Fate, Interception};
use detsim_language::value::show_duration;
use detsim_record::kubernetes::{ApiRequest, Object};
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
    /// One request meets its fate.
    Request(Interception),
    /// One write meets its fate, and the user takes the next step before the controller goes on.
    Overtaken(Interception),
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

/// Of the reads with one verb and resource, this many fail in turn. They repeat in each step, so they
/// fail only in the first `READ_STEPS` that have them: when an object is new, and when it is not.
const READS_MAX: u32 = 8;
const READ_STEPS: u32 = 2;

/// Each request's verb and resource, and its number among those that share them.
fn numbered<'a>(requests: impl Iterator<Item = &'a ApiRequest>) -> Vec<(String, u32)> {
    let mut counts = BTreeMap::new();
    let mut next =
        |class: String| *counts.entry(class).and_modify(|count| *count += 1).or_insert(1);
    requests.map(|request| (request.class(), next(request.class()))).collect()
}

fn aimed(fate: Fate, (request, count): &(String, u32)) -> Interception {
    Interception::Request { fate, request: request.clone(), count: *count }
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
    let is_own = |request: &&ApiRequest| cast.copies.contains(&&*request.user);
    let watches = requests.iter().map(|(_, it)| *it).filter(is_own).filter(|it| it.verb == "watch");
    let watched = BTreeSet::from_iter(watches.map(ApiRequest::resource));
    let has_webhooks = stored.iter().any(|object| object.kind().ends_with("WebhookConfiguration"));
    let has_finalizers = user_objects(stored).iter().any(|it| !it.metadata("finalizers").is_null());
    let (mut points, mut began, mut read_in) = (Vec::new(), Time::ZERO, BTreeMap::new());
    for (index, read) in record.execution.reconciled.iter().enumerate() {
        let ended = history.operation(*read).completed;
        let period = std::mem::replace(&mut began, ended)..ended;
        let of_kind = |kind| {
            requests
                .iter()
                .filter(|(at, _)| period.contains(at))
                .map(|(_, it)| *it)
                .filter(move |it| it.kind() == kind)
        };
        let is_deletion = steps[index].purpose == Purpose::Deletion;
        let mut kinds = Vec::new();
        // The stand-in deletes garbage past the API server.
        let changed = watched
            .iter()
            .filter(|it| is_deletion || of_kind("write").any(|write| write.resource() == **it));
        for resource in changed.filter(|_| index > 0) {
            kinds.extend([Kind::Lag((*resource).to_owned()), Kind::Missed((*resource).to_owned())]);
        }
        let writes = numbered(of_kind("write").filter(is_own));
        steps[index].writes = writes.len();
        for write in &writes {
            kinds.extend(
                [Fate::Kills, Fate::LosesResponse, Fate::Fails]
                    .map(|fate| Kind::Request(aimed(fate, write))),
            );
        }
        for read in numbered(
            of_kind("read").filter(is_own).filter(|it| index > 0 && it.resource() != "leases"),
        ) {
            let earlier_steps = read_in.entry(read.clone()).or_insert(0);
            *earlier_steps += 1;
            let is_wanted = read.1 <= READS_MAX && (*earlier_steps <= READ_STEPS || is_deletion);
            kinds.extend(is_wanted.then(|| Kind::Request(aimed(Fate::Fails, &read))));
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
            kinds.extend(history.election_lease().map(|_| Kind::Paused));
        }
        // If a step that creates objects is overtaken, they may rightly never exist.
        let creates = writes.iter().any(|(request, _)| request.starts_with("create "));
        match steps.get(index + 1).map(|next| next.purpose) {
            Some(Purpose::Recreation) if has_finalizers => {
                kinds
                    .extend(writes.last().map(|write| Kind::Overtaken(aimed(Fate::IsLate, write))));
            }
            Some(Purpose::Recreation) if !has_webhooks => kinds.push(Kind::DownForTwo),
            Some(Purpose::Change) if index > 1 && !is_deletion && !creates => {
                kinds.extend(writes.iter().map(|write| Kind::Overtaken(aimed(Fate::Kills, write))));
            }
            _ => {}
        }
        points.push(kinds);
    }
    in_turns(points, steps)
}

/// Orders the points of all steps.
fn in_turns(points: Vec<Vec<Kind>>, steps: &[Step]) -> Vec<Point> {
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
            Kind::Request(Interception::Request { fate: Fate::LosesResponse, .. })
            | Kind::Paused => 1,
            Kind::Stale(seen) if *seen == step => 1,
            Kind::Overtaken(_) => 0,
            Kind::Request(_) | Kind::Lag(_) | Kind::Down | Kind::DownForTwo | Kind::Stale(_) => 0,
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
            Kind::Request(Interception::Request { fate: Fate::Kills, .. })
            | Kind::Missed(_)
            | Kind::Down
            | Kind::DownForTwo => "kill",
            Kind::Overtaken(Interception::Request { fate: Fate::Kills, .. }) => "kill",
            Kind::Request(_) | Kind::Overtaken(_) => "lost-answer",
            Kind::Lag(_) | Kind::Partition => "partition",
            Kind::Stale(_) => "stale-member",
            Kind::BrokenWatch => "broken-watch",
            Kind::Paused => "lease-timeout",
            Kind::Restore => RESTORE,
        }
    }

    /// Whether its fault leaves the other steps alone.
    pub fn is_within_step(&self) -> bool {
        !matches!(self.kind, Kind::DownForTwo | Kind::Overtaken(_))
    }

    /// The lines before, between and after its step and the next one.
    fn over_two_steps(
        &self,
        before: String,
        between: String,
        after: String,
    ) -> Vec<(usize, Fault)> {
        let first = Fault { before, after: between, skips_check: true, ..Fault::default() };
        vec![(self.step, first), (self.step + 1, Fault { after, ..Fault::default() })]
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
            Kind::Request(how) => (intercept(how.clone()), String::new()),
            Kind::Lag(resource) => {
                (intercept(Interception::Lag(resource.clone())), wait + "heal\n")
            }
            Kind::Missed(resource) => (
                intercept(Interception::Lag(resource.clone())),
                format!("{wait}{kill}heal\n{start}"),
            ),
            Kind::Down => (kill, wait + &start),
            Kind::DownForTwo => return self.over_two_steps(kill, wait.clone(), wait + &start),
            // A deletion that is not over would swallow the next step, so the user takes that again.
            Kind::Overtaken(how @ Interception::Request { fate: Fate::IsLate, .. }) => {
                let again = steps[self.step + 1].statement();
                let after = format!("{wait}heal\nstand-in 10s quiet\n{again}\n");
                return self.over_two_steps(intercept(how.clone()), wait, after);
            }
            // A killed controller is back after a second.
            Kind::Overtaken(how) => {
                return self.over_two_steps(
                    intercept(how.clone()),
                    pass(Duration::from_millis(500)),
                    String::new(),
                );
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
