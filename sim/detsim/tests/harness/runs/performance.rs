//! Tests that each performance expectation holds without faults and fails under a fault.

use super::*;

fn simulate(fault: &str, expectation: &str) -> RunRecord {
    let script = &script(&format!(
        "option client-timeout=300ms\ncluster n1 n2 n3\nstart all\nworkload register rate=50/s\n\
         run 2s\n{fault}\nrun 2s\nexpect {expectation}\n"
    ));
    run(&Setup { scenario: "test", script, seed: 1 }, &mut loop_world(script, 1))
}

#[test]
fn every_performance_expectation_can_hold_and_can_fail() {
    let slow = "disk all sync-latency=30ms";
    for (expectation, fault, signature) in [
        ("p99 put < 20ms", slow, "expect/latency"),
        ("p10 write < 20ms last=1s", slow, "expect/latency"),
        ("max all < 1s", "pause follower", "expect/latency"),
        ("outage < 500ms", "kill leader", "expect/outage"),
        ("outage < 1s last=1s", "kill all", "expect/outage"),
        ("errors all < 1%", "pause follower", "expect/errors"),
        ("throughput all > 35/s last=1s", "kill majority", "expect/throughput"),
    ] {
        let healthy = simulate("", expectation);
        assert_eq!(healthy.verdict, Verdict::Passed, "{:?}", healthy.findings);
        assert!(healthy.checked.iter().any(|checked| checked.contains(expectation)));
        assert_eq!(simulate(fault, expectation).signature, signature, "{expectation}");
    }
    assert_eq!(simulate(slow, "p10 write < 20ms").verdict, Verdict::Passed);
    assert_eq!(simulate("kill follower", "outage < 500ms").verdict, Verdict::Passed);
    for (fault, is_open) in [("kill n1 n2", true), ("kill follower", false)] {
        let reason = simulate(fault, "outage < 1m").reason;
        assert_eq!(reason.contains("holds only so far"), is_open, "{fault}: {reason}");
    }
    assert_eq!(simulate("", "p99 lease-grant < 1s").signature, "expect/unmeasured");
}
