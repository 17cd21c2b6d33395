//! What applications do when nothing goes wrong. Faults are chosen by that, and after them the
//! applications are expected to do the same again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use detsim_harness::run::nemesis::kind_of_call;
use detsim_judge::check::activity::shown;
use detsim_language::Script;
use detsim_record::{Activity, App, Call, History, RunRecord, Time, words};

/// An activity, and the prefix of its keys if they have one.
type Habit = (Activity, Option<String>);

/// What the applications of a profile did in runs without faults.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    /// The kinds of their calls, as `on=` names them.
    pub(super) calls: BTreeSet<&'static str>,
    /// The longest TTL that a fault can outlast.
    pub(super) ttl: Option<Duration>,
    /// Their users with the passwords, if all of them log in.
    pub(super) users: BTreeMap<String, String>,
    /// Those that exit by themselves, and after how long.
    pub(super) lifetimes: BTreeMap<String, Duration>,
    /// What the others do all the time, and how many of them.
    pub(super) habits: BTreeMap<Habit, usize>,
    /// One of those runs that has failed.
    pub failure: Option<Script>,
}

/// No fault waits for a longer lease to expire.
const TTL_MAX: Duration = Duration::from_secs(300);

impl Baseline {
    /// Each `run` statement of the records begins a period in which every habit must show.
    pub(super) fn of(runs: &[RunRecord]) -> Baseline {
        let (mut baseline, mut periods) = (Baseline::default(), Vec::new());
        for RunRecord { history, execution, .. } in runs {
            let calls = history.apps.iter().flat_map(|app| history.calls_of(app));
            baseline.calls.extend(calls.clone().map(|it| kind_of_call(&it.call)));
            let ttls = calls.filter_map(|it| Some(it.renewal()?.1)).filter(|it| *it <= TTL_MAX);
            baseline.ttl = baseline.ttl.max(ttls.max());
            // An exit is expected if the application has `restart=`.
            for exit in history.exits.iter().filter(|it| !it.requested && !it.expected) {
                let Some(app) = history.app_on(exit.member) else { continue };
                let started =
                    history.facts().processes.starts(exit.member).next().unwrap_or(exit.at);
                baseline.lifetimes.insert(history.app_name(app).to_owned(), exit.at.since(started));
            }
            let ends = execution.runs.iter().skip(1).chain([&history.ended]);
            periods.extend(
                execution.runs.iter().zip(ends).map(|(from, until)| (history, *from..*until)),
            );
        }
        let all = Vec::from_iter(
            periods.iter().map(|(history, period)| baseline.habits_in(history, period)),
        );
        let fewest = |habit: &Habit| all.iter().map(|it| it.get(habit).copied()).min().flatten();
        let steady = BTreeMap::from_iter(
            all.iter().flat_map(BTreeMap::keys).filter_map(|it| Some((it.clone(), fewest(it)?))),
        );
        let is_implied = |habit: &Habit, count| {
            steady.iter().any(|(other, others)| implies(other, habit) && *others >= count)
        };
        baseline.habits = steady.clone();
        baseline.habits.retain(|habit, count| !is_implied(habit, *count));
        baseline
    }

    fn habits_in(&self, history: &History, period: &Range<Time>) -> BTreeMap<Habit, usize> {
        let mut counts = BTreeMap::new();
        for app in
            history.apps.iter().filter(|it| !self.lifetimes.contains_key(history.app_name(it)))
        {
            for (_, activity) in Activity::WORDS {
                let keys = shown(history, app, activity, period);
                for prefix in BTreeSet::from_iter(
                    keys.iter().flat_map(|key| [None, stem(&key.0, history.app_name(app))]),
                ) {
                    *counts.entry((activity, prefix)).or_default() += 1;
                }
            }
        }
        counts
    }
}

/// The users with which a run's applications have tried to log in. Empty if one of them calls the
/// cluster without a login, since authentication would lock it out.
pub(super) fn users(history: &History) -> BTreeMap<String, String> {
    let logins = |app: &App| {
        Vec::from_iter(history.calls_of(app).filter_map(|it| match &it.call {
            Call::Authenticate { user, password } if it.reply().is_none() => {
                Some((user.clone(), password.clone()))
            }
            _ => None,
        }))
    };
    let all = Vec::from_iter(history.apps.iter().filter(|it| !it.clients.is_empty()).map(logins));
    if all.iter().any(Vec::is_empty) {
        BTreeMap::new()
    } else {
        all.into_iter().flatten().collect()
    }
}

fn implies(one: &Habit, other: &Habit) -> bool {
    one != other
        && other.1.is_none()
        && (one.0 == other.0 || (one.0, other.0) == (Activity::Registered, Activity::Renewing))
}

/// The part of a key that another process or run would have too. It ends before the first segment
/// with the application's name, or with a digit as in addresses, lease IDs and counters.
fn stem(key: &[u8], name: &str) -> Option<String> {
    let is_fixed = |segment: &&str| {
        segment.chars().all(|it| it.is_ascii_graphic() && !it.is_ascii_digit())
            && !segment.split(|it: char| !it.is_alphanumeric()).any(|word| word == name)
    };
    let stem =
        String::from_iter(String::from_utf8_lossy(key).split_inclusive('/').take_while(is_fixed));
    (!stem.is_empty()).then_some(stem)
}

/// A clause that follows "without faults,".
impl fmt::Display for Baseline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |it: &Duration| words::duration(it.as_nanos() as u64);
        let mut what = Vec::from_iter((!self.users.is_empty()).then(|| "log in".to_owned()));
        what.extend(self.ttl.iter().map(|it| format!("get a TTL of {} s", it.as_secs())));
        what.extend(
            self.habits.keys().map(|(activity, prefix)| activity.describe(prefix.as_deref())),
        );
        match (self.calls.is_empty(), what.is_empty()) {
            (true, _) => write!(out, "the applications make no call that detsim can decode")?,
            (false, true) => write!(out, "the applications call etcd")?,
            (false, false) => write!(out, "the applications {}", words::and(what))?,
        }
        self.lifetimes
            .iter()
            .try_for_each(|(name, it)| write!(out, "; {name} exits after {}", time(it)))
    }
}
