//! Tests of runs whose log `--force-new-cluster` has truncated.

use super::script::{Script, us};
use crate::check::{Checker, Selection, all};

#[test]
fn a_truncated_log_keeps_what_each_store_has_not_checked() {
    // The run has no log, so neither the original store nor the restored one can be checked.
    let mut script = Script::new();
    script.put(1, 2, "a", "1", 2);
    let saved = script.save(10, 20, 2, 1);
    script.restore(30, saved, 0);
    script.internals.discarded = Some(us(100));
    script.history.ended = us(200);

    let reports = all(&script.history, Some(&script.internals), &Selection::of(&[Checker::Log]));
    let lines = &reports[0].not_checked;
    for beginning in [
        "the raft log after the point",
        "whether the raft log matches the history",
        "the responses of a restored cluster",
    ] {
        assert!(
            lines.iter().any(|line| line.text.starts_with(beginning)),
            "{beginning}: {lines:?}"
        );
    }
}
