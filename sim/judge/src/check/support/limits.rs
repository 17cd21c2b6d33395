//! Requests that one process of a run refuses and another takes, because their flags differ.

use detsim_record::{Call, History, Operation, Settings};

use super::completion::{Completion, completion};
use crate::model::{Model, Refusal};

/// The history without the transactions that a process rightly refused under a lower
/// `--max-txn-ops` than the model's; `None` if there are none. Operations keep their numbers.
pub(in crate::check) fn without_local_refusals(history: &History) -> Option<History> {
    let is_local = |operation: &&Operation| {
        let limit = || {
            let process = history.process_at(operation.member, operation.completed)?;
            let given = process.flag("max-txn-ops").and_then(|it| it.parse().ok());
            Some(given.unwrap_or(Settings::default().max_txn_ops))
        };
        completion(operation) == Completion::Refused(Refusal::TooManyOps)
            && limit().filter(|it| *it < history.settings.max_txn_ops).is_some_and(|max_txn_ops| {
                let model = Model::new(&Settings { max_txn_ops, ..history.settings.clone() });
                model.refusals(&operation.call).contains(&Refusal::TooManyOps)
            })
    };
    let mut rest = None;
    for refused in history.operations.iter().filter(is_local) {
        let rest: &mut History = rest.get_or_insert_with(|| history.clone());
        rest.operations[refused.id.0 as usize].call = Call::Status;
    }
    rest
}
