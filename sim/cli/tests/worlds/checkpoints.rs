//! Tests that forking a real etcd from checkpoints, as shrinking does, changes no run.

use detsim_jobs::engine::Case;
use detsim_jobs::engine::Context;
use detsim_jobs::engine::library::Loaded;
use detsim_jobs::engine::worlds::Choice;

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn branches_have_the_same_events_and_memory_with_and_without_checkpoints() {
    let etcd = scripts::peers::etcd();
    let world = Some("sandbox".to_owned());
    let server = vec![format!("etcd={}", etcd.display())];
    let context = Context { world, server, hash_memory: true, ..Context::default() };
    let Ok(plain) = Choice::new(&context) else { return super::skip("there is no sandbox") };
    let shared = plain.with_checkpoints();
    for branch in ["1.9s draw 1", "1.5s draw 1", "1.5s draw 2", "1.6s draw 1 of=disk"] {
        let text = format!(
            "from {branch}\ncluster n1 heartbeat-interval=20 election-timeout=200\nstart all\n\
             expect all ready\nworkload register\nrun 2s\ncheck linearizability\n"
        );
        let scenario = Loaded::read("branch", &text, context.registry).unwrap();
        let [one, other] =
            [&plain, &shared].map(|choice| Case { scenario: &scenario, seed: 1, choice }.run());
        assert!(one.operations > 20 && one.findings.is_empty(), "{:?}", one.findings);
        assert_eq!(one.trace_hash, other.trace_hash, "{branch}");
    }
}
