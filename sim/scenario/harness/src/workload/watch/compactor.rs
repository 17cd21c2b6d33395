//! The `watch` workload's compactor. It reads the newest revision and usually compacts at an older
//! one. Sometimes it tries the newest, an already compacted, or a future revision.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Body, Call, Operation, Outcome, Range};

/// The delay between the read and the compaction.
const AT_ONCE: (Duration, Duration) = (Duration::ZERO, Duration::from_millis(20));

/// A slot that compacts.
#[derive(Debug)]
pub struct Compactor {
    /// The bounds of the delay between two compactions.
    pub every: (Duration, Duration),
    /// The range that the compactor reads to learn the newest revision.
    keys: Range,
    /// The revision that the last read returned. It is set only until the compaction is sent.
    newest: Option<i64>,
    /// The revision of the last successful compaction, or 0.
    compacted: i64,
}

impl Compactor {
    /// A compactor that waits `every` between compactions.
    pub fn new(every: (Duration, Duration), keys: Range) -> Compactor {
        Compactor { every, keys, newest: None, compacted: 0 }
    }

    /// The next request. A read of the newest revision precedes each compaction.
    pub fn call(&mut self, stream: &mut Stream) -> Call {
        let Some(newest) = self.newest.take() else {
            return Call::Range(Range { count_only: true, ..self.keys.clone() });
        };
        let revision = match stream.below(4) {
            // The revision lies between the last compaction and four revisions into the future, so
            // the server refuses it at either end.
            0 => self.compacted + stream.below((newest + 5 - self.compacted).max(1) as u64) as i64,
            // In a short run, only a compaction this recent can overtake a watcher.
            1 => newest - stream.below(4) as i64,
            // The usual compaction keeps the last 20 to 199 revisions, so that only some of the
            // watches that start in the past are cancelled.
            _ => newest - 20 - stream.below(180) as i64,
        };
        // A compaction at revision 0 triggers a known bug of etcd. It is left to `mixed`, which can
        // avoid it.
        Call::Compact { revision: revision.max(1), physical: stream.one_in(4) }
    }

    /// Processes an outcome. Returns the bounds of the delay before the next request.
    pub fn completed(&mut self, operation: &Operation, outcome: &Outcome) -> (Duration, Duration) {
        let Outcome::Ok(reply) = outcome else { return self.every };
        if let Call::Compact { revision, .. } = operation.call {
            self.compacted = revision;
        }
        if let Body::Range(_) = reply.body {
            self.newest = Some(reply.header.revision);
            return AT_ONCE;
        }
        self.every
    }
}
