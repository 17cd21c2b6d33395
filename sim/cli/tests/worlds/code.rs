//! Tests of the features that look into a real etcd's code: line coverage, patches, and faults at
//! lines.

use detsim::Json;
use detsim_record::{Operation, RunRecord};
use serde_json::Value;

use super::{Workdir, assert_prints, failed_in_the_sandbox, read, write};

const START: &str = "cluster n1 heartbeat-interval=20 election-timeout=200\nstart all\n\
                     expect all ready\n";
const SERVER: &str = "go.etcd.io/etcd/server/v3";
const PUT: &str = "storage/mvcc.(*storeTxnWrite).put";
const GRANT: &str = "lease.(*lessor).Grant";

fn function(workdir: &Workdir, directory: &str, name: &str) -> Value {
    let all: Value = read(workdir, &format!("{directory}/coverage.json")).parse().unwrap();
    all["functions"][format!("{SERVER}/{name}")].clone()
}

/// A function's lines in a file, with whether each was executed.
fn lines(function: &Value, file: &str) -> Vec<(String, bool)> {
    let lines = function["lines"][format!("{SERVER}/{file}")].as_object().unwrap();
    lines.iter().map(|(line, was)| (line.clone(), was == true)).collect()
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn coverage_tells_what_ran_changes_no_run_and_adds_up_over_shards() {
    let (workdir, world) = failed_in_the_sandbox("line-coverage");
    let stalls = "stall n1 lines=20 longest=1ms\nput a 1\nstall n1 functions=9 longest=1ms";
    write(&workdir, "it", &format!("{START}{stalls}\nput b 1\ncheck all\n"));
    // The second run has no breakpoints, and must have the same events and the same memory.
    let sweep = format!("sweep it --seeds 1..2 --check-determinism=100% {world}");
    workdir.check(&format!("{sweep} --shard 1/2 --out a"), 0, &["line coverage: "]);
    workdir.check(&format!("{sweep} --shard 2/2 --out b"), 0, &[]);
    workdir.check("merge a b --out all", 0, &["line coverage: "]);
    let [put, grant] = [PUT, GRANT].map(|it| function(&workdir, "all", it));
    assert_eq!((&put["runs"], &grant["runs"]), (&2.into(), &0.into()));
    let file = "storage/mvcc/kvstore_txn.go";
    // A put without a lease takes only some branches.
    let [ran, never] =
        [true, false].map(|was| lines(&put, file).into_iter().find(|it| it.1 == was).unwrap().0);
    let profile = read(&workdir, "all/cover.out");
    assert!(profile.contains(&format!("\n{SERVER}/{file}:{ran}.1,{ran}.1000 1 1\n")));

    let hunks = [&ran, &never].map(|it| format!("@@ -{it} +{it} @@\n-old\n+new\n")).concat();
    write(&workdir, "diff", &format!("--- a/server/{file}\n+++ b/server/{file}\n{hunks}"));
    let missed = format!("never ran: {SERVER}/{file}:{never}");
    workdir.check(&format!("sweep it --seeds 1..1 --diff diff {world}"), 0, &[&missed]);

    let same =
        format!("sweep it --seeds 1..1 {world} --base {}", world.rsplit(' ').next().unwrap());
    workdir.check(&same, 0, &["no changed line was found"]);
    write(&workdir, "bump", "--- a/server/go.mod\n+++ b/server/go.mod\n@@ -1 +1 @@\n-a\n+b\n");
    let bumped = format!("sweep it --seeds 1..1 --diff bump {world}");
    workdir.check(&bumped, 0, &["server/go.mod contain no measured code; try --base"]);
    workdir.check(&format!("{sweep} --shard 2/2 --out c --no-coverage"), 0, &[]);
    workdir.check("merge a c --out some", 0, &["measured in only 1 of the 2 runs"]);
    workdir.check(&format!("nightly it --seeds 1 --out night {world}"), 0, &[]);
    assert!(read(&workdir, "night/night.md").contains("line coverage: "));
    assert!(read(&workdir, "night/index.html").contains("By package and function"));
    workdir.check("sweep --diff diff", 2, &["need --world sandbox"]);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_member_crashes_within_a_function_and_only_there() {
    let (workdir, world) = failed_in_the_sandbox("crash-at-a-stall");
    let script = "stall n1 within=\"(*lessor).Grant\" longest=50ms\n\
                  kill-at n1 after=stall count=2 power\nput a 1\nexpect n1 running\n\
                  lease-grant 7 ttl=9s timeout=1s; expect unknown\nstall n1 never\nstart n1\n\
                  get a; expect value=1\ncheck all\n";
    write(&workdir, "it", &format!("{START}{script}"));
    workdir.check(
        &format!("run it --seed 1 --fail-on caveats --check-determinism {world}"),
        0,
        &[],
    );
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_lowered_limit_takes_effect_and_an_unknown_one_is_named() {
    let (workdir, world) = failed_in_the_sandbox("go-variables");
    let script = format!("{START}put a x size=9KB\nexpect n1 log=\"created a new WAL segment\"\n");
    let run = format!("run it --seed 1 --shrink 0s {world}");
    for (size, code) in [("8KB", 0), ("81920", 7)] {
        write(
            &workdir,
            "it",
            &format!("option go-variables=wal.SegmentSizeBytes={size}\n{script}"),
        );
        workdir.check(&run, code, &[]);
    }
    write(&workdir, "it", &format!("option go-variables=wal.Size=1\n{script}"));
    assert_prints(&workdir, &run, "cannot set `wal.Size`");
    assert_prints(&workdir, "run it --seed 1", "cannot set a variable");
    write(&workdir, "it", &format!("option go-variables=wal.Size=big\n{script}"));
    assert_prints(&workdir, &run, "a list like `NAME=4,OTHER=64KB`");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn recovery_waits_for_the_keepalive_that_ends_the_transfer_of_a_snapshot() {
    let (workdir, world) = failed_in_the_sandbox("keepalive");
    let script = "\
cluster n1 n2 n3 snapshot-count=5 snapshot-catchup-entries=1
start all
expect all ready
let late = follower
partition late | rest
workload register rate=50/s
run 8s
settle
# The second change of a name comes when the whole snapshot has arrived.
kill-at late before=name count=2 power back=1s
heal late | rest
wait 5s
heal
converge
";
    write(&workdir, "it", script);
    workdir.check(
        &format!("run it --seed 1 --shrink 0s {world}"),
        0,
        &["recovery deadline was extended by 30s"],
    );
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_stalled_read_is_overtaken_by_a_write_and_its_place_can_be_named() {
    let (workdir, world) = failed_in_the_sandbox("overtaken-read");
    let record = |sites: &str| {
        let out = sites.split('=').next().unwrap();
        let load = "workload mixed rate=20/s reads=100% leases=0% invalid=0% compactions=0%";
        write(
            &workdir,
            "it",
            &format!(
                "{START}stall n1 {sites} longest=50ms\n{load}\nrun 2s\nget x; expect value=1\n"
            ),
        );
        workdir.check(&format!("run it --seed 1 --shrink 0s --out {out} {world}"), 7, &[]);
        RunRecord::from_json(&read(&workdir, &format!("{out}/it-1.json"))).unwrap()
    };
    let run = record("within=\"(*kvServer).Range\"");
    let all = &run.history.operations;
    let overtakes = |write: &Operation| {
        all.iter().any(|it| it.invoked < write.invoked && write.completed < it.completed)
    };
    assert!(all.iter().filter(|it| it.call.is_write()).any(overtakes));
    let place = &run.evidence.stalls[0].place;
    assert!(place.starts_with("v3rpc/key.go:"), "{place}");
    let again = record(&format!("places={place}")).observed.evidence.stalls;
    assert!(!again.is_empty() && again.iter().all(|it| it.place == *place));
    write(&workdir, "it", &format!("{START}stall n1 places=key.go:1 longest=1ms\n"));
    assert_prints(&workdir, &format!("run it --seed 1 {world}"), "cannot stall at `key.go:1`");
}

#[test]
#[ignore = "needs etcd 3.5.0: .ci/full old-releases"]
fn a_patch_is_blamed_only_for_what_its_base_does_not_show() {
    let workdir = Workdir::new("patch-and-base");
    write(
        &workdir,
        "it",
        &format!(
            "{START}put a 1\nput b 1\ndelete b\ncompact physical\nput c 1\nwatch a to=z rev=4 for=1s\ncheck all\n"
        ),
    );
    let sweep = "sweep --seeds 1..1 --shrink 0s --server etcd=3.5.0";
    let own = format!("{sweep} it --accept 18089,19179");
    workdir.check(&format!("{own} --base etcd=3.5.0"), 0, &["accepted known bug 18089"]);
    workdir.check(&format!("{own} --base etcd=3.5"), 1, &["with none of 20 on the base"]);
}
