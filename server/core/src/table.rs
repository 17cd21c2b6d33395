//! A hash map from which values can only be looked up. It has no iterator, so its order cannot
//! affect a run.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// Values by key.
#[derive(Debug)]
pub struct Table<K, V>(HashTable<(K, V)>);

fn hash<Q: Hash + ?Sized>(key: &Q) -> u64 {
    FixedState::default().hash_one(key)
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Table(HashTable::new())
    }
}

impl<K: Hash + Eq, V: Default> Table<K, V> {
    /// The number of keys.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The value of a key.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.find(hash(key), |(own, _)| own.borrow() == key).map(|(_, value)| value)
    }

    /// The value of a key, which begins as the default.
    pub fn entry(&mut self, key: K) -> &mut V {
        let entry = self.0.entry(hash(&key), |(own, _)| *own == key, |(own, _)| hash(own));
        &mut entry.or_insert_with(|| (key, V::default())).into_mut().1
    }

    /// Removes a key if its value satisfies `is_removed`. The last key frees a large table.
    pub fn remove_if<Q: Hash + Eq + ?Sized>(&mut self, key: &Q, is_removed: impl FnOnce(&V) -> bool)
    where
        K: Borrow<Q>,
    {
        /// A table that may fill up again keeps room for so many keys.
        const KEPT: usize = 4_096;
        if let Ok(entry) = self.0.find_entry(hash(key), |(own, _)| own.borrow() == key)
            && is_removed(&entry.get().1)
        {
            entry.remove();
        }
        if self.0.is_empty() {
            self.0.shrink_to(KEPT, |(own, _)| hash(own));
        }
    }
}
