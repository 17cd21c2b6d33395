//! Generates scenarios for a profile with applications. They test the applications, so the cluster
//! has etcd's defaults, and the faults are those that a client can notice.

mod baseline;
mod kubernetes;

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::apps::split;
use detsim_language::ast::{Action, Expect, Flag, Statement, Target};
use detsim_language::value::{Value, quoted_if_needed, show_duration};
use detsim_language::{Script, Vocabulary, parse};
use detsim_record::{Activity, RunRecord, Verdict};

pub use self::baseline::Baseline;
use self::baseline::SETTLED;
pub use self::kubernetes::{APPLY, Controller};
use super::profiles::{ProfileLines, SwarmProfile, add_flag};
use super::{Drawn, Swarm};

/// The minimum length of the fault phase, and of each period of a run without faults.
const PHASE: Duration = Duration::from_secs(30);
/// The longest wait between two faults of a nemesis.
const PACE: Duration = Duration::from_secs(6);
/// How long a test may take without faults.
const TEST_MAX: &str = "1h";
/// The name of the root user. It is also the password, unless an application logs in as root with
/// another.
const ROOT: &str = "root";
/// The rules that only warn, because an application may violate them on purpose.
const WARNINGS: &str = "watch-gap,retry-storm,paused-holder";
/// In `THEMES`, this stands for a restore from a snapshot, which is not a nemesis.
const RESTORE: &str = "restore";

/// The nemeses whose faults have no duration.
const INSTANT: [&str; 3] = ["reset", "restart", "silent-connection"];

/// Whether a theme can have an effect on the applications.
type Applies = fn(&Baseline) -> bool;
const ALWAYS: Applies = |_| true;
/// Some application makes calls other than a watch, or ends by itself.
const CALLS: Applies = |baseline| {
    !baseline.lifetimes.is_empty()
        || baseline.habits.keys().any(|(activity, _)| *activity != Activity::Watching)
};
/// The applications write, and either keep calling or end by themselves.
const WRITES: Applies = |baseline| {
    baseline.calls.contains("write")
        && (!baseline.lifetimes.is_empty()
            || baseline
                .habits
                .keys()
                .any(|(activity, _)| matches!(activity, Activity::Calling | Activity::Writing)))
};
/// Only a service is killed and restarted. A program that ends by itself may not be meant to run
/// twice.
const IS_SERVICE: Applies = |baseline| baseline.lifetimes.is_empty();
const WATCHES: Applies = |baseline| baseline.calls.contains("watch");
const HAS_LEASE: Applies = |baseline| baseline.ttl.is_some();

/// A theme is the main fault of a scenario, and consecutive seeds take the themes in turn. Each has
/// a condition and its nemeses. Where there are two nemeses, the second hits the calls with which
/// an application recovers from the first. `OUTAGE` is replaced with a duration that can outlast a
/// lease.
const THEMES: &[(Applies, &[&str])] = &[
    (ALWAYS, &["kill targets=one,leader"]),
    (WRITES, &["lost-answer"]),
    (HAS_LEASE, &["lease-timeout by=cut length=longer"]),
    (WATCHES, &["broken-watch compact=100%"]),
    (ALWAYS, &["stale-member"]),
    (IS_SERVICE, &["kill targets=app"]),
    (|baseline| !baseline.users.is_empty(), &["token-expiry"]),
    (HAS_LEASE, &["lease-timeout by=pause"]),
    (WATCHES, &["broken-watch compact=0%"]),
    (ALWAYS, &["leaderless-member"]),
    (ALWAYS, &["kill targets=majority,all for=OUTAGE"]),
    (HAS_LEASE, &["lease-timeout length=shorter"]),
    (ALWAYS, &["silent-connection"]),
    (WATCHES, &["broken-watch", "lost-answer on=watch,read"]),
    (HAS_LEASE, &["lease-timeout length=longer", "lost-answer on=write,lease"]),
    (ALWAYS, &["restart targets=one,leader,all"]),
    (ALWAYS, &["partition shape=app,leader for=1s..15s"]),
    (CALLS, &["lost-answer on=write,lease,watch,read"]),
    (ALWAYS, &["reset targets=one,all clients=100%"]),
    (IS_SERVICE, &["kill targets=app", "lost-answer on=write,lease,watch,read"]),
    (ALWAYS, &[RESTORE]),
];

