//! Compares the index with an ordered map.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::history::History;
use super::{Index, IndexNode, Keyed};
use crate::mvcc::{Change, Revision};
use crate::proto::mvccpb::KeyValue;

/// An index, and for each key its revisions, with whether it exists from there on.
#[derive(Clone, Default)]
struct Both {
    index: Index,
    model: BTreeMap<Vec<u8>, Vec<(i64, bool)>>,
    revision: i64,
}

/// Keys that are prefixes of each other, end in zeros, and share long prefixes.
fn draw_key(rng: &mut ChaCha8Rng) -> Vec<u8> {
    let parts: [&[u8]; 5] = [b"\0", b"a", b"b", b"\xff", b"/registry/pods/"];
    (0..rng.next_u32() % 7).flat_map(|_| parts[rng.next_u32() as usize % 5]).copied().collect()
}

impl Both {
    fn append(&mut self, key: &[u8], is_live: bool) {
        self.revision += 1;
        let changes = self.model.entry(key.to_vec()).or_default();
        self.index.append(key, |newest| {
            assert_eq!(newest.map(|it| it.revision().main), changes.last().map(|it| it.0));
            let kv = KeyValue { key: key.to_vec().into(), ..KeyValue::default() };
            Change::new(Revision::new(self.revision, 0), !is_live, kv)
        });
        changes.push((self.revision, is_live));
    }

    /// Checks a random range, at a random revision from `oldest` on.
    fn check(&self, oldest: i64, rng: &mut ChaCha8Rng) {
        let Both { index, model, revision } = self;
        let start = draw_key(rng);
        let last = draw_key(rng);
        index.prefetch([&start[..], &last[..]].into_iter());
        assert_eq!(index.len(), model.len());
        assert_eq!(index.get(&start).map(History::key), model.get(&start).map(|_| &start[..]));
        let revision = oldest.max(revision - i64::from(rng.next_u32() % 30).pow(2));
        let is_live = |changes: &[(i64, bool)]| {
            changes.iter().rfind(|change| change.0 <= revision).is_some_and(|change| change.1)
        };
        for end in [Bound::Unbounded, Bound::Included(&last[..]), Bound::Excluded(&last[..])] {
            let range = (Bound::Included(&start[..]), end);
            let within = model.iter().filter(|it| RangeBounds::<[u8]>::contains(&range, &it.0[..]));
            let keys = within.clone().map(|(key, _)| &key[..]);
            assert!(index.range(&start, end).map(History::key).eq(keys), "{range:?}");
            let count = index.count(&start, end, revision);
            let expected = (within.clone().count(), within.filter(|it| is_live(it.1)).count());
            assert_eq!((count.keys as usize, count.live as usize), expected, "{range:?}");
        }
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn the_index_matches_an_ordered_map_and_clones_are_unaffected_by_writes() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut both = Both::default();
    for _ in 0..2 {
        let mut keys = Vec::new();
        let oldest = both.revision;
        while keys.len() < 600 {
            let key = draw_key(rng);
            keys.extend((!both.model.contains_key(&key)).then(|| key.clone()));
            both.append(&key, !rng.next_u32().is_multiple_of(3));
            both.check(oldest, rng);
        }
        let view = both.clone();
        for key in keys {
            both.append(&key, false);
            both.index.remove(&key);
            both.model.remove(&key);
            both.check(both.revision, rng);
            view.check(oldest, rng);
        }
        assert!(matches!(*both.index.root.node, IndexNode::Leaf(_)));
    }
}
