//! Tests of the application checker, with violations and with near misses.

use detsim_record::{
    Assertion, Blob, Body, Call, Claim, ClientId, Command, Holding, MemberIndex, MemberName, Put,
    TimedClaim, Watch, WatchMessage,
};
use detsim_spec::model::Model;

use super::*;
use crate::check::tests::script::{Script, begins, ends, put, us};

/// The explanations for two applications' claims, each with its earliest and latest time in ms.
fn found(claims: [Vec<(u64, u64, Claim)>; 2]) -> Vec<String> {
    let ms = |millis: u64| Time(millis * 1_000_000);
    let timed = |(from, to, claim)| TimedClaim { earliest: ms(from), latest: ms(to), claim };
    let app = |(host, claims): (MemberIndex, Vec<_>)| App {
        host: Some(host),
        claims: claims.into_iter().map(timed).collect(),
        ..App::default()
    };
    let apps = MemberIndex::enumerate(claims).map(app).collect();
    let members = ["a1", "a2"].map(|name| MemberName(name.to_owned())).to_vec();
    let history = History { members, apps, ended: ms(100), ..History::default() };
    check(&history, None, &[]).findings.into_iter().map(|it| it.explanation).collect()
}

fn held(name: &str, (acquired, released): ((u64, u64), (u64, u64))) -> Vec<(u64, u64, Claim)> {
    let holding = Holding { name: name.to_owned(), holder: String::new() };
    let acquire = (acquired.0, acquired.1, Claim::Acquire(holding.clone()));
    vec![acquire, (released.0, released.1, Claim::Release(holding))]
}

#[test]
fn holders_must_overlap_for_certain() {
    let first = || held("x", ((0, 0), (20, 30)));
    assert_eq!(found([first(), held("x", ((10, 20), (50, 50)))]), [""; 0]);
    assert_eq!(found([first(), held("y", ((5, 5), (50, 50)))]), [""; 0]);
    let text = "a2 acquires \"x\" while a1 holds it, and both hold it for 5 ms";
    assert_eq!(found([first(), held("x", ((15, 15), (50, 50)))]), [text]);
}

#[test]
fn a_long_tenure_overlaps_each_of_several_short_ones() {
    let never_released = held("x", ((0, 0), (0, 0)))[..1].to_vec();
    let short = [held("x", ((10, 10), (20, 20))), held("x", ((30, 30), (40, 40)))].concat();
    assert_eq!(found([never_released, short]).len(), 2);
}

#[test]
fn a_deposed_controller_must_stop_writing_within_the_duration_of_its_lease() {
    use detsim_record::kubernetes::{ApiRequest, REGISTRY};
    use detsim_record::{KeyValue, Outcome, Range, RangeReply, Reply};
    let rules = |writer: &str, written_s: u64| {
        let request = |(second, user, object): (u64, &str, &str)| {
            let at = Time::ZERO.after(Duration::from_secs(second));
            let request = ApiRequest {
                is_from_kubectl: false,
                user: user.into(),
                verb: "update".into(),
                object: object.into(),
                code: Some(200),
            };
            TimedClaim { earliest: at, latest: at, claim: Claim::Request(request) }
        };
        let claims = [(1, "a1", "leases/l"), (20, "a2", "leases/l"), (written_s, writer, "pods/p")];
        let members = ["api", "a1", "a2"].map(|name| MemberName(name.to_owned())).to_vec();
        let apps = (0..3).map(|host| App { host: Some(MemberIndex(host)), ..App::default() });
        let mut history = History { members, apps: apps.collect(), ..History::default() };
        history.apps[0].claims = claims.map(request).to_vec();
        let lease = r#"{"kind":"Lease","metadata":{"uid":"1"},"spec":{"leaseDurationSeconds":15}}"#;
        let key = Blob::text("/registry/leases/default/l");
        let kvs = vec![KeyValue { key, value: Blob::text(lease), ..KeyValue::default() }];
        let range = Call::Range(Range { key: Blob::text(REGISTRY), ..Range::default() });
        let read = history.invoke(ClientId(0), MemberIndex(0), range, Time::ZERO);
        let body = Body::Range(RangeReply { kvs, ..RangeReply::default() });
        history.complete(read, Outcome::Ok(Reply { header: Default::default(), body }), Time(1));
        Vec::from_iter(
            check(&history, None, &[]).findings.into_iter().map(|it| it.rule.name().to_owned()),
        )
    };
    assert_eq!(rules("a2", 40), [""; 0]);
    assert_eq!(rules("a1", 30), ["paused-holder"]);
    assert_eq!(rules("a1", 40), ["deposed-leader"]);
}

#[test]
fn only_assertions_about_every_run_can_be_violated() {
    use AssertionKind::{Always, Reachable, Sometimes, Unreachable};
    let of = |kind, holds| {
        let (message, location, details) = ("m".to_owned(), "f.go:3".to_owned(), String::new());
        let claim =
            Claim::Assertion(Box::new(Assertion { kind, message, holds, location, details }));
        found([vec![(1, 1, claim.clone())], vec![(2, 2, claim)]])
    };
    assert_eq!(of(Always, Some(false)), ["\"m\" fails in a1 at f.go:3"]);
    assert_eq!(of(Unreachable, Some(false)), ["\"m\" is reached in a1 at f.go:3"]);
    for (kind, holds) in
        [(Always, Some(true)), (Unreachable, None), (Sometimes, Some(false)), (Reachable, None)]
    {
        assert_eq!(of(kind, holds), [""; 0], "{kind:?}");
    }
}

