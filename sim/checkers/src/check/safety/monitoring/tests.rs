//! Handwritten pages that break each rule, and those that only just keep it.

use detsim_record::FaultEvent;

use super::*;
use crate::check::script::{Script, follower};

const PUTS: [&str; 2] = [
    "grpc_server_started_total{grpc_method=Put}",
    "grpc_server_handled_total{grpc_code=OK,grpc_method=Put}",
];

fn scrape(script: &mut Script, at: u64, counters: &[(&str, i64)], gauges: &[(&str, i64)]) {
    let table = |all: &[(&str, i64)]| all.iter().map(|it| (it.0.to_owned(), it.1)).collect();
    let body =
        Body::Metrics(Box::new(Metrics { counters: table(counters), gauges: table(gauges) }));
    script.ok(at, at + 5, Call::Http { path: "/metrics".to_owned() }, 0, body);
}

fn broken(script: &Script) -> Vec<String> {
    let report = check(&script.history, Some(&script.internals));
    report.findings.into_iter().map(|finding| finding.rule).collect()
}

#[test]
fn a_counter_falls_only_with_a_new_process() {
    let mut script = Script::new();
    scrape(&mut script, 10, &[("etcd_a_total", 4), ("etcd_b_total", 1)], &[("etcd_c", 9)]);
    scrape(&mut script, 20, &[("etcd_a_total", 4)], &[("etcd_c", 1)]);
    assert_eq!(broken(&script), [""; 0]);
    scrape(&mut script, 30, &[("etcd_a_total", 3)], &[]);
    assert_eq!(broken(&script), ["counter-decreased"]);
    script.nemesis_event(27, 0, &[FaultEvent::Started(MemberIndex(0))]);
    assert_eq!(broken(&script), [""; 0]);
}

#[test]
fn calls_and_the_revision_lie_between_what_clients_saw_before_and_after() {
    for (puts, revision, rules) in [
        (1, 2, &[][..]),
        (2, 3, &[]),
        (0, 4, &["calls-miscounted"]),
        (3, 2, &["calls-miscounted"]),
        (1, 1, &["revision-gauge"]),
        (2, 5, &["revision-gauge"]),
    ] {
        let mut script = Script::new();
        script.put(1, 2, "before", "", 2);
        script.put(8, 12, "during", "", 3);
        scrape(&mut script, 10, &PUTS.map(|series| (series, puts)), &[(REVISION, revision)]);
        script.put(20, 21, "after", "", 4);
        assert_eq!(broken(&script), rules, "{puts} puts, revision {revision}");
    }
}

#[test]
fn a_member_without_a_leader_says_so() {
    for (lost_at, rules) in [(12, &[][..]), (9, &["leader-gauge", "healthy-without-leader"])] {
        let mut script = Script::new();
        script.internals.raft = vec![follower(1, 2), follower(lost_at, 0)];
        scrape(
            &mut script,
            10,
            &[],
            &[("etcd_server_has_leader", 1), ("etcd_server_is_leader", 0)],
        );
        for path in ["/readyz?verbose", "/livez", "/health?serializable=true"] {
            script.ok(10, 15, Call::Http { path: path.to_owned() }, 0, Body::Page("ok".to_owned()));
        }
        assert_eq!(broken(&script), rules);
    }
}
