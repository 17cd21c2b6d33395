//! Request coverage: the requests and options that a run used, and their outcomes. Empty cells of
//! the table show what a sweep never tests.

use detsim_record::{
    Call, DeleteRange, DowngradeAction, Operation, Outcome, Put, Range, RunRecord, SortOrder,
    SortTarget, Txn, TxnOp, Watch,
};

/// How a request can end.
pub const ENDINGS: [&str; 3] = ["succeeds", "is refused", "is lost"];

/// Defines the request types, each optionally narrowed to one of its options.
macro_rules! kinds {
    ($($name:literal => $call:pat $(if $guard:expr)?,)*) => {
        /// The kinds of requests, in the order of their table.
        pub const KINDS: &[&str] = &[$($name),*];

        /// Whether a call is of each kind.
        fn kinds_of(call: &Call) -> [bool; KINDS.len()] {
            [$(matches!(call, $call $(if $guard)?)),*]
        }
    };
}

kinds! {
    "get" => Call::Range(_),
    "get of several keys" => Call::Range(it) if !it.range_end.is_empty(),
    "get limit" => Call::Range(Range { limit: 1.., .. }),
    "get revision" => Call::Range(Range { revision: 1.., .. }),
    "get serializable" => Call::Range(Range { serializable: true, .. }),
    "get keys-only" => Call::Range(Range { keys_only: true, .. }),
    "get count-only" => Call::Range(Range { count_only: true, .. }),
    "get sorted" => Call::Range(it) if is_sorted(it),
    "get by mod revision" => Call::Range(it) if it.min_mod_revision + it.max_mod_revision != 0,
    "get by create revision" =>
        Call::Range(it) if it.min_create_revision + it.max_create_revision != 0,
    "put" => Call::Put(_),
    "put lease" => Call::Put(it) if it.lease != 0,
    "put prev-kv" => Call::Put(Put { prev_kv: true, .. }),
    "put ignore-value" => Call::Put(Put { ignore_value: true, .. }),
    "put ignore-lease" => Call::Put(Put { ignore_lease: true, .. }),
    "delete" => Call::DeleteRange(_),
    "delete of several keys" => Call::DeleteRange(it) if !it.range_end.is_empty(),
    "delete prev-kv" => Call::DeleteRange(DeleteRange { prev_kv: true, .. }),
    "txn" => Call::Txn(_),
    "txn that compares" => Call::Txn(it) if !it.compare.is_empty(),
    "txn that compares ranges" =>
        Call::Txn(it) if it.compare.iter().any(|compare| !compare.range_end.is_empty()),
    "txn in a txn" => Call::Txn(it) if is_nested(it),
    "compact" => Call::Compact { .. },
    "compact physical" => Call::Compact { physical: true, .. },
    "lease-grant" => Call::LeaseGrant { .. },
    "lease-grant with an id" => Call::LeaseGrant { id, .. } if *id != 0,
    "lease-revoke" => Call::LeaseRevoke { .. },
    "lease-keep-alive" => Call::LeaseKeepAlive { .. },
    "lease-time-to-live" => Call::LeaseTimeToLive { .. },
    "lease-time-to-live keys" => Call::LeaseTimeToLive { keys: true, .. },
    "lease-list" => Call::LeaseLeases,
    "watch" => Call::Watch(_),
    "watch of several keys" => Call::Watch(it) if !it.range_end.is_empty(),
    "watch from a revision" => Call::Watch(Watch { start_revision: 1.., .. }),
    "watch progress-notify" => Call::Watch(Watch { progress_notify: true, .. }),
    "watch that asks for progress" => Call::Watch(Watch { request_progress_ms: 1.., .. }),
    "watch without puts" => Call::Watch(Watch { no_put: true, .. }),
    "watch without deletes" => Call::Watch(Watch { no_delete: true, .. }),
    "watch prev-kv" => Call::Watch(Watch { prev_kv: true, .. }),
    "watch fragment" => Call::Watch(Watch { fragment: true, .. }),
    "watch on a shared stream" => Call::Watch(Watch { stream: 1.., .. }),
    "watch that requires a leader" => Call::Watch(Watch { require_leader: true, .. }),
    "member-add" => Call::MemberAdd { is_learner: false, .. },
    "member-add learner" => Call::MemberAdd { is_learner: true, .. },
    "member-remove" => Call::MemberRemove { .. },
    "member-update" => Call::MemberUpdate { .. },
    "member-promote" => Call::MemberPromote { .. },
    "member-list" => Call::MemberList { linearizable: true },
    "member-list serializable" => Call::MemberList { linearizable: false },
    "move-leader" => Call::MoveLeader { .. },
    "status" => Call::Status,
    "hash" => Call::HashKv { revision: 0 },
    "hash revision" => Call::HashKv { revision: 1.. },
    "alarm-list" => Call::AlarmList,
    "alarm-raise" => Call::AlarmRaise(_),
    "alarm-disarm" => Call::AlarmDisarm(_),
    "defragment" => Call::Defragment,
    "downgrade validate" => Call::Downgrade { action: DowngradeAction::Validate, .. },
    "downgrade enable" => Call::Downgrade { action: DowngradeAction::Enable, .. },
    "downgrade cancel" => Call::Downgrade { action: DowngradeAction::Cancel, .. },
    "save" => Call::Snapshot { .. },
}

fn is_sorted(range: &Range) -> bool {
    range.sort_order != SortOrder::default() || range.sort_target != SortTarget::default()
}

fn is_nested(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Txn(_)))
}

/// Client errors that mean no response arrived.
const UNANSWERED: [&str; 2] = ["connection lost", "context deadline exceeded"];

/// An outcome's index in `ENDINGS`. An unanswered read is a definite failure, but counts as lost.
fn ending(operation: &Operation) -> usize {
    match &operation.outcome {
        Some(Outcome::Ok(_)) => 0,
        Some(Outcome::Fail(text)) if UNANSWERED.iter().any(|it| text.starts_with(it)) => 2,
        Some(Outcome::Fail(_)) => 1,
        Some(Outcome::Unknown(_)) | None => 2,
    }
}

/// The cells that a run reached, `put lease: is refused`, in the table's order.
pub fn reached(run: &RunRecord) -> Vec<String> {
    let mut by_ending = [[false; KINDS.len()]; ENDINGS.len()];
    for operation in &run.history.operations {
        let cells = by_ending[ending(operation)].iter_mut();
        cells.zip(kinds_of(&operation.call)).for_each(|(cell, is_requested)| *cell |= is_requested);
    }
    let mut cells = Vec::new();
    for (index, kind) in KINDS.iter().enumerate() {
        let reached = ENDINGS.iter().zip(&by_ending).filter(|(_, row)| row[index]);
        cells.extend(reached.map(|(ending, _)| format!("{kind}: {ending}")));
    }
    cells
}
