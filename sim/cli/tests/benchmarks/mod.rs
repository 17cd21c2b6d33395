//! Tests of the commands that measure. Figures are checked only in virtual time.

mod answers;
mod causes;
mod endpoints;
mod sizing;

use super::{Workdir, runnable_detcd, text};

/// What a command has printed and exported.
struct Measured {
    code: i32,
    printed: String,
    csv: String,
}

impl Measured {
    /// Writes `scenario`, whose lines are separated by ` / `, to the file `it`, and runs a command.
    fn of(workdir: &Workdir, command: &str, scenario: &str) -> Measured {
        std::fs::write(workdir.0.join("it"), scenario.replace(" / ", "\n")).unwrap();
        let output = workdir.run(&Vec::from_iter(command.split(' ').chain(["--csv", "csv"])));
        let csv = std::fs::read_to_string(workdir.0.join("csv")).unwrap_or_default();
        let printed = text(&output.stdout) + &text(&output.stderr);
        Measured { code: output.status.code().unwrap(), printed, csv }
    }

    /// The values of one figure in all runs.
    fn all(&self, figure: &str) -> Vec<f64> {
        let rows = self.csv.lines().filter_map(|row| row.rsplit_once(','));
        rows.filter(|it| it.0.ends_with(&format!(",{figure}")))
            .map(|it| it.1.parse().unwrap())
            .collect()
    }

    #[track_caller]
    fn has(&self, figure: &str, range: std::ops::Range<f64>) -> &Measured {
        let all = self.all(figure);
        assert!(
            !all.is_empty() && all.iter().all(|it| range.contains(it)),
            "{all:?}\n{}",
            self.printed
        );
        self
    }

    #[track_caller]
    fn says(&self, code: i32, text: &str) -> &Measured {
        assert!(
            self.code == code && self.printed.contains(text),
            "{}\n{}",
            self.code,
            self.printed
        );
        self
    }
}

#[test]
fn a_freeze_counts_for_all_the_requests_that_it_holds_up() {
    let workdir = Workdir::new("freeze");
    for workload in ["register clients=4", "append", "kubernetes"] {
        let scenario = format!(
            "cluster n1 / start all / expect all ready / workload {workload} rate=100/s / run 1s / \
             pause n1 / run 4s / resume n1 / run 2s / expect p90 write < 20ms / check all"
        );
        let measured = Measured::of(&workdir, "bench it --seeds 1..1", &scenario);
        measured
            .says(7, "broken 1 of 1 times")
            .says(7, "raised no alert")
            .has("write.p99_ns", 3.5e9..4.2e9);
    }
}

#[test]
fn a_shortfall_fails_a_budget_that_its_latencies_would_meet() {
    let scenario = "option client-timeout=1m / cluster n1 / disk n1 bandwidth=500KB usual / start all / put a b / \
                    workload kv rate=100/s reads=0% size=4KB / run 6s / expect p50 put < 1m";
    Measured::of(&Workdir::new("shortfall"), "bench it --seeds 1..1", scenario)
        .says(7, "unmet expect/shortfall")
        .says(7, "did not keep up")
        .has("put.offered_per_s", 99.0..102.0)
        .has("put.achieved_per_s", 20.0..70.0);
}

#[test]
fn neither_stuck_requests_nor_quick_reads_hide_that_writes_fail() {
    let workdir = Workdir::new("hidden");
    let stuck = "cluster n1 / start all / put a b / workload kv / run 1s / pause n1 / run 3s / expect errors all < 1%";
    Measured::of(&workdir, "bench it --seeds 1..1", stuck).says(7, "had no answer yet");
    let full =
        "bench --seeds 1..1 --zones a=1 --time 2s --load reads=95% --flag quota-backend-bytes=1000";
    Measured::of(&workdir, full, "").says(7, "database space exceeded");
    let locks = "cluster n1 / start all / put a b / workload lock / run 1s / expect p90 all < 1s / check all";
    Measured::of(&workdir, "bench it --seeds 1..1 --fail-on caveats", locks)
        .says(6, "has no `rate=`");
    assert_eq!(
        workdir.run(&["run", "it", "--seed", "1", "--fail-on=caveats"]).status.code(),
        Some(6)
    );
}

#[test]
fn a_usual_disk_stays_slow_and_neither_preloading_nor_a_warm_up_counts() {
    let scenario = "cluster n1 / preload 2MB / disk all sync-latency=30ms usual / start all / put a b / \
                    workload kv rate=10/s reads=0% / pause n1 / wait 2s / heal / warm-up 1s / run 2s / \
                    get /preloaded/ prefix count-only limit=1; expect ok / check all";
    Measured::of(&Workdir::new("usual"), "bench it --seeds 1..1", scenario)
        .says(0, "detcd in the loop world")
        .says(0, "do not predict")
        .has("put.p50_ns", 30e6..90e6)
        .has("put.max_ns", 30e6..500e6);
}

