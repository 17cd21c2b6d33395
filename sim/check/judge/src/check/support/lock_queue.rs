//! Follows the key of a `Lock` call through the raft log.

use detsim_record::{Blob, Call, Command, ConcurrencyCall, History, Internals, Operation, Target};
use detsim_spec::model::Model;

use super::concurrency::owner_at;
use super::replay::Replay;
use crate::check::stores::{self, Owners, View};

/// Whether a `Lock` call succeeded once the contenders before its original key were gone, although
/// its key had been deleted and created again while it waited.
pub(crate) fn won_with_a_newer_key(history: &History, log: &Internals, lock: &Operation) -> bool {
    let run = View::of(history, Some(log));
    let mut has_won = false;
    stores::split(&run, &Owners::of(history, Some(log)), None, |_, store| {
        let View { history, internals } = store.effects();
        has_won |= store.has_served(lock.id)
            && internals.as_ref().is_some_and(|log| had_its_turn(history, log, lock));
    });
    has_won
}

/// Replays one store's log, and tests whether the call's original place had reached the head of the
/// queue at the revision of the response.
fn had_its_turn(history: &History, log: &Internals, lock: &Operation) -> bool {
    let Some(ConcurrencyCall::Lock(contender)) = lock.concurrency_call() else { return false };
    let Some(reply) = lock.reply() else { return false };
    let key = contender.key();
    let mut model = Model::of(history);
    let mut replay = Replay::new(history, log);
    // The create revision of the call's original key. Calls with the same lease have equal entries,
    // so this is the earliest revision that the key can have had.
    let mut created = None;
    for entry in &log.committed {
        replay.apply(&mut model, entry);
        let revision = model.revision();
        let Some(own) = model.get_at(&key, revision) else { continue };
        if entry.at >= lock.invoked && enqueues(&entry.command, &key) {
            created.get_or_insert(own.create_revision);
        }
        // The original key is gone, so its turn has come once every contender is newer than it.
        let is_first_in_queue = |created| {
            owner_at(&model, &contender.name, revision)
                .is_none_or(|it| it.create_revision > created)
        };
        if revision == reply.header.revision
            && entry.at <= lock.completed
            && created.is_some_and(is_first_in_queue)
        {
            return true;
        }
    }
    false
}

/// Whether this is the transaction that creates a contender's key unless it exists.
fn enqueues(command: &Command, key: &Blob) -> bool {
    matches!(command, Command::Client(Call::Txn(txn))
        if txn.compare.iter().any(|it| it.key == *key && it.target == Target::Create(0)))
}
