//! Compares `etcdctl` output for detcd and a real etcd while a member joins, leads and is removed.

use std::cell::RefCell;
use std::path::Path;

use regex_lite::Regex;
use scripts::peers;

use crate::support::ctl::printed;
use crate::support::member::{Cluster, Scratch, detcd};

/// Splits output into sorted tokens, because members are listed by ID and a new member's ID depends
/// on the clock.
fn tokens(printed: &str, id: u64) -> Vec<String> {
    let varying = format!(r#"{id}| *{id:x}|"(raft_term|RaftTerm)" ?: ?\d+|(?m)^\{{"level":.*"#);
    let printed = Regex::new(&varying).expect("it is one").replace_all(printed, "_");
    let tokens = printed.split(['\n', '{', '}', ',', '"']).map(str::to_owned);
    let mut tokens: Vec<String> = tokens.collect();
    tokens.sort_unstable();
    tokens
}

/// Runs the membership changes in every output format and returns each command's output.
fn story(program: &Path, ctl: &Path, cluster: &mut Cluster) -> Vec<(&'static str, Vec<String>)> {
    // Skip the wait for members to be connected, and avoid spurious elections on a busy machine.
    cluster.flags =
        ["--strict-reconfig-check=false", "--election-timeout=5000"].map(str::to_owned).to_vec();
    let founder = format!("--initial-cluster=n0={}", cluster.peer_url(0));
    cluster.flags.push(founder.clone());
    cluster.forget(0);
    let mut first = cluster.start(0, program);
    first.wait_until_ready();
    cluster.flags.push("--initial-cluster-state=existing".to_owned());
    let endpoint = first.client_url();
    let id_of = |url: &str| {
        let list = printed(ctl, &endpoint, "member list");
        let line = list.lines().find(|line| line.contains(url));
        let (id, _) = line.and_then(|line| line.split_once(',')).expect(&list);
        u64::from_str_radix(id, 16).expect("an identity")
    };
    let own = id_of(&cluster.peer_url(0));
    let mut story = Vec::new();
    // Use a new address each time: within one second, the same one would get the removed ID.
    for (index, form) in (1..).zip(["simple", "json", "fields", "table"]) {
        let url = cluster.peer_url(index);
        cluster.flags.push(format!("{founder},n{index}={url}"));
        let run = |at: &str, line: String| printed(ctl, at, &format!("{line} -w {form}"));
        let mut outputs =
            vec![run(&endpoint, format!("member add n{index} --learner --peer-urls={url}"))];
        let id = id_of(&url);
        outputs.push(run(&endpoint, format!("member promote {id:x}")));
        cluster.forget(index);
        let mut second = cluster.start(index, program);
        second.wait_until_it_says("serving client traffic");
        assert!(second.get("/metrics").contains("\netcd_server_is_learner 1"), "{program:?}");
        let promoted = RefCell::new(String::new());
        second.wait_until(|_| {
            promoted.replace(run(&endpoint, format!("member promote {id:x}")));
            !promoted.borrow().contains("in sync with leader")
        });
        outputs.push(promoted.take());
        outputs.push(run(&endpoint, format!("member update {id:x} --peer-urls={url}")));
        // A member does not campaign until it has applied all membership changes.
        second.wait_until(|second| {
            second.post("/v3/kv/range", r#"{"key":"YQ=="}"#).contains("revision")
        });
        outputs.push(run(&endpoint, format!("move-leader {id:x}")));
        outputs.push(run(&second.client_url(), format!("move-leader {own:x}")));
        outputs.push(run(&endpoint, format!("member remove {id:x}")));
        let done = outputs.iter().filter(|output| output.starts_with("exit status: 0")).count();
        assert!(form != "simple" || done == outputs.len() - 1, "{program:?}: {outputs:#?}");
        story.extend(outputs.iter().map(|output| (form, tokens(output, id))));
    }
    story
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn membership_responses_match_etcd() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let scratch = Scratch::new("membership");
    let mut cluster = Cluster::new(&scratch, &["n0", "n1", "n2", "n3", "n4"]);
    let theirs = story(&etcd, &ctl, &mut cluster);
    for (step, ours) in story(&detcd(), &ctl, &mut cluster).iter().enumerate() {
        assert_eq!(*ours, theirs[step], "step {step}");
    }
}
