//! Generates scenarios for a Kubernetes controller. kubectl creates the user's objects, changes
//! them and deletes them. Each of these steps meets a fault, and must then leave the objects that
//! it leaves without faults. That comparison is the idea of Sieve (Sun et al., OSDI 2022).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::Script;
use detsim_language::ast::{Expect, Statement};
use detsim_language::value::{Settings, Value, show_duration};
use detsim_record::kubernetes::Object;
use detsim_record::{RunRecord, Verdict, words};

use super::super::profiles::ProfileLines;
use super::{AppSwarm, Baseline, Drawn, PHASE, RESTORE, commands, restore};

/// The application that applies the user's manifests. Its command begins with kubectl.
pub const APPLY: &str = "apply";
/// At most this many of the user's objects are changed and deleted, because each needs runs of
/// kubectl.
const OBJECTS_MAX: usize = 3;

/// What a controller did in runs without faults.
#[derive(Clone, Debug, Default)]
pub struct Controller {
    /// The start of the controller, and then each step of the user.
    steps: Vec<Step>,
    /// The duration of the Lease by which its copies elect their leader.
    lease: Option<Duration>,
}

/// One action of the user, and its result in runs without faults.
#[derive(Clone, Debug, Default)]
struct Step {
    /// What the user does, in words: `changes the objects`.
    story: String,
    /// The name and the command of each kubectl that takes the step.
    commands: Vec<(String, String)>,
    /// The objects afterwards, as `expect objects` lists them.
    objects: Vec<String>,
}

/// The text of a fault, which surrounds the statement that begins a step.
#[derive(Default)]
struct Fault {
    /// Whole lines, which may be followed by the `at` that schedules the step.
    before: String,
    /// The lines after that statement.
    after: String,
}

/// The name of a profile's API server, if it has one.
pub(super) fn api_server(given: &ProfileLines) -> Option<&str> {
    given.apps.iter().find_map(|app| match app {
        Statement::App { name, settings } if settings.has("kubernetes") => Some(name.as_str()),
        _ => None,
    })
}

/// The names of the copies of the controller.
fn copies(given: &ProfileLines) -> Vec<&str> {
    let names = commands(given).map(|(name, _)| name);
    names.filter(|name| *name != APPLY && Some(*name) != api_server(given)).collect()
}

