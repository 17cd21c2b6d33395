//! Tests every kind of HTML report in headless Chromium, on a desktop, a tablet and a phone.
//!
//! A copy of each report gets `probe.js`, which reports script errors, a title or finding that the
//! first screen does not show, text that overlaps or breaks inside a word, and findings that do not
//! select their operations when clicked. `frames.js` loads the copies in one browser. It is
//! `chromium`, unless `DETSIM_CHROMIUM` names another.

mod first_screen;

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use detsim_reports::measured::servers::{Load, Report, Round};

use super::histories::unpack;
use super::{Workdir, text};

/// The width and height of a window, for each of the three layouts of a run's report.
const SCREENS: [[u32; 2]; 3] = [[1_400, 800], [820, 700], [360, 640]];

/// A restore loses writes, under a workload with long keys and values.
const RESTORE: &str = "cluster n1 n2 n3\nstart all\nworkload kubernetes\n\
    nemesis partition every=1s..2s for=500ms..1s\nrun 3s\nheal\nsave monday via=leader\nrun 2s\n\
    kill all\nrestore n1 n2 n3 wipe from=monday\nstart all\nrun 3s\nconverge\ncheck all\n";
const WIPE: &str = "cluster n1\nstart all\nput k 1\nput k 2\nkill n1\nstart n1 wipe\n\
    expect n1 ready\nget k\ncheck all\n";
const QUIET: &str = "cluster n1 n2 n3\nstart all\nworkload register clients=3\nrun 2s\n\
    kill leader\nrun 3s\ncheck all\n";

/// A stale read in Jepsen's format, and a lost append in Elle's.
const JEPSEN: &str = "{:process 0 :type :invoke :f :write :value 1 :time 1000000}\n\
    {:process 0 :type :ok :f :write :value 1 :time 2000000}\n\
    {:process 1 :type :invoke :f :write :value 2 :time 3000000}\n\
    {:process 1 :type :ok :f :write :value 2 :time 4000000}\n\
    {:process 0 :type :invoke :f :read :time 5000000}\n\
    {:process 0 :type :ok :f :read :value 1 :time 6000000}\n";
const ELLE: &str = "{:process 0 :type :invoke :f :txn :value [[:append 1 1]]}\n\
    {:process 0 :type :ok :f :txn :value [[:append 1 1]]}\n\
    {:process 1 :type :invoke :f :txn :value [[:r 1 nil]]}\n\
    {:process 1 :type :ok :f :txn :value [[:r 1 []]]}\n";

/// Reports, and the browser that will load them.
struct Browser {
    program: OsString,
    workdir: Workdir,
    reports: Vec<String>,
}

impl Browser {
    fn new(test: &str) -> Browser {
        let program = std::env::var_os("DETSIM_CHROMIUM").unwrap_or_else(|| "chromium".into());
        let workdir = Workdir::new(test);
        for (name, content) in [
            ("restore.scenario", RESTORE),
            ("wipe.scenario", WIPE),
            ("a-scenario-with-a-rather-long-name.scenario", QUIET),
            ("jepsen.edn", JEPSEN),
            ("elle.edn", ELLE),
        ] {
            std::fs::write(workdir.0.join(name), content).unwrap();
        }
        Browser { program, workdir, reports: Vec::new() }
    }

    /// Runs `detsim` with the arguments in `line`, and returns the first report that it wrote: its
    /// index, if it has one.
    fn report_of(&self, name: &str, line: &str) -> String {
        let out = self.workdir.0.join(format!("out-{name}"));
        let output = self.workdir.detsim(&[]).args(line.split(' ')).arg("--out").arg(&out).output();
        let printed = text(&output.unwrap().stderr);
        let files = std::fs::read_dir(&out).into_iter().flatten().map(|it| it.unwrap().path());
        let reports = files.filter(|path| path.extension().is_some_and(|it| it == "html"));
        let html_report = reports.min_by_key(|path| (!path.ends_with("index.html"), path.clone()));
        std::fs::read_to_string(html_report.unwrap_or(out))
            .unwrap_or_else(|error| panic!("`{line}` wrote no report: {error}\n{printed}"))
    }

