//! The CI pipeline. Each stage is timed, and a failure does not stop later stages. A final summary
//! lists the stages' outcomes and the test counts.

mod hosted;
mod sandbox;
mod scenarios;
mod stage;

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use self::stage::{Ending, Stage, Stages, Tally};
use crate::tidy::{self, Tree};

/// How much to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// What every change must pass.
    Change,
    /// Everything, against all supported etcd versions.
    Full,
}

impl Scope {
    /// The minor versions of etcd to compare with.
    fn minors(self) -> &'static [&'static str] {
        match self {
            Self::Change => &["3.6"],
            Self::Full => &["3.6", "3.5", "3.7"],
        }
    }
}

/// Whether to compare against real etcd binaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// The binaries must be found or built, or CI fails.
    Needed,
    /// The user opted out, which the summary reports.
    Skipped,
}

/// The only stage that needs more than a package registry: RustSec's database, from GitHub.
pub const ADVISORIES: &str = "advisories";

/// The releases of the replacement tests, some with another `--compat-version`.
const REPLACED: &str = "3.5.0 3.5.16 3.5 3.6 3.7 3.5.16/3.6";

/// What these tests need besides the pinned releases.
const OLD_RELEASES: [&str; 3] = ["3.4", "3.5.0", "3.5.16"];

/// Which parts of a run to skip.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// Skip all stages before this one.
    pub from: Option<&'a str>,
    /// Skip all stages whose names begin with none of these, unless there is none.
    pub only: &'a [&'a str],
    /// What to skip: languages of clients and programs, or `ADVISORIES`.
    pub without: &'a [&'a str],
}

/// Runs all stages in the repository at `root`. Returns whether all passed.
pub fn run(root: &Path, scope: Scope, peers: Peers, options: Options<'_>) -> bool {
    let mut stages = Stages::new(options.from, options.only);
    stages.command("format", cargo(root).args(["fmt", "--all", "--", "--check"]));
    stages.function("tidy", || tidy_stage(root));
    if scope == Scope::Full {
        stages.command("lint features", &mut lint(root, "detsim/planted"));
        stages.command("lint default", &mut lint(root, ""));
        stages.command("licences", &mut deny(root, &["licenses", "sources"]));
    }
    // In each pair, the second series uses the CPU time that the first leaves.
    stages.in_parallel(
        |stages| stages.command("build", &mut build(root)),
        |stages| obtain_peers(root, scope, peers, stages),
    );
    stages.in_parallel(
        |stages| with_servers(root, scope, peers, stages),
        |stages| stages.command("build tests", build(root).arg("--tests")),
    );
    stages.function("lint", || warnings(root));
    stages.function("one build", || one_build(root));
    stages.in_parallel(
        |stages| {
            tests(root, scope, peers, stages);
            if scope == Scope::Full {
                with_clients(root, peers, options, stages);
            }
        },
        |stages| {
            match scope {
                Scope::Change => scenarios::in_the_loop(root, scope, stages),
                Scope::Full => without_processes(root, options, stages),
            }
            sandbox::add(root, scope, peers, stages);
        },
    );
    report(stages)
}

/// Finds or builds the real etcd, and our Go programs that use its packages.
fn obtain_peers(root: &Path, scope: Scope, peers: Peers, stages: &mut Stages) {
    if peers == Peers::Skipped {
        let why = "WITHOUT PEERS: no comparison with a real etcd is required".to_owned();
        return stages.function("peers", || Ending::Skipped(why));
    }
    let script = |path: &str| Command::new(root.join("scripts").join(path));
    stages.command("peers", script("peers.sh").arg("--tools").args(scope.minors()));
    // For the pinned plans. If it appeared only during the tests, some would find it by chance.
    stages.command("pinned etcd", script("peers.sh").arg("3.7"));
    if scope == Scope::Full {
        let mut older = script("peers.sh");
        stages.command("older peers", older.arg(scenarios::REVERSING).args(OLD_RELEASES));
    }
    for name in ["walcheck", "boltcheck", "porcheck"] {
        stages.command(name, &mut script(&format!("{name}/build.sh")));
    }
}

/// The README's test command, and in a full run the tests of processes with other releases.
fn tests(root: &Path, scope: Scope, peers: Peers, stages: &mut Stages) {
    let mut test = linting(root);
    test.args(["test", "--workspace", "--no-fail-fast"]);
    if peers == Peers::Needed {
        test.env("DETCD_REQUIRE_PEERS", scope.minors().join(" "));
    }
    if scope == Scope::Full {
        test.env("DETCD_EVERY_BYTE", "1").env("DETCD_EVERY_SETTING", "1");
        test.env("DETSIM_HISTORIES", "100000");
    }
    stages.command("test", &mut test);
    if peers == Peers::Needed {
        // The test stage has already covered the default version.
        for minor in &scope.minors()[1..] {
            let mut test = test_binary(root, "process");
            test.env("DETCD_PEER_MINOR", minor).env("DETCD_REQUIRE_PEERS", minor);
            test.env("DETCD_EVERY_SETTING", "1");
            stages.command(&format!("processes {minor}"), &mut test);
        }
        if scope == Scope::Full {
            let mut test = test_binary(root, "process");
            test.args(["replacement::", "--test-threads=8"]).env(crate::peers::REPLACE, REPLACED);
            stages.command("replacement", &mut test);
        }
    }
}