impl AppSwarm<'_> {
    /// Finds the user's objects in one run, and then what each step leaves in two more.
    pub(super) fn learn_controller(&self, run: impl Fn(&Script, u64) -> RunRecord) -> Baseline {
        let mut controller = Controller { steps: vec![Step::default()], lease: None };
        let mut records = Vec::new();
        // The first run only starts the controller, because the later steps are derived from its
        // objects. The other two take all steps, and are compared to find what is random.
        for seed in 0..3 {
            let script = self.controller_script(&controller, seed, &[]);
            let record = run(&script, seed);
            // An undecided run fails too, because it may have left out some of the steps.
            if record.verdict > Verdict::Accepted {
                return Baseline {
                    failure: Some(script),
                    controller: Some(controller),
                    ..Baseline::default()
                };
            }
            if seed == 0 {
                let given = self.profile.lines(seed);
                let stored =
                    Object::all(record.history.registry_reads().last().unwrap_or_default());
                controller.steps.extend(user_steps(&given, &stored));
                controller.lease = record.history.election_lease();
            } else {
                records.push(record);
            }
        }
        let reads = records[0].history.registry_reads().zip(records[1].history.registry_reads());
        // Each `collect-garbage` reads the objects, and each step has two of them. The later read
        // counts, because the controller has had time to finish by then.
        for (step, (one, other)) in controller.steps.iter_mut().zip(reads.skip(1).step_by(2)) {
            step.objects = common_objects(&Object::all(one), &Object::all(other));
        }
        Baseline { controller: Some(controller), ..Baseline::default() }
    }

    /// The scenario of a seed. Consecutive seeds take turns with the faults of each step.
    pub(super) fn draw_controller(&self, controller: &Controller, seed: u64) -> Drawn {
        let given = self.profile.lines(seed);
        let stream = &mut Streams::new(seed).stream("swarm/kubernetes");
        let mut features = Vec::new();
        let mut faults = Vec::new();
        for step in 0..controller.steps.len() {
            let mut all = self.faults(&given, controller, step, stream);
            all.retain(|(nemesis, _)| !given.without.contains(nemesis));
            if all.is_empty() {
                // The profile excludes every fault of this step.
                faults.push(Fault::default());
                continue;
            }
            let (nemesis, fault) = all.swap_remove((seed as usize + step) % all.len());
            features.push(format!("nemesis {nemesis}"));
            faults.push(fault);
        }
        features.sort();
        features.dedup();
        let script = self.controller_script(controller, seed, &faults);
        Drawn { script, features, profiles: Vec::new() }
    }

    /// The faults that the step with this index can meet. Each has the name of the nemesis by which
    /// `without=` leaves it out.
    fn faults(
        &self,
        given: &ProfileLines,
        controller: &Controller,
        step: usize,
        stream: &mut Stream,
    ) -> Vec<(&'static str, Fault)> {
        let around = |line: String, after: String| Fault { before: line + "\n", after };
        // A controller retries within milliseconds. After a longer gap, it has finished its writes.
        let gap = stream.pick(&["2ms", "20ms"]);
        // The nemesis must already wait when the step begins.
        let lost_answer = |then| Fault {
            before: format!(
                "nemesis lost-answer then={then} every=1ms..{gap} for=100ms..3s\nat 1s "
            ),
            after: "run 20s".to_owned(),
        };
        let mut all = Vec::from(
            ["reset", "kill", "silence,delay"].map(|then| ("lost-answer", lost_answer(then))),
        );
        // The other faults are for a controller that already runs.
        if step == 0 {
            return all;
        }
        let api = api_server(given).expect("a controller's profile has an API server");
        let names = copies(given).join(" ");
        let wait =
            Statement::Wait(stream.duration(Duration::from_secs(2), Duration::from_secs(12)));
        // The compaction removes the revisions from which the watches would resume.
        let compaction =
            format!("{wait}\nput detsim/tick 1\nput detsim/tick 2\ncompact\nreset {api} | {names}");
        all.extend([
            (
                "kill",
                around(format!("kill {names}"), format!("{wait}\ncollect-garbage\nstart {names}")),
            ),
            ("partition", around(format!("partition {api} -> {names}"), wait.to_string())),
            ("broken-watch", around(format!("partition {api} | {names}"), compaction)),
        ]);
        if let Some(lease) = controller.lease {
            // Each copy is paused in turn, because any of them may be the leader.
            // A pause of twice the Lease lets it expire, and leaves another copy time to take it.
            let wait = Statement::Wait(2 * lease);
            let turn = |copy| format!("pause {copy}\n{wait}\nresume {copy}\n");
            let turns = String::from_iter(copies(given).into_iter().map(turn));
            let (first_pause, rest) = turns.split_once('\n').expect("there is a copy");
            all.push(("lease-timeout", around(first_pause.to_owned(), format!("{rest}{wait}"))));
        }
        if self.profile.restores {
            // The restore undoes the step, so the user takes it again.
            let restoration = restore(&given.members, Duration::from_secs(5));
            let again = controller.steps[step].statement();
            all.push((
                RESTORE,
                around("save backup".to_owned(), format!("{restoration}\nwait 30s\n{again}")),
            ));
        }
        all
    }

    /// The scenario with one of the `faults` for each step. If `faults` is empty, the scenario is
    /// one for learning: it reads the objects after each step, and expects nothing of them.
    fn controller_script(&self, controller: &Controller, seed: u64, faults: &[Fault]) -> Script {
        let mut given = self.profile.lines(seed);
        let api = api_server(&given).expect("a controller's profile has an API server").to_owned();
        let copies = copies(&given).join(" ");
        let is_learning = faults.is_empty();
        // Without faults, a controller has no reason to exit. A restart would hide a wrong flag.
        for app in &mut given.apps {
            if is_learning
                && let Statement::App { name, settings } = app
                && copies.split(' ').any(|copy| copy == name)
            {
                settings.remove("restart");
            }
        }
        for (name, command) in controller.steps.iter().flat_map(|step| step.commands.clone()) {
            let settings = Settings::of([("cmd", Value::Text(command))]);
            given.apps.push(Statement::App { name, settings });
        }
        let story = if is_learning {
            "The controller runs without faults.".to_owned()
        } else {
            format!("Generated from seed {seed}.")
        };
        let mut lines = self.declarations(given, seed, &story);
        // After one step has gone wrong, the later ones would too.
        lines.insert(1, "option fail-fast".to_owned());
        lines.push(format!(
            "start {api} # pin\nexpect {api} log=\"Serving securely\" within=60s # pin\nwait 3s # pin
            # The first attempt may fail, because a new kind takes a moment to be served.
            start {APPLY} # pin\nexpect {APPLY} exits within=60s # pin\nwait 2s # pin
            start {APPLY} # pin\nexpect {APPLY} exits code=0 within=60s # pin"
        ));
        // The runs without faults must differ from the start, to reveal which names are random.
        if !is_learning {
            lines.push("reseed # pin".to_owned());
        }
        for (index, step) in controller.steps.iter().enumerate() {
            let start = if index == 0 { format!("start {copies} # pin") } else { step.statement() };
            match faults.get(index) {
                Some(Fault { before, after }) => {
                    let objects = Statement::Expect(Expect::Objects(step.objects.clone()));
                    lines.push(format!("\n{before}{start}\n{after}\nheal\n{objects}"));
                }
                None => lines.push(format!(
                    "{start}\nwait 5s\ncollect-garbage\nwait {}\ncollect-garbage",
                    show_duration(PHASE)
                )),
            }
        }
        lines.push("check all".to_owned());
        self.script(&lines)
    }
}

