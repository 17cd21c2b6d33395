//! The permissions of the requests that are not about keys, and those for the keys of leases.

use detsim_record::{
    Alarm, AlarmEntry, ConcurrencyCall, Contender, DowngradeAction, Release, ServerProcess,
};

use super::*;
use crate::check::{Selection, all};

/// The rules of the checker's findings, and whether it lists a gap.
fn judged(script: &Script, gap: Gap) -> (Vec<String>, bool) {
    let internals = Some(&script.internals).filter(|it| !it.committed.is_empty());
    let report =
        all(&script.history, internals, &Selection::of(&[Checker::Authorization])).remove(0);
    let is_listed = report.not_checked.iter().any(|it| it.text == gap.note().1);
    (report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect(), is_listed)
}

/// The rules that are violated if the call is served, and if it is denied.
fn served_and_denied(script: &Script, call: &Call) -> [Vec<String>; 2] {
    let (mut served, mut denied) = (script.clone(), script.clone());
    served.ok(60, 61, call.clone(), 1, Body::Defragment);
    let op = denied.invoke(60, call.clone());
    denied.fail(op, 61, DENIED);
    [served, denied].map(|script| {
        rules(&script).into_iter().filter(|rule| rule != Rule::WrongAuthReply.name()).collect()
    })
}

const ALARM: AlarmEntry = AlarmEntry { member: 1, alarm: Alarm::NoSpace };

#[test]
fn a_user_gets_exactly_the_requests_that_need_no_root() {
    let contender = Contender { name: Blob::text("b"), lease: 7 };
    for call in [
        Call::Snapshot { into: "monday".to_owned() },
        Call::Downgrade { action: DowngradeAction::Cancel, version: String::new() },
        Call::AlarmRaise(ALARM),
        Call::AlarmDisarm(ALARM),
        auth(AuthCall::UserGet { user: "root".to_owned() }),
        auth(AuthCall::RoleGet { role: "root".to_owned() }),
        Call::Concurrency(Box::new(ConcurrencyCall::Lock(contender))),
        Call::Concurrency(Box::new(ConcurrencyCall::Leader { name: Blob::text("x") })),
    ] {
        assert_eq!(
            served_and_denied(&with_anna(), &call),
            [vec!["not-allowed"], vec![]],
            "{call:?}"
        );
    }
    for call in [
        Call::Status,
        Call::AlarmList,
        Call::MemberList { linearizable: false },
        Call::LeaseGrant { id: 7, ttl_s: 60 },
        auth(AuthCall::UserGet { user: "anna".to_owned() }),
        auth(AuthCall::RoleGet { role: "r".to_owned() }),
    ] {
        assert_eq!(served_and_denied(&with_anna(), &call), [vec![], vec!["denied"]], "{call:?}");
    }
}

#[test]
fn a_client_without_a_login_is_served_only_by_releases_that_do_not_check() {
    for call in [Call::Status, Call::AlarmList, Call::LeaseLeases, Call::LeaseKeepAlive { id: 7 }] {
        for (release, is_checked) in [("3.5.27", false), ("3.5.28", true), ("3.7.0", true)] {
            let mut script = with_anna();
            script.history.operations.pop();
            script.ok(50, 51, auth(AuthCall::Status), 1, Body::Auth);
            script.ok(60, 61, call.clone(), 1, Body::Defragment);
            let release = Release::parse(release);
            script.history.processes.push(ServerProcess { release, ..Default::default() });
            let report = check(&script.history);
            let last = script.history.operations.last().unwrap();
            let is_found = report.findings.iter().any(|it| it.operations.contains(&last.id));
            let gap = Gap::UnguardedRelease.note().1;
            let is_listed = report.not_checked.iter().any(|it| it.text == gap);
            assert_eq!((is_found, is_listed), (is_checked, !is_checked), "{call:?} {release:?}");
        }
    }
}

