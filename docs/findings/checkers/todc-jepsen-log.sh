#!/usr/bin/env bash
# todc-utils 0.1.1: the checker of Jepsen's etcd logs passes a wrong history and refuses correct
# ones.
#
# Expected: after a swap from 3 to 12 a register holds 12. A read that timed out tells nothing.
# Instead: `history_from_log` keeps only the first digit of what a swap writes, so that reading 12
# is a violation and reading 1 is none. And a read that timed out is taken as proof that the
# register was not empty.
# Why it matters: the verdict is wrong in both directions, without an error, as soon as a workload
# counts beyond 9 or a fault comes before the first write.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

rust_program 'todc-utils = "=0.1.1"' <<'END'
use todc_utils::specifications::etcd::{history_from_log, EtcdSpecification};
use todc_utils::WGLChecker;

fn judge(what: &str, steps: &[&str]) {
    let path = std::env::args().nth(1).expect("a file");
    let log: String = steps.iter().map(|step| format!("INFO jepsen.util - 0 {step}\n")).collect();
    std::fs::write(&path, log).unwrap();
    let verdict = WGLChecker::<EtcdSpecification>::is_linearizable(history_from_log(path));
    println!("{what}: linearizable: {verdict}");
}

fn main() {
    for (new, read) in [(4, 4), (4, 1), (12, 12), (12, 1)] {
        let steps = [
            ":invoke :write 3",
            ":ok :write 3",
            &format!(":invoke :cas [3 {new}]"),
            &format!(":ok :cas [3 {new}]"),
            ":invoke :read nil",
            &format!(":ok :read {read}"),
        ];
        judge(&format!("swapped to {new}, read {read}"), &steps);
    }
    judge("only a read that timed out", &[":invoke :read nil", ":fail :read :timed-out"]);
}
END

shows "$program" "$work/jepsen.log" <<'END'
swapped to 4, read 4: linearizable: true
swapped to 4, read 1: linearizable: false
swapped to 12, read 12: linearizable: false
swapped to 12, read 1: linearizable: true
only a read that timed out: linearizable: false
END
