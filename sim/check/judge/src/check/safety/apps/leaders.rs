//! Checks that a Kubernetes controller stops writing once another replica has taken over its Lease.
//!
//! client-go's leader election does not fence. A leader that was paused or partitioned notices its
//! loss only after its renew deadline. The Lease's duration is an upper bound on that deadline. So
//! the deposed replica gets a grace period of that duration. The period begins at the takeover, or
//! at the end of the faults that were active then. A write within it gets only the warning
//! `paused-holder`, and a later write violates the rule `deposed-leader`.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{History, Rule, Time, words};

use super::evidence;
use crate::check::report::Report;

/// Checks the writes that reached the Kubernetes API server, if the run has one and its controller
/// elects a leader.
pub(super) fn check(history: &History, report: &mut Report) {
    let Some(server) = history.api_server() else { return };
    let Some(lease_duration) = history.election_lease() else { return };
    // For each Lease, the replica that updated it last. Only the holder or its successor updates a
    // Lease.
    let mut holders = BTreeMap::new();
    // For each replica that holds no Lease any more: since when, and which replica took over.
    let mut deposed: BTreeMap<&str, (Time, &str)> = BTreeMap::new();
    // Only the first write that breaks each rule is reported.
    let mut reported = BTreeSet::new();
    for (at, request) in server.api_requests().filter(|(_, it)| it.code.is_some()) {
        let user = request.user.as_str();
        if request.kind() == "lease" && request.has_succeeded() {
            deposed.remove(user);
            let before = holders.insert(&request.object, user);
            if let Some(loser) = before
                && holders.values().all(|it| *it != loser)
            {
                deposed.insert(loser, (at, user));
            }
        } else if request.kind() == "write" {
            report.count(&[Rule::DeposedLeader], 1);
            let Some(&(since, successor)) = deposed.get(user) else { continue };
            let Some(app) = history.apps.iter().find(|it| history.app_name(it) == user) else {
                continue;
            };
            let (rule, text) = if faults_ended(history, since).after(lease_duration) < at {
                let age = words::duration(at.since(since).as_nanos() as u64);
                let text = format!(
                    "{user} sent `{} {}` {age} after {successor} had taken over its Lease",
                    request.verb, request.object
                );
                (Rule::DeposedLeader, text)
            } else {
                // Runs are grouped by the text of a warning, so it must not have names or times.
                let text = "a replica of the controller wrote before it noticed that it had lost \
                            its Lease";
                (Rule::PausedHolder, text.to_owned())
            };
            if reported.insert(rule) {
                report.find(rule, evidence(&[app], at), text);
            }
        }
    }
    report.list_rule_total(Rule::DeposedLeader, "writes of controllers with a Lease");
}

/// When the faults that were active at a `takeover` have all ended. The deposed replica may be
/// unable to notice its loss before then.
fn faults_ended(history: &History, takeover: Time) -> Time {
    let begun = history.facts().faults.lasting.iter().filter(|it| it.from <= takeover);
    begun.map(|it| it.to).fold(takeover, Time::max)
}
