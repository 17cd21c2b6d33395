//! Checks the dependencies implied by the observed version order against real time.
//!
//! Grow-only objects reveal their version order. A version's writers precede its readers, which
//! precede the writers of the next version. It remains to check that this graph is acyclic, and
//! that every operation can take effect before it returned. Neither needs a search.

use std::collections::{BTreeSet, VecDeque};

use detsim_record::Rule;

use super::{Operation, Violation};

/// An operation, or a barrier between groups of operations on one object. A barrier identifies its
/// object by the index of that object's first barrier.
#[derive(Clone, Copy, Debug)]
enum Node {
    Operation(usize),
    /// Follows all writers of a version and precedes all its readers.
    Written(usize),
    /// Follows all readers of a version and precedes all writers of the next.
    Read(usize),
}

/// The times between which an operation or a barrier can take effect, both included.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    pub earliest: u64,
    pub latest: u64,
}

/// The dependency graph. Its first nodes are the operations, so both have the same indexes.
pub(super) struct Order {
    nodes: Vec<Node>,
    intervals: Vec<Interval>,
    /// The nodes that must follow each node.
    after: Vec<Vec<usize>>,
}

/// The writers and readers of one version of an object.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    /// The operations that wrote the version; none for the initial one.
    pub writers: Vec<usize>,
    /// The operations that read the version.
    pub readers: Vec<usize>,
}

impl Version {
    /// A version that has no readers yet.
    pub fn written_by(writers: Vec<usize>) -> Version {
        Version { writers, readers: Vec::new() }
    }
}

impl Order {
    /// A graph of operations with these intervals, and no edges.
    pub fn new(intervals: Vec<Interval>) -> Order {
        Order {
            nodes: (0..intervals.len()).map(Node::Operation).collect(),
            after: vec![Vec::new(); intervals.len()],
            intervals,
        }
    }

    /// Adds a barrier, which can take effect at any time, and returns its node.
    fn add_barrier(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.intervals.push(Interval { earliest: 0, latest: u64::MAX });
        self.after.push(Vec::new());
        self.nodes.len() - 1
    }

    /// Adds the versions of an object, in order.
    pub fn add_object(&mut self, versions: &[Version]) {
        let object = self.nodes.len();
        // The barrier that follows the readers of the previous version.
        let mut previous: Option<usize> = None;
        for (index, version) in versions.iter().enumerate() {
            let written = self.add_barrier(Node::Written(object));
            for &writer in &version.writers {
                self.after[writer].push(written);
                if let Some(previous) = previous {
                    self.after[previous].push(writer);
                }
            }
            let read = self.add_barrier(Node::Read(object));
            self.after[written].push(read);
            let next = versions.get(index + 1).map_or(&[][..], |next| &next.writers);
            for &reader in &version.readers {
                self.after[written].push(reader);
                // The sole writer of the next version may also have read this one. With this edge,
                // it would have to precede itself.
                if next != [reader] {
                    self.after[reader].push(read);
                }
            }
            previous = Some(read);
        }
    }

    /// A cycle or a real-time violation, if there is one.
    pub fn violation(&self, operations: &[Operation]) -> Option<Violation> {
        // This is Kahn's topological sort, which counts each node's unsorted predecessors.
        let mut unsorted_before = vec![0; self.nodes.len()];
        for &after in self.after.iter().flatten() {
            unsorted_before[after] += 1;
        }
        let mut earliest: Vec<u64> =
            self.intervals.iter().map(|interval| interval.earliest).collect();
        // The predecessor that has last delayed each node.
        let mut cause: Vec<Option<usize>> = vec![None; self.nodes.len()];
        let mut ready: VecDeque<usize> =
            (0..unsorted_before.len()).filter(|node| unsorted_before[*node] == 0).collect();
        let mut sorted = 0;
        // The first node that its predecessors delay beyond its interval.
        let mut late = None;
        while let Some(node) = ready.pop_front() {
            sorted += 1;
            let at = earliest[node];
            if at > self.intervals[node].latest {
                late = late.or(Some(node));
            }
            for &after in &self.after[node] {
                if at > earliest[after] {
                    earliest[after] = at;
                    cause[after] = Some(node);
                }
                unsorted_before[after] -= 1;
                if unsorted_before[after] == 0 {
                    ready.push_back(after);
                }
            }
        }
        if sorted < self.nodes.len() {
            return Some(self.explain(operations, &self.cycle(&unsorted_before), Closed::ByOrder));
        }
        let mut path = Vec::from_iter(std::iter::successors(late, |node| cause[*node]));
        path.reverse();
        (!path.is_empty()).then(|| self.explain(operations, &path, Closed::ByTime))
    }

    /// A short cycle among the nodes that the topological sort left over.
    fn cycle(&self, unsorted_before: &[usize]) -> Vec<usize> {
        /// How many cycles to compare; enough to find a short one.
        const STARTS_MAX: usize = 64;
        let is_left_over = |node: &usize| unsorted_before[*node] > 0;
        let starts = (0..self.nodes.len()).filter(is_left_over);
        let starts = starts.filter(|&node| matches!(self.nodes[node], Node::Operation(_)));
        let cycles = starts.filter_map(|start| self.cycle_through(start, unsorted_before));
        cycles
            .take(STARTS_MAX)
            .min_by_key(Vec::len)
            .expect("nodes that wait for each other have a cycle through an operation")
    }

