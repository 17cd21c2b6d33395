//! The names that checkers and rules had in 0.2.0, and what each of them means today.

use detsim_record::{Finding, Rule, nameable_rules};

/// Former checkers, each with the workload that it was about.
pub(super) const WORKLOADS: [(&str, &str); 4] = [
    ("locks", "lock"),
    ("elections", "election"),
    ("set-full", "set"),
    ("informers", "kubernetes"),
];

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
pub(super) fn former_names() -> impl Iterator<Item = (&'static str, &'static str)> {
    RENAMED.iter().flat_map(|(now, former)| {
        former.split(' ').flat_map(|former| now.split(' ').map(move |now| (former, now)))
    })
}

/// All names that a line in a file of muted failures may mean. Such a file has no format number,
/// and older nightly runs in the archive still have the former name.
pub fn failure_names(failure: &str) -> Vec<String> {
    let (rule, rest) = failure.split_at(failure.find(' ').unwrap_or(failure.len()));
    let successors = former_names().filter(|(former, _)| *former == rule);
    successors.map(|(_, now)| format!("{now}{rest}")).chain([failure.to_owned()]).collect()
}

/// Today's names for those in a `check` statement.
pub(super) fn checkers<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    distinct(names.map(|name| merged_into(name).unwrap_or(name).to_owned()))
}

/// Today's name for the one in `allow finding`. It may have several alternatives.
pub(super) fn allowed(name: &str) -> String {
    alternatives(name).join(Finding::OR)
}

/// Today's name for the one in `expect finding`. `tolerated` has the stored names of all findings
/// that the script expects or allows.
///
/// 0.2.0 reported one wrong response under several rules, and today only one rule reports it. So a
/// former name is also satisfied by any other tolerated finding of the checker that replaces it.
pub(super) fn expected(name: &str, tolerated: &[String]) -> String {
    let mut names = alternatives(name);
    if !is_current_rule(name) {
        let others = Vec::from_iter(tolerated.iter().flat_map(|other| alternatives(other)));
        let renamings = former_names().filter(|(former, _)| is_called(former, name));
        for checker in renamings.filter_map(|(_, now)| now.split('/').next()) {
            let rules = Rule::of_checker(checker).map(|rule| format!("{checker}/{}", rule.name()));
            let own = [checker.to_owned()].into_iter().chain(rules);
            names.extend(own.filter(|own| others.iter().any(|other| is_called(own, other))));
        }
    }
    distinct(names.into_iter()).join(Finding::OR)
}

/// The names that together match the findings which `name` has matched. It may be a checker, a rule
/// or `checker/rule`.
fn alternatives(name: &str) -> Vec<String> {
    // A checker that still exists does not match the rules that have moved out of it.
    let is_former_checker = merged_into(name).is_some();
    let is_match = |former: &str| match former.split_once('/') {
        Some((checker, _)) => is_called(former, name) || (is_former_checker && checker == name),
        None => false,
    };
    let successors = former_names().filter(|(former, _)| is_match(former)).map(|(_, now)| now);
    let mut names = Vec::from_iter(successors);
    if names.is_empty() || is_current_rule(name) {
        names.retain(|now| !is_called(now, name));
        names.insert(0, name);
    }
    distinct(names.into_iter().map(str::to_owned))
}

/// The checker that a former checker is now part of.
fn merged_into(checker: &str) -> Option<&'static str> {
    let found = former_names().find(|(former, _)| *former == checker && !former.contains('/'));
    found.map(|(_, now)| now)
}

/// Whether a script of today may name a rule in this way, without its checker.
fn is_current_rule(name: &str) -> bool {
    nameable_rules().any(|(_, rule)| rule == name)
}

/// Whether `name` is the full name, or its part after the slash.
fn is_called(full: &str, name: &str) -> bool {
    full == name || full.split_once('/').is_some_and(|(_, rule)| rule == name)
}

/// The names in their order, without repetitions.
fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    names.filter(|name| seen.insert(name.clone())).collect()
}
