//! Tests that a delay which etcd has by design is accepted only if the record shows its cause.

use std::time::Duration;

use detsim_record::{History, MemberIndex, Outcome, Release, Time, Verdict};

use crate::answers::{WATCHES, finds, judged, last, passing};
use crate::exemptions::simulate;

fn times_out(seconds: u64) -> impl Fn(&mut History) {
    move |history| {
        let request = last(history);
        request.completed = request.invoked.after(Duration::from_secs(seconds));
        request.outcome = Some(Outcome::Unknown("context deadline exceeded".to_owned()));
    }
}

#[test]
fn a_transfer_may_hang_only_on_etcd_and_if_its_target_is_impaired() {
    let hangs = |down, release| {
        let text = format!(
            "cluster n1 n2 n3\nstart all\nmove-leader n1\nkill {down}\nwait 20s\n\
             move-leader n3 via=n1; expect any\nwait 60s\ncheck all\n"
        );
        let mut run = simulate(&text, 1);
        run.history.processes.iter_mut().for_each(|it| it.release = release);
        let [run, _] = judged(&run, times_out(50));
        run.findings.iter().any(|it| it.is_named("hangs"))
    };
    let etcd = Some(Release { minor: 7, patch: 5 });
    assert!(hangs("n2", etcd) && hangs("n3", None) && !hangs("n3", etcd));
}

#[test]
fn a_quorum_that_a_pending_disk_error_takes_down_need_not_recover() {
    for (members, failing) in [("n1", "n1"), ("n1 n2 n3", "n2"), ("n1 n2 n3", "n2 n3")] {
        let text = format!(
            "cluster {members}\nstart all\nput a 1\nwait 1s\ndisk {failing} sync-error\n\
             converge\ncheck all\n"
        );
        let run = simulate(&text, 1);
        assert!(run.findings.is_empty(), "{failing}: {:?}", run.findings);
        assert_eq!(run.verdict == Verdict::Passed, failing == "n2", "{}", run.reason);
    }
}

#[test]
fn a_snapshot_overtakes_only_the_proposals_that_are_in_flight() {
    let with_snapshot = |request, after: fn(Time) -> Time| {
        let mut run = passing(&format!("wait 20s\n{request}\nwait 30s"));
        let sent = last(&mut run.history).invoked;
        run.internals.installs.push((MemberIndex(0), after(sent)));
        run
    };
    let run = with_snapshot("put k v", |sent| sent);
    let [lost, _] = judged(&run, times_out(7));
    assert_eq!(lost.verdict, Verdict::Passed, "{:?}", lost.findings);
    finds(&run, "hangs", times_out(20));
    finds(&with_snapshot("get k", |sent| sent), "not-serving", times_out(7));
    let earlier = |sent: Time| sent.before(Duration::from_secs(1));
    finds(&with_snapshot("put k v", earlier), "not-serving", times_out(7));
}

#[test]
fn a_watch_waits_for_its_turn_only_if_there_are_more_than_catch_up_at_once() {
    let run = passing(&format!("watch other as=other\n{WATCHES}"));
    let is_late = |limit, ms| {
        let [run, _] = judged(&run, |history| {
            history.settings.watchers_per_sync = limit;
            let event = history.watched.iter_mut().find(|it| !it.message.events.is_empty());
            let at = &mut event.expect("the script has one").at;
            *at = at.after(Duration::from_millis(ms));
        });
        run.findings.iter().any(|it| it.is_named("undelivered"))
    };
    assert!(!is_late(1, 2_500) && is_late(2, 2_500) && is_late(1, 2_900));
}
