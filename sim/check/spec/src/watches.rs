//! What a watch covers, and how far its responses have brought it (contract-api.md, section 3).

use std::collections::BTreeMap;

use detsim_record::{App, History, OpId, Operation, Time, Watch, WatchMessage, Watched};

use crate::model::{Change, Span};

/// Whether the change matches the watch's range and filters.
pub fn concerns(watch: &Watch, change: &Change) -> bool {
    watch.span().holds(&change.kv.key)
        && !(if change.is_delete { watch.no_delete } else { watch.no_put })
}

/// The revision up to which a message shows all events delivered, if any. The last revision of a
/// fragment may be incomplete.
pub fn delivered_up_to(message: &WatchMessage) -> Option<i64> {
    match message.events.last() {
        Some(event) => Some(event.kv.mod_revision - i64::from(message.fragment)),
        None => message.progress.then_some(message.revision),
    }
}

/// The responses of each watch, in the order in which they arrived.
pub fn responses(history: &History) -> BTreeMap<OpId, Vec<&Watched>> {
    let mut responses: BTreeMap<OpId, Vec<&Watched>> = BTreeMap::new();
    for watched in &history.watched {
        responses.entry(watched.op).or_default().push(watched);
    }
    responses
}

/// The revision up to which a watch has received all its events, given its `responses`. It is
/// -1 for a watch from the current revision that has not been created yet.
pub fn position(watch: &Watch, responses: &[&Watched]) -> i64 {
    let start = match (watch.start_revision, responses.first()) {
        (0, Some(created)) => created.message.revision,
        // The watch needs no event from before its start revision.
        (start, _) => start - 1,
    };
    responses.iter().filter_map(|it| delivered_up_to(&it.message)).fold(start, i64::max)
}

/// The watch of an operation, and the other watches on its gRPC stream. They share one flow-control
/// window.
pub fn stream_of<'a>(
    history: &'a History,
    operation: &'a Operation,
) -> impl Iterator<Item = &'a Watch> {
    let own = operation.watch();
    // Stream 0 stands for a stream that is not shared.
    let stream = own.map_or(0, |watch| watch.stream);
    let candidates = if stream == 0 { &[] } else { &history.operations[..] };
    let others = candidates
        .iter()
        .filter(|other| other.member == operation.member && other.id != operation.id)
        .filter_map(Operation::watch)
        .filter(move |other| other.stream == stream);
    own.into_iter().chain(others)
}

/// A watch that an application has requested, and that a member has confirmed.
#[derive(Debug)]
pub struct AppWatch<'a> {
    /// The operation that opened the watch.
    pub operation: &'a Operation,
    /// What the application has asked for.
    pub request: &'a Watch,
    /// The responses that the watch received, in order.
    pub messages: Vec<&'a Watched>,
    /// When the first response arrived.
    pub created: Time,
    /// The first revision that the watch covers.
    pub first: i64,
}

impl AppWatch<'_> {
    /// The keys that the watch covers.
    pub fn span(&self) -> Span<'_> {
        self.request.span()
    }

    /// The revision up to which the watch has received all events.
    pub fn position(&self) -> i64 {
        position(self.request, &self.messages)
    }

    /// Whether the member cancelled the watch because its next revision was compacted.
    pub fn is_compacted(&self) -> bool {
        self.messages.iter().any(|it| it.message.compact_revision > 0)
    }

    /// Whether the member or a fault may have ended the watch. Otherwise the application closed it
    /// on purpose.
    pub fn is_broken(&self, history: &History) -> bool {
        let facts = history.facts();
        let Operation { invoked, completed, member, .. } = self.operation;
        // A watch that ended without a reply may have been lost to any disturbance while it was
        // open, to an instantaneous fault at the moment of its end, or to its member's downtime.
        let is_lost = !self.operation.has_succeeded()
            && (facts.disturbances().any(|at| (*invoked..*completed).contains(&at))
                || facts.faults.instant.iter().any(|it| it.at == *completed)
                || facts.processes.is_down(*member, *invoked, *completed));
        // An application may itself close a watch that a lasting fault has silenced.
        let is_given_up = facts.faults.lasting.iter().any(|it| it.is_active(*completed));
        is_lost || is_given_up || self.messages.iter().any(|it| it.message.canceled)
    }
}

/// The watches of an application that a member has confirmed.
pub fn watches_of<'a>(history: &'a History, app: &'a App) -> Vec<AppWatch<'a>> {
    let mut messages = responses(history);
    let watches = history.calls_of(app).filter_map(|operation| {
        let request = operation.watch()?;
        // `responses` has no empty lists. If the first response is a cancellation, the member has
        // refused the watch.
        let messages = messages.remove(&operation.id).filter(|it| !it[0].message.canceled)?;
        let first = if request.start_revision > 0 {
            request.start_revision
        } else {
            messages[0].message.revision + 1
        };
        Some(AppWatch { operation, request, created: messages[0].at, first, messages })
    });
    watches.collect()
}