/// Generates the scenarios of one profile with applications, for one world.
pub struct AppSwarm<'a> {
    /// The capabilities of the world and its servers.
    pub swarm: &'a Swarm,
    /// The profile, which has applications.
    pub profile: &'a SwarmProfile,
    /// The workloads, nemeses and checkers that the profile may name.
    pub vocabulary: Vocabulary,
}

impl AppSwarm<'_> {
    /// Finds out what the applications do without faults. `run` must run a script with a seed. It
    /// is called twice, and more often if the applications turn out to need users or more time.
    pub fn learn(&self, run: impl Fn(&Script, u64) -> RunRecord) -> Baseline {
        if kubernetes::api_server(&self.profile.lines(1)).is_some() {
            return self.learn_controller(run);
        }
        let mut known = Baseline::default();
        let mut first = run(&self.without_faults(&known, 1), 1);
        known.users = baseline::users(&first.history);
        if !known.users.is_empty() {
            first = run(&self.without_faults(&known, 1), 1);
        }
        // The first run is also repeated if it was too short for a lease or for a slow start.
        let given = self.profile.lines(1);
        let commands = BTreeMap::from_iter(commands(&given));
        let seen = Baseline::of(std::slice::from_ref(&first), &commands);
        if seen.ttl > Some(PHASE) || !seen.startup.is_zero() {
            known.ttl = seen.ttl;
            known.startup = seen.startup;
            first = run(&self.without_faults(&known, 1), 1);
        }
        let runs = [first, run(&self.without_faults(&known, 2), 2)];
        let failure = runs
            .iter()
            .find(|record| record.verdict > Verdict::Undecided)
            .map(|record| self.without_faults(&known, record.seed));
        Baseline { users: known.users, failure, ..Baseline::of(&runs, &commands) }
    }

    /// The scenario from which the baseline is learned. `known` has what earlier runs have shown.
    fn without_faults(&self, known: &Baseline, seed: u64) -> Script {
        let given = self.profile.lines(seed);
        let tests = commands(&given).filter(|(_, command)| is_test(command));
        let exits = Vec::from_iter(
            tests.map(|(name, _)| format!("expect {name} exits code=0 within={TEST_MAX}")),
        );
        let mut lines = self.beginning(given, known, seed, "The applications run without faults.");
        // Each period must be long enough to include a lease renewal.
        let run = Statement::Run(PHASE.max(self.swarm.faults).max(known.ttl.unwrap_or_default()));
        let period = format!("{run}\nget \"\\0\" to=\"\\0\"; expect any");
        lines.extend([Statement::Wait(SETTLED).to_string(), period.clone(), period]);
        lines.extend(exits.into_iter().chain(["check all".to_owned()]));
        self.script(&lines)
    }

    /// The scenario of a seed.
    pub fn draw(&self, baseline: &Baseline, seed: u64) -> Drawn {
        if let Some(controller) = &baseline.controller {
            return self.draw_controller(controller, seed);
        }
        let given = self.profile.lines(seed);
        let stream = &mut Streams::new(seed).stream("swarm/apps");
        let services = Vec::from_iter(
            app_names(&given).filter(|name| !baseline.lifetimes.contains_key(*name)),
        );
        // Faults must come while a program runs, even if it is done within milliseconds.
        let longest_life =
            baseline.lifetimes.values().max().map(|life| life.saturating_sub(baseline.startup));
        let short_life = longest_life.filter(|life| services.is_empty() && *life < PACE);
        // Half of the seeds add one or two other themes, unless the program is too short for that.
        let extra_themes =
            if short_life.is_some() { 0 } else { *stream.weigh(&[(3, 0), (2, 1), (1, 2)]) };
        let mut nemeses = self.nemeses(baseline, &given, seed, extra_themes, stream);

        let features = Vec::from_iter(
            nemeses.iter().map(|nemesis| format!("nemesis {}", nemesis_kind(nemesis))),
        );
        let story = format!("Generated from seed {seed}. Without faults, {baseline}.");
        let restores = nemeses.contains(&RESTORE);
        nemeses.retain(|nemesis| *nemesis != RESTORE);
        let mut setup = given.clone();
        if nemeses.contains(&"token-expiry") {
            // With etcd's default of five minutes, a token would outlive the fault phase.
            add_flag(&mut setup.flags, Flag::new("auth-token-ttl", "5"));
        }
        let mut lines = self.beginning(setup, baseline, seed, &story);

        let ttl = baseline.ttl.unwrap_or_default();
        // A short program gets a fault within its lifetime, which is rounded up to a whole
        // millisecond so that the pace is never zero.
        let pace =
            short_life.map_or(PACE, |life| Duration::from_millis(life.as_millis() as u64 + 1));
        let phase = given.faults.unwrap_or(match short_life {
            // At the pace of a short program, a full phase would have thousands of instantaneous
            // faults.
            Some(_) if nemeses.iter().all(|nemesis| INSTANT.contains(&nemesis_kind(nemesis))) => {
                4 * pace
            }
            // The phase has room for two faults that outlast a lease, and for the slowest program.
            _ => PHASE
                .max(self.swarm.faults)
                .max(2 * (ttl + PACE))
                .max(longest_life.unwrap_or_default()),
        });
        // The longest wait must fit twice into the phase.
        let pace = pace.min(phase / 2);
        if restores {
            lines.extend([format!("wait {}", show_duration(pace / 4)), "save backup".to_owned()]);
            lines.push(restore(&given.members, stream.duration(pace / 4, pace / 2)));
            lines.extend(login(baseline));
        }
        // The waits vary widely, so that some faults hit the recovery from the previous one, and
        // others hit an application that has recovered.
        let every = Value::Span(pace / 50, pace);
        // The range extends beyond the longest TTL, so that some outages outlast every lease.
        let outage = Value::Span(PACE / 2, ttl + 2 * PACE);
        lines.extend(nemeses.iter().map(|nemesis| {
            format!("nemesis {} every={every}", nemesis.replace("OUTAGE", &outage.to_string()))
        }));
        lines.extend(
            given.nemeses.iter().map(|named| Statement::Nemesis(named.clone()).to_string()),
        );
        lines.extend([Statement::Run(phase).to_string(), "heal".to_owned()]);

        // The expectations of recovery must come before any statement that stops the applications.
        let first_stop = given.acts.iter().position(stops_apps).unwrap_or(given.acts.len());
        let (acts, last) = given.acts.split_at(first_stop);
        lines.extend(acts.iter().map(Statement::to_string));
        lines.extend(ending(baseline, &given, &services));
        lines.extend(last.iter().map(Statement::to_string).chain(["check all".to_owned()]));
        Drawn { script: self.script(&lines), features, profiles: Vec::new() }
    }

    /// The nemeses of this seed's theme, and of up to `extra_themes` other random themes.
    fn nemeses(
        &self,
        baseline: &Baseline,
        given: &ProfileLines,
        seed: u64,
        extra_themes: usize,
        stream: &mut Stream,
    ) -> Vec<&'static str> {
        let is_allowed = |nemesis: &&str| match nemesis_kind(nemesis) {
            RESTORE => self.profile.restores,
            // These nemeses cut off one member while the others keep a quorum, which takes three
            // members.
            "stale-member" | "leaderless-member" if given.members.len() < 3 => false,
            kind => !given.without.contains(&kind),
        };
        let themes = Vec::from_iter(
            THEMES
                .iter()
                .filter(|(applies, nemeses)| applies(baseline) && nemeses.iter().all(is_allowed))
                .map(|(_, nemeses)| *nemeses),
        );
        // No theme is left if the profile excludes all of them.
        let Some(turn) = seed.checked_rem(themes.len() as u64) else { return Vec::new() };
        let mut nemeses = themes[turn as usize].to_vec();
        for _ in 0..extra_themes {
            let mut theme = stream.pick(&themes).to_vec();
            theme.retain(|new| {
                nemeses.iter().all(|chosen| nemesis_kind(chosen) != nemesis_kind(new))
            });
            nemeses.extend(theme);
        }
        nemeses
    }

    /// The lines that start the cluster, prepare it, and start the applications.
    fn beginning(
        &self,
        mut given: ProfileLines,
        baseline: &Baseline,
        seed: u64,
        story: &str,
    ) -> Vec<String> {
        // An application is taken to be a service, unless it is a test or is known to exit.
        for app in &mut given.apps {
            if let Statement::App { name, settings } = app
                && !baseline.lifetimes.contains_key(name)
                && !settings.has("service")
                && settings.text("cmd").is_some_and(|command| !is_test(command))
            {
                settings.set("service", Value::Switch);
            }
        }
        if !baseline.users.is_empty() {
            // This is bcrypt's lowest cost, which keeps logins cheap.
            add_flag(&mut given.flags, Flag::new("bcrypt-cost", "4"));
        }
        let is_started = |name: &&str| {
            let target = Target::Name((*name).to_owned());
            given.scripted().any(|statement| match statement {
                Statement::Do(Action::Start(start)) => start.targets.contains(&target),
                _ => false,
            })
        };
        let unstarted =
            Vec::from_iter(app_names(&given).filter(|name| !is_started(name))).join(" ");
        let requests = std::mem::take(&mut given.requests);
        let workloads = std::mem::take(&mut given.workloads);
        let mut lines = self.declarations(given, seed, story);
        lines.extend(authentication(baseline));
        lines.extend(requests.iter().map(Statement::to_string));
        if !unstarted.is_empty() {
            lines.push(format!("start {unstarted}"));
        }
        // Faults begin just before the first call.
        let startup = baseline.startup.checked_sub(Duration::from_millis(10));
        lines.extend(startup.map(|time| Statement::Wait(time).to_string()));
        lines.extend(workloads.into_iter().map(|load| Statement::Workload(load).to_string()));
        lines
    }

    /// The lines that declare the cluster and the applications, and start the cluster.
    fn declarations(&self, mut given: ProfileLines, seed: u64, story: &str) -> Vec<String> {
        let mut lines = vec![format!("# {story}\nseed {seed}\noption warn={WARNINGS}")];
        // The applications are under test, so etcd's internal limits are not lowered.
        given.keeps_limits = true;
        let servers = self.swarm.server_options(&Streams::new(seed), &given);
        let needs = given.needs.iter().map(|need| Statement::Needs(vec![*need]));
        let cluster =
            Statement::Cluster { members: given.members, sizes: Vec::new(), flags: given.flags };
        let setup = needs
            .chain(given.options)
            .chain(servers)
            .chain([cluster])
            .chain(given.preload)
            .chain(given.apps);
        lines.extend(setup.map(|statement| statement.to_string()));
        lines.push("start all\nexpect all ready within=60s".to_owned());
        lines
    }

    /// Parses generated lines.
    ///
    /// # Panics
    ///
    /// If they are not a valid scenario.
    fn script(&self, lines: &[String]) -> Script {
        let parsed = parse(&self.profile.name, &lines.join("\n"), self.vocabulary);
        parsed
            .unwrap_or_else(|errors| panic!("a generated scenario is invalid: {}", errors[0]))
            .lenient()
    }
}

