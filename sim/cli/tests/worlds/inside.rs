//! Tests of `replay --stop-at`, and of the members' environment variables.

use super::{Workdir, assert_prints, failed_in_the_sandbox, printed, read, shell, write};

/// The disk hangs after 2 s, when the database has revision 2.
const HUNG: &str = "seed 1\ncluster n1\nstart all\nexpect all ready\nput a 1\nwait 2s\n\
                    disk n1 hang\nput b 2; expect ok\n";

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_stop_shows_where_etcd_waits_and_saves_a_database_that_etcdutl_reads() {
    let (workdir, world) = failed_in_the_sandbox("stopped");
    write(&workdir, "hung.scenario", HUNG);
    let plain = printed(&workdir, &format!("replay hung.scenario {world}"));
    let stopped = printed(&workdir, &format!("replay hung.scenario {world} --stop-at finding"));
    assert!(stopped.contains(plain.lines().find(|it| it.contains(", trace ")).unwrap()));
    let first = stopped.split_once("n1.goroutines\n").unwrap().1.lines().next().unwrap();
    assert!(first.contains(" syscall ") && first.contains(".go:"), "{stopped}");
    assert!(read(&workdir, "detsim-out/replay/latest/n1.goroutines").contains("wal.(*WAL).Save"));
    let etcdutl = scripts::peers::of_release("etcdutl", "3.6");
    let database = "$(find detsim-out/replay/latest/ -name db)";
    let status = shell(&workdir, &format!("{etcdutl:?} snapshot status -w json {database}"));
    assert!(status.contains("\"revision\":2,"), "{status}");
}

#[test]
fn a_stop_in_the_loop_world_saves_the_disk_of_that_moment() {
    let workdir = Workdir::new("stopped-loop");
    write(
        &workdir,
        "it.scenario",
        "seed 1\ncluster n1\nstart all\nwait 3s\nput needle 1\nwait 2s\n",
    );
    shell(&workdir, "$DETSIM replay it.scenario --stop-at 2s; ! grep -r needle detsim-out");
    shell(&workdir, "$DETSIM replay it.scenario --stop-at 4s; grep -r needle detsim-out");
    assert_prints(&workdir, "replay it.scenario --stop-at 1h", "the run ends earlier, at 7.");
    assert_prints(&workdir, "replay it.scenario --stop-at finding", "the run has no finding");
    assert_prints(&workdir, "replay it.scenario --stop-at 1s --gdb n1", "n1 runs no program");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn the_report_of_a_hang_has_goroutines() {
    let (workdir, world) = failed_in_the_sandbox("hang");
    let text = "option without-exemption=paused\ncluster n1\nstart all\nwait 12s\npause n1\n\
                get k timeout=8s; expect any\ncheck all\n";
    write(&workdir, "it.scenario", text);
    let run = format!("run it.scenario --seed 1 --shrink 0s --out hang {world}");
    assert_prints(&workdir, &run, "liveness");
    assert!(read(&workdir, "hang/it-1.html").contains("<code>etcdserver.(*EtcdServer).run "));
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_member_gets_its_variables_and_the_plan_keeps_them() {
    let (workdir, world) = failed_in_the_sandbox("variables");
    let text = "seed 1\ncluster n1 GODEBUG=inittrace=1\nstart all\nexpect n1 log=\"init os @\"\n";
    write(&workdir, "it.scenario", text);
    let process = world.replace("--world sandbox", "--world process");
    shell(&workdir, &format!("$DETSIM replay it.scenario {process}"));
    shell(&workdir, &format!("$DETSIM replay it.scenario {world} --bundle it.bundle"));
    shell(&workdir, "$DETSIM replay it.bundle --yes");
    assert_prints(&workdir, "replay it.scenario", "the loop world cannot");
    write(&workdir, "it.scenario", &text.replace("GODEBUG", "ETCD_WAL_DIR"));
    assert_prints(&workdir, &format!("replay it.scenario {process}"), "pass on `ETCD_WAL_DIR`");
}
