//! A map keyed by cluster and log index or revision. Keys arrive nearly in order and without gaps,
//! so most lookups are a direct index. Any insertion order is correct.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// Values by cluster and number.
#[derive(Clone, Debug)]
pub(in crate::check) struct Ascending<T>(BTreeMap<u64, Vec<(u64, T)>>);

impl<T> Default for Ascending<T> {
    fn default() -> Self {
        Ascending(BTreeMap::new())
    }
}

impl<T> Ascending<T> {
    /// Returns the value stored for a number, inserting `value` if there is none.
    pub fn first(&mut self, cluster: u64, number: u64, value: T) -> &T {
        let of_cluster = self.0.entry(cluster).or_default();
        let index = match position(of_cluster, number) {
            Ok(index) => index,
            Err(index) => {
                of_cluster.insert(index, (number, value));
                index
            }
        };
        &of_cluster[index].1
    }

    /// The value stored for a number.
    pub fn get(&self, cluster: u64, number: u64) -> Option<&T> {
        let of_cluster = self.0.get(&cluster)?;
        Some(&of_cluster[position(of_cluster, number).ok()?].1)
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// All entries, sorted by cluster and number.
    pub fn iter(&self) -> impl Iterator<Item = ((u64, u64), &T)> {
        self.0.iter().flat_map(|(cluster, of_cluster)| {
            of_cluster.iter().map(move |(number, value)| ((*cluster, *number), value))
        })
    }
}

/// The position of a number, or its insertion point.
fn position<T>(numbers: &[(u64, T)], number: u64) -> Result<usize, usize> {
    let (Some((first, _)), Some((last, _))) = (numbers.first(), numbers.last()) else {
        return Err(0);
    };
    if number > *last {
        return Err(numbers.len());
    }
    let expected = number.checked_sub(*first).and_then(|ahead| usize::try_from(ahead).ok());
    match expected.filter(|&at| numbers.get(at).is_some_and(|(there, _)| *there == number)) {
        Some(at) => Ok(at),
        None => numbers.binary_search_by_key(&number, |(there, _)| *there),
    }
}

/// The IDs of a list in ascending order. Each client lists all leases, so this must be cheap.
pub(in crate::check) fn sorted(ids: &[i64]) -> Cow<'_, [i64]> {
    let mut ids = Cow::Borrowed(ids);
    if !ids.is_sorted() {
        ids.to_mut().sort_unstable();
    }
    ids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_is_kept_in_any_insertion_order() {
        let reported =
            [(1, 5, 'a'), (1, 6, 'b'), (2, 1, 'c'), (1, 9, 'd'), (1, 7, 'e'), (1, 5, 'f')];
        let mut known = Ascending::default();
        let found: Vec<char> = reported
            .iter()
            .map(|&(cluster, number, what)| *known.first(cluster, number, what))
            .collect();
        assert_eq!(found, ['a', 'b', 'c', 'd', 'e', 'a']);
        let all: Vec<_> = known.iter().map(|(at, what)| (at, *what)).collect();
        assert_eq!(
            all,
            [((1, 5), 'a'), ((1, 6), 'b'), ((1, 7), 'e'), ((1, 9), 'd'), ((2, 1), 'c')]
        );
        assert_eq!(known.len(), 5);
        for (cluster, number, expected) in
            [(1, 9, Some(&'d')), (1, 8, None), (1, 4, None), (1, 10, None), (3, 1, None)]
        {
            assert_eq!(known.get(cluster, number), expected);
        }
    }
}
