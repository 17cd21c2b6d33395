//! The linearizability search's linked list of calls and returns, in time order. The search removes
//! an operation when it linearizes it, and reinserts it when it backtracks.

/// The sentinel node of the circular list.
const END: usize = 0;

/// A call or a return.
#[derive(Clone, Copy)]
struct Node<T> {
    previous: u32,
    next: u32,
    item: u32,
    is_return: bool,
    at: T,
}

/// The calls and returns of the operations that the search has not placed yet.
pub struct Calls<T = u64> {
    nodes: Vec<Node<T>>,
    /// The nodes of each operation's call and return.
    ends: Vec<(u32, u32)>,
}

impl<T: Copy + Ord> Calls<T> {
    /// Builds the list from invocation and return times. At equal times, calls come before returns,
    /// since intervals are closed. None of these times may be later than `never`.
    pub fn new(intervals: impl Iterator<Item = (T, T)>, never: T) -> Calls<T> {
        // Each event is a time, whether it is a return, and its operation. They sort in that order.
        let mut events = Vec::new();
        for (item, (invoked, returned)) in (0..).zip(intervals) {
            events.push((invoked, false, item));
            events.push((returned, true, item));
        }
        events.sort_unstable();
        let count = events.len() as u32 + 1;
        let mut nodes = Vec::with_capacity(count as usize);
        nodes.push(Node {
            previous: count - 1,
            next: 1 % count,
            item: u32::MAX,
            is_return: true,
            at: never,
        });
        let mut ends = vec![(0, 0); events.len() / 2];
        for (index, &(at, is_return, item)) in (0..).zip(&events) {
            // The sentinel is node 0, so this event is node `index + 1`.
            let next = (index + 2) % count;
            nodes.push(Node { previous: index, next, item, is_return, at });
            let (call, return_) = &mut ends[item as usize];
            let end = if is_return { return_ } else { call };
            *end = index + 1;
        }
        Calls { nodes, ends }
    }

    /// Fills `into` with the operations that can come next, and returns the earliest of their
    /// return times. Returns `never` if no operation remains.
    pub fn callable(&self, into: &mut Vec<u32>) -> T {
        into.clear();
        let mut node = &self.nodes[self.nodes[END].next as usize];
        while !node.is_return {
            into.push(node.item);
            node = &self.nodes[node.next as usize];
        }
        node.at
    }

    /// The remaining operations, in invocation order.
    pub fn remaining(&self) -> impl Iterator<Item = u32> {
        let first = self.nodes[END].next as usize;
        let next = |at: &usize| Some(self.nodes[*at].next as usize);
        let nodes = std::iter::successors(Some(first), next).take_while(|at| *at != END);
        nodes.filter(|at| !self.nodes[*at].is_return).map(|at| self.nodes[at].item)
    }

    /// Removes an operation's call and return from the list.
    pub fn lift(&mut self, item: u32) {
        let (call, return_) = self.ends[item as usize];
        for at in [call, return_] {
            let Node { previous, next, .. } = self.nodes[at as usize];
            self.nodes[previous as usize].next = next;
            self.nodes[next as usize].previous = previous;
        }
    }

    /// Reinserts an operation. Operations must be put back in the reverse order of their lifting.
    pub fn put_back(&mut self, item: u32) {
        let (call, return_) = self.ends[item as usize];
        for at in [return_, call] {
            let Node { previous, next, .. } = self.nodes[at as usize];
            self.nodes[previous as usize].next = at;
            self.nodes[next as usize].previous = at;
        }
    }
}

/// Hashes two numbers to 128 bits. A search identifies a state by a sum of such hashes.
pub fn mix(a: u64, b: u64) -> u128 {
    // The golden ratio as a 128-bit fraction. The shifts fold the high bits of each product back
    // into the low bits.
    const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let mut x = (u128::from(a) << 64 | u128::from(b)).wrapping_add(SPREAD);
    for _ in 0..2 {
        x = (x ^ (x >> 61)).wrapping_mul(SPREAD);
        x ^= x >> 67;
    }
    x
}
