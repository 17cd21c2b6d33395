//! Compares tampered run records with the reference run.

use detsim::language::parse;
use detsim::loop_world;
use detsim::run::{self, Setup, VOCABULARY};
use detsim_record::{Blob, Call, KeyValue, OpId, Outcome, WatchMessage, Watched};
use detsim_record::{Finding, MemberEntry, RaftEvent, RunRecord, Time, Verdict};
use detsim_spec::outcomes::NO_SPACE;

use super::*;

/// The scenario itself checks little: only replies, and it does no final read.
const SCRIPT: &str = "option lenient\ncluster n1 n2 n3\nstart all\n\
                      put kept a\nput gone b\ndelete gone\nput changed c\nput leased d lease=7\n\
                      END\nput changed e; expect any\nwait 300ms\nheal\n\
                      converge within=10s\ncheck linearizability\n";

fn ran(end: &str) -> RunRecord {
    let text =
        SCRIPT.replace("put leased d lease=7", "lease-grant 7 ttl=60s\nput leased d lease=7");
    let script = parse("a/b", &text.replace("END\n", end), VOCABULARY).expect("it is legal");
    let setup = Setup { scenario: "a/b", script: &script, seed: 1 };
    let record = run::run(&setup, &mut loop_world(&script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    record
}

/// The reference run, the same run with a member killed, and the time of the kill.
fn both() -> (RunRecord, RunRecord, Time) {
    let (whole, killed) = (ran("wait 200ms\n"), ran("kill n1\nwait 200ms\nstart n1\n"));
    let kill = killed.history.nemesis_events.iter().find(|it| it.what == "kill n1");
    let at = kill.expect("it was killed").at;
    (whole, killed, at)
}

/// The findings after `doctor` has modified the killed run's record.
fn found(doctor: impl Fn(&mut RunRecord, Time)) -> Vec<Finding> {
    let (whole, mut killed, at) = both();
    doctor(&mut killed, at);
    Uninterrupted::new(&whole).compare(&killed, at)
}

fn rule(findings: &[Finding]) -> Vec<&str> {
    findings.iter().map(|finding| finding.rule.name()).collect()
}

#[test]
fn a_run_agrees_with_itself_and_with_one_in_which_a_member_was_killed() {
    let (whole, killed, at) = both();
    let reference = Uninterrupted::new(&whole);
    assert_eq!(reference.compare(&whole, Time::NEVER), []);
    assert_eq!(reference.compare(&killed, at), []);
    assert_eq!(rule(&reference.compare(&killed, Time::NEVER))[0], "another-run");
}

#[test]
fn a_lost_key_is_found_even_if_the_script_never_reads_it() {
    let findings = found(|killed, _| {
        for sample in &mut killed.internals.samples {
            sample.keys.retain(|kv| kv.key != Blob::text("kept"));
        }
    });
    assert_eq!(rule(&findings), ["state-differs"]);
    let text = &findings[0].explanation;
    assert!(text.starts_with("n1 holds nothing at the end, but at revision"), "{text}");
    assert!(text.contains("\"kept\""), "{text}");
}

#[test]
fn a_key_with_another_value_or_that_nobody_wrote_is_found() {
    let findings = found(|killed, _| {
        for kv in killed.internals.samples.iter_mut().flat_map(|sample| sample.keys.iter_mut()) {
            if kv.key == Blob::text("kept") {
                kv.value = Blob::text("z");
            }
        }
    });
    assert_eq!(rule(&findings), ["state-differs"]);
    let findings = found(|killed, _| {
        for sample in &mut killed.internals.samples {
            let mod_revision = sample.revision;
            let key = Blob::text("zombie");
            sample.keys.push(KeyValue { key, mod_revision, ..KeyValue::default() });
        }
    });
    assert_eq!(rule(&findings), ["state-differs"]);
}

#[test]
fn keys_written_later_or_leased_may_differ() {
    let findings = found(|killed, _| {
        for sample in &mut killed.internals.samples {
            let lost = ["changed", "leased"].map(Blob::text);
            sample.keys.retain(|kv| !lost.contains(&kv.key));
        }
    });
    assert_eq!(findings, []);
}

#[test]
fn a_revision_reached_before_the_crash_must_survive() {
    let findings = found(|killed, _| {
        for sample in &mut killed.internals.samples {
            sample.revision = 2;
        }
    });
    assert_eq!(rule(&findings), ["state-differs"]);
    let text = &findings[0].explanation;
    assert!(
        text.starts_with("n1 ends at revision 2, although the cluster had reached revision 6"),
        "{text}"
    );
}

#[test]
fn a_difference_before_the_crash_shows_nondeterminism() {
    let findings = found(|killed, _| {
        let first = killed.history.operations.first_mut().expect("there is one");
        first.outcome = Some(Outcome::Fail("no".to_owned()));
    });
    assert_eq!(rule(&findings), ["another-run"]);
    let findings = found(|killed, at| killed.internals.committed.retain(|it| it.at > at));
    assert_eq!(rule(&findings), ["another-run"]);
}

#[test]
fn reapplying_an_entry_yields_the_same_state() {
    let findings = found(|killed, at| {
        let again = killed.internals.applied.iter_mut().find(|it| it.at >= at);
        again.expect("n1 applies its log again").digest ^= 1;
    });
    assert_eq!(rule(&findings), ["state-differs"]);
}

#[test]
fn membership_matches_the_uninterrupted_run_unless_a_request_changed_it() {
    let lose = |killed: &mut RunRecord| {
        for fact in &mut killed.internals.facts {
            if let RaftEvent::Configured { voters, .. } | RaftEvent::Loaded { voters, .. } =
                &mut fact.event
            {
                voters.pop();
            }
        }
    };
    assert_eq!(rule(&found(|killed, _| lose(killed))), ["members-differ"]);
    let findings = found(|killed, at| {
        lose(killed);
        let last = killed.history.operations.last_mut().expect("there is one");
        assert!(last.completed > at);
        last.call = Call::MemberRemove { id: MemberEntry::default().id };
    });
    assert_eq!(findings, []);
}

#[test]
fn a_write_refused_by_the_quota_may_have_taken_effect() {
    let refused = |error: &str| {
        found(|killed, _| {
            let put =
                killed.history.operations.iter_mut().rfind(
                    |it| matches!(&it.call, Call::Put(put) if put.key == Blob::text("changed")),
                );
            put.expect("the script has one").outcome = Some(Outcome::Fail(error.to_owned()));
            for sample in &mut killed.internals.samples {
                sample.keys.retain(|kv| kv.key != Blob::text("changed"));
            }
        })
    };
    assert_eq!(rule(&refused("etcdserver: no leader")), ["state-differs"]);
    assert_eq!(refused(NO_SPACE), []);
}

#[test]
fn additional_messages_and_entries_before_the_crash_show_nondeterminism() {
    let findings = found(|killed, _| {
        let message = WatchMessage::default();
        killed.history.watched.push(Watched { op: OpId(0), at: Time::ZERO, message });
    });
    assert_eq!(rule(&findings), ["another-run"]);
    let findings = found(|killed, _| killed.internals.committed.extend_from_within(..1));
    assert_eq!(rule(&findings), ["another-run"]);
}

#[test]
fn the_log_of_a_restored_cluster_is_replayed_on_its_snapshot() {
    let mut script = crate::check::tests::script::Script::new();
    let content = detsim_record::Imported { revision: 9, ..Default::default() };
    script.history.origin =
        Some(detsim_record::Restored { content: Some(content), ..Default::default() });
    let write = script.put(1, 2, "a", "1", 10);
    script.log(1, write);
    assert_eq!(replay_log(&script.history, &script.internals).unwrap().revision(), 10);
}
