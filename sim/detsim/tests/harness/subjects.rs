//! Tests that each sweep profile reaches its coverage goal, and that correct members pass it.

use detsim::capability::Capabilities;
use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim::swarm::profiles::SwarmProfile;
use detsim::swarm::{LONG, SHORT, Scale, Swarm, goals, states};
use detsim_record::Verdict;

/// A profile must reach its coverage goal within this many seeds, or it wastes a sweep's time.
const SEEDS_MAX: usize = 8;

fn each_reaches_its_goal(scale: &'static Scale) {
    let swarm = Swarm::new(scale, Capabilities::of(loop_world::CAPABILITIES));
    let owners = Vec::from_iter((1..=2_000).map(|seed| swarm.draw(seed).profiles));
    let misses = |profile: &&SwarmProfile| {
        let is_own = |seed: &u64| owners[*seed as usize - 1].iter().any(|it| it.0 == profile.name);
        !(1..=2_000).filter(is_own).take(SEEDS_MAX).any(|seed| {
            let script = &swarm.draw(seed).script;
            let record =
                run(&Setup { scenario: "swarm", script, seed }, &mut loop_world(script, seed));
            assert_eq!(
                record.verdict,
                Verdict::Passed,
                "{script}{}{:?}",
                record.reason,
                record.findings
            );
            let goals = goals::reached(&record).into_iter().map(|(goal, _)| goal.to_owned());
            goals.chain(states::overlaps(&record)).any(|goal| Some(&*goal) == profile.subject.goal)
        })
    };
    // Some profiles need real servers. A sweep of real servers counts how often they reach their
    // coverage goals.
    let left_out = swarm.left_out().join("\n");
    let possible = scale.profiles().filter(|it| !left_out.contains(&it.name.replace(' ', "-")));
    let missing: Vec<_> = possible
        .filter(|it| it.subject.goal.is_some())
        .filter(misses)
        .map(|it| (&it.name, it.subject.goal))
        .collect();
    assert_eq!(missing, []);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn long_profiles_reach_their_goals() {
    each_reaches_its_goal(&LONG);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn short_profiles_reach_their_goals() {
    each_reaches_its_goal(&SHORT);
}
