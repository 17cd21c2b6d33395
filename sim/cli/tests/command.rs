//! End-to-end tests of the `detsim` command.

#[cfg(test)]
mod apps;
#[cfg(test)]
mod arguments;
#[cfg(test)]
mod benchmarks;
#[cfg(test)]
mod browser;
#[cfg(test)]
mod campaigns;
#[cfg(test)]
mod confinement;
#[cfg(test)]
mod demands;
#[cfg(test)]
mod demonstrations;
#[cfg(test)]
mod evidence;
// These tests need the sandbox.
#[cfg(test)]
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod gates;
#[cfg(test)]
mod guides;
#[cfg(test)]
mod histories;
#[cfg(test)]
mod lies;
#[cfg(test)]
mod nights;
#[cfg(test)]
mod profiles;
#[cfg(test)]
mod rehearsals;
#[cfg(test)]
mod replays;
// All of these tests need the sandbox.
#[cfg(test)]
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod runbooks;
#[cfg(test)]
mod slips;
#[cfg(test)]
mod stored;
#[cfg(test)]
mod verdicts;
#[cfg(test)]
mod wording;
#[cfg(test)]
mod worlds;

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use scripts::peers::skip;

/// A test's temporary working directory.
struct Workdir(PathBuf);

impl Workdir {
    fn new(name: &str) -> Workdir {
        let process = std::process::id();
        let directory = std::env::temp_dir().join(format!("detsim-command-{process}-{name}"));
        let _ = std::fs::remove_dir_all(&directory);
        std::fs::create_dir_all(&directory).expect("temporary directories can be made");
        Workdir(directory)
    }

    fn executable(&self, name: &str, script: &str) -> PathBuf {
        let path = self.0.join(name);
        std::fs::write(&path, script).expect("the directory is ours");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755))
            .expect("the file is ours");
        path
    }

    fn detsim(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_detsim"));
        command.args(arguments).current_dir(&self.0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.detsim(arguments).output().expect("the program was built")
    }
}

impl Drop for Workdir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Waits for up to a minute until something holds, and returns whether it does.
#[must_use]
#[allow(clippy::disallowed_methods, reason = "it waits for real processes")]
fn eventually(holds: impl Fn() -> bool) -> bool {
    (0..6_000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        holds()
    })
}

/// Whether the sandbox works on this machine. If not, the calling test is reported as skipped.
fn has_sandbox() -> bool {
    detsim_sandbox::probe().inspect_err(|unavailable| skip(&unavailable.to_string())).is_ok()
}

/// The `detcd` that was built with these tests. If it is missing or cannot run on this system, the
/// calling test is reported as skipped.
fn runnable_detcd() -> Option<PathBuf> {
    let detcd = Path::new(env!("CARGO_BIN_EXE_detsim")).with_file_name("detcd");
    if cfg!(target_os = "linux") && detcd.is_file() {
        return Some(detcd);
    }
    skip("it needs Linux, and the detcd that `cargo build --bin detcd` builds");
    None
}

fn interrupt(child: &Child) {
    kill_process(Pid::from_child(child), Signal::INT).expect("the child runs");
}

#[test]
fn exits_quietly_on_a_broken_pipe() {
    let workdir = Workdir::new("pipe");
    for what in [&["list"][..], &["list", "flags"], &["completions", "bash"]] {
        // Close the read end before the command starts.
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut child = workdir.detsim(what).stdout(writer).spawn().unwrap();
        let mut stderr = String::new();
        child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        assert_eq!(stderr, "", "{what:?}");
        assert_eq!(child.wait().unwrap().code(), Some(141), "{what:?}");
    }
}

#[test]
fn a_plan_that_was_cut_short_is_refused() {
    let workdir = Workdir::new("cut");
    workdir.write("it", "cluster n1\nstart all\nput k v\nget k; expect value=w\ncheck all\n");
    workdir.check("run it --seed 1 --shrink 0s --out out", 7, &[]);
    let plan = std::fs::read_to_string(workdir.0.join("out/it-1.plan")).unwrap();
    for end in ["put k", "# The next line", "check all", "all\n# End", "of file"] {
        workdir.write("cut.plan", &plan[..plan.rfind(end).expect(end)]);
        for command in ["replay", "run", "shrink", "fmt"] {
            workdir.check(&format!("{command} cut.plan"), 2, &["cut.plan: the file is truncated"]);
        }
    }
    let format = format!("format={}", detsim_record::Build::FORMAT);
    let old = plan[..plan.find("# The next line").unwrap()].replace(&format, "format=1");
    workdir.write("old.plan", old.trim_end());
    workdir.check("replay old.plan", 2, &["ends in the middle of a line"]);
    workdir.write("old.plan", &old.replace("value=w", "value=v"));
    workdir.check("replay old.plan", 6, &["whether the file was truncated"]);
}