fn stops_apps(statement: &Statement) -> bool {
    matches!(statement, Statement::Settle | Statement::Converge { .. } | Statement::Check { .. })
}

/// The name of a nemesis of `THEMES`, without its settings.
fn nemesis_kind(nemesis: &str) -> &str {
    nemesis.split(' ').next().unwrap_or_default()
}

/// The name and the command of each application.
fn commands(given: &ProfileLines) -> impl Iterator<Item = (&str, &str)> {
    given.apps.iter().filter_map(|app| match app {
        Statement::App { name, settings } => Some((&**name, settings.text("cmd")?)),
        _ => None,
    })
}

fn app_names(given: &ProfileLines) -> impl Iterator<Item = &str> {
    commands(given).map(|(name, _)| name)
}

/// Whether a command runs tests with a well-known runner. A test has no result until it exits, so it
/// must never be treated as a service.
fn is_test(command: &str) -> bool {
    const RUNNERS: [&str; 7] = ["bats", "jest", "mocha", "pytest", "rspec", "unittest", "vitest"];
    let words = split(command).expect("the parser has checked the command line").words;
    let is_runner = |word: &str| word.rsplit('/').next().is_some_and(|it| RUNNERS.contains(&it));
    words.first().is_some_and(|program| program.ends_with(".test"))
        // As in `npm test`, `mvn test` or `node --test`.
        || words.get(1).is_some_and(|word| word.trim_start_matches('-') == "test")
        || words.iter().any(|word| is_runner(word) || word.starts_with("-test."))
}

