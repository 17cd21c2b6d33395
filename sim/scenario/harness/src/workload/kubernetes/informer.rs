//! An informer lists a resource in pages at one revision, watches from there, resumes closed
//! watches, and relists after a compaction. Like client-go, it retries a list that is compacted
//! between pages without pagination, because paging might never be fast enough.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Body, Call, Outcome, Watch, WatchMessage};
use detsim_spec::model::Refusal;

use super::KubernetesConfig;
use super::requests::{self, Cursor};
use crate::workload::refusal;

/// The interval of progress requests, on watches that send them.
const PROGRESS_MS: u64 = 300;

/// An informer's state.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Fetches the first page, or the one after the cursor.
    List(Option<Cursor>),
    /// Watches, and has received all events up to this revision.
    Watch(i64),
}

/// A slot that keeps a cache up to date.
#[derive(Debug)]
pub struct Informer {
    resource: Blob,
    phase: Phase,
    /// Whether the slot's watch is open.
    pub is_open: bool,
    /// Whether the watch was canceled because its revision is compacted.
    is_expired: bool,
    /// Whether the next list is not paginated, because a page's revision was compacted.
    lists_whole: bool,
}

impl Informer {
    /// An informer for `resource`.
    pub fn new(resource: &str) -> Informer {
        Informer {
            resource: Blob::text(resource),
            phase: Phase::List(None),
            is_open: false,
            is_expired: false,
            lists_whole: false,
        }
    }

    /// The next request.
    pub fn call(&mut self, config: &KubernetesConfig, stream: &mut Stream) -> Call {
        match &self.phase {
            Phase::List(cursor) => {
                let limit = if self.lists_whole { 0 } else { config.page };
                requests::page(&self.resource, limit, cursor.as_ref())
            }
            Phase::Watch(revision) => {
                self.is_open = true;
                let requests_progress = stream.one_in(2);
                Call::Watch(Watch {
                    key: self.resource.clone(),
                    range_end: self.resource.prefix_end(),
                    start_revision: revision + 1,
                    prev_kv: true,
                    progress_notify: true,
                    request_progress_ms: if requests_progress { PROGRESS_MS } else { 0 },
                    ..Watch::default()
                })
            }
        }
    }

    /// Processes a watch message.
    pub fn watched(&mut self, message: &WatchMessage) {
        let Phase::Watch(revision) = &mut self.phase else { return };
        if let Some(event) = message.events.last() {
            *revision = (*revision).max(event.kv.mod_revision);
        } else if message.progress {
            *revision = (*revision).max(message.revision);
        }
        self.is_expired |= message.canceled && message.compact_revision > 0;
    }

    /// Processes an outcome. Returns the bounds of the delay before the next request.
    pub fn completed(&mut self, outcome: &Outcome, stream: &mut Stream) -> (Duration, Duration) {
        const AT_ONCE: (Duration, Duration) = (Duration::ZERO, Duration::from_millis(5));
        const AFTER_FAILURE: (Duration, Duration) =
            (Duration::from_millis(50), Duration::from_millis(800));
        if self.is_open {
            self.is_open = false;
            // Occasionally relist without a reason.
            if self.is_expired || stream.one_in(8) {
                self.is_expired = false;
                self.phase = Phase::List(None);
            }
            return if outcome.is_ok() { AT_ONCE } else { AFTER_FAILURE };
        }
        match outcome {
            Outcome::Ok(reply) => {
                // A reply of another kind is treated like a failed page, which is requested again.
                let Body::Range(body) = &reply.body else { return AFTER_FAILURE };
                let revision = match &self.phase {
                    Phase::List(Some(cursor)) => cursor.revision,
                    _ => reply.header.revision,
                };
                self.lists_whole = false;
                self.phase = match body.kvs.last() {
                    Some(last) if body.more => {
                        Phase::List(Some(Cursor { last_key: last.key.clone(), revision }))
                    }
                    _ => Phase::Watch(revision),
                };
                AT_ONCE
            }
            _ if refusal(outcome) == Some(Refusal::Compacted) => {
                self.phase = Phase::List(None);
                self.lists_whole = true;
                AT_ONCE
            }
            Outcome::Fail(_) | Outcome::Unknown(_) => AFTER_FAILURE,
        }
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Header, RangeReply, Reply};

    use super::*;

    #[test]
    fn a_list_compacted_between_pages_is_retried_unpaginated() {
        let config = KubernetesConfig {
            object_bytes: 0,
            prefix: "/".to_owned(),
            resources: 1,
            objects: 9,
            page: 2,
            ttl_s: (1, 1),
        };
        let mut stream = detsim_kernel::seed::Streams::new(1).stream("informer");
        let mut informer = Informer::new("/r0/");
        informer.phase = Phase::List(Some(Cursor { last_key: Blob::text("/r0/3"), revision: 7 }));
        let limits = |informer: &mut Informer, stream: &mut Stream| {
            let Call::Range(range) = informer.call(&config, stream) else { panic!("it lists") };
            (range.limit, range.revision)
        };
        assert_eq!(limits(&mut informer, &mut stream), (2, 7));
        let gone = Outcome::Fail(Refusal::Compacted.text().to_owned());
        informer.completed(&gone, &mut stream);
        assert_eq!(limits(&mut informer, &mut stream), (0, 0));
        informer.completed(&Outcome::Unknown("connection lost".to_owned()), &mut stream);
        assert_eq!(limits(&mut informer, &mut stream), (0, 0));
        let reply = Reply {
            header: Header { revision: 9, ..Header::default() },
            body: Body::Range(RangeReply::default()),
        };
        informer.completed(&Outcome::Ok(reply), &mut stream);
        assert_eq!((informer.lists_whole, &informer.phase), (false, &Phase::Watch(9)));
    }
}