    fn add(&mut self, name: &str, html_report: &str) {
        let probe = format!("<script>{}</script><title>", include_str!("probe.js"));
        let file = self.workdir.0.join(format!("{name}.html"));
        std::fs::write(file, html_report.replacen("<title>", &probe, 1)).unwrap();
        self.reports.push(name.to_owned());
    }

    /// The defects of all reports: `run at 360 px: overlap: "a" and "b"`.
    fn defects(&self) -> Vec<String> {
        let frames = self.workdir.0.join("frames.html");
        let script = include_str!("frames.js");
        let script =
            format!("const reports = {:?}, screens = {SCREENS:?};\n{script}", self.reports);
        std::fs::write(&frames, format!("<body><script>{script}</script>")).unwrap();
        let output = Command::new(&self.program)
            .args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-component-update"])
            .args(["--disable-sync", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND"])
            .args(["--window-size=1500,1000", "--virtual-time-budget=600000", "--dump-dom"])
            .arg(format!("--user-data-dir={}", self.workdir.0.join("profile").display()))
            .arg(format!("file://{}", frames.display()))
            .output()
            .expect("chromium is installed, or DETSIM_CHROMIUM names a program");
        let dom = text(&output.stdout);
        let listed = dom.split_once("<body>BEGIN\n").and_then(|(_, it)| it.rsplit_once("END"));
        let (listed, _) = listed
            .unwrap_or_else(|| panic!("a report did not load: {dom}{}", text(&output.stderr)));
        listed.lines().map(str::to_owned).collect()
    }

    #[track_caller]
    fn assert_no_defects(&self) {
        let defects = self.defects();
        assert!(defects.is_empty(), "{}", defects.join("\n"));
    }
}

/// The report of `bench process`, from made-up measurements: real ones need servers and minutes.
fn servers() -> String {
    let round = |scale: u64| Round {
        latencies: (1..=1_000).map(|call| scale * (40_000 + call * call)).collect(),
        took: Duration::from_millis(20 * scale),
        cpu: Duration::from_millis(90 * scale),
        ..Round::default()
    };
    let load = |name: &str| Load {
        members: 3,
        name: name.to_owned(),
        clients: 64,
        offered: None,
        rounds: vec![vec![round(40)], vec![round(1)]],
    };
    let loads = ["get, serializable", "put, seen by 100 watchers"].map(load).to_vec();
    let report = Report { servers: vec!["etcd".to_owned(), "detcd".to_owned()], loads };
    report.html("detsim bench process --server etcd=/usr/local/bin/etcd --server detcd=./detcd")
}

#[test]
#[ignore = "needs Chromium: .ci/full html-reports"]
fn every_kind_of_report_is_legible_and_works() {
    let mut browser = Browser::new("reports");
    unpack(&browser.workdir, "porcupine");
    unpack(&browser.workdir, "robustness-3.6");
    let snapshot = "/../../tests/fixtures/database/3.6/snapshot.db";
    let snapshot = format!("{}{snapshot}", env!("CARGO_MANIFEST_DIR"));
    std::fs::copy(snapshot, browser.workdir.0.join("snapshot.db")).unwrap();
    let quiet = "a-scenario-with-a-rather-long-name.scenario";
    let server = super::rehearsals::detcd();
    for (name, line) in [
        ("run", &*format!("replay {quiet} --seed 1 --explain")),
        ("failure", "replay --explain restore.scenario --seed 2"),
        ("expected", "replay --explain bootstrap/token-collision-peer-hidden --seed 1"),
        ("certainty", "replay --explain wipe.scenario --seed 1 --certainty=5m"),
        ("porcupine", "check memory/register-cached-lines/history.json"),
        ("jepsen", "check jepsen.edn"),
        ("elle", "check elle.edn"),
        ("robustness", "check kubernetes/old-read-value-1"),
        ("index", &format!("run {quiet} wipe.scenario --seeds 1..2 -j 1 --shrink 0s")),
        ("sweep", "sweep --seeds 1..2 -j 1"),
        ("first-night", "nightly --budget 1s -j 1"),
        ("night", "nightly --budget 1s -j 1"),
        (
            "size",
            "bench --seeds 1..2 --zones a=3 --restart 2s --election-timeout 200ms,500ms --tolerate 10s",
        ),
        ("bench", "bench benchmarks/leader-loss --seeds 1..2 --variant pre-vote=false"),
        ("ramp", "bench --load 100/s..900/s --time 2s --disk iops=100 --seeds 1..2"),
        (
            "rehearsal",
            &format!("rehearse --backup snapshot.db --only backup,quota --server {server}"),
        ),
    ] {
        let html_report = browser.report_of(name, line);
        browser.add(name, &html_report);
    }
    // The last of 60 nights has a regression, a broken limit, and a plot of each figure.
    for night in 1..=60 {
        let sync = if night < 58 { "1ms..2ms" } else { "30ms..40ms" };
        let scenario = format!(
            "cluster n1\ndisk all sync-latency={sync} usual\nstart all\nexpect all ready\n\
             workload kv rate=50/s\nrun 500ms\nexpect p99 put < 20ms\n"
        );
        browser.workdir.write("load.scenario", &scenario);
        let name = format!("night-{night}");
        let html_report =
            browser.report_of(&name, "nightly load.scenario --seeds 1 --shrink 0s --archive long");
        assert!(!html_report.split_once("<main>").unwrap().1.contains('`'), "{html_report}");
        if [1, 60].contains(&night) {
            browser.add(&name, &html_report);
        }
    }
    browser.add("bench-process", &servers());
    browser.assert_no_defects();
}

#[test]
#[ignore = "needs Chromium: .ci/full html-reports"]
fn the_probe_finds_each_planted_defect() {
    let mut browser = Browser::new("planted-reports");
    let html_report = browser.report_of("failure", "replay --explain wipe.scenario --seed 1");
    let style = |rules: &str| ("</style>", format!("{rules}</style>"));
    let script = |sound, broken: &str| (sound, broken.to_owned());
    let planted = [
        ("script error", script("function drawOverview() {", "function drawOverview() { none();")),
        ("overlap", style(".story li > span { margin-left: -40px; }")),
        ("overlap", script("paint.fillText(shown, left,", "paint.fillText(shown, 0,")),
        ("broken word", style(".sentence { width: 4ch; overflow-wrap: anywhere; }")),
        ("title", style("header > h1 { flex: 0 0 4ch; }")),
        ("title", style("header { margin-top: 100vh; }")),
        ("finding", style("header > .command { height: 100vh; }")),
        ("finding", style(".findings > .sentence { margin-bottom: 100vh; }")),
        ("finding", style(".findings { max-height: 12px; overflow: auto; }")),
        ("selection", script("    showFinding(place);\n", "")),
    ];
    browser.add("sound", &html_report);
    for (number, (_, (sound, broken))) in planted.iter().enumerate() {
        assert!(html_report.contains(sound), "the report has no `{sound}`");
        browser.add(&format!("planted-{number}"), &html_report.replacen(sound, broken, 1));
    }
    let defects = browser.defects();
    let has = |prefix: &str| defects.iter().any(|defect| defect.starts_with(prefix));
    assert!(!has("sound"), "{defects:#?}");
    for (number, (kind, _)) in planted.iter().enumerate() {
        for [width, _] in SCREENS {
            let expected = format!("planted-{number} at {width} px: {kind}");
            assert!(has(&expected), "no {expected} in {defects:#?}");
        }
    }
}
