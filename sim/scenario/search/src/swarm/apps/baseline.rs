//! Learns what applications do in runs without faults. The sweep chooses its faults accordingly,
//! and expects the same behaviour after the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use detsim_harness::run::activity::shown;
use detsim_harness::run::nemesis::kind_of_call;
use detsim_language::Script;
use detsim_language::flags::OWN_NAME;
use detsim_record::{Activity, App, Call, History, RunRecord, Time, words};

/// An activity, and the prefix of its keys if they have one.
type Habit = (Activity, Option<String>);
/// The number of applications that show each habit.
type HabitCounts = BTreeMap<Habit, usize>;

/// What the applications of a profile did in runs without faults.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    /// The kinds of the applications' calls, as `on=` names them.
    pub(super) calls: BTreeSet<&'static str>,
    /// The longest lease TTL up to `TTL_MAX`.
    pub(super) ttl: Option<Duration>,
    /// The longest lease TTL above `TTL_MAX`, which no fault outlasts.
    pub(super) excessive_ttl: Option<Duration>,
    /// How long the slowest application takes to make its first call, if that is longer than
    /// `SETTLED`.
    pub(super) startup: Duration,
    /// The length of the runs, if some application was still running at their end.
    pub(super) outlasted: Option<Duration>,
    /// The applications' users and passwords, if all applications log in.
    pub(super) users: BTreeMap<String, String>,
    /// The applications that exit by themselves, with the time until they do.
    pub(super) lifetimes: BTreeMap<String, Duration>,
    /// The activities that the other applications show continuously, each with the number of
    /// applications that show it.
    pub(super) habits: HabitCounts,
    /// The behaviour of the Kubernetes controller, if the profile tests one.
    pub controller: Option<super::kubernetes::Controller>,
    /// kubectl's message, if Kubernetes rejects the user's manifests.
    pub rejection: Option<String>,
    /// The scenario of a run that has failed even without faults.
    pub failure: Option<Script>,
}

/// The longest lease TTL that a fault tries to outlast. The limit keeps the runs short.
const TTL_MAX: Duration = Duration::from_secs(600);
/// Applications have usually settled after this time.
pub(super) const SETTLED: Duration = Duration::from_secs(10);

impl Baseline {
    /// Derives the baseline from runs without faults. Each `run` statement begins a period, and
    /// only activities that show in every period count. `commands` has the command of each
    /// application by name. There must be at least one run.
    pub(super) fn of(runs: &[RunRecord], commands: &BTreeMap<&str, &str>) -> Baseline {
        let lifetimes = lifetimes(runs, commands);
        let outlasted =
            (lifetimes.len() < commands.len()).then(|| runs[0].history.ended.since(Time::ZERO));
        let mut baseline = Baseline { lifetimes, outlasted, ..Baseline::default() };
        let mut periods = Vec::new();
        for RunRecord { observed: detsim_record::Observed { history, execution, .. }, .. } in runs {
            let calls = history.apps.iter().flat_map(|app| history.calls_of(app));
            baseline.calls.extend(calls.clone().map(|request| kind_of_call(&request.call)));
            for (_, ttl) in calls.filter_map(|request| request.renewal()) {
                if ttl <= TTL_MAX {
                    baseline.ttl = baseline.ttl.max(Some(ttl));
                } else {
                    baseline.excessive_ttl = baseline.excessive_ttl.max(Some(ttl));
                }
            }
            let startups = history
                .apps
                .iter()
                .filter_map(|app| age(history, app, history.calls_of(app).next()?.invoked));
            baseline.startup =
                startups.filter(|startup| *startup > SETTLED).fold(baseline.startup, Duration::max);
            let ends = execution.runs.iter().skip(1).chain([&history.ended]);
            for (from, until) in execution.runs.iter().zip(ends) {
                periods.push(baseline.habits_in(history, &(*from..*until)));
            }
        }
        baseline.habits = steady_habits(&periods);
        baseline
    }

    /// How many of the applications that keep running show each habit in a period.
    fn habits_in(&self, history: &History, period: &Range<Time>) -> HabitCounts {
        let names = Vec::from_iter(history.apps.iter().map(|app| history.app_name(app)));
        let mut counts = BTreeMap::new();
        for app in
            history.apps.iter().filter(|app| !self.lifetimes.contains_key(history.app_name(app)))
        {
            for (_, activity) in Activity::WORDS {
                let keys = shown(history, app, activity, period);
                let stems =
                    keys.iter().flat_map(|key| stems(&key.0, history.app_name(app), &names));
                for prefix in BTreeSet::from_iter(stems) {
                    *counts.entry((activity, prefix)).or_default() += 1;
                }
            }
        }
        counts
    }
}

/// The habits that show in every period, each with its lowest count. A habit is left out if another
/// one implies it for at least as many applications.
fn steady_habits(periods: &[HabitCounts]) -> HabitCounts {
    let mut steady = periods.first().cloned().unwrap_or_default();
    for period in periods {
        steady.retain(|habit, _| period.contains_key(habit));
        for (habit, count) in &mut steady {
            *count = period[habit].min(*count);
        }
    }
    let all = steady.clone();
    steady.retain(|habit, count| {
        !all.iter().any(|(other, other_count)| implies(other, habit) && *other_count >= *count)
    });
    steady
}

/// The time from an application's first start until `at`.
fn age(history: &History, app: &App, at: Time) -> Option<Duration> {
    Some(at.since(history.facts().processes.starts(app.host?).next()?))
}

