//! Tables whose entries keep their indices.

use alloc::vec::Vec;
use core::ops::{Deref, DerefMut, Index, IndexMut};

#[derive(Clone)]
pub struct Slots<T>(Vec<Option<T>>);

impl<T> Default for Slots<T> {
    fn default() -> Slots<T> {
        Slots(Vec::new())
    }
}

impl<T> Slots<T> {
    /// The first free index from `least` on.
    pub fn free(&self, least: usize) -> usize {
        (least..).find(|at| self.get(*at).is_none()).expect("the slots end")
    }

    pub fn insert(&mut self, index: usize, value: T) {
        self.0.resize_with(self.0.len().max(index + 1), || None);
        assert!(self.0[index].replace(value).is_none(), "the slot was free");
    }

    pub fn add(&mut self, value: T) -> usize {
        let index = self.free(0);
        self.insert(index, value);
        index
    }

    pub fn remove(&mut self, index: usize) -> T {
        self.0[index].take().expect("the slot is in use")
    }

    pub fn get(&self, index: usize) -> Option<&T> {
        self.0.get(index)?.as_ref()
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.0.iter().enumerate().filter_map(|(index, it)| Some((index, it.as_ref()?)))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().flatten()
    }

    pub fn position(&self, is_meant: impl Fn(&T) -> bool) -> Option<usize> {
        self.iter().find(|it| is_meant(it.1)).map(|it| it.0)
    }

    pub fn select(&self, is_meant: impl Fn(&T) -> bool) -> Vec<usize> {
        self.iter().filter(|it| is_meant(it.1)).map(|it| it.0).collect()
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
        self.0[index].as_mut().expect("the slot is in use")
    }
}

/// A table that also stands for one of its entries.
#[derive(Default)]
pub struct Selected<T> {
    pub all: Slots<T>,
    pub index: usize,
}

impl<T> Deref for Selected<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.all[self.index]
    }
}

impl<T> DerefMut for Selected<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.all[self.index]
    }
}
