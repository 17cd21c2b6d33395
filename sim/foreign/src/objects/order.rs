//! Checks the dependencies implied by the observed version order against real time.
//!
//! Grow-only objects reveal their version order. A version's writers precede its readers, which
//! precede the writers of the next version. It remains to check that this graph is acyclic, and
//! that every operation can take effect before it returned. Neither needs a search.

use std::collections::VecDeque;

use detsim_record::Rule;

use super::{Operation, Violation};

/// An operation, or a barrier between groups of operations on one object.
#[derive(Clone, Copy, Debug)]
enum Vertex {
    Operation(usize),
    /// Follows all writers of a version and precedes all its readers.
    Written(u32),
    /// Follows all readers of a version and precedes all writers of the next.
    Read(u32),
}

/// The times between which an operation or a barrier can take effect, both included.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    pub earliest: u64,
    pub latest: u64,
}

/// The dependency graph.
pub(super) struct Order {
    nodes: Vec<Vertex>,
    intervals: Vec<Interval>,
    /// The nodes that must follow each node.
    after: Vec<Vec<u32>>,
    /// The number of objects that have been added.
    objects: u32,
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
            nodes: (0..intervals.len()).map(Vertex::Operation).collect(),
            after: vec![Vec::new(); intervals.len()],
            intervals,
            objects: 0,
        }
    }

    /// Adds a barrier, which can take effect at any time, and returns its node.
    fn add_barrier(&mut self, node: Vertex) -> u32 {
        self.nodes.push(node);
        self.intervals.push(Interval { earliest: 0, latest: u64::MAX });
        self.after.push(Vec::new());
        self.nodes.len() as u32 - 1
    }

    /// Adds the versions of an object, in order.
    pub fn add_object(&mut self, versions: &[Version]) {
        let object = self.objects;
        self.objects += 1;
        let mut last: Option<u32> = None;
        for (index, version) in versions.iter().enumerate() {
            let written = self.add_barrier(Vertex::Written(object));
            for &writer in &version.writers {
                self.after[writer].push(written);
                if let Some(last) = last {
                    self.after[last as usize].push(writer as u32);
                }
            }
            let read = self.add_barrier(Vertex::Read(object));
            self.after[written as usize].push(read);
            let next = versions.get(index + 1).map_or(&[][..], |next| &next.writers);
            for &reader in &version.readers {
                self.after[written as usize].push(reader as u32);
                // The sole writer of the next version may also have read this one.
                if next != [reader] {
                    self.after[reader].push(read);
                }
            }
            last = Some(read);
        }
    }

    /// A cycle or a real-time violation, if there is one.
    pub fn violation(&self, operations: &[Operation]) -> Option<Violation> {
        // This is Kahn's topological sort. `waits` counts the predecessors that are not sorted yet.
        let mut waits = vec![0_u32; self.nodes.len()];
        self.after.iter().flatten().for_each(|&after| waits[after as usize] += 1);
        let mut earliest: Vec<u64> =
            self.intervals.iter().map(|interval| interval.earliest).collect();
        // The predecessor that has last delayed each node.
        let mut cause: Vec<Option<u32>> = vec![None; self.nodes.len()];
        let mut ready: VecDeque<u32> =
            (0..waits.len() as u32).filter(|node| waits[*node as usize] == 0).collect();
        let mut count = 0;
        let mut late = None;
        while let Some(node) = ready.pop_front() {
            count += 1;
            let at = earliest[node as usize];
            if at > self.intervals[node as usize].latest {
                late = late.or(Some(node));
            }
            for &after in &self.after[node as usize] {
                if at > earliest[after as usize] {
                    earliest[after as usize] = at;
                    cause[after as usize] = Some(node);
                }
                waits[after as usize] -= 1;
                if waits[after as usize] == 0 {
                    ready.push_back(after);
                }
            }
        }
        if count < self.nodes.len() {
            return Some(self.explain(operations, &self.cycle(&waits), Closed::ByOrder));
        }
        let path = std::iter::successors(late, |node| cause[*node as usize]);
        let mut path: Vec<u32> = path.collect();
        path.reverse();
        (!path.is_empty()).then(|| self.explain(operations, &path, Closed::ByTime))
    }

    /// A short cycle among the nodes that the topological sort left over.
    fn cycle(&self, waits: &[u32]) -> Vec<u32> {
        /// How many cycles to compare; enough to find a short one.
        const STARTS_MAX: usize = 64;
        let is_left_over = |node: &u32| waits[*node as usize] > 0;
        let starts = (0..self.nodes.len() as u32).filter(is_left_over);
        let starts =
            starts.filter(|&node| matches!(self.nodes[node as usize], Vertex::Operation(_)));
        let cycles = starts.filter_map(|start| self.cycle_through(start, waits));
        cycles
            .take(STARTS_MAX)
            .min_by_key(Vec::len)
            .expect("nodes that wait for each other have a cycle through an operation")
    }

    /// The shortest cycle through `start`, which appears at both ends of the result.
    fn cycle_through(&self, start: u32, waits: &[u32]) -> Option<Vec<u32>> {
        let mut cause: Vec<Option<u32>> = vec![None; self.nodes.len()];
        let mut next = VecDeque::from([start]);
        while let Some(node) = next.pop_front() {
            for &after in &self.after[node as usize] {
                if waits[after as usize] == 0 || cause[after as usize].is_some() {
                    continue;
                }
                cause[after as usize] = Some(node);
                if after == start {
                    let mut path = vec![start];
                    let mut at = node;
                    while at != start {
                        path.push(at);
                        at = cause[at as usize].expect("it was reached from the start");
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

    /// The operations along a path, merging consecutive edges on the same object, and the kinds of
    /// the edges between them.
    fn steps(&self, path: &[u32]) -> (Vec<usize>, Vec<DependencyKind>) {
        let mut operations: Vec<usize> = Vec::new();
        let mut kinds: Vec<DependencyKind> = Vec::new();
        let mut object = None;
        for pair in path.windows(2) {
            let from = self.nodes[pair[0] as usize];
            let to = self.nodes[pair[1] as usize];
            match (from, to) {
                (Vertex::Operation(from), Vertex::Written(of) | Vertex::Read(of))
                    if object != Some(of) =>
                {
                    object = Some(of);
                    operations.push(from);
                    kinds.push(DependencyKind {
                        misses: matches!(to, Vertex::Read(_)),
                        finds: false,
                    });
                }
                (Vertex::Written(_) | Vertex::Read(_), Vertex::Operation(_)) => {
                    let last = kinds.last_mut().expect("an operation came before");
                    last.finds = matches!(from, Vertex::Written(_));
                }
                _ => {}
            }
        }
        if let Some(Vertex::Operation(last)) = path.last().map(|last| self.nodes[*last as usize]) {
            operations.push(last);
        }
        (operations, kinds)
    }

    /// Describes a path as a violation, and classifies it by Adya's phenomena, as Elle does.
    fn explain(&self, operations: &[Operation], path: &[u32], closed: Closed) -> Violation {
        let (mut indices, kinds) = self.steps(path);
        let name = |index: &usize| operations[*index].name();
        let steps =
            indices.windows(2).map(|pair| format!("{} before {}", name(&pair[0]), name(&pair[1])));
        let mut text = format!("the reads require {}", Vec::from_iter(steps).join(", and "));
        let misses = kinds.iter().filter(|kind| kind.misses).count();
        let finds = kinds.iter().any(|kind| kind.finds);
        let [cyclic, real_time] = match (misses, finds) {
            (0, false) => [Rule::G0, Rule::G0Realtime],
            (0, true) => [Rule::G1c, Rule::G1cRealtime],
            (1, _) => [Rule::GSingle, Rule::GSingleRealtime],
            _ => [Rule::G2Item, Rule::G2ItemRealtime],
        };
        let rule = match closed {
            Closed::ByOrder => {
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

/// The kind of dependency between two operations.
struct DependencyKind {
    /// The first did not see the second's write (rw).
    misses: bool,
    /// The second saw the first's write (wr).
    finds: bool,
}

/// Why a dependency path is a violation.
#[derive(Clone, Copy)]
enum Closed {
    /// The path is a cycle.
    ByOrder,
    /// Its last operation had returned before the first was invoked.
    ByTime,
}
