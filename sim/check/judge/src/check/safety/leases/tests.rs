//! Leases: a valid history, a violation of each rule, and mutated workload histories.

use detsim_record::{
    Blob, Event, FaultEvent, FaultKind, KeyValue, MemberIndex, OpId, Outcome, Put, RaftRole,
    RaftState, Range, RangeReply, Ready, Time, Watch, WatchMessage,
};

use super::*;
use crate::check::tests::script::{Script, begins, drifts, ends, follower, kv, us};

fn check(history: &History) -> CheckReport {
    super::check(history, None, &Health::of(history, None, &[]))
}

const MS: u64 = 1_000;
const S: u64 = 1_000 * MS;

/// A lease of 5 s is granted at once; the run has no faults.
fn granted() -> Script {
    let mut script = Script::new();
    grant(&mut script, 0, 7);
    script
}

/// The same, with members that are known to run.
fn healthy() -> Script {
    let mut script = granted();
    script.nemesis_event(0, 0, &[0, 1, 2].map(|it| FaultEvent::Started(MemberIndex(it))));
    script
}

fn grant(script: &mut Script, at: u64, id: i64) -> OpId {
    let body = Body::LeaseGrant { id, ttl_s: 5 };
    script.ok(at, at + MS, Call::LeaseGrant { id, ttl_s: 5 }, 1, body)
}

fn renew(script: &mut Script, at: u64, ttl_s: i64) -> OpId {
    let body = Body::LeaseKeepAlive { id: 7, ttl_s };
    script.ok(at, at + MS, Call::LeaseKeepAlive { id: 7 }, 1, body)
}

fn time_to_live(script: &mut Script, at: u64, ttl_s: i64) -> OpId {
    let granted_ttl_s = if ttl_s < 0 { 0 } else { 5 };
    let body = Body::LeaseTimeToLive { id: 7, ttl_s, granted_ttl_s, keys: Vec::new() };
    script.ok(at, at + MS, Call::LeaseTimeToLive { id: 7, keys: false }, 1, body)
}

fn revoke(script: &mut Script, at: u64, revision: i64) -> OpId {
    script.ok(at, at + MS, Call::LeaseRevoke { id: 7 }, revision, Body::LeaseRevoke)
}

fn attach(script: &mut Script, at: u64, key: &str, revision: i64) -> OpId {
    let put = Put { key: Blob::text(key), lease: 7, ..Put::default() };
    script.ok(at, at + MS, Call::Put(put), revision, Body::Put { prev_kv: None })
}

fn of_lease(key: &str, revision: i64) -> KeyValue {
    KeyValue { lease: 7, ..kv(key, "", revision, revision, 1) }
}

fn read(script: &mut Script, at: u64, found: &[KeyValue], revision: i64) -> OpId {
    let range = Range { key: Blob::text("a"), range_end: Blob::text("z"), ..Range::default() };
    let reply = RangeReply { kvs: found.to_vec(), more: false, count: found.len() as i64 };
    script.ok(at, at + MS, Call::Range(range), revision, Body::Range(reply))
}