    /// The shortest cycle through `start`, which appears at both ends of the result.
    fn cycle_through(&self, start: usize, unsorted_before: &[usize]) -> Option<Vec<usize>> {
        let mut cause: Vec<Option<usize>> = vec![None; self.nodes.len()];
        let mut next = VecDeque::from([start]);
        while let Some(node) = next.pop_front() {
            for &after in &self.after[node] {
                if unsorted_before[after] == 0 || cause[after].is_some() {
                    continue;
                }
                cause[after] = Some(node);
                if after == start {
                    let mut path = vec![start];
                    let mut at = node;
                    while at != start {
                        path.push(at);
                        at = cause[at].expect("it was reached from the start");
                    }
                    path.push(start);
                    path.reverse();
                    return Some(path);
                }
                next.push_back(after);
            }
        }
        None
    }

    /// The indices of the operations along a path, and the kinds of the edges between them.
    /// Consecutive edges on the same object are merged, unless they form the whole cycle, which
    /// would then shrink to a single operation.
    fn steps(&self, path: &[usize]) -> (Vec<usize>, Vec<DependencyKind>) {
        let objects = path.iter().filter_map(|node| match self.nodes[*node] {
            Node::Operation(_) => None,
            Node::Written(object) | Node::Read(object) => Some(object),
        });
        let is_cycle_on_one_object =
            path.first() == path.last() && BTreeSet::from_iter(objects).len() == 1;
        let mut indices: Vec<usize> = Vec::new();
        let mut kinds: Vec<DependencyKind> = Vec::new();
        let mut object = None;
        for pair in path.windows(2) {
            let from = self.nodes[pair[0]];
            let to = self.nodes[pair[1]];
            // The barrier after an operation shows whether it wrote or read, and so does the
            // barrier before one. Merging leaves out an operation between barriers of one object.
            match (from, to) {
                (Node::Operation(from), Node::Written(of) | Node::Read(of))
                    if is_cycle_on_one_object || object != Some(of) =>
                {
                    object = Some(of);
                    indices.push(from);
                    kinds.push(DependencyKind {
                        is_anti_dependency: matches!(to, Node::Read(_)),
                        is_read_dependency: false,
                    });
                }
                (Node::Written(_) | Node::Read(_), Node::Operation(_)) => {
                    let last = kinds.last_mut().expect("an operation came before");
                    last.is_read_dependency = matches!(from, Node::Written(_));
                }
                _ => {}
            }
        }
        if let Some(Node::Operation(last)) = path.last().map(|last| self.nodes[*last]) {
            indices.push(last);
        }
        (indices, kinds)
    }

    /// Describes a path as a violation, and classifies it by Adya's phenomena, as Elle does.
    fn explain(&self, operations: &[Operation], path: &[usize], closed: Closed) -> Violation {
        let (mut indices, kinds) = self.steps(path);
        let name = |index: &usize| operations[*index].name();
        let steps =
            indices.windows(2).map(|pair| format!("{} before {}", name(&pair[0]), name(&pair[1])));
        let mut text = format!("the reads require {}", Vec::from_iter(steps).join(", and "));
        let anti_dependencies = kinds.iter().filter(|kind| kind.is_anti_dependency).count();
        let has_read_dependency = kinds.iter().any(|kind| kind.is_read_dependency);
        let [cyclic, real_time] = match (anti_dependencies, has_read_dependency) {
            (0, false) => [Rule::G0, Rule::G0Realtime],
            (0, true) => [Rule::G1c, Rule::G1cRealtime],
            (1, _) => [Rule::GSingle, Rule::GSingleRealtime],
            _ => [Rule::G2Item, Rule::G2ItemRealtime],
        };
        let rule = match closed {
            Closed::ByOrder => {
                // A cycle lists its first operation at both ends.
                indices.pop();
                cyclic
            }
            Closed::ByTime => {
                // Barriers have no deadline, so the path ends with an operation.
                let first = name(&indices[0]);
                let last = name(&indices[indices.len() - 1]);
                text += &format!(", but {last} had returned before {first} was invoked");
                real_time
            }
        };
        Violation { rule, operations: indices, text }
    }
}

/// The kind of dependency between two operations, in Adya's terms. If neither flag is set, the
/// second overwrote the first (ww). Both can be set, because `Order::steps` merges edges.
struct DependencyKind {
    /// Whether the first did not see the second's write (rw).
    is_anti_dependency: bool,
    /// Whether the second read a version that follows the first (wr).
    is_read_dependency: bool,
}

/// Why a dependency path is a violation.
#[derive(Clone, Copy)]
enum Closed {
    /// The path is a cycle.
    ByOrder,
    /// Its last operation had returned before the first was invoked.
    ByTime,
}
