//! Measures how often rehearsals give the right advice, on the files in
//! `tests/fixtures/rehearsals`.

use super::{Done, FIXTURES, Workdir, write};

/// For each file of a group, calls `check` with a directory that holds only that file, the file's
/// name and its text.
fn for_each_file(group: &str, count: usize, check: impl Fn(&Workdir, &str, &str)) {
    let files = Vec::from_iter(
        std::fs::read_dir(format!("{FIXTURES}/rehearsals/{group}")).unwrap().flatten(),
    );
    assert_eq!(files.len(), count);
    for file in files {
        let name = file.file_name().into_string().unwrap();
        let text = std::fs::read_to_string(file.path()).unwrap();
        let workdir = Workdir::new(&format!("score-{name}"));
        write(&workdir, &name, &text);
        check(&workdir, &name, &text);
    }
}

/// Asserts that the rehearsal gives exactly one decision, and that it is the right one. If it comes
/// with a patch, `patch` must apply it, and the patched file must pass.
fn is_fixed(workdir: &Workdir, name: &str, text: &str) {
    let header = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    let line =
        format!("rehearse {name} --server etcd=3.6 --fail-on caveats {}", header("# Options: "));
    let Done { code, printed, .. } = Done::of(workdir, &line);
    assert!(
        code != Some(0) && printed.contains(header("# Change: ")) && !printed.contains("\n2. "),
        "{printed}"
    );
    let has_failed_later =
        printed.lines().any(|it| it.starts_with("failed") && it.contains("ageing"));
    assert_eq!(has_failed_later, line.contains("ageing"), "{printed}");
    if let Some((_, rest)) = printed.split_once("Apply the patch with `") {
        let command = ["-c", rest.split('`').next().unwrap()];
        let status = std::process::Command::new("sh")
            .args(command)
            .current_dir(&workdir.0)
            .output()
            .unwrap()
            .status;
        assert!(status.success() && printed.contains("that fixes it"), "{printed}");
        assert!(!printed.contains("is not safe"), "{printed}");
        Done::of(workdir, &line).assert(0, &["No step has failed"]);
    }
}

#[test]
#[ignore = "needs etcd: .ci/full rehearsals"]
fn mistakes_on_hosts_are_named() {
    for_each_file("hosts", 8, is_fixed);
}

#[test]
#[ignore = "needs etcd: .ci/full rehearsals"]
fn mistakes_that_prevent_a_start_are_named() {
    for_each_file("startup", 8, is_fixed);
}

#[test]
#[ignore = "needs etcd: .ci/full rehearsals"]
fn mistakes_in_containers_are_named() {
    for_each_file("containers", 9, is_fixed);
}

#[test]
#[ignore = "needs etcd: .ci/full rehearsals"]
fn invented_mistakes_are_named() {
    for_each_file("invented", 9, is_fixed);
}

#[test]
#[ignore = "needs etcd: .ci/full rehearsals"]
fn sound_files_pass_strictly() {
    for_each_file("sound", 5, |workdir, name, text| {
        let options = text.lines().find_map(|line| line.strip_prefix("# Options:")).unwrap_or("");
        // A file without a launcher does not show whether the data lasts.
        let has_launcher = !["etcd.env", "etcd.yaml"].contains(&name);
        let answer = if has_launcher { "Nothing needs" } else { "could not see every" };
        Done::of(workdir, &format!("rehearse {name} --server etcd=3.6 --fail-on caveats{options}"))
            .assert(0, &[answer, "a client lost its lock", "highest Raft index"]);
    });
}
