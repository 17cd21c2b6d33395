//! The words that `--accept` and `option accept=` both take. They concern single runs.

use detsim::defects::DEFECTS;
use detsim::language::{PLACEHOLDER, did_you_mean};
use detsim::run::Options;
use detsim_record::{OmissionKind, Policy, Unknown};

use crate::engine::Usage;

/// The words that name no bug of etcd, and have no `=`.
fn causes() -> impl Iterator<Item = String> {
    let unknown = Unknown::ALL.iter().map(|cause| cause.name()).chain([Policy::PANIC]);
    unknown.map(str::to_owned).chain(OmissionKind::NAMED.map(|kind| kind.name()))
}

/// Whether a word accepts something other than a bug of etcd.
pub(crate) fn is_cause(word: &str) -> bool {
    match word.split_once('=') {
        Some((kind, _)) => [OmissionKind::VARIABLE, PLACEHOLDER].contains(&kind),
        None => causes().any(|cause| cause == word),
    }
}

/// Fails unless `word` is such a cause, or a known bug of etcd. Bugs of any release are valid, so
/// that the user can keep one list for all releases.
pub(crate) fn require_known(word: &str) -> Result<(), Usage> {
    let bugs = DEFECTS.iter().map(|defect| defect.name).chain([Options::UNFIXED]);
    if is_cause(word) || bugs.clone().any(|bug| bug == word) {
        return Ok(());
    }
    let causes = Vec::from_iter(causes());
    let meant =
        did_you_mean(word, causes.iter().map(String::as_str).chain(bugs.map(|bug| bug as &str)));
    Err(Usage(format!("no known bug of etcd, and no other cause, is named `{word}`{meant}")))
}
