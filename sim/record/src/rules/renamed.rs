//! The names that checkers and rules had in earlier versions. Scenarios and files of
//! muted failures may still use them.

/// Pairs of current names and the former names that they replace. Both sides are lists separated
/// by spaces. There are several current names if a rule was split.
const RENAMED: &[(&str, &str)] = &[
    ("linearizability", "anomalies set-full informers locks elections"),
    (
        "linearizability/lost-write",
        "log/lost-write set-full/lost-element anomalies/two-writers anomalies/incompatible-order",
    ),
    (
        "linearizability/stale-read",
        "log/stale-read headers/revision-behind set-full/stale-element anomalies/G-single-process \
         anomalies/G-single-realtime informers/went-back",
    ),
    ("linearizability/aborted-read", "anomalies/G1a"),
    ("linearizability/unwritten-value", "anomalies/garbage-read"),
    ("linearizability/lost-update", "anomalies/lost-update"),
    ("linearizability/double-write", "log/double-write anomalies/duplicate-write"),
    ("linearizability/failed-write-applied", "log/failed-write-applied"),
    ("linearizability/altered-write", "log/altered-write"),
    ("linearizability/unowed-write", "log/unowed-write"),
    (
        "linearizability/wrong-revision",
        "log/wrong-revision headers/shared-revision headers/step-revision locks/shared-token \
         locks/token-went-back elections/shared-token elections/token-went-back",
    ),
    (
        "linearizability/real-time-order",
        "log/real-time-order log/future-read log/future-write anomalies/G0-process \
         anomalies/G1c-process anomalies/G2-item-process anomalies/G0-realtime \
         anomalies/G1c-realtime anomalies/G2-item-realtime",
    ),
    (
        "linearizability/wrong-reply",
        "log/wrong-reply log/wrong-prev-kv linearizability/wrong-prev-kv \
         headers/pair-changed headers/version-order headers/impossible-range \
         headers/impossible-pair set-full/duplicated-element anomalies/G0 anomalies/G1b \
         anomalies/G1c anomalies/G-single anomalies/G2-item anomalies/internal \
         anomalies/wrong-value informers/page-from-future informers/pages-out-of-order \
         locks/two-holders locks/stale-fenced-write locks/came-back elections/two-leaders \
         elections/stale-proclaim elections/came-back",
    ),
    ("reads/wrong-local-read", "reads/uncommitted-read reads/wrong-refusal"),
    ("watch/wrong-event", "headers/impossible-event informers/diverged informers/caches-differ"),
    ("watch/reliable", "informers/missed-event leases/partial-revoke"),
    ("watch/prev-kv", "informers/wrong-previous"),
    ("watch/undelivered", "informers/not-converged informers/not-listed-again"),
    ("restores/watch-ahead-of-cluster", "informers/ahead-of-cluster"),
    ("restores/stale-cache", "informers/stale-cache informers/not-refused"),
    ("answers/wrong-field", "elections/wrong-observation"),
    ("responsiveness/hangs", "recovery/unanswered"),
    ("responsiveness/unobserved", "elections/unobserved"),
    (
        "resources/state-kept",
        "resources/streams-kept resources/watchers-kept resources/requests-kept \
         resources/proposal-kept resources/lease-times-kept",
    ),
    (
        "resources/flow-control",
        "resources/sent-without-room resources/inflight-exceeded resources/backlog-exceeded",
    ),
    ("resources/files-kept", "resources/purge-missed"),
    ("replicas/false-alarm", "replicas/needless-alarm"),
    ("leases/wrong-ttl", "leases/ttl-too-long"),
    ("membership/wrong-list", "membership/wrong-local-list membership/wrong-reply"),
    ("watch/cancel-reason", "watch/needless-end"),
    ("uninterrupted/state-differs", "uninterrupted/key-differs"),
    ("monitoring/wrong-gauge", "monitoring/leader-gauge monitoring/revision-gauge"),
    ("monitoring/calls-miscounted", "monitoring/counter-decreased"),
    ("leases/resurrected", "leases/keys-outlive-lease"),
    ("responsiveness/false-refusal", "responsiveness/needs-no-space responsiveness/not-too-large"),
    ("app/lost-write app/wrong-revision", "app/write-not-kept"),
    ("app/stale-read", "app/stale-answer"),
    ("app/wrong-reply", "app/wrong-answer"),
    (
        "app/reliable app/resumable app/ordered app/bookmarkable app/unique app/atomic \
         app/wrong-event app/filter",
        "app/wrong-events",
    ),
    ("app/undelivered", "app/events-withheld"),
];

/// Each former name of a checker or of a `checker/rule`, with a name that replaces it. A rule that
/// was split occurs once for each part.
pub fn former_names() -> impl Iterator<Item = (&'static str, &'static str)> {
    RENAMED.iter().flat_map(|(now, former)| {
        former.split(' ').flat_map(|former| now.split(' ').map(move |now| (former, now)))
    })
}

/// What a checker or a `checker/rule` is called today. For a rule that was split, this is its first
/// part. Any text that is not a former name is returned as it is.
pub fn current_name(name: &str) -> &str {
    former_names().find(|(former, _)| *former == name).map_or(name, |(_, now)| now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Checker, Finding, Rule, Time};

    #[test]
    fn each_former_name_leads_to_a_name_of_today() {
        for (former, now) in former_names() {
            let rule = now.split_once('/').and_then(|(checker, rule)| Rule::named(checker, rule));
            assert!(rule.is_some() || now.parse::<Checker>().is_ok(), "{now}");
            assert!(Rule::all().all(|rule| rule.to_string() != former), "{former}");
        }
    }

    #[test]
    fn a_finding_answers_to_its_former_names() {
        let finding = Finding::of(Rule::AbortedRead, String::new(), Time::ZERO);
        for name in ["linearizability", "aborted-read", "anomalies", "anomalies/G1a", "G1a"] {
            assert!(finding.is_named(name), "{name}");
        }
        assert!(!finding.is_named("anomalies/G1b") && !finding.is_named("watch"));
        assert!(!finding.is_named("locks"), "no rule of that checker has become this one");
        assert!(finding.fulfils("headers/revision-behind") && !finding.fulfils("stale-read"));
    }
}
