//! Tests the messages that a developer gets when a test fails or is set up wrongly.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use super::{Client, calm, one, retry};
use crate::WORLD;
use crate::library::{self, Cluster, Test};

/// Why a test of one client fails.
fn failure<F: Future<Output = library::Result> + 'static>(
    client: impl Fn(Cluster) -> F + Sync,
) -> String {
    calm("n1", 2).run(one(client)).unwrap_err().to_string()
}

#[test]
fn a_failure_has_its_reason_its_report_and_its_seed() {
    let client = async |cluster: Cluster| {
        let mut client = Client::new(&cluster);
        assert!(retry(async || client.get("key").await).await.is_some(), "the key is missing");
        Ok(())
    };
    let seed = std::env::var("DETSIM_SEED").unwrap_or_else(|_| "1".to_owned());
    let text = failure(client);
    println!("{text}");
    assert!(text.contains("application/failed") && text.contains("the key is missing"));
    let [.., html_report, command] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
    assert!(std::fs::read_to_string(html_report).unwrap().contains("the key is missing"));
    assert!(command.starts_with(&format!("DETSIM_SEED={seed} cargo test")));
}

#[test]
fn the_environment_names_the_seed() {
    let with = |seed: &str| {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["a_failure_has_its_reason", "--nocapture"]).env("DETSIM_SEED", seed);
        String::from_utf8(test.output().unwrap().stdout).unwrap()
    };
    assert!(with("77").contains(&format!("with seed 77 in the {WORLD} world")));
    assert!(with("seven").contains("DETSIM_SEED: expected a number, found `seven`"));
}

#[test]
fn a_client_must_return_and_succeed() {
    assert!(failure(async |_| Err("it gave up".into())).contains("it gave up"));
    assert!(failure(|_| std::future::pending()).contains("application/unfinished"));
}

#[test]
fn a_wrong_scenario_is_refused_with_its_line() {
    let refusal = |text| Test::new(text).run(|_, _| {}).unwrap_err().to_string();
    assert!(refusal("cluster n1\nstrat all").starts_with("scenario:2:1: "));
    assert!(refusal("cluster n1\nstart all\nat 9s kill n1\nrun 1s").starts_with("scenario:3:1: "));
}

#[test]
fn a_wrong_action_is_named() {
    for (action, why) in [
        ("kill n9", "cannot inject `kill n9`: "),
        ("run 1s", "cannot inject `run 1s`: "),
        ("kill follower", "`kill follower`, but that fault had no eligible target"),
    ] {
        let text = failure(async |cluster| Ok(cluster.inject(action)?));
        assert!(text.contains(why), "{text}");
    }
    let outside = Test::new("cluster n1\nstart all\nwait 1s");
    let failure = outside.run(one(async |cluster| Ok(cluster.inject("kill n1")?))).unwrap_err();
    assert!(failure.to_string().contains("only during a `run`"), "{failure}");
}

#[test]
fn runs_that_differ_are_shown_where_they_part() {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let client = async |cluster: Cluster| {
        let mut client = Client::new(&cluster);
        retry(async || client.put("same", "value").await).await;
        client.put("leak", &format!("run{}", RUNS.fetch_add(1, Ordering::Relaxed))).await?;
        Ok(())
    };
    let text = calm("n1", 2).run_twice(one(client)).unwrap_err().to_string();
    println!("{text}");
    assert!(text.starts_with("two runs with seed 1 differ"));
    assert!(text.contains("run0") && text.contains("run1"));
}
