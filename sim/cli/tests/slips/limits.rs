//! Tests that input past a limit is refused with little memory and little CPU time.

use std::process::Command;

use super::super::text;
use super::{RUN, THREE, Workdir};

/// Runs a command line that must be refused. The limit on CPU time only ends a hang.
#[track_caller]
fn assert_refused(workdir: &Workdir, line: &str, said: &str) {
    let memory = if cfg!(target_os = "linux") { "ulimit -v 2000000;" } else { "" };
    let script = format!("{memory} ulimit -t 20; exec \"$0\" {line}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_detsim")]).current_dir(&workdir.0);
    let output = shell.output().unwrap();
    let error = text(&output.stderr);
    assert!(output.status.code() == Some(2) && error.contains(said), "{line}: {error:.300}");
}

#[test]
fn a_scenario_past_a_limit_is_refused() {
    let workdir = Workdir::new("limits-scenarios");
    let nested = format!("{}put k v{}", "txn then ( ".repeat(3_000), " )".repeat(3_000));
    let loops = format!("{}put k v\n{}", "repeat 1\n".repeat(100_000), "end\n".repeat(100_000));
    let long = format!("repeat 10000\n{}end", "put k ${round}\n".repeat(200));
    for (lines, limit) in [
        ("put a b size=100GB", "limit of 64MB"),
        ("workload register size=1GB\nrun 1s", "limit of 64MB"),
        ("workload register clients=1000000000\nrun 1s", "limit of 100000"),
        ("workload kv rate=1000000000/s\nrun 1s", "limit of 1000000/s"),
        ("workload mixed keys=1000000000\nrun 1s", "limit of 1000000"),
        ("option connections=1000000000", "limit of 100000"),
        ("run 36500d", "limit of 400d"),
        ("repeat 1000\nwait 1d\nend", "limit of 400d"),
        (&nested, "limit of 100 levels"),
        (&loops, "limit of 100 levels"),
        (&long, "limit of 1000000 lines"),
    ] {
        workdir.write("it.scenario", &format!("{THREE}{lines}\n"));
        assert_refused(&workdir, RUN, limit);
    }
    for count in [300, 1_000_000] {
        let members = String::from_iter((0..count).map(|number| format!(" n{number}")));
        workdir.write("it.scenario", &format!("cluster{members}\nstart all\n"));
        assert_refused(&workdir, RUN, "past the limit of");
    }
}

#[test]
fn an_option_or_a_file_past_a_limit_is_refused() {
    let workdir = Workdir::new("limits-options");
    let zones = Vec::from_iter((0..20).map(|number| format!("z{number}=7"))).join(",");
    for (line, limit) in [
        ("bench --time 36500d", "limit of 400d"),
        ("sweep --faults 36500d", "limit of 400d"),
        ("bench --load 1000000000/s", "1000000/s"),
        ("bench --load size=100GB", "at most"),
        (&format!("bench --zones {zones} --rtt 2ms"), "limit of 64 hosts"),
    ] {
        assert_refused(&workdir, line, limit);
    }
    for (file, line, limit) in [
        ("it.scenario", RUN, "64MB"),
        ("big.edn", "check big.edn", "256MB"),
        ("big", "run --muted big", "8MB"),
        ("big", "bench --disk big", "8MB"),
        ("big", "sweep big", "8 MB"),
    ] {
        std::fs::File::create(workdir.0.join(file)).unwrap().set_len(1 << 30).unwrap();
        assert_refused(&workdir, line, &format!("larger than {limit}"));
    }
    let doubling = "A=$A$A$A$A$A$A$A$A$A$A\n".repeat(12);
    workdir.write("start.sh", &format!("#!/bin/sh\nA=a\n{doubling}etcd --name \"$A\"\n"));
    assert_refused(&workdir, "rehearse start.sh --dry-run", "128KB");
}
