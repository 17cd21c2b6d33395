//! Tests of crash branches: reruns of a sweep's seed that crash a member during a chosen disk job.

use std::time::Duration;

use detsim::capability::Capabilities;
use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim::swarm::explorer::{Explorer, Trial};
use detsim::swarm::{LONG, SHORT, Swarm};
use detsim_record::{DiskTransition, FaultEvent, RunRecord, Verdict};

fn simulate(trial: &Trial) -> RunRecord {
    let script = &trial.drawn.script;
    let seed = trial.seed;
    let record = run(&Setup { scenario: "swarm", script, seed }, &mut loop_world(script, seed));
    RunRecord { cpu_ns: record.simulated_ns, ..record }
}

#[test]
fn a_branch_repeats_its_run_and_crashes_the_member_within_the_job() {
    let swarm = Swarm::new(&LONG, Capabilities::of(loop_world::CAPABILITIES));
    // A branch ends early, which saves most where its parent waits until recovery is due.
    let is_long = |seed: &u64| {
        let drawn = swarm.draw(*seed);
        drawn.features.iter().any(|it| it == "about members that catch up")
            && !drawn.script.to_string().contains("linger")
    };
    let seed = (1..).find(is_long).expect("some are");
    let mut explorer = Explorer::new(seed..=seed + 1, swarm, 9_000);
    let trial = explorer.next().expect("a seed");
    let parent = simulate(&trial);
    explorer.observe(&trial, &parent);
    for _ in 0..4 {
        let trial = explorer.next().filter(|it| it.branch > 0).expect("a branch");
        let branch = simulate(&trial);
        explorer.observe(&trial, &branch);
        assert_eq!(branch.verdict, Verdict::Passed, "{}{:?}", trial.drawn.script, branch.findings);
        assert!(branch.simulated_ns < parent.simulated_ns);
        let is_crashed = |job: &DiskTransition| {
            let during = job.at..job.at.after(Duration::from_secs(1));
            let mut nemesis_events =
                branch.history.nemesis_events.iter().filter(|it| during.contains(&it.at));
            nemesis_events.any(|it| it.fault_events.contains(&FaultEvent::Ended(job.member)))
        };
        let jobs = branch.internals.transitions.iter();
        let mut jobs = jobs.filter(|it| Some(&it.name) == trial.transition.as_ref());
        assert!(jobs.any(|it| parent.internals.transitions.contains(it) && is_crashed(it)));
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn correct_members_pass_the_short_scenarios_of_every_profile() {
    let swarm = Swarm::new(&SHORT, Capabilities::of(loop_world::CAPABILITIES));
    for seed in 0..40 {
        let trial = Trial::fresh(seed, &swarm);
        let record = simulate(&trial);
        let script = &trial.drawn.script;
        let findings = &record.findings;
        assert_eq!(record.verdict, Verdict::Passed, "{script}{}{findings:?}", record.reason);
    }
}
