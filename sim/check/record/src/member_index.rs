//! A member's index in a run, and the slices that hold one item for each member.

use std::iter::{Map, Zip};
use std::ops::{Index, IndexMut, Range};
use std::{fmt, slice};

use serde::{Deserialize, Serialize};

/// A member's index in its run, from 0, in the order in which the hosts were added. Unlike a member
/// ID, it stays the same when the member is removed and added again, or restored.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberIndex(pub usize);

impl MemberIndex {
    /// The indices of the first `count` members, in order.
    pub fn below(count: usize) -> MemberIndices {
        (0..count).map(MemberIndex)
    }

    /// The index counted from 1, as in the name `n1`.
    pub const fn number(self) -> usize {
        self.0 + 1
    }

    /// The member's item, after `items` has been filled with defaults up to it.
    pub fn entry_in<T: Default>(self, items: &mut Vec<T>) -> &mut T {
        if items.len() <= self.0 {
            items.resize_with(self.0 + 1, T::default);
        }
        &mut items[self]
    }

    /// Pairs each item with the index of its member, if the items are in the members' order.
    pub fn enumerate<I: IntoIterator>(items: I) -> impl Iterator<Item = (MemberIndex, I::Item)> {
        (0..).map(MemberIndex).zip(items)
    }
}

/// Prints only the number, because `Debug` text enters the trace hash.
impl fmt::Debug for MemberIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for MemberIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl<T> Index<MemberIndex> for [T] {
    type Output = T;

    fn index(&self, member: MemberIndex) -> &T {
        &self[member.0]
    }
}

impl<T> IndexMut<MemberIndex> for [T] {
    fn index_mut(&mut self, member: MemberIndex) -> &mut T {
        &mut self[member.0]
    }
}

impl<T> Index<MemberIndex> for Vec<T> {
    type Output = T;

    fn index(&self, member: MemberIndex) -> &T {
        &self[member.0]
    }
}

impl<T> IndexMut<MemberIndex> for Vec<T> {
    fn index_mut(&mut self, member: MemberIndex) -> &mut T {
        &mut self[member.0]
    }
}

/// For slices that hold one item for each member, in the members' order.
pub trait PerMember<T> {
    /// The members' indices. The iterator does not borrow the slice.
    fn indices(&self) -> MemberIndices;
    /// A member's item; `None` if the slice is too short.
    fn at(&self, member: MemberIndex) -> Option<&T>;
    /// Like [`PerMember::at`], to change the item.
    fn at_mut(&mut self, member: MemberIndex) -> Option<&mut T>;
    /// The first member whose item satisfies `predicate`.
    fn index_where(&self, predicate: impl FnMut(&T) -> bool) -> Option<MemberIndex>;
    /// The items, each with its member's index.
    fn indexed(&self) -> Zip<MemberIndices, slice::Iter<'_, T>>;
}

/// An iterator over consecutive member indices.
pub type MemberIndices = Map<Range<usize>, fn(usize) -> MemberIndex>;

impl<T> PerMember<T> for [T] {
    fn indices(&self) -> MemberIndices {
        MemberIndex::below(self.len())
    }

    fn at(&self, member: MemberIndex) -> Option<&T> {
        self.get(member.0)
    }

    fn at_mut(&mut self, member: MemberIndex) -> Option<&mut T> {
        self.get_mut(member.0)
    }

    fn index_where(&self, predicate: impl FnMut(&T) -> bool) -> Option<MemberIndex> {
        self.iter().position(predicate).map(MemberIndex)
    }

    fn indexed(&self) -> Zip<MemberIndices, slice::Iter<'_, T>> {
        self.indices().zip(self)
    }
}