/// Like [`with_anna`], but before that, lease 7 has got this key.
fn with_lease(key: &str) -> Script {
    let mut script = Script::new();
    script.ok(
        1,
        2,
        Call::LeaseGrant { id: 7, ttl_s: 60 },
        1,
        Body::LeaseGrant { id: 7, ttl_s: 60 },
    );
    let put = Call::Put(Put { key: Blob::text(key), lease: 7, ..Put::default() });
    script.ok(3, 4, put, 2, Body::Put { prev_kv: None });
    for Operation { invoked, call, outcome, .. } in with_anna().history.operations {
        let Some(Outcome::Ok(reply)) = outcome else { unreachable!("all of them succeed") };
        script.ok(invoked.0 / 1_000, invoked.0 / 1_000 + 1, call, 2, reply.body);
    }
    script
}

/// Gives each acknowledged write an entry.
fn logged(mut script: Script) -> Script {
    for operation in script.history.operations.clone() {
        let is_write = operation.call.is_mutation() || matches!(operation.call, Call::Auth(_));
        if is_write && operation.has_succeeded() {
            script.log(operation.invoked.0 / 1_000, operation.id);
        }
    }
    script
}

#[test]
fn using_a_lease_needs_permission_for_its_keys() {
    let attach = Call::Put(Put { key: Blob::text("b"), lease: 7, ..Put::default() });
    for (call, revision, body) in [
        (Call::LeaseKeepAlive { id: 7 }, 2, Body::LeaseKeepAlive { id: 7, ttl_s: 60 }),
        (Call::LeaseLeases, 2, Body::LeaseLeases { ids: vec![7] }),
        (Call::LeaseRevoke { id: 7 }, 3, Body::LeaseRevoke),
        (attach, 3, Body::Put { prev_kv: None }),
    ] {
        for (key, expected) in
            [("b", [vec![], vec!["denied"]]), ("x", [vec!["not-allowed"], vec![]])]
        {
            let (mut served, mut denied) = (with_lease(key), with_lease(key));
            served.ok(60, 61, call.clone(), revision, body.clone());
            let op = denied.invoke(60, call.clone());
            denied.fail(op, 61, DENIED);
            let found = [served, denied].map(|it| judged(&logged(it), Gap::LeaseKeys));
            assert!(found.iter().all(|(_, is_listed)| !is_listed));
            assert_eq!(found.map(|(rules, _)| rules), expected, "{call:?} with {key}");
        }
    }
}

#[test]
fn without_a_log_the_keys_of_a_lease_are_known_up_to_the_last_revision() {
    let mut script = with_lease("x");
    script.ok(60, 61, Call::LeaseKeepAlive { id: 7 }, 2, Body::LeaseKeepAlive { id: 7, ttl_s: 60 });
    assert_eq!(judged(&script, Gap::LeaseKeys), (Vec::new(), true));
    script.put(70, 71, "b", "1", 3);
    assert_eq!(judged(&script, Gap::LeaseKeys), (vec!["not-allowed".to_owned()], false));
}

#[test]
fn a_member_that_has_applied_auth_enable_knows_its_callers() {
    for (applied, expected) in [(6, &[][..]), (7, &["denied"])] {
        let mut script = logged(with_anna());
        let member = MemberIndex(1);
        let at = Time(55_000);
        let status = detsim_record::StatusSample { at, cluster: 1, member, leader: 1, applied };
        script.internals.statuses.push(status);
        let op = script.invoke_at(1, 60, Call::MoveLeader { target: 1 });
        script.fail(op, 61, NO_USER);
        assert_eq!(judged(&script, Gap::LeaseKeys).0, expected);
    }
}

#[test]
fn a_watch_with_the_login_of_another_cluster_is_not_judged_by_the_shared_login() {
    for (login, expected) in [(None, &["denied"][..]), (Some(OpId(0)), &[])] {
        let mut script = with_anna();
        let watch =
            script.invoke(60, Call::Watch(Watch { key: Blob::text("a"), ..Watch::default() }));
        // The other cluster's login has been replaced, so that operation is no `Authenticate`.
        script.history.operations[watch.0 as usize].login = login;
        let cancel_reason = DENIED.to_owned();
        let refusal =
            WatchMessage { created: true, canceled: true, cancel_reason, ..Default::default() };
        script.watched(watch, 61, refusal);
        assert_eq!(rules(&script), expected);
    }
}
