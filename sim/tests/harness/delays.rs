//! The delays that etcd has by design pass only where the record shows their cause.

use std::time::Duration;

use detsim_record::{History, MemberIndex, Outcome, Time, Verdict};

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
fn a_transfer_may_hang_only_if_its_target_is_impaired() {
    let hangs = |down| {
        let text = format!(
            "cluster n1 n2 n3\nstart all\nmove-leader n1\nkill {down}\nwait 20s\n\
             move-leader n3 via=n1; expect any\nwait 60s\ncheck all\n"
        );
        let [run, _] = judged(&simulate(&text, 1), times_out(50));
        run.findings.iter().any(|it| it.is_named("hangs"))
    };
    assert!(hangs("n2") && !hangs("n3"));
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