/// Creates the applications' users, with all permissions.
fn authentication(baseline: &Baseline) -> Vec<String> {
    let Some(login) = login(baseline) else { return Vec::new() };
    let mut users = baseline.users.clone();
    users.entry(ROOT.to_owned()).or_insert(ROOT.to_owned());
    let add = |(user, password): (&String, &String)| {
        let user = quoted_if_needed(user);
        let password = quoted_if_needed(password);
        format!("user add {user} password={password}\nuser grant {user} root")
    };
    users.iter().map(add).chain(["auth enable".to_owned(), login]).collect()
}

/// The statement that gets a new token for the scenario's own requests, if they need one.
fn login(baseline: &Baseline) -> Option<String> {
    let password = quoted_if_needed(baseline.users.get(ROOT).map_or(ROOT, String::as_str));
    (!baseline.users.is_empty()).then(|| format!("login root password={password} timeout=60s"))
}

/// The statements that restore the cluster as etcd's guide advises. The writes of the period `lost`
/// are lost.
fn restore(members: &[String], lost: Duration) -> String {
    let lost = show_duration(lost);
    let members = members.join(" ");
    let how = "from=backup token=restored bump-revision=1000000 mark-compacted";
    format!("wait {lost}\nkill all\nrestore {members} wipe {how}\nstart all")
}

