//! A copy-on-write vector for lists as large as a database. Checkers clone a run's internals for
//! each cluster, and with a user's snapshot, deep copies would take most of the run's memory.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

/// A `Vec` whose clones share their items until one of them is changed. Serialised as a `Vec`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "Vec<T>")]
pub struct SharedVec<T>(Arc<Vec<T>>);

impl<T> Default for SharedVec<T> {
    fn default() -> SharedVec<T> {
        SharedVec(Arc::default())
    }
}

impl<T> From<Vec<T>> for SharedVec<T> {
    fn from(mut items: Vec<T>) -> SharedVec<T> {
        items.shrink_to_fit();
        SharedVec(Arc::new(items))
    }
}

impl<T> Deref for SharedVec<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        &self.0
    }
}

impl<T: Clone> DerefMut for SharedVec<T> {
    fn deref_mut(&mut self) -> &mut Vec<T> {
        Arc::make_mut(&mut self.0)
    }
}

impl<T: Serialize> Serialize for SharedVec<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0[..].serialize(serializer)
    }
}
