//! Decides what it means that a run has tested less than its scenario says.

use detsim_record::{Omission, OmissionKind, Policy, RunRecord};

/// What an omission does to a run in which nothing has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Weight {
    /// It is only listed among the things that were not checked.
    Listed,
    /// It is a remark.
    Remarked,
    /// It makes the run undecided.
    Decisive,
}

fn weight(policy: &Policy, kind: &OmissionKind) -> Weight {
    use OmissionKind::{Doubt, IdleApp, LeftOut, NoEffect, NoLoad, SharedKey, Unstated, Variable};
    match kind {
        _ if policy.accepts(&kind.name()) => Weight::Listed,
        Variable(_) if policy.accepts(&Variable(Policy::ALL.to_owned()).name()) => Weight::Listed,
        // detsim has written the statements of a lenient script, but not its applications and
        // variables.
        NoEffect | NoLoad | LeftOut | SharedKey if policy.is_lenient => Weight::Listed,
        IdleApp if policy.is_lenient => Weight::Remarked,
        SharedKey | Unstated => Weight::Remarked,
        NoEffect | NoLoad | LeftOut | IdleApp | Doubt | Variable(_) => Weight::Decisive,
    }
}

/// The omissions of a run that have this weight.
pub(crate) fn weighing(run: &RunRecord, wanted: Weight) -> impl Iterator<Item = &Omission> {
    run.execution.omissions.iter().filter(move |it| weight(&run.policy, &it.kind) == wanted)
}

/// Why the run is undecided, if an omission makes it so.
pub(crate) fn doubt(run: &RunRecord) -> Option<String> {
    let Omission { kind, text } = weighing(run, Weight::Decisive).next()?;
    let name = kind.name();
    Some(format!(
        "{text}. If that is intended, write `option accept={name}`, or pass `--accept {name}`"
    ))
}
