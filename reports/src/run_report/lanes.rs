//! Assigns operations to the lanes (rows) of the timeline, so that no two overlap within a lane.
//!
//! A client keeps its lane until its last operation, and a later client may then reuse the lane.
//! The number of lanes is therefore close to the number of concurrent clients. Watches are
//! long-lived, and get the last lanes. Lanes with a finding's evidence move to the top, where they
//! are easy to find.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Call, ClientId, OpId, Operation, Time};

/// Lanes of a run's operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lanes {
    /// The number of lanes.
    pub count: usize,
    /// The lane of each operation, by the operation's index.
    pub by_operation: Vec<usize>,
}

/// The time at which an operation's bar ends. An operation without an outcome lasts until `ended`,
/// the end of the run. No bar extends beyond that time, unless it also begins after it.
fn until(operation: &Operation, ended: Time) -> Time {
    match operation.outcome {
        Some(_) => operation.completed.min(ended.max(operation.invoked)),
        None => ended.max(operation.invoked),
    }
}

/// A sequence of one client's non-overlapping operations.
struct OperationSequence {
    from: Time,
    to: Time,
    operations: Vec<usize>,
}

/// Gives every operation its lane.
pub fn lanes(operations: &[Operation], ended: Time, cited_ids: &BTreeSet<OpId>) -> Lanes {
    let mut watches: BTreeMap<ClientId, Vec<OperationSequence>> = BTreeMap::new();
    let mut others = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let from = operation.invoked;
        let to = until(operation, ended);
        let is_watch = matches!(operation.call, Call::Watch(_));
        let group = if is_watch { &mut watches } else { &mut others };
        let sequences = group.entry(operation.client).or_default();
        match sequences.iter_mut().find(|sequence| sequence.to <= from) {
            Some(sequence) => {
                sequence.to = to;
                sequence.operations.push(index);
            }
            None => sequences.push(OperationSequence { from, to, operations: vec![index] }),
        }
    }
    let mut lanes = Lanes { count: 0, by_operation: vec![0; operations.len()] };
    for group in [others, watches] {
        lanes.place(group.into_values().flatten().collect());
    }
    lanes.raise(cited_ids);
    lanes
}

impl Lanes {
    /// Assigns the sequences to new lanes below the existing ones, reusing a new lane once it is
    /// free.
    fn place(&mut self, mut sequences: Vec<OperationSequence>) {
        sequences.sort_by_key(|sequence| sequence.from);
        let mut free_from: Vec<Time> = Vec::new();
        for sequence in sequences {
            let free = free_from.iter().position(|free| *free <= sequence.from);
            let lane = free.unwrap_or(free_from.len());
            if free.is_none() {
                free_from.push(Time::ZERO);
            }
            free_from[lane] = sequence.to;
            for index in sequence.operations {
                self.by_operation[index] = self.count + lane;
            }
        }
        self.count += free_from.len();
    }

    /// Renumbers the lanes, so that those of these operations come first. Both groups keep their
    /// order.
    fn raise(&mut self, operations: &BTreeSet<OpId>) {
        let lane = |op: &OpId| self.by_operation.get(op.0 as usize).copied();
        let raised: BTreeSet<usize> = operations.iter().filter_map(lane).collect();
        let others = (0..self.count).filter(|lane| !raised.contains(lane));
        let mut new_numbers = vec![0; self.count];
        for (index, lane) in raised.iter().copied().chain(others).enumerate() {
            new_numbers[lane] = index;
        }
        for lane in &mut self.by_operation {
            *lane = new_numbers[*lane];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::{MemberIndex, OpId, Outcome, Watch};

    fn operation(id: u32, client: u32, from: u64, to: u64) -> Operation {
        Operation {
            id: OpId(id),
            client: ClientId(client),
            member: MemberIndex(0),
            invoked: Time(from),
            call: Call::Status,
            completed: Time(to),
            outcome: (to > 0).then(|| Outcome::Fail(String::new())),
            login: None,
            sequence: Default::default(),
        }
    }

    fn check(operations: &[Operation], cited_ids: &[u32]) -> Lanes {
        lanes(operations, Time(40), &cited_ids.iter().copied().map(OpId).collect())
    }

    #[test]
    fn a_successor_takes_the_lane_of_a_client_that_retired() {
        let operations = [
            operation(0, 0, 0, 10),
            operation(1, 1, 5, 20),
            operation(2, 0, 12, 15),
            operation(3, 2, 16, 30),
        ];
        assert_eq!(check(&operations, &[]), Lanes { count: 2, by_operation: vec![0, 1, 0, 0] });
    }

    #[test]
    fn operations_that_overlap_never_share_a_lane() {
        let operations = [operation(0, 0, 0, 0), operation(1, 0, 5, 7), operation(2, 0, 7, 9)];
        assert_eq!(check(&operations, &[]), Lanes { count: 2, by_operation: vec![0, 1, 1] });
    }

    #[test]
    fn watches_have_the_last_lanes() {
        let mut operations = [operation(0, 0, 0, 0), operation(1, 0, 5, 7), operation(2, 1, 6, 9)];
        operations[0].call = Call::Watch(Watch::default());
        assert_eq!(check(&operations, &[]), Lanes { count: 3, by_operation: vec![2, 0, 1] });
        // The lanes of a finding's evidence move to the top.
        assert_eq!(check(&operations, &[0]), Lanes { count: 3, by_operation: vec![0, 1, 2] });
    }
}
