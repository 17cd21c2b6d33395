//! Tests that a shrunk scenario shows the original's bug, and that a headline claims no more than
//! was observed.

use super::{Workdir, read, write};

/// Known bug 18667 of etcd 3.6, in a cluster that only its own flags form.
fn transaction_with_exact_flags() -> String {
    let peers = "n1=http://10.2.0.1:2380,n2=http://10.2.0.2:2380";
    let member = |n| {
        let [peer, client] = [2380, 2379].map(|port| format!("http://10.2.0.{n}:{port}"));
        format!(
            "host n{n} address=10.2.0.{n}\nflags n{n} name=n{n} listen-peer-urls={peer} \
             initial-advertise-peer-urls={peer} listen-client-urls={client} \
             advertise-client-urls={client} initial-cluster={peers}\n"
        )
    };
    format!(
        "option exact-flags\ncluster n1 n2\n{}{}start all\nexpect all ready\nput r a\nput s b\ncompact\n\
         txn then put b 1 and get c rev=1 via=n2; expect any\nput d 1 via=n1\nget d via=n2\ncheck all\n",
        member(1),
        member(2)
    )
}

fn etcd(minor: &str) -> String {
    format!("etcd={}", scripts::peers::of_release("etcd", minor).display())
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_shrunk_known_bug_keeps_its_cluster_and_passes_on_the_fixed_release() {
    let workdir = Workdir::new("same-bug");
    write(&workdir, "it", &transaction_with_exact_flags());
    let confirmed = ["# Confirmed: etcd 3.7", "flags n2 name=n2", "check all"];
    workdir.check(&format!("shrink it -o small --server {}", etcd("3.6")), 0, &confirmed);
    workdir.check(&format!("replay small --server {}", etcd("3.7")), 0, &[]);
    workdir.check("replay small --export bug", 0, &[]);
    let issue = read(&workdir, "bug/issue.md");
    assert!(issue.starts_with("# Members apply a transaction differently"), "{issue}");
    assert!(!issue.contains(r#""level":"info""#), "{issue}");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn the_suspects_of_one_build_reach_its_reports() {
    let workdir = Workdir::new("suspects");
    write(&workdir, "it", &transaction_with_exact_flags());
    let heading = "most suspicious of the changed functions";
    let line = format!("shrink it -o small --server {} --base {}", etcd("3.6"), etcd("3.7"));
    workdir.check(&line, 0, &["# Confirmed: the base passes", heading, "\n  5. "]);
    workdir.check("replay small", 1, &[heading]);
    workdir.check("replay small --export bug", 0, &[]);
    workdir.check("replay small --explain -o small.html", 0, &[]);
    for file in ["bug/issue.md", "small.html"] {
        assert!(read(&workdir, file).contains(heading), "{file}");
    }
    let other_build = super::printed(&workdir, &format!("replay small --server {}", etcd("3.5")));
    assert!(other_build.contains("found ") && !other_build.contains(heading), "{other_build}");

    let line = format!("shrink it --server {} --base {}", etcd("3.6"), etcd("3.5"));
    assert!(!super::printed(&workdir, &line).contains(heading), "the base has the bug too");
}

#[test]
fn a_failure_that_every_server_has_is_unconfirmed() {
    let workdir = Workdir::new("unconfirmed");
    let wipe = "kill all\nstart n1 n2 wipe state=new\nexpect leader\nget k via=n1\ncheck all\n";
    write(&workdir, "it", &format!("cluster n1 n2 n3\nstart all\nput k v\n{wipe}"));
    workdir.check("shrink it", 0, &["# Unconfirmed, so this may be another failure"]);
}

#[test]
fn a_split_brain_is_reported_with_its_cluster_ids() {
    let workdir = Workdir::new("two-ids");
    let split = "kill n2\nstart n2 wipe state=new token=other initial-cluster=n2=${n2.peer}\n\
                 expect n2 ready\nwait 3s\nget k via=n1\nget k via=n2; expect value=v\n";
    write(&workdir, "it", &format!("cluster n1 n2 n3\nstart all\nput k v\n{split}"));
    let printed = super::printed(&workdir, "replay it --seed 1");
    assert!(
        printed.contains("2 cluster IDs answered: ") && !printed.contains(" after n2"),
        "{printed}"
    );
}

#[test]
fn a_member_that_stays_partitioned_from_the_leader_is_no_failure_to_recover() {
    let workdir = Workdir::new("bridge");
    write(
        &workdir,
        "it",
        "cluster n1 n2 n3\nstart all\nmove-leader n1\npartition n1 | n3\nconverge\n",
    );
    workdir.check("replay it --seed 101", 6, &["n3 is still partitioned from the leader n1"]);
}
