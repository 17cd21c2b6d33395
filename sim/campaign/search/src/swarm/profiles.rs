//! Profiles: scenario files that fix a part of a generated scenario. Independent random draws
//! rarely hit a bug that needs four features at once, so a profile asks for such a combination.
//!
//! This module validates a profile, and sorts its statements by where they go in the generated
//! scenario. `scenarios/profiles/README.md` describes the files.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use detsim_harness::run::VOCABULARY;
use detsim_kernel::seed::Streams;
use detsim_language::ast::{
    Action, Flag, Line, Named, Operation, Request, StartAction, Statement, Target,
};
use detsim_language::capability::Capability;
use detsim_language::choices::Template;
use detsim_language::value::Value;
use detsim_language::{Problem, Script, SyntaxError, Vocabulary, did_you_mean, refuse_idle};

use super::goals::GOALS;
use super::{Scale, names};

/// The files below `scenarios/profiles`: each one's path without the extension, and its text.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

const NO_PROFILE: &str = "expected `profile` as the first statement";

/// In `without=`, this word stands for the nemeses that can destroy or remove a member for good.
const MEMBER_LOSS: &str = "member-loss";
const LOSSES: [&str; 8] = [
    "membership",
    "rot",
    "damaged-files",
    "lies",
    "roll-back",
    "lost-files",
    "read-only",
    // Unsynced data is lost in a later power loss.
    "sync-error",
];

/// A combination of features for a seed to focus on.
#[derive(Debug)]
pub struct SwarmProfile {
    /// Its file's stem, with spaces for hyphens. Its random stream is derived from this name.
    pub name: String,
    /// The coverage goal that it is meant to reach.
    pub goal: Option<&'static str>,
    /// The end of the name of a Go function that a real etcd is meant to enter.
    pub enters: Option<String>,
    /// Its text.
    pub template: Template,
    /// The nemeses that must not be added to it.
    pub(super) without: Vec<&'static str>,
    /// It would take too much CPU time with real servers in the sandbox.
    pub(super) is_costly: bool,
    /// No seed lowers etcd's limits for it.
    pub(super) keeps_limits: bool,
    /// How many seeds it gets in each rotation of the built-in profiles.
    turns: usize,
    /// Its place among those with as many turns.
    order: usize,
}

/// A profile's statements for one seed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ProfileLines {
    pub members: Vec<String>,
    /// Later options override earlier ones.
    pub options: Vec<Statement>,
    /// What the world must have, beyond what the statements show.
    pub needs: Vec<Capability>,
    /// Flags of all members.
    pub flags: Vec<Flag>,
    /// The database that members start with.
    pub preload: Option<Statement>,
    /// Requests that are made before any workload or fault.
    pub requests: Vec<Statement>,
    pub workloads: Vec<Named>,
    pub nemeses: Vec<Named>,
    /// The duration of the fault phase, if not the default.
    pub faults: Option<Duration>,
    /// Statements that run after the fault phase.
    pub acts: Vec<Statement>,
}

/// One seed in this many borrows a profile from another scale, if there is one.
const BORROWS_ONE_IN: u64 = 5;

/// A seed's built-in profile, if any. About a hundred consecutive seeds cover a scale's own.
pub fn of(mut seed: u64, scale: &Scale) -> Option<&SwarmProfile> {
    let borrowed = Vec::from_iter(scale.borrowed().filter(|it| !it.is_costly));
    if !borrowed.is_empty() {
        let round = seed / BORROWS_ONE_IN;
        if seed.is_multiple_of(BORROWS_ONE_IN) {
            return Some(borrowed[(round % borrowed.len() as u64) as usize]);
        }
        seed -= round;
    }
    let rotation = rotation(scale);
    rotation[(seed % rotation.len() as u64) as usize]
}

