//! Handwritten histories of permitted and forbidden requests.

use detsim_record::{
    Body, FaultEvent, OpId, Permission, Put, Right, Sequence, Txn, TxnOp, Watch, WatchMessage,
};

use super::*;
use crate::check::tests::script::{Script, found_one, get, kv, put};

mod requests;

fn check(history: &History) -> CheckReport {
    super::check(history, None, None, None, &Health::of(history, None, &[]))
}

fn auth(call: AuthCall) -> Call {
    Call::Auth(Box::new(call))
}

fn grant(right: Right, key: &str, end: &str) -> Call {
    let (role, key, range_end) = ("r".to_owned(), Blob::text(key), Blob::text(end));
    auth(AuthCall::RoleGrant { role, right, key, range_end })
}

fn log_in(script: &mut Script, at: u64, user: &str) {
    let (user, password) = (user.to_owned(), "word".to_owned());
    let token = Body::Authenticated { token: "t.1".to_owned() };
    script.ok(at, at + 1, Call::Authenticate { user, password }, 1, token);
}

/// From 60 us on, `anna` is logged in and may read from `a` to `c`, and write `b`.
fn with_anna() -> Script {
    let mut script = Script::new();
    let (anna, role) = ("anna".to_owned(), "r".to_owned());
    let changes = [
        auth(AuthCall::UserAdd { user: anna.clone(), password: "word".to_owned() }),
        auth(AuthCall::RoleAdd { role: role.clone() }),
        grant(Right::Read, "a", "b"),
        grant(Right::Read, "b", "c"),
        grant(Right::Write, "b", ""),
        auth(AuthCall::UserGrant { user: anna, role }),
        auth(AuthCall::Enable),
    ];
    for (at, change) in (10..).step_by(5).zip(changes) {
        script.ok(at, at + 1, change, 1, Body::Auth);
    }
    log_in(&mut script, 50, "anna");
    script
}

fn rules(script: &Script) -> Vec<String> {
    check(&script.history)
        .findings
        .into_iter()
        .map(|finding| finding.rule.name().to_owned())
        .collect()
}

fn range(key: &str, end: &str) -> Call {
    let (key, range_end) = (Blob::text(key), Blob::text(end));
    Call::Range(detsim_record::Range { key, range_end, ..Default::default() })
}

#[test]
fn permitted_requests_are_served_and_others_denied() {
    let mut script = with_anna();
    script.ok(60, 61, range("a", "c"), 1, found_one(None));
    script.put(62, 63, "b", "1", 2);
    let denied = script.invoke(64, put("a", "1"));
    script.fail(denied, 65, DENIED);
    assert_eq!(rules(&script), [""; 0]);
    let mut open = script.clone();
    open.ok(66, 67, range("a", "d"), 2, found_one(None));
    open.put(68, 69, "a", "1", 3);
    assert_eq!(rules(&open), ["not-allowed", "not-allowed"]);
    let mut closed = script;
    let denied = closed.invoke(66, get("a"));
    closed.fail(denied, 67, DENIED);
    let outdated = closed.invoke(68, put("b", "2"));
    closed.fail(outdated, 69, OLD_AUTH_REVISION);
    assert_eq!(rules(&closed), ["denied", "outdated"]);
}

#[test]
fn the_role_root_lists_all_keys() {
    let rules_for = |permissions| {
        let mut script = Script::new();
        script.ok(10, 11, auth(AuthCall::RoleAdd { role: "root".to_owned() }), 1, Body::Auth);
        let request = auth(AuthCall::RoleGet { role: "root".to_owned() });
        script.ok(12, 13, request, 1, Body::Permissions(permissions));
        rules(&script)
    };
    let all =
        Permission { key: Blob::default(), range_end: Blob::text("\0"), right: Right::ReadWrite };
    assert_eq!(rules_for(vec![all]), [""; 0]);
    assert_eq!(rules_for(Vec::new()), [Rule::WrongAuthReply.name()]);
}

#[test]
fn the_recorded_order_decides_between_a_login_and_a_request_of_the_same_moment() {
    // The login is reported in both orders, because its user does not exist.
    for (is_login_first, findings) in [(true, 2), (false, 1)] {
        let mut script = with_anna();
        let login = script.history.operations.len();
        log_in(&mut script, 60, "nobody");
        script.ok(61, 62, get("a"), 1, found_one(None));
        script.history.operations[login].sequence = Sequence(1, if is_login_first { 1 } else { 2 });
        script.history.operations[login + 1].sequence = Sequence(2, 2);
        assert_eq!(rules(&script), vec!["not-allowed"; findings]);
    }
}

#[test]
fn a_password_change_invalidates_earlier_logins() {
    let mut script = with_anna();
    let (user, password) = ("anna".to_owned(), "word".to_owned());
    script.ok(60, 61, auth(AuthCall::UserPassword { user, password }), 1, Body::Auth);
    let read = |script: &mut Script, at| script.ok(at, at + 1, get("a"), 1, found_one(None));
    read(&mut script, 62);
    log_in(&mut script, 70, "anna");
    read(&mut script, 72);
    // The change itself is reported too: anna made it, and she is not root.
    assert_eq!(rules(&script), ["not-allowed", "logged-out"]);
}

