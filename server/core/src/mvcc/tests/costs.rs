//! Tests of how many keys each kind of request visits.

use super::language::World;
use crate::mvcc::Counting;
use crate::mvcc::index::FANOUT;
use crate::proto::etcdserverpb as pb;

const PAGE: i64 = 50;

fn put(world: &mut World, key: String) {
    let put = pb::PutRequest { key: key.into(), ..Default::default() };
    world.store.put(&put, &mut world.lessor).unwrap();
}

fn filled(keys: i64) -> World {
    let mut world = World::new();
    (0..keys).for_each(|number| put(&mut world, format!("k{:06}", number * 7_919 % keys)));
    world.store.take_units();
    world
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

/// Lists all keys in pages at one revision, and calls `between` after each. Returns the keys that
/// the pages visited.
fn list(keys: i64, counting: Counting, between: impl Fn(&mut World, i64)) -> u64 {
    let mut world = filled(keys);
    let mut request = pb::RangeRequest { limit: PAGE, revision: world.store.revision(), ..all() };
    let mut visited = 0;
    for page in 0..keys / PAGE {
        let response = world.store.range_counting(&request, counting).unwrap();
        let left = keys - page * PAGE;
        let count = if counting == Counting::Range { left } else { PAGE };
        assert_eq!((response.count, response.more), (count, left > PAGE));
        request.key = [&response.kvs[PAGE as usize - 1].key[..], b"\0"].concat().into();
        visited += world.store.take_units();
        between(&mut world, page);
        world.store.take_units();
    }
    visited
}

#[test]
fn a_count_visits_only_the_leaves_at_the_ends_of_its_range() {
    let world = filled(5_000);
    let request = pb::RangeRequest { key: "k000100".into(), count_only: true, ..all() };
    assert_eq!(world.store.range(&request).unwrap().count, 4_900);
    assert!(world.store.take_units() <= 2 * FANOUT as u64);
}

#[test]
fn a_paged_list_visits_each_key_about_once_while_keys_are_updated() {
    for keys in [500, 5_000] {
        let update = |world: &mut World, page| put(world, format!("k{:06}", page * 977 % keys));
        let visited = list(keys, Counting::Range, update);
        assert!(visited < keys as u64 * 13 / 10, "{visited} for {keys}");
    }
}

#[test]
fn keys_created_during_a_list_cost_its_pages_a_leaf_each_and_its_chunks_nothing() {
    let create = |world: &mut World, page| {
        if page == 0 {
            (0..10).for_each(|number| put(world, format!("k{:06}x", 4_000 + number * 100)));
        }
    };
    let quiet = list(5_000, Counting::Range, |_, _| {});
    let busy = list(5_000, Counting::Range, create);
    assert!((quiet + 1..quiet + 100 * 10 * FANOUT as u64).contains(&busy), "{quiet}, {busy}");
    assert!(list(5_000, Counting::Chunk, create) <= 5_000 + 100 + 10);
}
