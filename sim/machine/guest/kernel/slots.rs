//! Tables whose entries keep their indices.

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

#[derive(Clone)]
pub struct Slots<T> {
    slots: Vec<Option<T>>,
    /// No slot below this is free.
    first_free: usize,
}

impl<T> Default for Slots<T> {
    fn default() -> Slots<T> {
        Slots { slots: Vec::new(), first_free: 0 }
    }
}

impl<T> Slots<T> {
    /// The first free index from `least` on.
    pub fn free_index(&self, least: usize) -> usize {
        (least.max(self.first_free)..).find(|at| self.get(*at).is_none()).expect("the slots end")
    }

    /// Puts a value at an index. Panics if that slot is in use.
    pub fn insert(&mut self, index: usize, value: T) {
        self.slots.resize_with(self.slots.len().max(index + 1), || None);
        assert!(self.slots[index].is_none(), "the slot is free");
        self.slots[index] = Some(value);
        self.first_free = self.free_index(0);
    }

    /// Puts a value into the first free slot, and returns its index.
    pub fn add(&mut self, value: T) -> usize {
        let index = self.free_index(0);
        self.insert(index, value);
        index
    }

    /// Frees a slot, whose index may then be reused. Panics if it is not in use.
    pub fn remove(&mut self, index: usize) -> T {
        self.first_free = self.first_free.min(index);
        self.slots[index].take().expect("the slot is in use")
    }

    pub fn get(&self, index: usize) -> Option<&T> {
        self.slots.get(index)?.as_ref()
    }

    pub fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.slots.get_mut(index)?.as_mut()
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.slots.iter().enumerate().filter_map(|(index, slot)| Some((index, slot.as_ref()?)))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots.iter_mut().flatten()
    }

    /// The index of the first entry that matches.
    pub fn position(&self, predicate: impl Fn(&T) -> bool) -> Option<usize> {
        self.iter().find(|(_, value)| predicate(value)).map(|(index, _)| index)
    }

    /// The indices of all entries that match, in ascending order.
    pub fn select(&self, predicate: impl Fn(&T) -> bool) -> Vec<usize> {
        self.iter().filter(|(_, value)| predicate(value)).map(|(index, _)| index).collect()
    }
}

impl<T> Index<usize> for Slots<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        self.get(index).expect("the slot is in use")
    }
}

impl<T> IndexMut<usize> for Slots<T> {
    fn index_mut(&mut self, index: usize) -> &mut T {
        self.get_mut(index).expect("the slot is in use")
    }
}