#[test]
fn prev_kv_needs_read_permission_in_a_transaction_too() {
    let mut script = with_anna();
    script.ok(60, 61, grant(Right::Write, "x", ""), 1, Body::Auth);
    script.put(62, 63, "x", "2", 2);
    let Call::Put(blind) = put("x", "3") else { unreachable!() };
    let put = TxnOp::Put(Put { prev_kv: true, ..blind });
    let txn = Call::Txn(Box::new(Txn { success: vec![put], ..Txn::default() }));
    let prev_kv = Some(kv("x", "2", 2, 2, 1));
    let responses = vec![detsim_record::TxnOpReply::Put { revision: 3, prev_kv }];
    let reply = detsim_record::TxnReply { succeeded: true, responses };
    script.ok(64, 65, txn, 3, Body::Txn(reply));
    // The grant itself is reported too: anna made it, and she is not root.
    assert_eq!(rules(&script), ["not-allowed", "not-allowed"]);
}

#[test]
fn during_a_change_both_outcomes_are_valid() {
    let mut script = with_anna();
    log_in(&mut script, 52, "root");
    let change = script.invoke(60, grant(Right::Read, "x", ""));
    log_in(&mut script, 61, "anna");
    let denied = script.invoke(63, get("x"));
    script.fail(denied, 64, DENIED);
    script.ok(63, 64, get("x"), 1, found_one(None));
    script.answer(change, 70, 1, Body::Auth);
    let denied = script.invoke(72, get("x"));
    script.fail(denied, 73, DENIED);
    assert_eq!(
        rules(&script),
        ["not-allowed", "not-allowed", "denied"],
        "root is no user, anna has the role"
    );
}

#[test]
fn a_member_may_use_stale_permissions_until_it_must_be_current() {
    let watch = |key: &str, end: &str| {
        let (key, range_end) = (Blob::text(key), Blob::text(end));
        Call::Watch(Watch { key, range_end, ..Watch::default() })
    };
    let created = || WatchMessage { created: true, ..WatchMessage::default() };
    let mut script = with_anna();
    let early = script.invoke_at(1, 60, watch("x", ""));
    script.watched(early, 61, created());
    assert_eq!(rules(&script), [""; 0], "the second member may not know of users yet");
    let read = script.invoke_at(1, 62, get("a"));
    script.answer(read, 63, 1, found_one(None));
    let late = script.invoke_at(1, 64, watch("a", "\0"));
    script.watched(late, 65, created());
    assert_eq!(rules(&script), ["not-allowed"]);
    script.nemesis_event(64, 1, &[FaultEvent::Started(MemberIndex(1))]);
    assert_eq!(rules(&script), [""; 0], "it may have forgotten");
}

#[test]
fn a_watch_is_canceled_only_without_permission() {
    let mut script = with_anna();
    script.ok(55, 56, get("a"), 1, found_one(None));
    let watch = script.invoke(60, Call::Watch(Watch { key: Blob::text("a"), ..Watch::default() }));
    script.watched(watch, 61, WatchMessage { created: true, ..WatchMessage::default() });
    let mut revoked = script.clone();
    let cancel_reason = format!("rpc error: code = PermissionDenied desc = {DENIED}");
    let canceled = WatchMessage { canceled: true, cancel_reason, ..WatchMessage::default() };
    script.watched(watch, 70, canceled.clone());
    assert_eq!(rules(&script), ["denied"]);
    revoked.ok(62, 63, auth(AuthCall::RoleDelete { role: "r".to_owned() }), 1, Body::Auth);
    revoked.watched(watch, 70, canceled);
    assert_eq!(rules(&revoked), ["not-allowed"], "only the change: anna is not root");
}

#[test]
fn a_change_of_unknown_outcome_excuses_only_what_it_would_allow() {
    let mut script = with_anna();
    let change = script.invoke(44, grant(Right::Read, "x", ""));
    script.unknown(change, 45);
    script.ok(70, 71, get("x"), 1, found_one(None));
    assert_eq!(rules(&script), [""; 0]);
    assert_eq!(
        check(&script.history).obligations["not-allowed"].exempted["unknown-auth-change"],
        1
    );
    script.ok(72, 73, get("y"), 1, found_one(None));
    assert_eq!(rules(&script), ["not-allowed"]);
}

#[test]
fn concurrent_changes_take_effect_in_either_order_and_later_requests_are_checked() {
    let mut script = with_anna();
    script.ok(17, 19, grant(Right::Read, "x", ""), 1, Body::Auth);
    script.ok(18, 20, grant(Right::Write, "x", ""), 1, Body::Auth);
    script.ok(70, 71, get("x"), 1, found_one(None));
    let denied = script.invoke(72, get("x"));
    script.fail(denied, 73, DENIED);
    assert_eq!(rules(&script), [""; 0]);
    script.ok(74, 75, get("y"), 1, found_one(None));
    assert_eq!(rules(&script), ["not-allowed"]);
}