#[test]
fn two_holders_are_told_apart_by_the_first_ones_lease() {
    const S: u64 = 1_000_000;
    let rule = |second_at, expired_at: Option<u64>| {
        let (mut script, id, ttl_s) = (Script::new(), 7, 5);
        let grant =
            script.ok(1, 2, Call::LeaseGrant { id, ttl_s }, 1, Body::LeaseGrant { id, ttl_s });
        script.ok(
            3,
            4,
            Call::Put(Put { lease: id, ..Put::default() }),
            2,
            Body::Put { prev_kv: None },
        );
        if let Some(at) = expired_at {
            script.log(2, grant);
            script.entry(at, Command::LeaseExpired { id }, None);
        }
        let app = |at, client| App {
            clients: [ClientId(client)].into(),
            claims: vec![TimedClaim {
                earliest: us(at),
                latest: us(at),
                claim: Claim::Acquire(Holding::default()),
            }],
            ..App::default()
        };
        (script.history.apps, script.history.ended) =
            (vec![app(5, 1), app(second_at, 9)], us(20 * S));
        check(&script.history, Some(&script.internals), &[])
            .findings
            .remove(0)
            .rule
            .name()
            .to_owned()
    };
    assert_eq!([rule(4 * S, None), rule(6 * S, Some(7 * S))], ["two-live-holders"; 2]);
    assert_eq!([rule(6 * S, None), rule(8 * S, Some(7 * S))], ["two-holders"; 2]);
}

#[test]
fn a_pause_explains_only_an_overlap_that_ends_with_it() {
    const S: u64 = 1_000_000;
    let rule = |paused_s: u64, released_s: u64| {
        let (mut script, id, ttl_s) = (Script::new(), 7, 5);
        script.ok(1, 2, Call::LeaseGrant { id, ttl_s }, 1, Body::LeaseGrant { id, ttl_s });
        script.nemesis_event(paused_s * S, 0, &[begins(1, FaultKind::Pause, 0)]);
        script.nemesis_event(9 * S, 0, &[ends(1)]);
        let timed = |(at, _, claim)| TimedClaim { earliest: us(at * S), latest: us(at * S), claim };
        let app = |host, from, to| App {
            host: Some(MemberIndex(host)),
            clients: [ClientId(host as u32)].into(),
            claims: held("x", ((from, 0), (to, 0))).into_iter().map(timed).collect(),
            ..App::default()
        };
        script.history.apps = vec![app(0, 1, released_s), app(1, 7, 20)];
        check(&script.history, None, &[]).findings.remove(0).rule.name().to_owned()
    };
    assert_eq!(
        [rule(2, 10), rule(2, 12), rule(6, 10)],
        ["paused-holder", "two-holders", "two-holders"]
    );
}

/// The rules that an application breaks if it watches `k` from revision 2, loses that watch while
/// `changed` is written at revision 2, and watches again from `start`, perhaps after a read.
fn resumed(changed: &str, start: i64, read: Option<&str>) -> Vec<String> {
    let mut script = Script::new();
    let watch = |script: &mut Script, at, start_revision, revision| {
        let op = script.invoke(
            at,
            Call::Watch(Watch { key: Blob::text("k"), start_revision, ..Watch::default() }),
        );
        script.watched(
            op,
            at + 1,
            WatchMessage { created: true, revision, ..WatchMessage::default() },
        );
        op
    };
    let first = watch(&mut script, 1, 2, 1);
    script.nemesis_event(3, 0, &[begins(1, FaultKind::Partition, 0)]);
    script.fail(first, 4, "connection lost");
    read.into_iter().for_each(|key| _ = script.get(5, 6, key, None, 2));
    watch(&mut script, 7, start, 2);
    let (mut model, mut report) = (Model::of(&script.history), Report::new(Checker::App));
    model.apply(&put(changed, "v")).unwrap();
    let app = App { clients: (0..3).map(ClientId).collect(), ..App::default() };
    watches::check(&script.history, &app, Some(&model), &mut report);
    report.finish().findings.into_iter().map(|it| it.rule.name().to_owned()).collect()
}

#[test]
fn a_resumed_watch_must_leave_out_nothing_that_is_not_read() {
    assert_eq!(resumed("k", 3, None), ["skipped-events"]);
    for (changed, start, read) in
        [("k", 0, None), ("k", 0, Some("other")), ("other", 3, None), ("k", 3, Some("other"))]
    {
        assert_eq!(resumed(changed, start, read), ["watch-gap"]);
    }
    for (start, read) in [(2, None), (0, Some("k")), (3, Some("k"))] {
        assert_eq!(resumed("k", start, read), [""; 0]);
    }
}