/// The final expectations: each application must finish, or resume what it does without faults.
/// `services` names the applications that do not exit by themselves.
fn ending(baseline: &Baseline, given: &ProfileLines, services: &[&str]) -> Vec<String> {
    let finite = app_names(given).filter_map(|name| baseline.lifetimes.get_key_value(name));
    let mut lines = Vec::from_iter(finite.map(|(name, life)| {
        // A program gets five minutes more than it took without faults.
        format!("expect {name} exits code=0 within={}m", 5 + life.as_secs() / 60)
    }));
    if services.is_empty() {
        lines.extend(login(baseline));
        return lines;
    }
    // The applications' own assertions may need some time to notice what they have missed.
    lines.push(Statement::Wait(PHASE).to_string());
    lines.extend(login(baseline));
    for ((activity, prefix), count) in &baseline.habits {
        let targets = services.iter().map(|name| Target::Name((*name).to_owned())).collect();
        let except = (services.len() > *count).then(|| (services.len() - count) as u64);
        lines.push(
            Statement::Expect(Expect::Resumes {
                targets,
                activity: *activity,
                prefix: prefix.clone(),
                except,
            })
            .to_string(),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_runner_of_tests_is_not_a_service() {
        for test in ["./a.test", "python3 -m unittest", "npm test", "node --test", "bin/jest a.js"]
        {
            assert!(super::is_test(test), "{test}");
        }
        assert!(!super::is_test("./controller --namespace test"));
    }
}
