//! Computes a failure's signature, the name by which failed runs are grouped: `checker/rule`. If
//! many bugs violate one rule, a detail that tells them apart is added, such as a panic's message.

use crate::{Call, Checker, Claim, Finding, History, Internals, ProcessExit, Rule, RunRecord};

/// Returns `checker/rule`, for some rules with a detail in parentheses. That detail is the
/// simplified message of a crash, the point at which replicas diverged, the kind of request that
/// lacked a permission check, or an application's assertion or resource.
pub fn signature(run: &RunRecord, finding: &Finding) -> String {
    let name = finding.signature();
    let detail = match finding.known_rule() {
        Some(Rule::ReplicaDivergence) => {
            divergence_point(&run.internals, finding).map(str::to_owned)
        }
        Some(Rule::NotAllowed) => request_kind(&run.history, finding).map(str::to_owned),
        Some(Rule::AppTwoHolders | Rule::AppTwoLiveHolders | Rule::PausedHolder) => {
            contested_resource(&run.history, finding)
        }
        _ if finding.detail.is_some() => finding.detail.clone(),
        _ => exit(&run.history, finding).map(|exit| stable_words(&exit.reason)),
    };
    match detail {
        Some(detail) if !detail.is_empty() => format!("{name} ({detail})"),
        _ => name,
    }
}

/// Says whether the member diverged just as it had loaded its state: `at a restart` or `at a
/// snapshot`.
fn divergence_point(internals: &Internals, finding: &Finding) -> Option<&'static str> {
    let member = *finding.members.first()?;
    let mut applied = internals.applied.iter().filter(|applied| applied.member == member);
    let incarnation = applied.clone().find(|applied| applied.at == finding.at)?.incarnation;
    // A process's first record is of the state that it has loaded.
    let loaded = applied.find(|applied| applied.incarnation == incarnation)?;
    if incarnation > 0 && loaded.at == finding.at {
        return Some("at a restart");
    }
    internals.loads().any(|load| load == (member, finding.at)).then_some("at a snapshot")
}

/// etcd's name for the request of a finding, if it is one on keys or leases.
fn request_kind(history: &History, finding: &Finding) -> Option<&'static str> {
    Some(match history.find_operation(*finding.operations.last()?)?.call {
        Call::Range(_) => "Range",
        Call::Put(_) => "Put",
        Call::DeleteRange(_) => "DeleteRange",
        Call::Txn(_) => "Txn",
        Call::Compact { .. } => "Compact",
        Call::Watch(_) => "Watch",
        Call::LeaseGrant { .. }
        | Call::LeaseRevoke { .. }
        | Call::LeaseKeepAlive { .. }
        | Call::LeaseTimeToLive { .. }
        | Call::LeaseLeases => "Lease",
        _ => return None,
    })
}

/// The name of the exclusive resource that has two holders.
fn contested_resource(history: &History, finding: &Finding) -> Option<String> {
    let claims = &history.app_on(*finding.members.first()?)?.claims;
    claims.iter().find_map(|timed| match &timed.claim {
        Claim::Acquire(holding) if timed.latest == finding.at => Some(holding.name.clone()),
        _ => None,
    })
}

/// The exit that a finding is about, if any.
pub(super) fn exit<'a>(history: &'a History, finding: &Finding) -> Option<&'a ProcessExit> {
    if !matches!(finding.rule.checker(), Some(Checker::Process | Checker::App)) {
        return None;
    }
    history.own_exits().find(|exit| exit.at == finding.at && finding.members.contains(&exit.member))
}

/// Reduces a message to its plain words, and the names of tests and source files. Numbers, IDs and
/// directories differ between runs, builds or machines, and would split one bug into many
/// signatures.
fn stable_words(message: &str) -> String {
    let words = message
        .split(|character: char| character.is_whitespace() || ",:;()[]\"".contains(character));
    let plain = words.filter_map(|word| {
        if word.ends_with(".rs") {
            return word.rsplit('/').next();
        }
        let is_test = word.starts_with("Test") || word.starts_with("test_");
        (is_test || (!word.is_empty() && word.chars().all(char::is_alphabetic))).then_some(word)
    });
    plain.collect::<Vec<_>>().join(" ")
}
