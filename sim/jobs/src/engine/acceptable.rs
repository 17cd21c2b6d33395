//! The names that `--accept` and `option accept=` both take.

use detsim::defects::DEFECTS;
use detsim::language::did_you_mean;
use detsim::run::Options;
use detsim_record::Unknown;

use crate::engine::Usage;

/// Fails unless `name` is a known bug of etcd or a cause of unknown responses. Bugs of any release
/// are valid, so that the user can keep one list for all releases.
pub(crate) fn require_known(name: &str) -> Result<(), Usage> {
    let causes = Unknown::ALL.iter().map(|cause| cause.name());
    let known = DEFECTS.iter().map(|defect| defect.name).chain([Options::UNFIXED]).chain(causes);
    if known.clone().any(|known| known == name) {
        return Ok(());
    }
    let meant = did_you_mean(name, known);
    Err(Usage(format!("no known bug of etcd is named `{name}`{meant}")))
}