impl Step {
    /// The statement that takes the step.
    fn statement(&self) -> String {
        let names = Vec::from_iter(self.commands.iter().map(|(name, _)| name.as_str())).join(" ");
        format!("start {names} # pin: the user {}", self.story)
    }
}

/// The objects that the user would change or delete. Those are the custom resources among the
/// manifests. If there is none, they are the objects that do not just prepare for a controller.
fn user_objects(stored: &[Object]) -> Vec<&Object> {
    const SETUP: [&str; 4] = ["CustomResourceDefinition", "Namespace", "ServiceAccount", "Role"];
    let is_custom = |object: &&Object| {
        stored.iter().any(|definition| definition.0["spec"]["names"]["kind"] == object.kind())
    };
    let mut applied =
        Vec::from_iter(stored.iter().filter(|object| object.is_first_managed_by("kubectl")));
    if applied.iter().any(is_custom) {
        applied.retain(is_custom);
    } else {
        // A part of the name suffices, so that `Role` also covers `ClusterRoleBinding`.
        applied.retain(|object| SETUP.iter().all(|kind| !object.kind().contains(kind)));
    }
    applied
}

/// The steps that change and delete the user's objects. There are none unless the application
/// `APPLY` runs `kubectl apply`.
fn user_steps(given: &ProfileLines, stored: &[Object]) -> Vec<Step> {
    let apply = commands(given).find(|(name, _)| *name == APPLY);
    let Some((kubectl, _)) = apply.and_then(|(_, command)| command.split_once(" apply ")) else {
        return Vec::new();
    };
    let mut change = Step { story: "changes the objects".to_owned(), ..Step::default() };
    let mut delete = Step { story: "deletes the objects".to_owned(), ..Step::default() };
    for (object, number) in user_objects(stored).into_iter().take(OBJECTS_MAX).zip(1..) {
        let name = object.metadata("name").as_str().unwrap_or_default();
        let namespace = object.metadata("namespace").as_str().unwrap_or("default");
        let version = object.0["apiVersion"].as_str().unwrap_or_default();
        // Kinds of the core group have the version `v1`, without a group.
        let group =
            version.split_once('/').map(|(group, _)| format!(".{group}")).unwrap_or_default();
        let target = format!("{}{group}/{name}", object.kind());
        let kubectl = format!("{kubectl} -n {namespace}");
        // Starting kubectl is expensive, so one command deletes all objects of a namespace.
        let deletion = format!("{kubectl} delete --wait=false");
        match delete.commands.iter_mut().find(|(_, command)| command.starts_with(&deletion)) {
            Some((_, command)) => *command += &format!(" {target}"),
            None => {
                delete.commands.push((format!("delete{number}"), format!("{deletion} {target}")))
            }
        }
        // A whole number in a spec is usually a size, which may grow.
        let mut fields = object.0["spec"].as_object().into_iter().flatten();
        if let Some((field, size)) =
            fields.find_map(|(field, value)| Some((field, value.as_u64()?)))
        {
            let patch = format!(r#"{{"spec":{{"{field}":{}}}}}"#, size + 1);
            let command = format!("{kubectl} patch {target} --type=merge -p '{patch}'");
            change.commands.push((format!("change{number}"), command));
        }
    }
    [change, delete].into_iter().filter(|step| !step.commands.is_empty()).collect()
}

/// What two runs have in common, as `expect objects` lists it. Names that differ between them keep
/// their common beginning, and contents that differ are left out. If the runs have different
/// numbers of a kind, any objects of that kind are allowed.
fn common_objects(one: &[Object], other: &[Object]) -> Vec<String> {
    let digests = |all: &[Object]| {
        BTreeMap::from_iter(all.iter().map(|object| (object.name(), object.digest())))
    };
    let mut others = digests(other);
    let mut entries = Vec::new();
    // By kind, the names that only one of the runs has.
    let mut random: BTreeMap<String, [Vec<String>; 2]> = BTreeMap::new();
    let kind = |name: &str| name.split(' ').next().unwrap_or_default().to_owned();
    for (name, digest) in digests(one) {
        match others.remove(&name) {
            Some(other) if other == digest => entries.push(format!("{name} #{digest}")),
            Some(_) => entries.push(name),
            None => random.entry(kind(&name)).or_default()[0].push(name),
        }
    }
    for name in others.into_keys() {
        random.entry(kind(&name)).or_default()[1].push(name);
    }
    for (kind, [one, other]) in random {
        if one.len() != other.len() {
            entries.push(format!("{kind} **"));
            continue;
        }
        entries.extend(one.iter().zip(&other).map(|(one, other)| name_pattern(one, other)));
    }
    entries
}

/// The whole words with which two names both begin, followed by a wildcard.
fn name_pattern(one: &str, other: &str) -> String {
    const SEPARATORS: [char; 4] = [' ', '/', '-', '.'];
    let words = one.split_inclusive(SEPARATORS).zip(other.split_inclusive(SEPARATORS));
    let shared = words.take_while(|(one, other)| one == other);
    String::from_iter(shared.map(|(word, _)| word)) + "*"
}

/// A clause that follows "without faults,".
impl fmt::Display for Controller {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Kubernetes holds {}", words::counted(self.steps[0].objects.len(), "objects"))?;
        for step in &self.steps[1..] {
            write!(out, ", and {} after the user {}", step.objects.len(), step.story)?;
        }
        match self.lease {
            Some(lease) => write!(out, "; the leader has a Lease of {}", show_duration(lease)),
            None => write!(out, "; the copies elect no leader"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_kind_may_be_named_like_a_built_in_one() {
        let applied = |fields: &str| {
            let metadata = r#""metadata":{"managedFields":[{"manager":"kubectl"}]}"#;
            Object(format!("{{{fields},{metadata}}}").parse().expect("valid JSON"))
        };
        let stored = [
            applied(r#""kind":"CustomResourceDefinition","spec":{"names":{"kind":"SqlRole"}}"#),
            applied(r#""kind":"ClusterRole""#),
            applied(r#""kind":"SqlRole""#),
        ];
        assert_eq!(user_objects(&stored), [&stored[2]]);
    }
}
