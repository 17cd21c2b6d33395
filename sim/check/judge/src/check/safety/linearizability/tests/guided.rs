//! Long histories with many unobserved effects, where indirect evidence must keep the search short.

use detsim_record::{Blob, Body, Call, Event, Put, Range, Watch, WatchMessage};

use super::*;
use crate::check::tests::script::{found_one, kv, put};

/// One second in script time (microseconds).
const SECOND: u64 = 1_000_000;

/// A history builder that tracks the current revision.
struct Teller {
    script: Script,
    revision: i64,
}

impl Teller {
    fn new() -> Teller {
        Teller { script: Script::new(), revision: 1 }
    }

    fn put(&mut self, at: u64, key: &str, lease: i64) {
        let (key, value) = (Blob::text(key), Blob::text("1"));
        let call = Call::Put(Put { key, value, lease, ..Put::default() });
        self.revision += 1;
        self.script.ok(at, at + 10, call, self.revision, Body::Put { prev_kv: None });
    }

    fn grant(&mut self, at: u64, id: i64, ttl_s: i64) {
        let body = Body::LeaseGrant { id, ttl_s };
        self.script.ok(at, at + 10, Call::LeaseGrant { id, ttl_s }, self.revision, body);
    }

    /// Skips a revision for an unobserved change.
    fn unseen(&mut self) {
        self.revision += 1;
    }

    /// Attaches each key to a lease of its own. All expire unobserved.
    fn expire_together(&mut self, at: u64, keys: &[&str]) {
        for (at, key) in (at..).step_by(100).zip(keys) {
            let lease = self.revision;
            self.grant(at, lease, 2);
            self.put(at + 50, key, lease);
        }
        self.revision += keys.len() as i64;
    }

    fn is_found_within(&self, steps: u64) -> bool {
        let history = &self.script.history;
        matches!(decide(history, &items(history), steps), Decision::Linearizable(_))
    }
}

#[test]
fn unobserved_expiries_are_placed_at_their_deadlines() {
    let mut teller = Teller::new();
    for second in 0..60 {
        let (at, lease) = (second * SECOND, second as i64 + 1);
        teller.grant(at, lease, 10);
        teller.put(at + 100, &format!("first/{second}"), lease);
        if second >= 5 {
            teller.put(at + 200, &format!("second/{second}"), lease - 5);
        }
        if second >= 10 {
            teller.unseen();
        }
    }
    teller.put(61 * SECOND, "last", 0);
    assert!(teller.is_found_within(20_000));
}

#[test]
fn a_lease_that_was_kept_alive_ends_later_than_one_that_was_not() {
    let mut teller = Teller::new();
    let leases = 1..=30;
    for lease in leases.clone() {
        teller.grant(lease as u64 * 1_000, lease, 10);
        teller.put(lease as u64 * 1_000 + 100, &format!("first/{lease}"), lease);
    }
    for lease in leases.clone().filter(|lease| lease % 2 == 0) {
        let body = Body::LeaseKeepAlive { id: lease, ttl_s: 10 };
        let at = 8 * SECOND + lease as u64 * 1_000;
        teller.script.ok(at, at + 10, Call::LeaseKeepAlive { id: lease }, teller.revision, body);
    }
    for lease in leases.clone().filter(|lease| lease % 2 == 1) {
        teller.unseen();
        teller.put(11 * SECOND + lease as u64 * 1_000, &format!("between/{lease}"), 0);
    }
    for lease in leases.filter(|lease| lease % 2 == 0) {
        teller.put(12 * SECOND + lease as u64 * 1_000, &format!("second/{lease}"), lease);
    }
    assert!(teller.is_found_within(20_000));
}

#[test]
fn a_watch_rules_out_unknown_writes() {
    let mut teller = Teller::new();
    let (key, range_end) = (Blob::text("w"), Blob::text("x"));
    let watch = Watch { key, range_end, start_revision: 1, ..Watch::default() };
    let watch = teller.script.invoke(0, Call::Watch(watch));
    let keys: Vec<(String, String)> =
        (0..30).map(|index| (format!("u{index}"), format!("w{index}"))).collect();
    for (index, (unwatched, watched)) in keys.iter().enumerate() {
        let at = index as u64 * SECOND;
        for (later, key) in [unwatched, watched].into_iter().enumerate() {
            let write = teller.script.invoke(at + later as u64, put(key, "1"));
            teller.script.unknown(write, at + 50);
        }
        // The unwatched write took effect.
        teller.unseen();
        teller.put(at + 100, "seen", 0);
    }
    let message =
        WatchMessage { revision: teller.revision, progress: true, ..WatchMessage::default() };
    teller.script.watched(watch, 40 * SECOND, message);
    for (index, (_, watched)) in keys.iter().enumerate() {
        let at = 41 * SECOND + index as u64 * 1_000;
        teller.script.get(at, at + 10, watched, None, teller.revision);
    }
    assert!(teller.is_found_within(20_000));
}

