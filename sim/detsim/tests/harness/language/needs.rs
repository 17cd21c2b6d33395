//! Tests of which capabilities a scenario requires of the world that runs it.

use detsim::language::needs;
use detsim::language::parse;
use detsim::run::VOCABULARY;

fn needed(text: &str) -> String {
    let script = parse("test", text, VOCABULARY).expect("it is a script");
    let names: Vec<_> = needs(&script, VOCABULARY).map(|it| it.capability.name()).collect();
    names.join(" ")
}

#[test]
fn statements_nemeses_and_workloads_say_what_they_need() {
    for (statement, names) in [
        ("power-loss n1", "power-loss"),
        ("kill-at n1 after=sync", "crash-points"),
        ("kill-at n1 after=votes", "message-classes"),
        ("partition n1 | n2 class=votes", "message-classes"),
        ("half-open clients -> n1", "link-faults"),
        ("at 1s disk n2 read-only", "disk-faults"),
        ("disk n1 full", "full-disks"),
        ("clock n1 freeze", "clock-faults"),
        ("processor n1 step=1ms", "slow-processors"),
        ("stall n1 longest=1ms", "stalls"),
        ("start n1 server=2", "real-processes"),
        ("nemesis left-behind", "link-faults crash-points"),
        ("workload mixed streams=1%", "range-stream"),
        ("needs internals virtual-time", "internals virtual-time"),
        ("option gateway\nhttp /livez\nworkload monitor", "http http http"),
        ("option planted=read.local", "planted-defects"),
    ] {
        assert_eq!(needed(&format!("cluster n1 n2\n{statement}\nrun 2s\n")), names);
    }
}

#[test]
fn signals_damaged_files_and_the_end_of_a_fault_need_nothing() {
    let text = "option planted=none\ncluster n1 n2\nkill n1\ndisk n1 rot\ndisk n1 recover\n\
                kill-at n1 never\nprocessor n1 step=0s\nheal\nnemesis rot\nput k v\nrun 1s\n";
    assert_eq!(needed(text), "");
}
