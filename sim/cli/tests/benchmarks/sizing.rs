//! Tests of variants, of the headroom, and of the loads that describe a real cluster.

use super::{Measured, Workdir};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");

fn bench(workdir: &Workdir, options: &str) -> Measured {
    Measured::of(workdir, &format!("bench --time 1s --seeds 1..1 {options}"), "")
}

/// A directory with the scrapes `before` and `after`.
fn with_scrapes(name: &str) -> (Workdir, String) {
    let workdir = Workdir::new(name);
    for name in ["before", "after"] {
        std::fs::copy(format!("{FIXTURES}/scrapes/{name}.txt"), workdir.0.join(name))
            .expect("it exists");
    }
    let after = std::fs::read_to_string(workdir.0.join("after")).expect("it was copied");
    (workdir, after)
}

#[test]
fn a_variant_changes_the_cluster_or_the_load() {
    let workdir = Workdir::new("variant-inputs");
    let medians = |variant: &str, figure| {
        let measured = bench(&workdir, &format!("--rtt 2ms --sync 1ms --variant {variant}"));
        let [a, b] = measured.says(0, "B against A").all(figure)[..] else { panic!("{variant}") };
        b / a
    };
    assert!(medians("sync=9ms", "write.p50_ns") > 2.0);
    assert!(medians("rtt=20ms", "write.p50_ns") > 4.0);
    assert!((1.9..2.1).contains(&medians("load=400/s", "all.achieved_per_s")));
    // One member needs no round trip to another.
    assert!(medians("members=1", "write.p50_ns") < 0.6);
    assert!(medians("zones=a=1", "write.p50_ns") < 1.0);
}

#[test]
fn a_variant_that_cannot_start_is_an_error() {
    let workdir = Workdir::new("variant-errors");
    for (variant, why) in [
        ("nonsense=3", "flag provided but not defined"),
        ("election-timeout=3", "the cluster has served no request"),
        ("members=0", "--variant `members=0`"),
        ("rtt=a-x=2ms", "there is no zone `x`"),
    ] {
        let measured = bench(&workdir, &format!("--variant {variant}"));
        assert!(!measured.says(2, why).printed.contains("B is worse"), "{variant}");
    }
}

#[test]
fn five_members_survive_two_failures_and_three_do_not() {
    let workdir = Workdir::new("two-failures");
    for (members, is_endless) in [(3, true), (5, false)] {
        let options = "--load 20/s,watchers=0 --restart 1s --seeds 1..1";
        let measured = Measured::of(&workdir, &format!("bench --members {members} {options}"), "");
        let outages = measured.all("write outage after the leader and a follower are killed");
        assert_eq!(Vec::from_iter(outages.iter().map(|it| it.is_infinite())), [is_endless]);
    }
}

#[test]
fn the_headroom_ends_where_a_constant_load_breaks_the_limit() {
    let workdir = Workdir::new("headroom");
    let cluster = "--members 1 --disk bandwidth=4MB";
    let load = |rate: f64| format!("{cluster} --load {rate:.0}/s,reads=0%,size=8KB");
    let found = bench(&workdir, &format!("{},p99=100ms --json", load(20.0)));
    let json = serde_json::Deserializer::from_str(&found.printed).into_iter().next();
    let json: serde_json::Value = json.unwrap().unwrap();
    let rows = json["subjects"][0]["headroom"]["conditions"].as_array().unwrap();
    assert_eq!(rows.len(), 3, "one member has no follower to lose");
    assert!(rows[0]["cause"].as_str().unwrap().contains("disk"), "{rows:?}");
    let factor = rows[0]["factor"].as_f64().unwrap();
    bench(&workdir, &load(20.0 * factor / 1.5)).has("write.p99_ns", 0.0..1e8);
    bench(&workdir, &load(20.0 * factor * 1.5)).has("write.p99_ns", 1e8..f64::MAX);

    let slow = bench(&workdir, "--sync 20ms --members 1 --load p99=5ms");
    slow.says(0, "This cluster has no headroom");
    bench(&workdir, "--load clients=2,p99=5ms").says(2, "and a constant rate");
    bench(&workdir, "--load p99=5ms --outages").says(2, "--outages searches for no headroom");
}

#[test]
fn a_kubernetes_cluster_grows_until_its_database_is_full() {
    let workdir = Workdir::new("headroom-nodes");
    let load = "--members 1 --load kubernetes,nodes=20,p99=1s";
    bench(&workdir, &format!("{load} --flag quota-backend-bytes=31000000"))
        .says(0, "This cluster carries about 58 nodes")
        .says(0, "a larger `quota-backend-bytes`")
        .says(0, "while an API server restarts");
    bench(&workdir, "--load kubernetes").says(2, "add the number of nodes");
    bench(&workdir, "--load kubernetes,nodes=90000,pods=900000").says(2, "Measure a smaller one");
}

#[test]
fn two_scrapes_give_the_load_under_which_they_were_taken() {
    let (workdir, after) = with_scrapes("scrapes");
    std::fs::write(workdir.0.join("windows"), format!("\u{feff}{}", after.replace('\n', "\r\n")))
        .unwrap();
    for files in ["before,after", "after,before", "before,windows"] {
        bench(&workdir, &format!("--load {files},interval=30s"))
            .says(0, "keys=500 key-size=16 size=1049")
            .says(0, "In the scrapes, writes take 18ms on average")
            .has("all.offered_per_s", 195.0..210.0)
            .has("get.offered_per_s", 35.0..70.0);
    }
}

#[test]
fn scrapes_that_do_not_belong_together_are_refused() {
    let (workdir, after) = with_scrapes("scrapes-refused");
    // The copies have the same time, which the scrapes contradict.
    bench(&workdir, "--load before,after").says(2, "`interval=60s`");
    for (text, why) in [
        (after.replace("server_id=\"", "server_id=\"f"), "different members"),
        (after.replace("process_start_time_seconds ", "process_start_time_seconds 1"), "restarted"),
        (after[..after.find("process_start").unwrap()].to_owned(), "save the whole page"),
        (after.repeat(2), "its own file"),
        ("<html>".to_owned(), "line 1"),
    ] {
        std::fs::write(workdir.0.join("wrong"), text).unwrap();
        bench(&workdir, "--load before,wrong,interval=30s").says(2, why);
    }
    bench(&workdir, "--load after,after,interval=30s").says(2, "the same scrape");
}

#[test]
fn outages_are_those_of_the_clusters_own_election_timeout() {
    let workdir = Workdir::new("own-timeout");
    let options = "--flag election-timeout=2500 --load 20/s,watchers=0 --restart 1s --seeds 1..1";
    Measured::of(&workdir, &format!("bench --outages {options}"), "")
        .says(0, "election timeout 2500ms, heartbeats every 100ms")
        .has("write outage after the leader is killed", 2.4e9..11e9);
}

#[test]
fn an_interrupted_search_reports_its_bounds() {
    use std::io::{BufRead, BufReader};
    let workdir = Workdir::new("interrupted-search");
    let line =
        "bench --members 1 --disk bandwidth=1MB --load 20/s..400/s,reads=0%,size=8KB --time 60s";
    let mut child = workdir.detsim(&Vec::from_iter(line.split(' '))).spawn().unwrap();
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
    let bounds = notes.find(|line| line.as_ref().unwrap().starts_with("The cluster saturates"));
    assert!(bounds.is_some());
    crate::interrupt(&child);
    let printed = crate::text(&child.wait_with_output().unwrap().stdout);
    assert!(printed.contains("interrupted. The cluster saturates"), "{printed}");
}
