//! Tests that files and locks behave as on Linux.

use super::applications::application;
use super::*;

/// The seeds of one run of `sequences.c`. Its mappings keep descriptors open until it ends.
const SEEDS_PER_RUN: u64 = 15;

/// The lines that lead to the first difference between two outputs, from their seed on.
fn first_difference(native: &str, sandboxed: &str) -> Option<String> {
    let lines = |text| str::lines(text).chain(["(the end)"]);
    let mut shared = Vec::new();
    for (native, sandboxed) in lines(native).zip(lines(sandboxed)) {
        if native != sandboxed {
            let shared = shared.join("\n");
            return Some(format!("{shared}\n\nLinux:   {native}\nsandbox: {sandboxed}"));
        }
        if native.starts_with("seed ") {
            shared.clear();
        }
        shared.push(native);
    }
    None
}

/// What `sequences.c` prints on Linux, on the file system of the temporary directory.
fn sequences_natively(program: &Path, seeds: &str) -> String {
    let directory = std::env::temp_dir().join(format!("detsim-sequences-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let mut command = std::process::Command::new(program);
    let output = command.arg("native").args(seeds.split(' ')).current_dir(&directory).output();
    std::fs::remove_dir_all(&directory).unwrap();
    let output = output.unwrap();
    assert!(output.status.success(), "seeds {seeds}: {:?}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

/// `DETSIM_FILE_SEEDS=FIRST..LAST` chooses other seeds.
#[test]
fn random_file_and_lock_calls_have_the_results_that_they_have_on_linux() {
    need_sandbox!();
    let program = compile_file("sequences.c", "sequences", &[]).unwrap();
    let seeds = std::env::var("DETSIM_FILE_SEEDS").unwrap_or("1..45".to_owned());
    let (first, last) = seeds.split_once("..").expect("a range of seeds");
    let [first, last]: [u64; 2] = [first, last].map(|seed| seed.parse().expect("a seed"));
    assert!(first <= last, "{seeds} has no seed");
    for first in (first..=last).step_by(SEEDS_PER_RUN as usize) {
        let seeds = format!("{first} {}", last.min(first + SEEDS_PER_RUN - 1));
        let native = sequences_natively(&program, &seeds);
        let mut hosts = Hosts::new(first);
        let host = hosts.start_command(&format!("sandbox {seeds}"), application(&program));
        if let Some(difference) = first_difference(&native, hosts.output(host)) {
            panic!("{difference}");
        }
    }
}

/// The expected lines are those of a full ext4 or tmpfs, which only root can set up.
#[test]
fn a_full_disk_takes_writes_only_where_a_file_has_space() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let host = hosts.start("reserved");
    hosts.pass(SECOND / 2);
    hosts.kernel.disk(host).inject(Fault::Full);
    let expected = "\
        written: 4\n\
        reserved: 4\n\
        reserved beyond the end: 4\n\
        partly reserved: 2\n\
        hole: No space left on device\n\
        punched: No space left on device\n\
        reserve again: 0\n\
        reserve more: No space left on device\n\
        reserve more beyond the end: No space left on device\n\
        extend: 0\n\
        new file: No space left on device\n";
    assert_eq!(hosts.output(host), expected);
}
