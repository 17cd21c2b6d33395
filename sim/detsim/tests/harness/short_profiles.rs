//! Tests the short scenarios that a sweep generates for real servers, in the loop world.

use detsim::capability::Capabilities;
use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim::swarm::{SHORT, Swarm};
use detsim_record::Verdict;

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn correct_members_pass_the_short_scenarios_of_every_profile() {
    let swarm = Swarm::new(&SHORT, Capabilities::of(loop_world::CAPABILITIES));
    for seed in 0..40 {
        let script = &swarm.combine(seed, seed).script;
        let record = run(&Setup { scenario: "swarm", script, seed }, &mut loop_world(script, seed));
        let findings = &record.findings;
        assert_eq!(record.verdict, Verdict::Passed, "{script}{}{findings:?}", record.reason);
    }
}

#[test]
fn correct_members_do_what_the_specification_says_of_careless_operators() {
    let swarm = Swarm::new(&SHORT, Capabilities::of(loop_world::CAPABILITIES));
    let drawn = (1..=200).map(|seed| (seed, swarm.draw(seed).script));
    let own =
        Vec::from_iter(drawn.filter(|(_, it)| it.to_string().contains("an operator bootstraps")));
    assert_eq!(own.len(), 60);
    for &(seed, ref script) in &own {
        let record = run(&Setup { scenario: "swarm", script, seed }, &mut loop_world(script, seed));
        let findings = &record.findings;
        assert_eq!(record.verdict, Verdict::Passed, "{script}{}{findings:?}", record.reason);
    }
}
