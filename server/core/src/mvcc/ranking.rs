//! Sorts the keys of a range, and keeps only as many as the response has.

use std::borrow::Cow;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use bytes::Bytes;

use super::change::Change;
use super::state::StoreState;
use crate::api::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};

/// How a request wants its keys ordered.
#[derive(Clone, Copy)]
pub(super) struct Sort {
    order: SortOrder,
    target: SortTarget,
}

impl Sort {
    pub fn of(request: &pb::RangeRequest) -> Result<Sort, ApiError> {
        let order = SortOrder::try_from(request.sort_order);
        let target = SortTarget::try_from(request.sort_target);
        let (Ok(order), Ok(target)) = (order, target) else {
            return Err(ApiError::InvalidSortOption);
        };
        Ok(Sort { order, target })
    }

    /// Whether `limit` applies before sorting. For compatibility with etcd, it also does when there
    /// is a sort target but no order; only the resulting page is sorted then.
    pub fn limits_first(self) -> bool {
        self.order == SortOrder::None || self.is_by_key_ascending()
    }

    /// Whether the index already yields the keys in the requested order.
    fn is_by_key_ascending(self) -> bool {
        self.target == SortTarget::Key && self.order != SortOrder::Descend
    }
}

/// What a put is sorted by. All puts of a range have the same variant.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    /// A number, which is complemented if the order descends.
    Number(i64),
    Ascending(Bytes),
    Descending(Reverse<Bytes>),
}

/// A put with its place in the order.
struct Ranked<'a> {
    /// Its field, and its position in the order of keys. So ties ascend by key in either order.
    rank: (Field, usize),
    put: Cow<'a, Change>,
}

impl Ord for Ranked<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank.cmp(&other.rank)
    }
}

impl PartialOrd for Ranked<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.rank == other.rank
    }
}

impl Eq for Ranked<'_> {}

impl Sort {
    /// The first `limit` of `puts` in this order, and whether there were more. `puts` must ascend by
    /// key, and is consumed whole. The cost of reading values is added to `units`.
    pub fn first<'a>(
        self,
        state: &StoreState,
        puts: impl Iterator<Item = Cow<'a, Change>>,
        limit: usize,
        units: &mut u64,
    ) -> Result<(Vec<Cow<'a, Change>>, bool), ApiError> {
        let mut puts = puts.fuse();
        if self.is_by_key_ascending() {
            let first = puts.by_ref().take(limit).collect();
            return Ok((first, puts.count() > 0));
        }
        let mut puts = puts.enumerate();
        let mut first = Vec::new();
        for (position, put) in puts.by_ref().take(limit) {
            first.push(self.rank(state, position, put, units)?);
        }
        let mut puts = puts.peekable();
        let has_more = puts.peek().is_some();
        if has_more {
            let mut heap = BinaryHeap::from(first);
            for (position, put) in puts {
                let mut last = heap.peek_mut().expect("a limit is positive");
                // Most values do not get in, and those are compared without being copied.
                let may_precede = match &last.rank.0 {
                    Field::Number(_) => true,
                    Field::Ascending(last) => state.inspect(&put, units, |it| it < &last[..])?,
                    Field::Descending(last) => state.inspect(&put, units, |it| it > &last.0[..])?,
                };
                if may_precede
                    && let ranked = self.rank(state, position, put, units)?
                    && ranked < *last
                {
                    *last = ranked;
                }
            }
            first = heap.into_vec();
        }
        first.sort_unstable();
        Ok((first.into_iter().map(|ranked| ranked.put).collect(), has_more))
    }

    fn rank<'a>(
        self,
        state: &StoreState,
        position: usize,
        put: Cow<'a, Change>,
        units: &mut u64,
    ) -> Result<Ranked<'a>, ApiError> {
        let descends = self.order == SortOrder::Descend;
        let number = |number: i64| Field::Number(if descends { !number } else { number });
        let field = match self.target {
            SortTarget::Key => number(position as i64),
            SortTarget::Version => number(put.head().version),
            SortTarget::Create => number(put.head().create_revision),
            SortTarget::Mod => number(put.head().mod_revision),
            SortTarget::Value if descends => {
                Field::Descending(Reverse(state.read(&put, units)?.value))
            }
            SortTarget::Value => Field::Ascending(state.read(&put, units)?.value),
        };
        Ok(Ranked { rank: (field, position), put })
    }
}
