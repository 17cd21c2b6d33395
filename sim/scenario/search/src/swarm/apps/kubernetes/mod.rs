//! Generates scenarios for a Kubernetes controller. kubectl takes the user's steps: it creates objects,
//! changes them and deletes them. A run without faults shows where a fault can strike. The seeds try these
//! points in turn, and then draw several of them at random.

mod edits;
mod points;
mod steps;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};
use detsim_language::Script;
use detsim_language::apps::is_controller;
use detsim_language::ast::Statement;
use detsim_language::value::{Value, show_duration};
use detsim_record::kubernetes::Object;
use detsim_record::{RunRecord, Verdict, words};

use self::points::{Cast, Fault, Point};
use self::steps::Step;
use super::super::profiles::ProfileLines;
use super::{AppSwarm, Baseline, Drawn};

/// The application that applies the user's first manifests. Its command begins with kubectl.
pub const APPLY: &str = "apply";
/// The lines that end a step in the runs which only look at the objects, and in all others.
const LOOK: &str = "stand-in 15s";
const CHECK: &str = "expect reconciled # pin";

/// What a controller did in runs without faults.
#[derive(Clone, Debug, Default)]
pub struct Controller {
    /// The start of the controller, and then each step of the user.
    steps: Vec<Step>,
    /// The duration of the Lease by which its copies elect their leader.
    lease: Option<Duration>,
    points: Vec<Point>,
    /// Whether it made workloads that got no pods, because the built-in controllers do not run.
    lacks_pods: bool,
    /// What the user leaves out of the comparison, although no object has that kind.
    unknown: Vec<String>,
}

/// The names of the applications whose settings have this switch.
fn apps_with<'a>(given: &'a ProfileLines, switch: &'a str) -> impl Iterator<Item = &'a str> {
    given.apps.iter().filter_map(move |app| match app {
        Statement::App { name, settings } if settings.has(switch) => Some(name.as_str()),
        _ => None,
    })
}

/// The name of a profile's API server, if it has one.
pub(super) fn api_server(given: &ProfileLines) -> Option<&str> {
    apps_with(given, "kubernetes").next()
}

impl<'a> Cast<'a> {
    fn of(given: &'a ProfileLines) -> Cast<'a> {
        let copies = given.apps.iter().filter_map(|app| match app {
            Statement::App { name, settings } if is_controller(settings) && name != APPLY => {
                Some(name.as_str())
            }
            _ => None,
        });
        Cast {
            api: api_server(given).expect("a controller's profile has an API server"),
            copies: copies.collect(),
            members: &given.members,
        }
    }
}

impl Controller {
    /// The number of points of failure.
    pub fn point_count(&self) -> usize {
        self.points.len()
    }

    /// The point that a seed tries. From seed 1 on, the seeds try each point, and as many then draw their
    /// faults at random. That repeats, with other timings.
    pub fn point_of(&self, seed: u64) -> Option<usize> {
        let turn = seed.wrapping_sub(1).checked_rem(2 * self.points.len() as u64)? as usize;
        (turn < self.points.len()).then_some(turn)
    }
}

impl AppSwarm<'_> {
    /// Finds the user's objects, chooses the steps unless the user has, and lists the points of failure.
    pub(super) fn learn_controller(&self, run: impl Fn(&Script, u64) -> RunRecord) -> Baseline {
        let given = self.profile.lines(0);
        let mut controller = Controller { steps: steps::given(&given), ..Controller::default() };
        let without_faults = |steps: &[Step], end: &str| {
            let script = self.controller_script(steps, 0, &BTreeMap::new(), (steps.len(), end));
            (run(&script, 0), script)
        };
        // An undecided run fails too, because it may have left out some of the steps.
        let failed = |(record, script): &(RunRecord, Script)| {
            (record.verdict > Verdict::Accepted).then(|| Baseline {
                failure: Some(script.clone()),
                rejection: steps::rejection(record),
                ..Baseline::default()
            })
        };
        let first = without_faults(&controller.steps, LOOK);
        if let Some(baseline) = failed(&first) {
            return baseline;
        }
        let stored = Object::all(first.0.history.registry_reads().last().unwrap_or_default());
        let probe = |step: Step| without_faults(&[&controller.steps[..], &[step]].concat(), LOOK).0;
        let further = steps::further(&given, &stored, probe);
        controller.steps.extend(further);

        let whole = without_faults(&controller.steps, CHECK);
        if let Some(baseline) = failed(&whole) {
            return baseline;
        }
        let record = &whole.0;
        controller.lease = record.history.election_lease();
        controller.points = points::of(record, &Cast::of(&given), &mut controller.steps, &stored);
        controller.points.retain(|point| match point.nemesis() {
            super::RESTORE => self.profile.restores,
            nemesis => !given.without.contains(&nemesis),
        });
        let has_kind = |kinds: &[&str]| stored.iter().any(|object| kinds.contains(&object.kind()));
        controller.lacks_pods =
            has_kind(&["Deployment", "StatefulSet", "Job"]) && !has_kind(&["Pod"]);
        let written = record.history.api_writes().into_iter().filter_map(|write| write.version);
        let kinds =
            std::collections::BTreeSet::from_iter(written.map(|it| it.object().kind().to_owned()));
        for app in &given.apps {
            let Statement::App { settings, .. } = app else { continue };
            let ignored = settings.text("ignore").unwrap_or_default().split_terminator(',');
            let unknown =
                ignored.filter(|it| it.split('.').next().is_some_and(|kind| !kinds.contains(kind)));
            controller.unknown.extend(unknown.map(str::to_owned));
        }
        Baseline { controller: Some(controller), ..Baseline::default() }
    }

