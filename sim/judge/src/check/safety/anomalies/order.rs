//! Fast path: proves the graph acyclic by guessing a topological order. Operations are sorted by
//! the revision that they wrote or read at. If every dependency points forward there is no cycle;
//! otherwise the full cycle search runs.

use detsim_record::{Call, Moment, Outcome};

use super::Dependencies;
use super::nodes::Vertex;

/// The result of trying revision order.
pub(super) struct Order {
    dependencies: usize,
    inconclusive: usize,
    is_consistent: bool,
}

impl Order {
    /// Tries the order of revisions.
    pub fn of(dependencies: &Dependencies<'_, '_>) -> Order {
        let ranks = ranks(dependencies.nodes);
        let mut order = Order { dependencies: 0, inconclusive: 0, is_consistent: true };
        order.inconclusive = dependencies.each(|from, to, _| {
            if from != to {
                order.dependencies += 1;
                order.is_consistent &= ranks[from] < ranks[to];
            }
        });
        order.is_consistent &= keeps_real_time(&ranks, dependencies);
        order
    }

    /// Whether every dependency goes forward, those of real time included.
    pub fn is_consistent(&self) -> bool {
        self.is_consistent
    }

    /// The number of inconclusive reads of absent keys.
    pub fn inconclusive(&self) -> usize {
        self.inconclusive
    }

    /// The number of dependencies, excluding real-time order.
    pub fn dependencies(&self) -> usize {
        self.dependencies
    }
}

/// Each operation's rank: by revision, with the write first, then by invocation time.
fn ranks(nodes: &[Vertex<'_>]) -> Vec<usize> {
    let mut order: Vec<(i64, bool, Moment, usize)> = nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| node.is_known())
        .map(|(index, node)| {
            let revision = revision(node);
            (revision, node.writes.is_empty(), node.operation.invocation(), index)
        })
        .collect();
    order.sort_unstable();
    let mut ranks = vec![0; nodes.len()];
    for (rank, (.., index)) in order.into_iter().enumerate() {
        ranks[index] = rank;
    }
    ranks
}

/// The revision that an operation wrote, or else saw.
fn revision(node: &Vertex<'_>) -> i64 {
    if let Some(write) = node.writes.first() {
        return write.version;
    }
    match (&node.operation.call, &node.operation.outcome) {
        (Call::Range(range), _) if range.revision != 0 => range.revision,
        (_, Some(Outcome::Ok(reply))) => reply.header.revision,
        _ => 0,
    }
}

/// Whether every operation ranks after all that returned before it was invoked.
fn keeps_real_time(ranks: &[usize], dependencies: &Dependencies<'_, '_>) -> bool {
    let (mut returned, mut invoked) = (dependencies.returned(), dependencies.invoked());
    returned.sort_unstable();
    invoked.sort_unstable();
    let mut over = returned.into_iter().peekable();
    let mut last = None;
    invoked.into_iter().all(|(at, index)| {
        while let Some((_, earlier)) = over.next_if(|(completed, _)| *completed < at) {
            last = last.max(Some(ranks[earlier]));
        }
        last < Some(ranks[index])
    })
}
