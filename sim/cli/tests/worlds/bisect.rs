//! Tests of `detsim bisect` with one real etcd. A guide bisects real releases.

use super::{SCENARIO, assert_prints, failed_in_the_sandbox, write};

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn git_gets_a_skip_for_whatever_proves_nothing() {
    let (workdir, world) = failed_in_the_sandbox("bisected");
    let etcd = world.split_once("etcd=").unwrap().1;
    write(&workdir, "right.scenario", &SCENARIO.replace("value=2", "value=1"));
    write(&workdir, "skipped.scenario", &SCENARIO.replace("start all", "start all server=2"));
    for (scenario, binary, options, code) in [
        ("wrong", etcd, "", 1),
        ("wrong", etcd, "--find-fix", 0),
        ("wrong", etcd, "--finding watch/undelivered", 125),
        ("right", etcd, "", 0),
        ("right", etcd, "--seeds 1..1", 125),
        ("right", "./unbuilt", "", 125),
        ("skipped", etcd, "", 125),
        ("right", etcd, "--finding watch/undeliverd", 128),
        ("right", etcd, "--accept nonsense", 128),
        ("right", etcd, "--nonsense", 128),
        ("missing", etcd, "", 128),
    ] {
        let line = format!("bisect {scenario}.scenario {binary} --failure-rate 95% {options}");
        let output = workdir.run(&Vec::from_iter(line.split_whitespace()));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    }
    let same = format!("{etcd} {etcd} --seeds 1..1");
    assert_prints(&workdir, &format!("bisect wrong.scenario {same}"), "the other must pass");
    assert_prints(&workdir, &format!("bisect right.scenario {same}"), "neither ");
}