#[test]
fn clients_fail_over_unless_they_are_told_not_to() {
    let scenario = "cluster n1 n2 n3 / start all / expect all ready / workload kv / run 1s / \
                    kill follower / run 2s / check all";
    let workdir = Workdir::new("failover");
    Measured::of(&workdir, "bench it --seeds 1..1", scenario).has("all.errors_percent", 0.0..0.5);
    let keeping = format!("option no-failover / {scenario}");
    Measured::of(&workdir, "bench it --seeds 1..1", &keeping).has("all.errors_percent", 15.0..30.0);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn a_baseline_notices_a_disk_that_is_a_fifth_slower_but_not_other_seeds() {
    let workdir = Workdir::new("baseline");
    let bench = |options: &str| {
        Measured::of(&workdir, &format!("bench --zones a=1 --time 1s {options}"), "")
    };
    bench("--sync 1ms..5ms --seeds 1..10 --out first").says(0, "median of 10 runs");
    std::fs::copy(workdir.0.join("first/figures.json"), workdir.0.join("then")).unwrap();
    bench("--sync 1ms..5ms --baseline then --seeds 11..20")
        .says(0, "show no significant difference.");
    bench("--sync 1.2ms..6ms --baseline then --seeds 11..20")
        .says(7, "regression of more than 5% in write p50");
    bench("--sync 9ms --baseline then --seeds 1..1").says(6, "too few runs");
    bench("--sync 1ms..5ms --baseline then --load reads=100%")
        .says(6, "lacks the baseline's figures for write p50");
    bench("--load 9/s --baseline then").says(2, "the baseline has no figures of load 9/s");
}

#[test]
#[ignore = "needs promtool: .ci/full alerts"]
fn promtool_and_detsim_find_the_same_alerts() {
    use detsim::measure::alerts;
    use detsim_jobs::engine::{Case, Loaded};

    let text = "option benchmark\ncluster n1 n2 n3\nstart all\nexpect all ready\n\
                disk n1 sync-latency=700ms\nworkload kv rate=20/s\nrun 8s\nkill n2 n3\nrun 12s\n";
    let scenario = Loaded::read("alerts", text, detsim::run::Registry::BUILT_IN).unwrap();
    let series = alerts::Series::of(&Case::in_loop(&scenario, 1).run().history).unwrap();
    let own = alerts::evaluate(&series);
    for name in ["etcdNoLeader", "etcdInsufficientMembers", "etcdMembersDown"] {
        assert!(own.iter().any(|alert| alert.name == name), "{own:?}");
    }

    let workdir = Workdir::new("alerts");
    workdir.write(alerts::RULES_FILE, &alerts::promtool_rules());
    workdir.write("test.yml", &alerts::promtool_test(&series));
    let mut promtool = std::process::Command::new("promtool");
    let output = promtool.args(["test", "rules", "test.yml"]).current_dir(&workdir.0).output();
    let output = output.expect("promtool is installed");
    let printed = super::text(&[output.stdout, output.stderr].concat());
    assert_eq!(alerts::read_promtool(&series, &printed), Some(own), "{printed}");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_ramp_finds_the_knee_of_etcd_and_more_cores_move_it() {
    let etcd = scripts::peers::etcd();
    // A slow processor saturates after few requests.
    let scenario = "option cpu-per-1000-calls=700us / cluster n1 / processor n1 cores=1 / start all / \
                    expect all ready within=1m / workload kv rate=20/s..1600/s / warm-up 1s / run 4s";
    let workdir = Workdir::new("knee");
    let command = format!("bench it --seeds 1..1 --server etcd={}", etcd.display());
    let knees = [scenario, &scenario.replace("cores=1", "cores=2")].map(|scenario| {
        let measured = Measured::of(&workdir, &command, scenario);
        measured
            .says(0, "saturates the CPU of n1")
            .has("saturation_per_s", 100.0..1_600.0)
            .all("saturation_per_s")[0]
    });
    assert!(knees[1] > 1.3 * knees[0], "{knees:?}");
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn size_measures_outages_and_recommends_only_what_it_has_shown() {
    let workdir = Workdir::new("size");
    let size = |options: &str| {
        Measured::of(
            &workdir,
            &format!(
                "bench --outages --zones a=3 --load 50/s,watchers=0 --restart 1s --seeds 1..1 {options}"
            ),
            "",
        )
    };
    // An election starts after one to two election timeouts.
    size("--election-timeout 500ms --tolerate 10s")
        .says(0, "Use election timeout 500ms")
        .has("write outage after the leader is killed", 0.4e9..1.5e9);
    size("--election-timeout 500ms,1s --time 20s").says(0, "No setting is recommended");
    size("--time 40s").says(0, "in 40s without faults");
    size("--sync 300ms..600ms")
        .has("write.max_ns", 1e9..9e9)
        .has("write outage after a follower is killed", 0.0..9e9);
    size("--disk bandwidth=150KB --load size=4KB").says(7, "did not keep up");
    let refused = size("--election-timeout 60s");
    assert!(
        refused.code != 0 && refused.printed.contains("measured nothing"),
        "{}",
        refused.printed
    );
}

#[test]
fn the_kubernetes_profile_runs_every_phase() {
    let Some(detcd) = runnable_detcd() else { return };
    let workdir = Workdir::new("profile");
    let server = format!("detcd={}", detcd.display());
    let size = ["--load=keys=1100", "--members=1", "--seeds=1..1", "--csv=figures.csv"];
    let command = ["bench", "process", "--load=kubernetes", "--server", &server];
    let output = workdir.run(&[&command[..], &size].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    let figures = std::fs::read_to_string(workdir.0.join("figures.csv")).unwrap();
    assert_eq!(figures.lines().count(), 1 + 11, "{figures}");
}