#[test]
fn a_read_rules_out_earlier_unknown_writes() {
    let mut teller = Teller::new();
    for index in 0..30 {
        let at = index * SECOND;
        let key = format!("k{index}");
        teller.put(at, &key, 0);
        let modified = teller.revision;
        for (later, key) in [format!("u{index}"), key.clone()].iter().enumerate() {
            let write = teller.script.invoke(at + 20 + later as u64, put(key, "2"));
            teller.script.unknown(write, at + 50);
        }
        teller.unseen();
        teller.put(at + 100, "seen", 0);
        // The key is read much later, unchanged.
        let found = Some(kv(&key, "1", modified, modified, 1));
        let late = 40 * SECOND + index * 1_000;
        let until = 2 + 30 * 3 - 1;
        teller.script.get(late, late + 10, &key, found, until);
    }
    assert!(teller.is_found_within(20_000));
}

#[test]
fn watch_events_do_not_affect_the_verdict() {
    let mut teller = Teller::new();
    let watch = Watch { key: Blob::text("w"), start_revision: 2, ..Watch::default() };
    let watch = teller.script.invoke(0, Call::Watch(watch));
    teller.put(10, "w", 0);
    teller.put(30, "w", 0);
    // The watch misses the first change. That is a watch violation; the writes are linearizable.
    let event = Event { is_delete: false, kv: kv("w", "1", 2, 3, 2), prev_kv: None };
    let message = WatchMessage { revision: 3, events: vec![event], ..WatchMessage::default() };
    teller.script.watched(watch, 60, message);
    assert!(teller.is_found_within(1_000));
}

#[test]
fn a_repeated_value_does_not_defeat_the_guided_search() {
    let mut teller = Teller::new();
    let (key, range_end) = (Blob::text("u"), Blob::text("v"));
    let watch = Watch { key, range_end, start_revision: 2, ..Watch::default() };
    let watch = teller.script.invoke(0, Call::Watch(watch));
    teller.put(10, "k", 0);
    teller.script.get(30, 40, "k", Some(kv("k", "1", 2, 2, 1)), 2);
    teller.put(50, "k", 0);
    for (index, key) in ["u1", "u2"].into_iter().enumerate() {
        let at = 70 + index as u64;
        let write = teller.script.invoke(at, put(key, "1"));
        teller.script.unknown(write, 80);
        teller.unseen();
        let kv = kv(key, "1", teller.revision, teller.revision, 1);
        let events = vec![Event { is_delete: false, kv, prev_kv: None }];
        let message = WatchMessage { revision: teller.revision, events, ..WatchMessage::default() };
        teller.script.watched(watch, 90, message);
    }
    teller.put(100, "last", 0);
    let history = &teller.script.history;
    let Decision::Linearizable(Some(timeline)) = decide(history, &items(history), 1_000) else {
        panic!("there is an order");
    };
    let changed = |revision| timeline.model.changes_at(revision)[0].kv.key.clone();
    assert_eq!([4, 5].map(changed), [Blob::text("u1"), Blob::text("u2")]);
}

#[test]
fn no_timeline_is_returned_if_the_guided_search_runs_out_of_steps() {
    let mut teller = Teller::new();
    let (key, range_end) = (Blob::text("u"), Blob::text("v"));
    let watch = Watch { key, range_end, start_revision: 2, ..Watch::default() };
    let watch = teller.script.invoke(0, Call::Watch(watch));
    teller.put(10, "k", 0);
    for index in 0..40 {
        let key = format!("u{index}");
        let write = teller.script.invoke(20 + index, put(&key, "1"));
        teller.script.unknown(write, 80);
        teller.unseen();
        let kv = kv(&key, "1", teller.revision, teller.revision, 1);
        let events = vec![Event { is_delete: false, kv, prev_kv: None }];
        let message = WatchMessage { revision: teller.revision, events, ..WatchMessage::default() };
        teller.script.watched(watch, 90, message);
    }
    let history = &teller.script.history;
    let order = |steps| match decide(history, &items(history), steps) {
        Decision::Linearizable(timeline) => timeline,
        Decision::Violated(found) => panic!("there is an order: {found:?}"),
        Decision::Undecided => panic!("the search must find an order"),
    };
    assert!(order(20).is_none());
    assert_eq!(order(10_000).expect("it is found").model.revision(), 42);
}

#[test]
fn a_wrong_read_is_found_without_trying_every_order_of_earlier_expiries() {
    let mut teller = Teller::new();
    for round in 0..20 {
        teller.expire_together(2 * round * SECOND, &["a", "b", "c"]);
    }
    teller.put(50 * SECOND, "k", 0);
    assert!(teller.is_found_within(100_000));
    teller.script.get(51 * SECOND, 52 * SECOND, "k", None, teller.revision);
    let history = &teller.script.history;
    assert!(matches!(decide(history, &items(history), 100_000), Decision::Violated(_)));
}

#[test]
fn a_read_of_the_past_may_need_either_order_of_two_expiries() {
    for first in ["a", "b"] {
        let mut teller = Teller::new();
        teller.expire_together(0, &["a", "b"]);
        teller.put(2 * SECOND, "k", 0);
        let read = Call::Range(Range { key: Blob::text(first), revision: 4, ..Range::default() });
        teller.script.ok(3 * SECOND, 4 * SECOND, read, teller.revision, found_one(None));
        assert!(teller.is_found_within(1_000), "{first}");
    }
}