/// The stages with real servers, which mostly wait.
fn with_servers(root: &Path, scope: Scope, peers: Peers, stages: &mut Stages) {
    if peers == Peers::Needed {
        let mut h2spec = Command::new(root.join("scripts/h2spec.sh"));
        stages.command("h2spec", h2spec.arg(scenarios::built("examples/h2spec")));
    }
    scenarios::with_detcd(root, scope, stages);
    if peers == Peers::Needed {
        scenarios::with_peers(root, scope, stages);
    }
}

/// Stages too slow for every change: a Kubernetes API server, client libraries and hostile clients.
fn with_clients(root: &Path, peers: Peers, options: Options<'_>, stages: &mut Stages) {
    let detcd = scenarios::built("detcd");
    if peers == Peers::Needed {
        let kubernetes = root.join("scripts/kubernetes.sh");
        stages.command("kubernetes", Command::new(&kubernetes).args(detcd.parent()));
        stages.command("kubernetes 3.7", Command::new(&kubernetes).args(["--etcd", "3.7"]));
        let mut libraries = Command::new(root.join("scripts/clients.sh"));
        let languages = options.without.iter().filter(|it| **it != ADVISORIES);
        libraries.args(languages.clone().flat_map(|it| ["--without", it]));
        stages.command("clients", libraries.arg(&detcd).args(scenarios::etcd(root, "3.6")));
        let mut programs = Command::new(root.join("tests/programs/run.sh"));
        programs.args(languages.flat_map(|it| ["--without", it]));
        stages.command("programs", programs.arg(scenarios::built("detsim")));
        let mut suite = Command::new(root.join("tests/linux/go.sh"));
        stages.command("linux", suite.arg(scenarios::built("detsim")));
        for guide in ["applications", "from-seed-to-cause"] {
            let mut examples = test_binary(root, "command");
            examples.arg("guides::").env("DETSIM_GUIDE", guide).env("DETSIM_FULL_GUIDES", "1");
            stages.command(guide, &mut examples);
        }
    }
    stages.command("hostile", Command::new(scenarios::built("examples/hostile")).arg(detcd));
}

/// The stages of a full run that do not depend on real time.
fn without_processes(root: &Path, options: Options<'_>, stages: &mut Stages) {
    scenarios::planted(root, stages);
    scenarios::with_tls(root, stages);
    scenarios::in_the_loop(root, Scope::Full, stages);
    in_a_browser(root, stages);
    under_prometheus(root, stages);
    stages.command("fuzz targets", &mut fuzz(root));
    hosted::add(root, stages);
    // Not run for every change, because a new advisory would fail unrelated changes.
    let left_out = || Ending::Skipped("WITHOUT ADVISORIES".to_owned());
    match options.without.contains(&ADVISORIES) {
        true => stages.function(ADVISORIES, left_out),
        false => stages.command(ADVISORIES, &mut deny(root, &[ADVISORIES])),
    };
}

/// Loads every kind of page in the browser that `DETSIM_CHROMIUM` names, or in one on the `PATH`.
fn in_a_browser(root: &Path, stages: &mut Stages) {
    let starts = |name: &&str| Command::new(name).arg("--version").output().is_ok();
    let installed = || ["chromium", "chromium-browser", "google-chrome"].into_iter().find(starts);
    match std::env::var_os("DETSIM_CHROMIUM").or_else(|| installed().map(Into::into)) {
        Some(browser) => {
            let mut test = test_binary(root, "command");
            stages.command("pages", test.arg("browser::").env("DETSIM_CHROMIUM", browser));
        }
        None => {
            let why = "WITHOUT CHROMIUM: no page was loaded in a browser".to_owned();
            stages.function("pages", || Ending::Skipped(why));
        }
    }
}

/// Compares the alerts of both servers, with the Prometheus that `DETCD_PROMETHEUS` names.
fn under_prometheus(root: &Path, stages: &mut Stages) {
    let why = "WITHOUT PROMETHEUS: DETCD_PROMETHEUS is not set".to_owned();
    match std::env::var_os("DETCD_PROMETHEUS") {
        Some(_) => stages.command("alerts", test_binary(root, "process").arg("alerts::")),
        None => stages.function("alerts", || Ending::Skipped(why)),
    };
}

/// Runs all tests, and lets them update their expected output.
pub fn bless(root: &Path) -> bool {
    let mut stages = Stages::default();
    stages.command("bless", cargo(root).args(["test", "--workspace"]).env("DETCD_BLESS", "1"));
    report(stages)
}