#[test]
fn each_failed_run_gets_its_own_replayable_artifacts() {
    let workdir = Workdir::new("failed");
    std::fs::write(workdir.0.join("it"), "cluster n1\nstart all\nput k v\nget k; expect value=w\n")
        .unwrap();
    for number in ["1", "2"] {
        let output = workdir.run(&["run", "it", "--seed", "3"]);
        assert_eq!(output.status.code(), Some(7), "{}", text(&output.stderr));
        assert!(!output.stdout.contains(&0x1b), "colours in a pipe");
        let directory = Path::new("detsim-out/run").join(number);
        assert!(text(&output.stdout).contains(&directory.join("index.html").display().to_string()));
        for ending in ["plan", "json", "html"] {
            let file = directory.join(format!("it-3.{ending}")).display().to_string();
            let output = workdir.run(&["replay", &file]);
            assert_eq!(output.status.code(), Some(7), "{file}: {}", text(&output.stderr));
            assert!(text(&output.stdout).contains("expect/answer"), "{file}");
        }
    }
    assert_eq!(
        std::fs::read_link(workdir.0.join("detsim-out/run/latest")).unwrap(),
        Path::new("2")
    );
    let refused = workdir.run(&["run", "it", "--seed", "3", "--out", "detsim-out/run/1"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("already contains files"));
}

#[test]
fn the_seed_option_overrides_the_seed_of_a_plan() {
    let workdir = Workdir::new("plan");
    std::fs::write(
        workdir.0.join("plan"),
        "seed 7\ncluster n1\nstart all\nget k; expect value=w\n",
    )
    .unwrap();
    for (named, seed) in [(&[][..], 7), (&["--seed", "3"], 3)] {
        let shown = [
            ("run", format!("plan-{seed}-small.scenario")),
            ("replay", format!("with seed {seed} ")),
        ];
        for (command, seed) in shown {
            let output = workdir.run(&[&[command, "plan"], named].concat());
            let printed = text(&output.stdout);
            let stderr = text(&output.stderr);
            assert_eq!(output.status.code(), Some(7), "{command}: {stderr}");
            assert!(printed.contains(&seed), "{command} {named:?}: {printed}");
        }
    }
}

#[test]
fn a_report_that_cannot_be_written_fails_the_command() {
    let workdir = Workdir::new("unwritable");
    std::fs::write(workdir.0.join("it"), "cluster n1\nstart all\nput k v\ncheck all\n").unwrap();
    let at_once = workdir.run(&["run", "it", "--seed", "1", "--out", "it/below"]);
    assert_eq!(at_once.status.code(), Some(2));
    assert!(text(&at_once.stderr).starts_with("cannot write reports to it/below: "));
    let late = workdir.run(&["run", "it", "--seed", "1", "--junit", "it/below.xml"]);
    assert_eq!(late.status.code(), Some(5), "{}", text(&late.stderr));
    assert!(text(&late.stderr).contains("reports could not be saved: it/below.xml"));
}

#[test]
fn version_shows_a_digest_and_the_bare_command_takes_run_options() {
    let workdir = Workdir::new("itself");
    let version = text(&workdir.run(&["--version"]).stdout);
    let digest = version.split_once("(binary ").map(|(_, rest)| rest.trim_end_matches(")\n"));
    assert_eq!(digest.map(str::len), Some(16), "{version}");
    let refused = workdir.run(&["--seeds", "5..1"]);
    assert!(text(&refused.stderr).contains("expected a range like"), "{}", text(&refused.stderr));
}

#[test]
fn a_shrunk_run_still_fails() {
    let workdir = Workdir::new("small");
    let long = "cluster n1 n2 n3\nstart all\nexpect all ready\nworkload register clients=2\n\
                nemesis pause every=100ms..200ms for=50ms\nrun 1s\nheal\nget k; expect value=w\n";
    std::fs::write(workdir.0.join("long"), long).unwrap();
    std::fs::write(workdir.0.join("sound"), "cluster n1\nstart all\nput k v\n").unwrap();
    let output = workdir.run(&["shrink", "long"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let file = "detsim-out/shrink/1/long-1.scenario";
    let small = std::fs::read_to_string(workdir.0.join(file)).unwrap();
    assert!(text(&output.stdout).starts_with(&small));
    assert!(small.starts_with("# expect/answer, from long.\n"), "{small}");
    assert!(small.contains("get k") && !small.contains("pause"), "{small}");
    assert!(!small.contains("workload"), "{small}");
    assert_eq!(workdir.run(&["replay", file]).status.code(), Some(7));
    let refused = workdir.run(&["shrink", "sound", "--seed", "3"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("has nothing to shrink"));
}

#[test]
fn a_run_is_compared_with_itself_without_one_of_its_lines() {
    let workdir = Workdir::new("diff");
    let script = "cluster n1 n2 n3\nstart all\nworkload register\nat 2s kill leader\nrun 5s\n";
    std::fs::write(workdir.0.join("it"), format!("{script}check all\n")).unwrap();
    let output = workdir.run(&["replay", "it", "--seed", "3", "--without", "kill"]);
    let printed = text(&output.stdout);
    assert!(printed.starts_with("without `at 2s kill leader`\n"), "{printed}");
    assert!(printed.contains("\nidentical until 2.0"), "{printed}");
    let output = workdir.run(&["replay", "it", "--seed", "3", "--diff"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("--without"), "{}", text(&output.stderr));
}

#[test]
fn enumeration_heals_its_own_crash_points_but_no_fault_of_the_scenario() {
    let workdir = Workdir::new("enumerate-heals");
    // The count of disk operations ends at the `heal`.
    let operations = |lines: &str| {
        workdir.write(
            "it",
            &format!("cluster n1 n2 n3\nstart all\nworkload register rate=5/s\nrun 2s\n{lines}converge\ncheck all\n"),
        );
        let printed = workdir.check("enumerate it --members n1 --at 1 --ending torn", 0, &[]);
        printed.lines().next().unwrap().to_owned()
    };
    assert_eq!(operations(""), operations("heal\n"));
    assert_ne!(operations("pause n3\nresume n3\n"), operations("pause n3\nresume n3\nheal\n"));
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn merge_fails_on_missing_or_truncated_shards() {
    let workdir = Workdir::new("merge");
    for (part, out) in [("1/2", "one"), ("2/2", "two")] {
        workdir.run(&["sweep", "--seeds", "1..2", "--faults", "1s", "--shard", part, "--out", out]);
    }
    let merge = |parts: &[&str]| {
        let output = workdir.run(&[&["merge", "--junit", "all.xml"], parts].concat());
        (output.status.code(), std::fs::read_to_string(workdir.0.join("all.xml")).unwrap())
    };
    assert_eq!(merge(&["one", "two"]).0, Some(0));
    let (code, cases) = merge(&["one"]);
    assert!(code == Some(5) && cases.contains("shard 2/2 is missing"), "{cases}");
    let file = workdir.0.join("two/sweep.jsonl");
    let lines = std::fs::read(&file).unwrap();
    std::fs::write(file, &lines[..lines.len() - 100]).unwrap();
    let (code, cases) = merge(&["one", "two"]);
    assert!(code == Some(5) && cases.contains("two did not finish"), "{cases}");
}

#[test]
fn a_sweep_with_json_output_shrinks_its_failures() {
    let workdir = Workdir::new("json-shrink");
    let sweep = ["sweep", "--seeds", "1..1", "--faults", "1s", "--out", "it", "--json"];
    assert!(workdir.run(&sweep).status.success());
    // No seed fails, so resume from a log that claims one did.
    let log = workdir.0.join("it/sweep.jsonl");
    let failed = std::fs::read_to_string(&log).unwrap().replace("\"passed\"", "\"safety\"");
    std::fs::write(log, failed).unwrap();
    let output = workdir.run(&[&sweep[..], &["--resume"]].concat());
    assert!(text(&output.stderr).contains("shrinking "), "{output:?}");
    serde_json::from_slice::<serde_json::Value>(&output.stdout).expect("only JSON is printed");
}

#[test]
fn fmt_checks_standard_input() {
    let workdir = Workdir::new("fmt-input");
    let file = workdir.0.join("input");
    for (input, code) in [("cluster   n1\n", 2), ("cluster n1\n", 0)] {
        std::fs::write(&file, input).unwrap();
        let mut command = workdir.detsim(&["fmt", "--check", "-"]);
        let output = command.stdin(std::fs::File::open(&file).unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[test]
fn fmt_takes_the_scenarios_below_a_directory() {
    let workdir = Workdir::new("fmt-directory");
    std::fs::create_dir_all(workdir.0.join("a/b")).unwrap();
    assert_eq!(workdir.run(&["fmt", "--check", "a"]).status.code(), Some(2));
    std::fs::write(workdir.0.join("a/b/it.scenario"), "cluster   n1\n").unwrap();
    std::fs::write(workdir.0.join("a/README.md"), "not a scenario\n").unwrap();
    assert_eq!(text(&workdir.run(&["fmt", "--check", "a"]).stdout), "a/b/it.scenario\n");
    assert!(workdir.run(&["fmt", "a"]).status.success());
    assert!(workdir.run(&["fmt", "--check", "a"]).status.success());
}