/// The turns of a scale's profiles and of its seeds without one. Each has its turns at equal
/// distances, so a sweep of a minute gets the same mixture from whichever seed it starts.
fn rotation(scale: &Scale) -> Vec<Option<&SwarmProfile>> {
    let mut by_turns = BTreeMap::from([(scale.free, vec![None])]);
    scale.profiles().for_each(|it| by_turns.entry(it.turns).or_default().push(Some(it)));
    let mut placed = Vec::new();
    for (turns, profiles) in by_turns {
        let count = turns * profiles.len();
        let places = (0..count).map(|index| (2 * index + 1) * 500_000 / count);
        placed.extend(places.zip(profiles.repeat(turns)));
    }
    placed.sort_by_key(|(per_million, _)| *per_million);
    placed.into_iter().map(|(_, profile)| profile).collect()
}

/// The built-in profiles with these paths, in the order of their rotation.
pub(super) fn built_in(is_wanted: fn(&str) -> bool) -> Vec<SwarmProfile> {
    let read = |(path, text): &(&str, &str)| {
        let file = format!("scenarios/profiles/{path}.scenario");
        let (template, samples) = Template::read(&file, text, VOCABULARY)?
            .ok_or_else(|| invalid(&file, 1, NO_PROFILE))?;
        SwarmProfile::new(&file, template, &samples, VOCABULARY)
    };
    let all: Result<Vec<_>, _> = FILES.iter().filter(|it| is_wanted(it.0)).map(read).collect();
    let mut all = all.unwrap_or_else(|errors| panic!("invalid built-in profile: {}", errors[0]));
    all.sort_by_key(|profile| profile.order);
    all
}

impl SwarmProfile {
    /// Makes a profile of what `Template::read` returned for this file.
    ///
    /// # Errors
    ///
    /// If the `profile` line is wrong, or a statement cannot be part of a generated scenario.
    pub fn new(
        file: &str,
        template: Template,
        samples: &[Script],
        vocabulary: Vocabulary,
    ) -> Result<SwarmProfile, Vec<SyntaxError>> {
        let (line, settings) = template.profile().ok_or_else(|| invalid(file, 1, NO_PROFILE))?;
        let (settings, without) = (settings.to_owned(), Vec::new());
        let name = Path::new(file).file_stem().unwrap_or_default().to_string_lossy();
        let (name, order) = (name.replace('-', " "), usize::MAX);
        let mut profile = SwarmProfile {
            name,
            goal: None,
            enters: None,
            is_costly: false,
            keeps_limits: false,
            template,
            without,
            turns: 1,
            order,
        };
        for setting in settings.split_whitespace() {
            profile.set(setting).map_err(|what| invalid(file, line, &what))?;
        }
        samples.iter().try_for_each(|sample| validate(file, sample, vocabulary))?;
        Ok(profile)
    }

    fn set(&mut self, setting: &str) -> Result<(), String> {
        let number = |text: &str| {
            let number = text.parse().ok().filter(|it| (1..=1_000).contains(it));
            number.ok_or_else(|| format!("expected a number from 1 to 1000 in `{setting}`"))
        };
        match setting.split_once('=') {
            Some(("goal", goal)) => {
                self.goal = Some(known("coverage goal", goal, GOALS.iter().map(|it| it.name))?);
            }
            Some(("without", list)) => {
                let nemeses = VOCABULARY.nemeses.iter().map(|it| it.name).chain([MEMBER_LOSS]);
                for name in list.split(',') {
                    match known("nemesis", name, nemeses.clone())? {
                        MEMBER_LOSS => self.without.extend(LOSSES),
                        nemesis => self.without.push(nemesis),
                    }
                }
            }
            Some(("enters", end)) if !end.is_empty() => self.enters = Some(end.to_owned()),
            None if setting == "real-limits" => self.keeps_limits = true,
            None if setting == "costly" => self.is_costly = true,
            Some(("turns", turns)) => self.turns = number(turns)?,
            Some(("order", order)) => self.order = number(order)?,
            _ => Err(format!(
                "expected goal=, enters=, without=, turns=, order=, real-limits or costly, \
                 found `{setting}`"
            ))?,
        }
        Ok(())
    }

    /// Makes the profile's choices for a seed.
    pub(super) fn expand(&self, streams: &Streams) -> ProfileLines {
        let choices = streams.stream(&format!("swarm/subject/{}", self.name));
        let mut given = ProfileLines::default();
        let script = self.template.draw(choices, streams.stream("swarm/size"));
        script.statements().for_each(|(_, statement)| given.add(statement.clone()));
        given
    }
}