pub(crate) fn cargo(root: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root).env("CARGO_TERM_COLOR", "never");
    cargo
}

/// Cargo with a compiler that also lints. Cargo keeps its results apart from those of plain builds.
fn linting(root: &Path) -> Command {
    let mut cargo = cargo(root);
    cargo.env("RUSTC_WORKSPACE_WRAPPER", root.join(".cargo/clippy.sh"));
    cargo
}

fn build(root: &Path) -> Command {
    let mut build = linting(root);
    build.args(["build", "--workspace", "--bins", "--examples"]);
    build
}

/// Fails if the build had warnings. Cargo repeats them without compiling again.
fn warnings(root: &Path) -> Ending {
    let found = messages(build(root).arg("--tests"), "compiler-message");
    found.iter().filter_map(|it| it["message"]["rendered"].as_str()).for_each(|it| print!("{it}"));
    match found.len() {
        0 => Ending::Passed,
        count => Ending::Failed(format!("{count} warnings")),
    }
}

/// Also lints what the build leaves out: benchmarks, and the code of optional features.
fn lint(root: &Path, features: &str) -> Command {
    let mut lint = cargo(root);
    lint.args(["clippy", "--quiet", "--workspace", "--all-targets", "--features", features]);
    lint.args(["--", "-D", "warnings"]);
    lint
}

/// The README's two commands share their build: after that for the tests, nothing is left to do for
/// `detsim`. A feature that only a dev-dependency asks for is enough to break that.
fn one_build(root: &Path) -> Ending {
    let built = artifacts(linting(root).args(["build", "--bin", "detsim"]));
    let again = built.iter().filter(|it| it["fresh"] != true);
    let again: Vec<&str> = again.filter_map(|it| it["target"]["name"].as_str()).collect();
    if built.is_empty() {
        Ending::Failed("cargo has built nothing".to_owned())
    } else if again.is_empty() {
        Ending::Passed
    } else {
        Ending::Failed(format!("built again for `cargo run`: {}", again.join(", ")))
    }
}

/// What a cargo command has built or found fresh, as cargo describes it in JSON.
fn artifacts(cargo: &mut Command) -> Vec<Value> {
    messages(cargo, "compiler-artifact")
}

fn messages(cargo: &mut Command, reason: &str) -> Vec<Value> {
    let told = cargo.arg("--message-format=json").stderr(Stdio::null()).output();
    let told = String::from_utf8(told.map(|it| it.stdout).unwrap_or_default()).unwrap_or_default();
    let messages = told.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    messages.filter(|it| it["reason"] == reason).collect()
}

/// A binary of integration tests from the workspace build. `cargo test --package` would recompile
/// dependencies, because features resolve differently for a single package.
fn test_binary(root: &Path, name: &str) -> Command {
    let program = artifacts(linting(root).args(["test", "--workspace", "--no-run"]))
        .into_iter()
        .filter(|it| it["target"]["name"] == name && it["profile"]["test"] == true)
        .find_map(|it| it["executable"].as_str().map(str::to_owned));
    Command::new(program.unwrap_or_else(|| format!("tests/{name}")))
}

/// The fuzz targets are a workspace of their own: here they are compiled, not run.
fn fuzz(root: &Path) -> Command {
    let mut check = cargo(root);
    check.args(["check", "--quiet", "--manifest-path", "server/fuzz/Cargo.toml"]);
    check.args(["--target-dir", "target/fuzz"]);
    check
}

fn tidy_stage(root: &Path) -> Ending {
    let findings = match Tree::read(root) {
        Ok(tree) => tidy::check(&tree),
        Err(error) => return Ending::Failed(error.to_string()),
    };
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => Ending::Passed,
        count => Ending::Failed(format!("{count} findings")),
    }
}

/// Checks of `cargo deny`.
fn deny(root: &Path, checks: &[&str]) -> Command {
    let mut deny = Command::new(root.join("scripts/deny.sh"));
    deny.args(checks);
    deny
}

/// Prints the stages' outcomes. The last line has the total test counts.
fn report(stages: Stages) -> bool {
    let stages: Vec<Stage> = match stages.finish() {
        Ok(stages) => stages,
        Err(error) => {
            eprintln!("{error}");
            return false;
        }
    };
    println!();
    for stage in &stages {
        let ending = match &stage.ending {
            Ending::Passed => "ok".to_owned(),
            Ending::Skipped(why) => why.clone(),
            Ending::Failed(how) => format!("FAILED: {how}"),
        };
        println!("{:<14} {:>7.1} s  {ending}", stage.name, stage.took.as_secs_f64());
    }
    let total = stage::elapsed(&stages).as_secs_f64();
    println!("{:<14} {total:>7.1} s", "all");
    let tests = stages.iter().fold(Tally::default(), |sum, stage| sum.and(stage.tests));
    println!("\n{} passed, {} failed, {} skipped", tests.passed, tests.failed, tests.skipped);
    stages.iter().all(|stage| !matches!(stage.ending, Ending::Failed(_)))
}