/// The applications that exit by themselves, with the time until they do. An application counts
/// only if all copies of its command exit in every run. Otherwise a race may decide which copy
/// keeps running.
fn lifetimes(runs: &[RunRecord], commands: &BTreeMap<&str, &str>) -> BTreeMap<String, Duration> {
    let longest = |command: &str| {
        let copies = commands.iter().filter(|(_, own)| **own == command);
        let mut all =
            copies.flat_map(|(name, _)| runs.iter().map(|run| lifetime(&run.history, name)));
        all.try_fold(Duration::ZERO, |longest, lifetime| Some(longest.max(lifetime?)))
    };
    commands
        .iter()
        .filter_map(|(name, command)| Some(((*name).to_owned(), longest(command)?)))
        .collect()
}

/// How long an application ran in one run. Returns `None` unless it exited by itself.
fn lifetime(history: &History, name: &str) -> Option<Duration> {
    let app = history.apps.iter().find(|app| history.app_name(app) == name)?;
    // An application that was started more than once has `restart=`, and so does not end.
    let host = app.host.filter(|host| history.facts().processes.starts(*host).count() == 1)?;
    let exit = history.exits.iter().find(|exit| exit.member == host && !exit.requested)?;
    age(history, app, exit.at)
}

/// The users with which a run's applications have tried in vain to log in, and their passwords.
/// The result is empty if an application has clients but no such login, since authentication would
/// lock it out.
pub(super) fn users(history: &History) -> BTreeMap<String, String> {
    let logins = |app: &App| {
        Vec::from_iter(history.calls_of(app).filter_map(|request| match &request.call {
            Call::Authenticate { user, password } if !request.has_succeeded() => {
                Some((user.clone(), password.clone()))
            }
            _ => None,
        }))
    };
    let all = Vec::from_iter(history.apps.iter().filter(|app| !app.clients.is_empty()).map(logins));
    if all.iter().any(Vec::is_empty) {
        BTreeMap::new()
    } else {
        all.into_iter().flatten().collect()
    }
}

/// Whether an application with the habit `one` always has the different habit `other` too.
fn implies(one: &Habit, other: &Habit) -> bool {
    use Activity::{Calling, Registered, Renewing, Writing};
    let [(stronger, longer), (weaker, shorter)] =
        [one, other].map(|(activity, prefix)| (*activity, prefix.as_deref().unwrap_or("")));
    let covers = stronger == weaker
        || matches!((stronger, weaker), (Registered, Renewing) | (Writing, Calling));
    one != other && covers && longer.starts_with(shorter)
}

/// The prefixes of a key that would be the same in another process or run. The application's own
/// name is replaced with a placeholder. The first element is `None`, which stands for any key.
///
/// The prefixes end before the first segment that contains another application's name, or a number
/// such as an address, a lease ID or a counter. A segment such as `v1` does not count as a number.
/// They also end before a character that is not visible ASCII, and before a `$`, which could be
/// mistaken for the placeholder.
fn stems(key: &[u8], own_name: &str, names: &[&str]) -> Vec<Option<String>> {
    let is_separator = |character: char| !character.is_ascii_alphanumeric();
    let mut stems = vec![None];
    let mut stem = String::new();
    for segment in String::from_utf8_lossy(key).split_inclusive('/') {
        for piece in segment.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            // A hexadecimal ID may begin with a letter, so three digits anywhere count too. Names
            // such as `v1beta1` have fewer.
            let is_number = word.starts_with(|character: char| character.is_ascii_digit())
                || word.matches(char::is_numeric).count() > 2;
            if word == own_name {
                stem += &piece.replacen(word, OWN_NAME, 1);
            } else if is_number
                || names.contains(&word)
                || piece.chars().any(|character| !character.is_ascii_graphic() || character == '$')
            {
                return stems;
            } else {
                stem += piece;
            }
        }
        stems.push(Some(stem.clone()));
    }
    stems
}

/// Describes the baseline in words that continue the sentence "Without faults, ...".
impl fmt::Display for Baseline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.failure.is_some() {
            return write!(out, "the run fails, so no fault is tried");
        }
        if let Some(controller) = &self.controller {
            return controller.fmt(out);
        }
        let mut what = Vec::new();
        if !self.users.is_empty() {
            what.push("log in".to_owned());
        }
        what.extend(self.ttl.iter().map(|ttl| format!("get a TTL of {} s", ttl.as_secs())));
        what.extend(
            self.habits.keys().map(|(activity, prefix)| activity.describe(prefix.as_deref())),
        );
        match (self.calls.is_empty(), what.is_empty()) {
            (true, _) => write!(out, "the applications make no call that detsim can decode")?,
            (false, true) => write!(out, "the applications call etcd")?,
            (false, false) => write!(out, "the applications {}", words::and(what))?,
        }
        if let Some(ttl) = self.excessive_ttl {
            write!(out, "; no fault outlasts their TTL of {} s", ttl.as_secs())?;
        }
        if let Some(length) = self.outlasted {
            write!(
                out,
                "; an application that still runs after {} s is treated as a service",
                length.as_secs()
            )?;
        }
        for (name, life) in &self.lifetimes {
            write!(out, "; {name} exits after {}", words::duration(life.as_nanos() as u64))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_stem_ends_where_another_run_would_have_another_key() {
        for (key, stem) in [
            ("/k8s/v1/routes", "/k8s/v1/routes"),
            ("/services/a1-http", "/services/${name}-http"),
            ("/peers/a2/state", "/peers/"),
            ("/lock/b21941f297c1603", "/lock/"),
            ("/nodes/10.0.0.1:80", "/nodes/"),
        ] {
            let longest = super::stems(key.as_bytes(), "a1", &["a1", "a2"]).pop().flatten();
            assert_eq!(longest.as_deref(), Some(stem));
        }
    }
}
