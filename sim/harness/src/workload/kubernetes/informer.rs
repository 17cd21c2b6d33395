//! An informer lists a resource in pages at one revision, watches from there, resumes closed
//! watches, and relists after a compaction. Like client-go, it retries a list that is compacted
//! between pages without pagination, because paging might never be fast enough.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Body, Call, Outcome, Watch, WatchMessage};
use detsim_spec::model::Refusal;

use super::KubernetesConfig;
use super::requests;
use crate::workload::generator::prefix_end;

/// The interval of progress requests, on watches that send them.
const PROGRESS_MS: u64 = 300;

/// An informer's state.
#[derive(Clone, Debug, PartialEq, Eq)]
enum InformerPhase {
    /// Fetches the first page, or the one after this key at this revision.
    List(Option<(Blob, i64)>),
    /// Is up to date through this revision.
    Watch(i64),
}

/// A slot that keeps a cache up to date.
#[derive(Debug)]
pub(super) struct Informer {
    resource: Blob,
    stage: InformerPhase,
    is_open: bool,
    /// The watch was cancelled because history is compacted.
    is_expired: bool,
    /// A page's revision was compacted, so the next list is not paginated.
    lists_whole: bool,
}

impl Informer {
    /// An informer for `resource`.
    pub fn new(resource: &str) -> Informer {
        Informer {
            resource: Blob::text(resource),
            stage: InformerPhase::List(None),
            is_open: false,
            is_expired: false,
            lists_whole: false,
        }
    }

    /// Whether a watch is open.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The next request.
    pub fn call(&mut self, config: &KubernetesConfig, stream: &mut Stream) -> Call {
        match &self.stage {
            InformerPhase::List(after) => {
                let after = after.as_ref().map(|(last, revision)| (last, *revision));
                let limit = if self.lists_whole { 0 } else { config.page };
                requests::page(&self.resource, limit, after)
            }
            InformerPhase::Watch(revision) => {
                self.is_open = true;
                let asks = stream.below(2) == 0;
                Call::Watch(Watch {
                    key: self.resource.clone(),
                    range_end: prefix_end(&self.resource),
                    start_revision: revision + 1,
                    prev_kv: true,
                    progress_notify: true,
                    request_progress_ms: if asks { PROGRESS_MS } else { 0 },
                    ..Watch::default()
                })
            }
        }
    }

    /// Processes a watch message.
    pub fn watched(&mut self, message: &WatchMessage) {
        let InformerPhase::Watch(revision) = &mut self.stage else { return };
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
        if std::mem::take(&mut self.is_open) {
            // Occasionally relist without a reason.
            if std::mem::take(&mut self.is_expired) || stream.below(8) == 0 {
                self.stage = InformerPhase::List(None);
            }
            return if matches!(outcome, Outcome::Ok(_)) { AT_ONCE } else { AFTER_FAILURE };
        }
        match outcome {
            Outcome::Ok(reply) => {
                let Body::Range(body) = &reply.body else { return AFTER_FAILURE };
                let revision = match &self.stage {
                    InformerPhase::List(Some((_, revision))) => *revision,
                    _ => reply.header.revision,
                };
                self.lists_whole = false;
                self.stage = match body.kvs.last().filter(|_| body.more) {
                    Some(last) => InformerPhase::List(Some((last.key.clone(), revision))),
                    None => InformerPhase::Watch(revision),
                };
                AT_ONCE
            }
            Outcome::Fail(text) if Refusal::from_text(text) == Some(Refusal::Compacted) => {
                (self.stage, self.lists_whole) = (InformerPhase::List(None), true);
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
        informer.stage = InformerPhase::List(Some((Blob::text("/r0/3"), 7)));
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
        assert_eq!((informer.lists_whole, &informer.stage), (false, &InformerPhase::Watch(9)));
    }
}
