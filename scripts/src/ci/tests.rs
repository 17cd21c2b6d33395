//! Tests of `.ci/full`, on small repositories with tables of their own.

use std::path::PathBuf;
use std::process::Command;

use super::*;

const TABLE: &str = r#"
prelude = 'counts() { echo "test result: ok. $1 passed; 0 failed; 1 ignored"; }'
job = [
  { name = "good", about = "", quick = true, realtime = true, steps = ["counts 2"] },
  { name = "bad", about = "", steps = ["false | true", "true", "false; true", "counts 0"] },
  { name = "needs-{}", about = "", each = ["1", "75"], needs = ["{}"], steps = ["true"] },
]"#;

struct Repository(PathBuf);

impl Repository {
    fn new(name: &str) -> Repository {
        let root = std::env::temp_dir().join(format!("detcd-jobs-{}-{name}", std::process::id()));
        std::fs::create_dir_all(root.join(".ci")).unwrap();
        std::fs::write(root.join(table::PATH), TABLE).unwrap();
        let repository = Repository(root);
        repository.shell("git init && echo 'exit $1' >.ci/need.sh");
        repository.commit();
        repository
    }

    fn shell(&self, line: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(&self.0);
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn commit(&self) {
        self.shell("git add . && git -c user.name=a -c user.email=a commit -m a");
    }

    fn is_stale(&self, name: &str) -> bool {
        let table = Table::parse(TABLE).unwrap();
        select(&self.0, &table, &["stale"]).unwrap().iter().any(|job| job.name == name)
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn only_a_job_that_ran_and_passed_is_green() {
    let repository = Repository::new("outcomes");
    for name in ["bad", "needs-1", "needs-75"] {
        assert_eq!(run(&repository.0, &["--parallel", "good", name]), Ok(false));
        assert!(repository.is_stale(name));
    }
    let results = results::read(&repository.0).unwrap();
    let outcomes: Vec<_> = results.iter().map(|last| last.result).collect();
    assert_eq!(outcomes, [Outcome::Failed, Outcome::Passed, Outcome::Failed, Outcome::NotRun]);
    assert_eq!(results[0].causes, ["false | true", "false; true", "counts 0"]);
    let listed = list(&repository.0, &Table::parse(TABLE).unwrap()).unwrap();
    assert!(listed.contains("3 of 4 jobs are stale"), "{listed}");
}

#[test]
fn a_result_is_stale_once_any_other_file_has_changed() {
    let repository = Repository::new("stale");
    assert!(repository.is_stale("good"));
    assert_eq!(run(&repository.0, &["quick"]), Ok(true));
    repository.commit();
    assert!(!repository.is_stale("good"));
    repository.shell("touch new");
    assert!(repository.is_stale("good"));
    repository.commit();
    assert!(repository.is_stale("good"));

    // A pass with changes says nothing about the commit without them.
    repository.shell("echo a >new");
    assert_eq!(run(&repository.0, &["good"]), Ok(true));
    repository.shell("git checkout new");
    assert!(repository.is_stale("good"));
}

#[test]
fn a_typo_is_an_error_and_runs_nothing() {
    let repository = Repository::new("typos");
    let error = |arguments: &[&str]| run(&repository.0, arguments).unwrap_err();
    assert!(error(&["good", "godo"]).starts_with("There is no job `godo`."));
    assert!(error(&["good", "--only"]).starts_with("`--only` is not an option."));
    assert!(error(&["--parallel"]).starts_with("No job is named."));
    assert!(repository.is_stale("good"));
    for (right, wrong, expected) in [
        ("quick", "quik", "unknown field `quik`"),
        ("bad", "good", "two jobs are called `good`"),
        (r#"["counts 2"]"#, "[]", "`good` has no steps"),
    ] {
        assert!(Table::parse(&TABLE.replace(right, wrong)).unwrap_err().contains(expected));
    }
}

#[test]
fn the_closing_lines_of_tests_are_added_up() {
    let lines = [
        "test result: ok. 23 passed; 0 failed; 1 ignored; 4 filtered out; finished in 0.00s",
        "test result: FAILED. 6 passed; 2 failed; 0 ignored; 0 measured",
    ];
    assert_eq!(Tally::of(&lines.map(str::to_owned)), Tally { passed: 29, failed: 2, ignored: 1 });
}
