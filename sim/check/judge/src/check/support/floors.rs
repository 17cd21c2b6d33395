//! Computes floors: the newest state that each process has already shown to its clients. The
//! process's later responses cannot come from an older state.

use std::collections::BTreeMap;

use detsim_record::{Body, Call, History, MemberIndex, Moment, Operation, Time};

/// Lower bounds of a process's state. Each is 0 if nothing is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::check) struct Floor {
    pub revision: i64,
    pub compact_revision: i64,
    pub commit_index: u64,
    pub applied_index: u64,
    /// The raft index in the process's database.
    pub saved_index: u64,
    /// The process has applied everything that was acknowledged before this moment.
    pub current_at: Moment,
}

/// The floors of all processes. A process whose data is replaced begins again without a floor.
pub(in crate::check) struct Floors<'a> {
    history: &'a History,
    /// The floor from each moment on, by member and by the time at which the member's process or
    /// data last changed.
    all: BTreeMap<(MemberIndex, Time), Vec<(Moment, Floor)>>,
}

impl<'a> Floors<'a> {
    pub fn of(history: &'a History) -> Floors<'a> {
        let mut all: BTreeMap<_, Vec<(Moment, Floor)>> = BTreeMap::new();
        let processes = &history.facts().processes;
        // The restarts of an external cluster are not recorded, so its processes have no floors.
        if history.external.is_some() {
            return Floors { history, all };
        }
        for operation in &history.operations {
            if let Some(floor) = shown(operation)
                && let Some(since) = processes.serving(operation)
            {
                all.entry((operation.member, since))
                    .or_default()
                    .push((operation.completion(), floor));
            }
        }
        for floors in all.values_mut() {
            floors.sort_by_key(|(since, _)| *since);
            // Each floor includes all earlier ones.
            for at in 1..floors.len() {
                let (_, earlier) = floors[at - 1];
                let (_, floor) = &mut floors[at];
                *floor = floor.join(earlier);
            }
        }
        Floors { history, all }
    }

    /// The floor of the process that served an operation, at the time of the operation's
    /// invocation.
    pub fn before(&self, operation: &Operation) -> Floor {
        let since = self.history.facts().processes.serving(operation);
        let floors = since.and_then(|since| self.all.get(&(operation.member, since)));
        let floors = floors.map_or(&[][..], Vec::as_slice);
        let earlier =
            &floors[..floors.partition_point(|(since, _)| *since < operation.invocation())];
        earlier.last().map(|(_, floor)| *floor).unwrap_or_default()
    }
}

impl Floor {
    /// The higher of each bound.
    fn join(self, other: Floor) -> Floor {
        Floor {
            revision: self.revision.max(other.revision),
            compact_revision: self.compact_revision.max(other.compact_revision),
            commit_index: self.commit_index.max(other.commit_index),
            applied_index: self.applied_index.max(other.applied_index),
            saved_index: self.saved_index.max(other.saved_index),
            current_at: self.current_at.max(other.current_at),
        }
    }
}

/// What one response shows of its process's state. `None` if the response need not come from that
/// state.
fn shown(operation: &Operation) -> Option<Floor> {
    let reply = operation.reply()?;
    let mut floor = Floor { revision: reply.header.revision, ..Floor::default() };
    match (&operation.call, &reply.body) {
        (&Call::Compact { revision, .. }, _) => floor.compact_revision = revision,
        (_, &Body::Status { raft_index, raft_applied_index, .. }) => {
            floor.commit_index = raft_index;
            floor.applied_index = raft_applied_index;
        }
        // A snapshot that took no time is a file that the runner has only seen.
        (_, &Body::Snapshot { index, .. }) if operation.invoked < operation.completed => {
            return Some(Floor { commit_index: index, saved_index: index, ..Floor::default() });
        }
        // These go through the log.
        (Call::Auth(_) | Call::Authenticate { .. }, _) => {
            return Some(Floor { current_at: operation.invocation(), ..Floor::default() });
        }
        (
            Call::Range(_)
            | Call::Put(_)
            | Call::DeleteRange(_)
            | Call::Txn(_)
            | Call::LeaseGrant { .. }
            | Call::LeaseRevoke { .. },
            _,
        ) => {}
        _ => return None,
    }
    if operation.call.is_linearizable() {
        floor.current_at = operation.invocation();
    }
    Some(floor)
}