    /// The scenario of a seed.
    pub(super) fn draw_controller(&self, controller: &Controller, seed: u64) -> Drawn {
        let Controller { steps, lease, points, .. } = controller;
        let given = self.profile.lines(seed);
        let stream = &mut Streams::new(seed).stream("swarm/kubernetes");
        let (chosen, taken, longest) = match controller.point_of(seed) {
            Some(index) => (vec![&points[index]], steps.len().min(points[index].steps_needed()), 6),
            None => {
                let of_step = |step| {
                    let own = Vec::from_iter(
                        points.iter().filter(|it| it.step == step && it.is_within_step()),
                    );
                    (!own.is_empty()).then(|| *stream.pick(&own))
                };
                ((0..steps.len()).filter_map(of_step).collect(), steps.len(), 40)
            }
        };
        let mut faults = BTreeMap::new();
        for point in &chosen {
            let time = stream.duration(Duration::from_secs(4), Duration::from_secs(longest));
            faults.extend(point.faults(
                &Cast::of(&given),
                steps,
                *lease,
                Duration::from_secs(time.as_secs()),
            ));
        }
        let mut features =
            Vec::from_iter(chosen.iter().map(|point| format!("nemesis {}", point.nemesis())));
        features.sort();
        features.dedup();
        let script = self.controller_script(steps, seed, &faults, (taken, CHECK));
        Drawn { script, features, profiles: Vec::new() }
    }

    /// The scenario that takes the first `taken` steps, each with its fault if it has one, and with the
    /// line `end`.
    fn controller_script(
        &self,
        steps: &[Step],
        seed: u64,
        faults: &BTreeMap<usize, Fault>,
        (taken, end): (usize, &str),
    ) -> Script {
        let original = self.profile.lines(seed);
        let (Cast { api, copies, .. }, mut given) = (Cast::of(&original), original.clone());
        for app in &mut given.apps {
            let Statement::App { name, settings } = app else { continue };
            if name == APPLY {
                settings.set("step", Value::Switch);
            } else if end == LOOK && copies.contains(&&**name) {
                // Without faults, a controller has no reason to exit. A restart would hide a wrong flag.
                settings.remove("restart");
            }
        }
        given.apps.extend(steps.iter().flat_map(Step::declarations));
        let story = match faults.is_empty() {
            true => "The controller runs without faults.".to_owned(),
            false => format!("Generated from seed {seed}."),
        };
        let mut lines = self.declarations(given, seed, &story);
        // After one step has gone wrong, the later ones would too.
        lines.insert(1, "option fail-fast".to_owned());
        lines.push(format!(
            "start {api} # pin\nexpect {api} log=\"Serving securely\" within=60s # pin\nwait 3s # pin
            # This creates the kinds. Their objects are not accepted yet.
            start {APPLY} # pin\nexpect {APPLY} exits within=60s # pin\nwait 2s # pin"
        ));
        lines.extend(
            apps_with(&original, "built-in")
                .map(|name| format!("start {name} # pin\nwait 5s # pin")),
        );
        let (none, first_fault) = (Fault::default(), faults.keys().next().unwrap_or(&taken));
        for (index, step) in steps[..taken].iter().enumerate() {
            let Fault { before, after, skips_check, then } = faults.get(&index).unwrap_or(&none);
            // All seeds share the steps before the first fault.
            let reseed = if index == *first_fault { "reseed # pin\n" } else { "" };
            let start = match index {
                0 => format!("start {} # pin\n{after}stand-in 10s # pin\n", copies.join(" ")),
                _ => format!(
                    "{}\n{}{after}",
                    step.statement(),
                    if end == LOOK { step.exits() } else { String::new() }
                ),
            };
            let end = if *skips_check { "" } else { end };
            lines.push(format!("\n{reseed}{before}{start}{end}{then}"));
        }
        lines.extend(faults.is_empty().then(|| "reseed # pin".to_owned()));
        lines.push("check all".to_owned());
        self.script(&lines)
    }
}

/// Lines that follow "without faults,".
impl fmt::Display for Controller {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "these steps have {} of failure:",
            words::counted(self.points.len(), "points")
        )?;
        for Step { story, writes, .. } in &self.steps {
            write!(out, "\n  {story} ({} of the controller)", words::counted(*writes, "writes"))?;
        }
        match self.lease {
            Some(lease) => write!(out, "\n  The leader has a Lease of {}.", show_duration(lease))?,
            None => write!(out, "\n  The copies elect no leader.")?,
        }
        for name in &self.unknown {
            write!(out, " `{name}` is left out of the comparison, but no object has that kind.")?;
        }
        if self.lacks_pods {
            write!(out, " Workloads get no pods, because the built-in controllers do not run.")?;
        }
        Ok(())
    }
}