#[test]
fn a_client_that_logs_in_by_itself_is_judged_as_its_own_user() {
    let mut script = with_anna();
    let add = auth(AuthCall::UserAdd { user: "ben".to_owned(), password: "word".to_owned() });
    script.ok(2, 3, add, 1, Body::Auth);
    log_in(&mut script, 60, "ben");
    let login = OpId(script.history.operations.len() as u32 - 1);
    let anna = script.ok(62, 63, get("a"), 1, found_one(None));
    let ben = script.ok(62, 63, get("a"), 1, found_one(None));
    [login, ben]
        .into_iter()
        .for_each(|op| script.history.operations[op.0 as usize].login = Some(login));
    let findings = check(&script.history).findings;
    assert_eq!(
        findings.iter().map(|it| it.operations.last()).collect::<Vec<_>>(),
        [Some(&ben)],
        "{anna:?} may"
    );
}

#[test]
fn logins_refusals_and_listings_agree_with_users_and_roles() {
    let found = |call: Call, outcome: Result<Body, &str>| {
        let mut script = with_anna();
        let op = script.invoke(37, call);
        match outcome {
            Ok(body) => script.answer(op, 38, 1, body),
            Err(text) => script.fail(op, 38, text),
        }
        rules(&script)
    };
    let login = |password: &str| Call::Authenticate {
        user: "anna".to_owned(),
        password: password.to_owned(),
    };
    let wrong = "etcdserver: authentication failed, invalid user ID or password";
    assert_eq!(
        found(login("other"), Ok(Body::Authenticated { token: String::new() })),
        ["not-allowed"]
    );
    assert_eq!(found(login("word"), Err(wrong)), ["denied"]);
    assert_eq!(found(login("other"), Err(wrong)), [""; 0]);
    let add = |role: &str| auth(AuthCall::RoleAdd { role: role.to_owned() });
    assert_eq!(found(add("r"), Err("etcdserver: role name already exists")), [""; 0]);
    assert_eq!(found(add("s"), Err("etcdserver: role name already exists")), ["wrong-reply"]);
    assert_eq!(found(add("r"), Ok(Body::Auth)), ["wrong-reply"]);
    assert_eq!(found(auth(AuthCall::RoleList), Ok(Body::Names(vec!["r".to_owned()]))), [""; 0]);
    assert_eq!(found(auth(AuthCall::UserList), Ok(Body::Names(Vec::new()))), ["wrong-reply"]);
}

#[test]
fn a_finding_names_the_change_and_the_members_that_answer_otherwise() {
    let mut script = with_anna();
    let revoke = AuthCall::UserRevoke { user: "anna".to_owned(), role: "r".to_owned() };
    let root = AuthCall::UserAdd { user: "root".to_owned(), password: "word".to_owned() };
    script.ok(2, 3, auth(root), 1, Body::Auth);
    let role = AuthCall::UserGrant { user: "root".to_owned(), role: "root".to_owned() };
    script.ok(4, 5, auth(role), 1, Body::Auth);
    log_in(&mut script, 52, "root");
    let change = script.ok(54, 55, auth(revoke), 1, Body::Auth);
    log_in(&mut script, 56, "anna");
    let served = script.ok(60, 61, get("a"), 1, found_one(None));
    let denied = script.invoke_at(2, 62, get("a"));
    script.fail(denied, 63, DENIED);
    let [finding] = &check(&script.history).findings[..] else { panic!() };
    assert!(
        finding.explanation.ends_with("gets the opposite result from n3"),
        "{}",
        finding.explanation
    );
    assert_eq!(finding.operations, [change, served]);
}

#[test]
fn of_many_changes_of_unknown_outcome_only_those_in_the_log_excuse_anything() {
    let mut script = with_anna();
    let changes = ["v", "w", "x", "y"].map(|key| script.invoke(44, grant(Right::Read, key, "")));
    changes.iter().for_each(|op| script.unknown(*op, 45));
    script.entry(46, detsim_record::Command::Internal { what: String::new() }, Some(changes[2]));
    script.ok(70, 71, get("x"), 1, found_one(None));
    let served = script.ok(72, 73, get("y"), 1, found_one(None));
    let health = Health::of(&script.history, None, &[]);
    let findings =
        super::check(&script.history, Some(&script.internals), None, None, &health).findings;
    assert_eq!(findings.iter().map(|it| it.operations.last()).collect::<Vec<_>>(), [Some(&served)]);
}

#[test]
fn only_a_deleted_caller_is_told_that_it_was_not_found() {
    let mut script = with_anna();
    let add = script.invoke(60, auth(AuthCall::RoleAdd { role: "s".to_owned() }));
    let mut deleted = script.clone();
    let delete = deleted.invoke(61, auth(AuthCall::UserDelete { user: "anna".to_owned() }));
    deleted.unknown(delete, 62);
    for script in [&mut script, &mut deleted] {
        script.fail(add, 63, "etcdserver: user name not found");
    }
    assert_eq!(rules(&script), ["wrong-reply"]);
    assert_eq!(rules(&deleted), [""; 0]);
}
