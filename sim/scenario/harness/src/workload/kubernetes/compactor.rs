//! Compacts as Kubernetes API servers do. Compactors race to update a shared key. The winner
//! compacts at the revision that it saw in the previous round.

use detsim_record::{Blob, Call, Outcome};

use super::requests::{self, WriteOutcome};

/// A slot that compacts.
#[derive(Debug)]
pub struct Compactor {
    record: Blob,
    /// The version of the record as it was seen last.
    version: i64,
    /// The revision that was seen one round ago, or 0 in the first round.
    seen: i64,
    /// The revision to compact next.
    due: Option<i64>,
}

impl Compactor {
    /// A compactor that uses the record under this prefix.
    pub fn new(prefix: &str) -> Compactor {
        let record = Blob::text(&format!("{prefix}compact_rev_key"));
        Compactor { record, version: 0, seen: 0, due: None }
    }

    /// The next request.
    pub fn call(&mut self) -> Call {
        match self.due.take() {
            Some(revision) => Call::Compact { revision, physical: false },
            None => requests::record_compaction(&self.record, self.version, self.seen),
        }
    }

    /// Processes an outcome. Returns whether a compaction should follow immediately.
    pub fn completed(&mut self, call: &Call, outcome: &Outcome) -> bool {
        if let Call::Compact { .. } = call {
            return false;
        }
        match requests::wrote(outcome) {
            WriteOutcome::Done(revision) => {
                self.version += 1;
                self.due = (self.seen > 0).then_some(self.seen);
                self.seen = revision;
            }
            WriteOutcome::Conflict { current, revision } => {
                self.version = current.map_or(0, |kv| kv.version);
                self.seen = revision;
            }
            WriteOutcome::Lost => {}
        }
        self.due.is_some()
    }
}