fn rules(script: &Script) -> Vec<String> {
    check(&script.history)
        .findings
        .into_iter()
        .map(|finding| finding.rule.name().to_owned())
        .collect()
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_lease_that_is_renewed_and_expires_on_time_passes() {
    let mut script = granted();
    attach(&mut script, S, "a", 2);
    renew(&mut script, 3 * S, 5);
    time_to_live(&mut script, 4 * S, 3);
    read(&mut script, 7 * S, &[of_lease("a", 2)], 2);
    renew(&mut script, 9 * S, 0);
    read(&mut script, 10 * S, &[], 3);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_lease_must_not_expire_early() {
    let mut script = granted();
    renew(&mut script, 3 * S, 5);
    let gone = time_to_live(&mut script, 7 * S, -1);
    assert_eq!(rules(&script), ["expired-early"]);
    script.history.operations[gone.0 as usize].completed = Time(8_000 * 1_000_000);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_put_refused_with_lease_not_found_shows_the_lease_is_gone() {
    let mut script = granted();
    let put = Put { key: Blob::text("a"), lease: 7, ..Put::default() };
    let op = script.invoke(2 * S, Call::Put(put));
    script.fail(op, 2 * S + MS, Refusal::LeaseNotFound.text());
    assert_eq!(rules(&script), ["expired-early"]);
}

#[test]
fn a_second_grant_of_the_id_shows_the_lease_is_gone() {
    let mut script = granted();
    grant(&mut script, 2 * S, 7);
    assert_eq!(rules(&script), ["expired-early"]);
    let mut script = granted();
    grant(&mut script, 8 * S, 7);
    renew(&mut script, 9 * S, 5);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_possible_revoke_explains_an_early_end() {
    let mut script = granted();
    let op = script.invoke(S, Call::LeaseRevoke { id: 7 });
    script.unknown(op, 2 * S);
    time_to_live(&mut script, 3 * S, -1);
    assert_eq!(rules(&script), NOTHING);
    script.fail(op, 2 * S, "etcdserver: no leader");
    assert_eq!(rules(&script), ["expired-early"]);
}

#[test]
fn an_unacknowledged_renewal_may_or_may_not_extend_the_lease() {
    let mut script = granted();
    let op = script.invoke(4 * S, Call::LeaseKeepAlive { id: 7 });
    script.unknown(op, 5 * S);
    time_to_live(&mut script, 6 * S, -1);
    assert_eq!(rules(&script), NOTHING);
    let mut script = granted();
    let op = script.invoke(14 * S, Call::LeaseKeepAlive { id: 7 });
    script.unknown(op, 15 * S);
    time_to_live(&mut script, 30 * S, 1);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_fast_clock_excuses_a_proportionally_early_expiry() {
    let mut script = granted();
    time_to_live(&mut script, 4_900 * MS, -1);
    assert_eq!(rules(&script), ["expired-early"]);
    script.nemesis_event(1, 0, &[drifts(0, 0, 50_000)]);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn wall_clock_drift_does_not_affect_leases() {
    let mut script = granted();
    script.nemesis_event(1, 0, &[begins(0, FaultKind::Clock, 0)]);
    time_to_live(&mut script, 4_900 * MS, -1);
    assert_eq!(rules(&script), ["expired-early"]);
}

#[test]
fn drift_excuses_early_expiry_only_while_the_clock_is_fast() {
    let seen = |nemesis_events: &[(u64, FaultEvent)]| {
        let mut script = granted();
        renew(&mut script, 10 * S, 5);
        for (at, fault_event) in nemesis_events {
            script.nemesis_event(*at, 1, std::slice::from_ref(fault_event));
        }
        time_to_live(&mut script, 14_500 * MS, -1);
        rules(&script)
    };
    let fast = || drifts(0, 1, 150_000);
    assert_eq!(seen(&[(S, fast())]), NOTHING);
    assert_eq!(seen(&[(S, fast()), (11 * S, ends(0))]), NOTHING);
    assert_eq!(seen(&[(S, fast()), (9 * S, ends(0))]), ["expired-early"]);
    assert_eq!(seen(&[(15 * S, fast())]), ["expired-early"]);
    assert_eq!(seen(&[(S, drifts(0, 1, -150_000))]), ["expired-early"]);
    assert_eq!(seen(&[(S, fast()), (9 * S, ends(7))]), NOTHING);
}

#[test]
fn an_unrenewed_lease_expires_once_a_leader_serves() {
    let mut script = healthy();
    read(&mut script, 9 * S, &[of_lease("a", 2)], 2);
    assert_eq!(rules(&script), NOTHING);
    read(&mut script, 11 * S, &[of_lease("a", 2)], 2);
    assert_eq!(rules(&script), ["expired-late"]);
    // There is no expiry deadline until the cluster has healed.
    script.nemesis_event(2 * S, 1, &[FaultEvent::Ended(MemberIndex(1))]);
    assert_eq!(rules(&script), NOTHING);
    script.history.healed = Some(crate::check::tests::script::us(2 * S));
    script.history.survivors = MemberIndex::below(3).collect();
    assert_eq!(rules(&script), NOTHING);
    renew(&mut script, 23 * S, 5);
    assert_eq!(rules(&script), ["expired-late"]);
}

#[test]
fn an_ended_lease_does_not_come_back() {
    let mut script = granted();
    renew(&mut script, 9 * S, 0);
    assert_eq!(rules(&script), NOTHING);
    time_to_live(&mut script, 9_500 * MS, 1);
    assert_eq!(rules(&script), ["resurrected"]);
    // A leader that has not yet applied the revoke may renew the lease.
    let mut script = healthy();
    revoke(&mut script, 2 * S, 1);
    renew(&mut script, 2 * S + 2 * MS, 5);
    assert_eq!(rules(&script), NOTHING);
    // Expiry on the leader's clock is not a definite end.
    let mut script = granted();
    time_to_live(&mut script, 6 * S, -1);
    renew(&mut script, 7 * S, 5);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn an_older_grant_of_unknown_outcome_may_bring_the_id_back() {
    let mut script = Script::new();
    let older = script.invoke(0, Call::LeaseGrant { id: 7, ttl_s: 1 });
    script.unknown(older, MS);
    let body = Body::LeaseGrant { id: 7, ttl_s: 5 };
    script.ok(2 * MS, 3 * MS, Call::LeaseGrant { id: 7, ttl_s: 5 }, 1, body);
    renew(&mut script, 9 * S, 0);
    time_to_live(&mut script, 9_500 * MS, 1);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_historical_read_may_show_the_keys_of_an_ended_lease() {
    let mut script = granted();
    attach(&mut script, S, "a", 2);
    revoke(&mut script, 2 * S, 3);
    let op = read(&mut script, 3 * S, &[of_lease("a", 2)], 3);
    if let Call::Range(range) = &mut script.history.operations[op.0 as usize].call {
        range.revision = 2;
    }
    assert_eq!(rules(&script), NOTHING);
}

/// A watch sees keys of the lease deleted at these revisions.
fn watched(script: &mut Script, at: u64, deleted: &[(&str, i64)]) {
    let watch = Watch { key: Blob::text("a"), prev_kv: true, ..Watch::default() };
    let op = script.invoke(at, Call::Watch(watch));
    let event = |&(key, revision): &(&str, i64)| Event {
        is_delete: true,
        kv: KeyValue { key: Blob::text(key), mod_revision: revision, ..KeyValue::default() },
        prev_kv: Some(of_lease(key, 2)),
    };
    let events = deleted.iter().map(event).collect();
    script.watched(op, at, WatchMessage { revision: 9, events, ..WatchMessage::default() });
}

#[test]
fn a_key_that_a_client_may_have_deleted_is_not_evidence() {
    let delete = |key: &str| {
        Call::DeleteRange(detsim_record::DeleteRange { key: Blob::text(key), ..Default::default() })
    };
    let mut script = granted();
    let body = Body::DeleteRange { deleted: 1, prev_kvs: Vec::new() };
    script.ok(S, S + MS, delete("a"), 3, body);
    watched(&mut script, 7 * S, &[("a", 3), ("b", 4)]);
    assert_eq!(rules(&script), NOTHING);
    let mut script = granted();
    let op = script.invoke(S, delete("b"));
    script.unknown(op, 2 * S);
    watched(&mut script, 7 * S, &[("a", 3), ("b", 4)]);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_deposed_leader_need_not_know_a_renewal_requested_in_its_term() {
    let mut script = granted();
    renew(&mut script, 2 * S, 5);
    time_to_live(&mut script, 2 * S + 2 * MS, 2);
    assert_eq!(rules(&script), ["ttl-too-short"]);
    // The leader of a later term may have served the renewal.
    let later = time_to_live(&mut script, 2 * S + 4 * MS, 4);
    let reported = &mut script.history.operations[later.0 as usize].outcome;
    let Some(Outcome::Ok(reply)) = reported else { panic!("it was answered") };
    reply.header.raft_term += 1;
    assert_eq!(rules(&script), NOTHING);
    // Now that is ruled out: the first leader still had a quorum after the renewal.
    attach(&mut script, 2 * S + MS, "a", 2);
    assert_eq!(rules(&script), ["ttl-too-short"]);
}

#[test]
fn reported_ttls_must_be_correct() {
    let mut script = granted();
    renew(&mut script, S, 4);
    assert_eq!(rules(&script), ["wrong-ttl"]);
    let mut script = granted();
    time_to_live(&mut script, S, 8);
    assert_eq!(rules(&script), ["wrong-ttl"]);
    let mut script = granted();
    // A new leader resets the TTL and adds an election timeout.
    time_to_live(&mut script, 4 * S, 6);
    assert_eq!(rules(&script), NOTHING);
    let mut script = granted();
    time_to_live(&mut script, S, 3);
    assert_eq!(rules(&script), NOTHING);
    time_to_live(&mut script, S, 2);
    assert_eq!(rules(&script), ["ttl-too-short"]);
}

#[test]
fn a_leader_that_lags_may_renew_an_earlier_lease_of_the_same_id() {
    let renewed = |at, ttl_s| {
        let mut script = healthy();
        revoke(&mut script, S, 1);
        let (call, body) =
            (Call::LeaseGrant { id: 7, ttl_s: 90 }, Body::LeaseGrant { id: 7, ttl_s: 90 });
        script.ok(2 * S, 2 * S + MS, call, 1, body);
        renew(&mut script, at, ttl_s);
        rules(&script)
    };
    assert_eq!(renewed(3 * S, 5), NOTHING);
    assert_eq!(renewed(3 * S, 6), ["wrong-ttl"]);
    assert_eq!(renewed(4 * S, 5), ["wrong-ttl"]);
}

#[test]
fn a_reply_with_the_ttl_of_an_earlier_lease_is_counted_once() {
    let checked = |ttl_s| {
        let mut script = healthy();
        revoke(&mut script, S, 1);
        let call = Call::LeaseGrant { id: 7, ttl_s: 90 };
        script.ok(2 * S, 2 * S + MS, call, 1, Body::LeaseGrant { id: 7, ttl_s: 90 });
        renew(&mut script, 4 * S, ttl_s);
        check(&script.history).obligations["wrong-ttl"].checked
    };
    // The earlier lease had a TTL of 5 s.
    assert_eq!(checked(5), checked(90));
}

#[test]
fn a_deposed_leader_does_not_know_the_renewals_of_later_terms() {
    let mut script = granted();
    let renewal = renew(&mut script, 4 * S, 5);
    time_to_live(&mut script, 5_100 * MS, -1);
    assert_eq!(rules(&script), ["expired-early"]);
    if let Some(Outcome::Ok(reply)) = &mut script.history.operations[renewal.0 as usize].outcome {
        reply.header.raft_term = 3;
    }
    assert_eq!(rules(&script), NOTHING);
    time_to_live(&mut script, 5_200 * MS, 0);
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_deposed_leader_does_not_know_the_revokes_of_later_terms() {
    let mut script = granted();
    let end = revoke(&mut script, 2 * S, 1);
    time_to_live(&mut script, 2 * S + 2 * MS, 3);
    assert_eq!(rules(&script), ["resurrected"]);
    if let Some(Outcome::Ok(reply)) = &mut script.history.operations[end.0 as usize].outcome {
        reply.header.raft_term = 3;
    }
    assert_eq!(rules(&script), NOTHING);
}

#[test]
fn a_denial_between_two_terms_that_follows_the_grant_at_once_has_a_rule_of_its_own() {
    let before_election = |denies: &dyn Fn(&mut Script) -> OpId| {
        let mut script = granted();
        denies(&mut script);
        let later = read(&mut script, 4 * S, &[], 2);
        if let Some(Outcome::Ok(reply)) = &mut script.history.operations[later.0 as usize].outcome {
            reply.header.raft_term = 3;
        }
        rules(&script)
    };
    assert_eq!(before_election(&|it| time_to_live(it, 2 * S, -1)), ["grant-unseen"]);
    assert_eq!(before_election(&|it| renew(it, 2 * S, 0)), ["expired-early"]);
    let after_a_write =
        |script: &mut Script| [attach(script, S, "0", 2), time_to_live(script, 2 * S, -1)][1];
    assert_eq!(before_election(&after_a_write), ["expired-early"]);
    let before_a_read =
        |script: &mut Script| [time_to_live(script, 2 * S, -1), read(script, 3 * S, &[], 1)][0];
    assert_eq!(before_election(&before_a_read), ["expired-early"]);
}

#[test]
fn a_denial_while_the_leader_of_its_term_replays_its_log_has_that_rule_too() {
    let while_starting = |started, ready| {
        let mut script = granted();
        attach(&mut script, S, "0", 2);
        time_to_live(&mut script, 2 * S, -1);
        let member = MemberIndex(1);
        script.nemesis_event(started, 1, &[FaultEvent::Started(member)]);
        script.internals.raft =
            vec![RaftState { member, term: 2, role: RaftRole::Leader, ..follower(0, 1) }];
        script.internals.ready = vec![Ready { at: us(ready), member }];
        let (history, internals) = (&script.history, Some(&script.internals));
        let report = super::check(history, None, &Health::of(history, internals, &[]));
        Vec::from_iter(report.findings.into_iter().map(|finding| finding.rule.name().to_owned()))
    };
    assert_eq!(while_starting(2 * S, 3 * S), ["grant-unseen"]);
    assert_eq!(while_starting(S, 2 * S - 1), ["expired-early"]);
    assert_eq!(while_starting(3 * S, 4 * S), ["expired-early"]);
}

#[test]
fn only_keys_that_were_attached_are_named() {
    let mut script = granted();
    attach(&mut script, S, "a", 2);
    let time_to_live = |script: &mut Script, key: &str| {
        let keys = vec![Blob::text(key)];
        let body = Body::LeaseTimeToLive { id: 7, ttl_s: 3, granted_ttl_s: 5, keys };
        let call = Call::LeaseTimeToLive { id: 7, keys: true };
        script.ok(2 * S, 2 * S + MS, call, 2, body);
    };
    time_to_live(&mut script, "a");
    assert_eq!(rules(&script), NOTHING);
    time_to_live(&mut script, "b");
    assert_eq!(rules(&script), ["foreign-key"]);
}

#[test]
fn several_clusters_are_not_judged() {
    let mut script = granted();
    time_to_live(&mut script, S, -1);
    assert_eq!(rules(&script), ["expired-early"]);
    if let Some(Outcome::Ok(reply)) = &mut script.history.operations[1].outcome {
        reply.header.cluster_id = 2;
    }
    let report = check(&script.history);
    assert!(report.findings.is_empty() && !report.not_checked.is_empty());
}

/// Mutates a reply. Returns false if the mutation does not apply to it.
type Mutation = fn(&mut Body) -> bool;

/// Mutates replies of a workload history one at a time; at least half must be detected.
#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn played_histories_pass_and_their_mutants_do_not() {
    use detsim::workload::stage::play;
    for trouble in [0, 500] {
        let history = play("lease", &[], 4_000, trouble).history;
        assert_eq!(check(&history).findings, Vec::new());
        let mutants: [(&str, Mutation); 3] = [
            ("expired-early", |body| match body {
                Body::LeaseKeepAlive { ttl_s: ttl_s @ 1.., .. } => {
                    *ttl_s = 0;
                    true
                }
                _ => false,
            }),
            ("wrong-ttl", |body| match body {
                Body::LeaseKeepAlive { ttl_s: ttl_s @ 1.., .. } => {
                    *ttl_s += 1;
                    true
                }
                _ => false,
            }),
            ("wrong-ttl", |body| match body {
                Body::LeaseTimeToLive { ttl_s: ttl_s @ 0.., .. } => {
                    *ttl_s += 100;
                    true
                }
                _ => false,
            }),
        ];
        for (rule, change) in mutants {
            let (mut changed, mut found) = (0, 0);
            for at in (0..history.operations.len()).step_by(7) {
                let mut outcome = history.operations[at].outcome.clone();
                let Some(Outcome::Ok(reply)) = &mut outcome else { continue };
                if changed == 20 || !change(&mut reply.body) {
                    continue;
                }
                let mut mutant = history.clone();
                mutant.operations[at].outcome = outcome;
                changed += 1;
                let findings = check(&mutant).findings;
                found += usize::from(findings.iter().any(|finding| finding.rule.name() == rule));
            }
            assert!(changed == 20 && found >= 10, "{rule}: {found} of {changed} mutants");
        }
    }
}

#[test]
fn an_id_that_a_member_chooses_is_free() {
    for (id, expected) in [(7, &[][..]), (0, &["id-taken"])] {
        let mut script = granted();
        let again = grant(&mut script, S, id);
        let refusal = Outcome::Fail(Refusal::LeaseExists.text().to_owned());
        script.history.operations[again.0 as usize].outcome = Some(refusal);
        assert_eq!(rules(&script), expected);
    }
}

#[test]
fn a_deposed_leader_need_not_know_a_grant_of_its_term_that_its_successor_has_committed() {
    let with_election_at = |elected, denied_in| {
        let mut script = granted();
        let denial = renew(&mut script, 2 * S, 0);
        let later = read(&mut script, 4 * S, &[], 2);
        for (op, term) in [(denial, denied_in), (later, 3)] {
            if let Some(Outcome::Ok(reply)) = &mut script.history.operations[op.0 as usize].outcome
            {
                reply.header.raft_term = term;
            }
        }
        let leads = |at, member, term| RaftState {
            member: MemberIndex(member),
            term,
            role: RaftRole::Leader,
            ..follower(at, 1)
        };
        script.internals.raft = vec![leads(0, 0, 2), leads(elected, 1, 3)];
        let (history, internals) = (&script.history, Some(&script.internals));
        let report = super::check(history, None, &Health::of(history, internals, &[]));
        Vec::from_iter(report.findings.into_iter().map(|finding| finding.rule.name().to_owned()))
    };
    assert_eq!(with_election_at(1, 2), [""; 0]);
    assert_eq!(with_election_at(S, 2), ["expired-early"]);
    // The successor itself has no excuse.
    assert_eq!(with_election_at(1, 3), ["expired-early"]);
}
