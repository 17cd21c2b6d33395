//! Tests of closed loops, of saturation points, and of what `bench` says about its figures' causes.

use super::{Measured, Workdir};

fn bench(workdir: &Workdir, options: &str) -> Measured {
    Measured::of(
        workdir,
        &format!("bench --load reads=0% --time 1s --load warm-up=500ms {options}"),
        "",
    )
}

#[test]
fn a_closed_loop_is_as_fast_as_its_round_trips_and_syncs_allow() {
    let workdir = Workdir::new("closed-loop");
    let cluster = "--zones a=3 --rtt local=2ms,a-z=20ms --load zone=z --sync 3ms --seeds 1..1";
    bench(&workdir, &format!("{cluster} --load clients=1,via=leader"))
        .says(0, "A closed loop hides stalls")
        .has("put.mean_ns", 24.5e6..26e6)
        .has("put.achieved_per_s", 38.0..42.0)
        .has("write.network_ns", 21.9e6..22.1e6)
        .has("write.disk_ns", 2.5e6..3.1e6)
        .has("write.waiting_ns", 0.0..0.5e6);
    bench(&workdir, &format!("{cluster} --load clients=4,via=follower"))
        .has("put.achieved_per_s", 110.0..152.0)
        .has("write.network_ns", 23.9e6..24.1e6);
    bench(&workdir, "--zones a=1 --rtt a-z=400ms --load zone=z --load clients=9 --seeds 1..1")
        .says(0, "held")
        .has("put.p50_ns", 400e6..410e6);
    bench(&workdir, "--load 9/s --flag heartbeat-interval=x").says(2, "9/s: expected a whole");
    bench(&workdir, "--cores 4").says(6, "Nothing was measured.");
    bench(&workdir, "--cores 4,50").says(2, "one count and one speed");
    bench(&workdir, "--load via=n4").says(2, "n1 to n3");
    bench(&workdir, "--rtt a-b=9ms,a-c=9ms,b-c=9ms --load zone=z")
        .says(2, "`a-z` have no round-trip time");
    bench(&workdir, "--rtt a-b=9ms,a-c=9ms").says(2, "`b-c` have no round-trip time");
}

#[test]
fn each_connection_has_a_window_of_its_own() {
    let workdir = Workdir::new("connections");
    // Five values fit into the initial TCP windows of five connections, but need three round trips
    // on one connection.
    let load = "bench --zones a=1 --rtt a-z=100ms --load zone=z --load clients=5,size=12KB \
                --load reads=0% --load warm-up=0s --time 600ms --seeds 1..1 --load connections";
    let served = [1, 5]
        .map(|count| Measured::of(&workdir, &format!("{load}={count}"), "").all("put.count")[0]);
    assert!(served[0] < served[1], "{served:?}");
}

#[test]
fn the_leader_is_tried_in_each_of_unequal_zones() {
    let workdir = Workdir::new("leaders");
    let zones = "--load 60/s,via=leader --rtt a-b=2ms,a-c=40ms,b-c=40ms --sync 5ms";
    let all = bench(&workdir, zones);
    all.says(0, "Keep the leader in zone a or b");
    assert!(all.csv.contains(",c,3,write.p50_ns,4"), "{}", all.csv);
    bench(&workdir, &format!("{zones} --seeds 1..1")).says(0, "Use 3 seeds");
    bench(&workdir, &format!("{zones} --seeds 1..1 --leader c")).has("write.p50_ns", 45e6..50e6);
}

#[test]
fn a_ramp_finds_the_capacity_of_a_link_and_names_it() {
    let workdir = Workdir::new("capacity");
    let ramp = |rates: &str| {
        let scenario = format!(
            "cluster n1 n2 / link n1 | n2 bandwidth=420KB usual / start all / expect all ready / \
             workload kv rate={rates} reads=0% size=4KB via=leader / warm-up 1s / run 3s"
        );
        Measured::of(&workdir, "bench it", &scenario)
    };
    ramp("40/s..200/s")
        .says(0, "saturates the network bandwidth from n")
        .has("saturation_per_s", 98.0..120.0);
    ramp("40/s..80/s").says(0, "above the ramp");
    ramp("130/s..140/s").says(0, "below the ramp");
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn a_hundred_ramps_that_cannot_saturate_have_no_saturation_point() {
    let workdir = Workdir::new("unsaturated");
    for cluster in [
        "--zones a=1 --sync 10ms..30ms --load 100/s..500/s",
        "--rtt a-b=60ms,a-c=60ms,b-c=60ms --load 20/s..200/s",
        "--zones a=1 --sync 50ms..400ms --load 5/s..50/s",
        "--sync 5ms..20ms --tail 30% --load 10/s..200/s",
        "--load 1/s..10/s",
    ] {
        let measured = bench(&workdir, &format!("{cluster} --seeds 1..20"));
        assert_eq!(measured.all("saturation_per_s"), [f64::INFINITY; 20], "{}", measured.printed);
    }
}

#[test]
fn only_blk_throttle_stalls_a_disk_that_is_at_its_limit() {
    let workdir = Workdir::new("throttle");
    let load = "--zones a=1 --sync 1ms --disk iops=600 --load 500/s --seeds 1..1";
    bench(&workdir, load)
        .says(0, "like cloud volumes")
        .says(0, "disk IOPS of n1")
        .has("put.p50_ns", 4e6..12e6);
    bench(&workdir, &format!("{load} --disk throttle=blk-throttle"))
        .says(0, "3 requests")
        .has("put.p50_ns", 15e6..90e6);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn neither_reads_nor_faults_nor_earlier_loads_nor_a_quota_mislead_a_ramp() {
    let workdir = Workdir::new("misled");
    let of = |lines: &str| {
        Measured::of(
            &workdir,
            "bench it",
            &format!(
                "cluster n1 n2 n3 / disk all bandwidth=1MB usual / start all / put a b / {lines} / run 3s"
            ),
        )
    };
    let heavy = "workload kv rate=10/s..100/s reads=0% size=10KB";
    of(&format!("workload kv rate=1/s / run 30s / {heavy}"))
        .says(0, "disk bandwidth")
        .has("saturation_per_s", 34.0..55.0);
    of("workload kv rate=1000/s..4000/s reads=98% serializable keys=1000000 size=10KB")
        .has("saturation_per_s", 1_700.0..2_900.0);
    let light = "workload kv rate=50/s..200/s";
    of(&format!("at 500ms kill leader / {light}")).says(0, "above the ramp");
    of(&format!("{light} / warm-up 1s / kill leader")).says(0, "above the ramp");
    bench(&workdir, "--flag quota-backend-bytes=2000000 --load 50/s..1000/s,size=2KB")
        .says(6, "unknown");
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn the_zones_of_the_leader_hide_no_regression() {
    let workdir = Workdir::new("aligned");
    let zones = "--rtt a-b=2ms,a-c=40ms,b-c=40ms --load 50/s";
    bench(&workdir, &format!("{zones} --sync 2ms --json --out then"));
    let again = format!("{zones} --baseline then/figures.json --seeds 13..24");
    bench(&workdir, &format!("{again} --sync 2ms")).says(0, "no difference shown");
    bench(&workdir, &format!("{again} --sync 3ms")).says(7, "regression");
}
