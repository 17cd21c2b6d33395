//! Applies slow commands on a worker: those that touch many keys, such as deleting a large prefix,
//! and those that must read a value from disk. The worker uses a copy-on-write fork of the store.
//! The original serves reads until the result is merged back. The effect equals that of
//! `State::apply`, so members need not agree on which commands to fork.

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use pb::request_op::Request as Op;

use super::{Applied, Applier, Command, State, change_keys};
use crate::api::{ApiError, Response};
use crate::lease::{LeaseId, Lessor};
use crate::mvcc::{LeaseMove, Store};
use crate::proto::etcdserverpb as pb;
use crate::storage::database::{BucketChange, concat_changes};
use crate::stored::Pins;

/// Where a command runs.
#[derive(Debug)]
pub enum Prepared {
    /// Directly in `State::apply`. The pins must live until it returns.
    InStep(Pins),
    /// On a worker. Nothing may be applied or compacted until the fork is joined or dropped.
    OnFork(Box<Fork>),
}

/// A command that has passed its checks, with the parts of the state that it needs.
#[derive(Debug)]
pub struct Fork {
    command: Command,
    store: Store,
    task: Task,
}

#[derive(Debug)]
enum Task {
    /// A put, a deletion or a transaction. The lessor has only the leases that it names.
    Change { lessor: Lessor, is_answered: bool },
    /// The deletion of a lease's keys.
    Revoke(Vec<Bytes>),
}

/// The result of running a fork.
#[derive(Debug)]
pub struct Forked {
    store: Store,
    answer: Result<Option<Response>, ApiError>,
    rows: Vec<BucketChange>,
}

impl State {
    /// Decides where a command runs. It needs a fork if it costs more than `units_max` (in the
    /// units of `mvcc`), or if a value that it reads cannot be pinned.
    pub fn prepare(&self, command: &Command, by: &Applier<'_>, units_max: u64) -> Prepared {
        let cost = match command {
            Command::DeleteRange(delete) => self.store.delete_cost(delete),
            Command::Txn(txn) => self.store.txn_cost(txn, units_max),
            Command::DeepTxn(txn) => self.store.txn_cost(&txn.all_paths(), units_max),
            Command::LeaseRevoke(revoke) => self.lessor.key_count(revoke.id) as u64,
            _ => 0,
        };
        let pins = match command {
            // `None` means that the command cannot run in the step.
            _ if cost > units_max => None,
            Command::Put(put) => self.store.pin_put(put, by.is_answered),
            Command::DeleteRange(delete) => self.store.pin_delete(delete, by.is_answered),
            Command::Txn(txn) => self.store.pin_txn(txn, by.is_answered),
            // `pin_txn` cannot walk a `DeepTxn`, so any value on the disk calls for a fork.
            Command::DeepTxn(_) if self.store.has_stored_values() => None,
            _ => Some(Pins::default()),
        };
        if let Some(pins) = pins {
            return Prepared::InStep(pins);
        }
        // A command that will be rejected does no work, so it needs no fork.
        if self.check_admission(command, by).is_err() {
            return Prepared::InStep(Pins::default());
        }
        let change = |leases: Vec<LeaseId>| Task::Change {
            lessor: self.lessor.excerpt(leases),
            is_answered: by.is_answered,
        };
        let task = match command {
            Command::LeaseRevoke(revoke) => Task::Revoke(self.lessor.keys(revoke.id)),
            Command::Txn(txn) => change(leases_of(txn)),
            Command::DeepTxn(txn) => change(leases_of(&txn.all_paths())),
            Command::Put(put) => change(vec![put.lease]),
            // Only a deletion reaches this arm, and it names no lease.
            _ => change(Vec::new()),
        };
        Prepared::OnFork(Box::new(Fork {
            command: command.clone(),
            store: self.store.fork(),
            task,
        }))
    }

    /// Applies a command by taking over the result of its fork. The fork had only an excerpt of the
    /// lessor, so its changes to the keys of leases are repeated here on the real one.
    pub fn join(&mut self, command: &Command, forked: Forked) -> Applied {
        let Forked { mut store, mut answer, rows } = forked;
        for LeaseMove { key, from, to } in store.take_moves() {
            self.lessor.detach(from, &key);
            // The ID 0 means that the key has no lease now.
            if to != 0 {
                self.lessor.attach(to, &key);
            }
        }
        self.store.join(store);
        self.rows = self.rows.take().map(|own| concat_changes(own, rows));
        if let Command::LeaseRevoke(revoke) = command {
            self.lessor.revoke(revoke.id).expect("a lease with keys exists");
            answer = Ok(Some(Response::LeaseRevoke(self.finish_revoke(revoke.id))));
        }
        Applied { answer, ..Applied::nothing() }
    }
}

impl Fork {
    /// The command that the fork will run.
    pub fn command(&self) -> &Command {
        &self.command
    }

    /// Runs the command.
    pub fn run(self) -> Forked {
        let Fork { command, mut store, task } = self;
        let answer = match task {
            Task::Change { mut lessor, is_answered } => {
                store.start_recording_moves();
                change_keys(&mut store, &mut lessor, &command, is_answered)
            }
            Task::Revoke(keys) => {
                store.delete_leased(&keys);
                // `State::join` answers, once it has removed the lease.
                Ok(None)
            }
        };
        Forked { rows: store.take_changes(), store, answer }
    }
}

impl Forked {
    /// See `Store::read_failure`. Such a fork must not be joined.
    pub fn read_failure(&self) -> Option<&str> {
        self.store.read_failure()
    }
}

/// The leases that a transaction may attach keys to.
fn leases_of(txn: &pb::TxnRequest) -> Vec<LeaseId> {
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestPut(put)) => vec![put.lease],
        Some(Op::RequestTxn(nested)) => leases_of(nested),
        _ => Vec::new(),
    };
    txn.success.iter().chain(&txn.failure).flat_map(of_op).collect()
}

/// Hashes only the revision, because a simulation's trace already contains the command.
impl Hash for Fork {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.store.revision().hash(hasher);
    }
}

impl Hash for Forked {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.store.digest(), &self.answer).hash(hasher);
    }
}
