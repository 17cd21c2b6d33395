//! Tests of the wording of counts, keys, requests and outcomes.

use super::*;
use crate::{
    Body, Call, ClientId, Header, KeyValue, MemberIndex, OpId, Operation, Outcome, Put, Range,
    RangeReply, Reply, Time,
};

fn get(key: &str, end: &[u8]) -> Call {
    let range_end = Blob(end.into());
    Call::Range(Range { key: Blob::text(key), range_end, ..Range::default() })
}

#[test]
fn counts_agree_with_their_nouns() {
    let one = ["runs", "more entries", "branches", "messages held", "spurious elections"];
    assert_eq!(
        one.map(|plural| counted(1, plural)),
        ["1 run", "1 more entry", "1 branch", "1 message held", "1 spurious election"]
    );
    assert_eq!([0, 11].map(|count| counted(count, "runs")), ["0 runs", "11 runs"]);
    assert_eq!([4_758_713_372, 206_372_570].map(duration), ["4.759 s", "206.373 ms"]);
}

#[test]
fn key_ranges_are_described_by_their_meaning() {
    assert_eq!(call(&get("a", b"")), "get a");
    assert_eq!(call(&get("jobs/", b"jobs0")), "get jobs/*");
    let prefix = Range { range_end: Blob::text("b"), ..Range::get(Blob::short(b"a\xff")) };
    assert_eq!(call(&Call::Range(prefix)), "get \\x61ff (2 bytes)*");
    assert_eq!(call(&get("a", b"c")), "get [a, c)");
    assert_eq!(call(&get("b", &[0])), "get keys from b");
    assert_eq!(call(&get("\0", &[0])), "get all keys");
}

#[test]
fn long_and_unprintable_values_are_truncated_and_quoted() {
    let long = Blob::text(&"x".repeat(200));
    assert_eq!(blob(&long), format!("{}… (200 bytes)", "x".repeat(60)));
    assert_eq!(blob(&Blob::text("")), "\"\"");
    assert_eq!(blob(&Blob::text("a \u{202e}\"")), "\"a \\u{202e}\\\"\"");
    assert_eq!(blob(&Blob::short(&[0xff, 1])), "\\xff01 (2 bytes)");
}

#[test]
fn outcomes_say_what_was_answered() {
    let header = Header { revision: 9, ..Header::default() };
    let kv = KeyValue {
        key: Blob::text("a"),
        value: Blob::text("1"),
        mod_revision: 7,
        ..KeyValue::default()
    };
    let ended = |call: Call, end: Option<Outcome>| {
        let at = Time::ZERO;
        super::outcome(&Operation {
            id: OpId(0),
            client: ClientId(0),
            member: MemberIndex(0),
            invoked: at,
            call,
            completed: at,
            outcome: end,
            login: None,
            sequence: Default::default(),
        })
    };
    let saw = |kvs: Vec<KeyValue>| {
        let body = Body::Range(RangeReply { count: kvs.len() as i64, more: false, kvs });
        Some(Outcome::Ok(Reply { header, body }))
    };
    let text = ended(get("a", b"c"), saw(vec![kv.clone(); 8]));
    assert!(text.starts_with("a = 1 @7, a = 1 @7"), "{text}");
    assert!(text.ends_with("2 more · rev 9"), "{text}");
    assert_eq!(ended(get("a", b""), saw(vec![kv])), "1 @7 · rev 9");
    assert_eq!(ended(get("a", b""), saw(Vec::new())), "none · rev 9");
    assert_eq!(ended(get("a", b""), None), "no answer before the run ended");
    let put = Put { key: Blob::text("a"), value: Blob::text("2"), lease: 5, ..Put::default() };
    assert_eq!(call(&Call::Put(put.clone())), "put a = 2 lease 5");
    let reply = Reply { header, body: Body::Put { prev_kv: None } };
    assert_eq!(ended(Call::Put(put), Some(Outcome::Ok(reply))), "rev 9");
}

#[test]
fn seconds_are_rounded() {
    assert_eq!(seconds(12_345_678_900, 6), "12.345679");
    assert_eq!(seconds(1_999_999_999, 1), "2.0");
    assert_eq!(seconds(500_000_000, 0), "1");
}