impl ProfileLines {
    /// The settings of its `option` statements, the latest first.
    pub(super) fn settings(&self) -> impl Iterator<Item = &(String, Value)> {
        self.options.iter().rev().flat_map(|statement| match statement {
            Statement::Option(settings) => settings.0.as_slice(),
            _ => &[],
        })
    }

    /// Whether a workload runs as another user than root.
    pub(super) fn has_restricted_workload(&self) -> bool {
        let mut workloads = Vec::from_iter(&self.workloads);
        let mut has_user = false;
        for statement in self.requests.iter().chain(&self.acts) {
            match statement {
                Statement::Workload(workload) => workloads.push(workload),
                Statement::Operation(Operation {
                    request: Request::Login { user, .. }, ..
                }) => {
                    has_user |= user != "root";
                }
                _ => {}
            }
        }
        workloads.iter().any(|it| has_user || it.kind == "auth")
    }

    /// Whether the fault phase is described, so that further statements run after it.
    fn is_set_up(&self) -> bool {
        self.faults.is_some() || !self.acts.is_empty()
    }

    fn add(&mut self, statement: Statement) {
        match statement {
            _ if self.is_set_up() => self.acts.push(statement),
            Statement::Needs(needs) => self.needs.extend(needs),
            Statement::Option(_) => self.options.push(statement),
            Statement::Cluster { members, flags, .. } => {
                (self.members, self.flags) = (members, flags);
            }
            Statement::Preload(_) => self.preload = Some(statement),
            Statement::Operation(_) if self.workloads.is_empty() && self.nemeses.is_empty() => {
                self.requests.push(statement);
            }
            Statement::Workload(named) => self.workloads.push(named),
            Statement::Nemesis(named) => self.nemeses.push(named),
            Statement::Run(time) => self.faults = Some(time),
            other => self.acts.push(other),
        }
    }
}

/// Rejects statements that conflict with generated ones, or that can never take effect.
fn validate(file: &str, sample: &Script, vocabulary: Vocabulary) -> Result<(), Vec<SyntaxError>> {
    let (mut given, mut first_act) = (ProfileLines::default(), None);
    for (line, statement) in sample.statements() {
        let what = match statement {
            Statement::Seed(_) | Statement::From(_) => {
                "a sweep profile cannot set a seed: the sweep chooses the seeds"
            }
            Statement::Cluster { members, .. } if *members != names(1..=members.len()) => {
                "the members of a profile must be named n1, n2, n3 and so on"
            }
            Statement::Member { name, .. } if names(1..=99).contains(name) => {
                "the sweep uses names like this for its spare hosts: choose another name"
            }
            Statement::Do(Action::Start(_)) if !given.is_set_up() => {
                "the sweep starts the cluster of a profile: remove this line"
            }
            Statement::Run(Duration::ZERO) => "a `run` of a profile must be longer than 0s",
            _ => {
                given.add(statement.clone());
                first_act = first_act.or(given.acts.first().map(|_| line));
                continue;
            }
        };
        return Err(invalid(file, line, what));
    }
    if given.members.is_empty() {
        return Err(invalid(file, 1, "a profile needs a line like `cluster n1 n2 n3`"));
    }
    // These stand for the generated start and fault phase.
    let start = Statement::Do(Action::Start(StartAction::plain(vec![Target::All])));
    let is_act = |line: &Line| Some(line.number) == first_act;
    let run = Statement::Run(Duration::from_secs(3_600));
    let whole = sample.before_cluster(start).with(run, is_act);
    refuse_idle(file, &whole, vocabulary)
}

fn known(
    what: &str,
    name: &str,
    all: impl Iterator<Item = &'static str> + Clone,
) -> Result<&'static str, String> {
    let found = all.clone().find(|it| *it == name);
    found.ok_or_else(|| format!("there is no {what} `{name}`{}", did_you_mean(name, all)))
}

fn invalid(file: &str, line: u32, what: &str) -> Vec<SyntaxError> {
    let problem = Problem::Invalid(what.to_owned());
    vec![SyntaxError { file: file.to_owned(), line, column: 1, problem }]
}
