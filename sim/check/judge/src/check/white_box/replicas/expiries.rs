//! Checks that members apply each committed lease expiry. They may refuse one only if the leader
//! proposed it before applying the entry that enabled authentication.

use detsim_record::{Command, Committed, Exemption, History, Internals, Rule, Time};
use detsim_spec::model::Model;

use crate::check::health::Health;
use crate::check::report::Report;
use crate::check::support::attribution::uses_authentication;
use crate::check::support::progress::Progress;
use crate::check::support::replay::{Replay, enables_auth};

/// Checks the expiries in a log that was inferred from WALs. There, the model decides which
/// expiries were refused.
pub(super) fn check_inferred(log: &Progress<'_>, health: &Health<'_>, report: &mut Report) {
    let Progress { history, internals, .. } = *log;
    let mut replay = Replay::new(history, internals);
    let entries = Vec::from_iter(&internals.committed);
    // The replay finds no refused expiry without authentication, so it is skipped then.
    if uses_authentication(history) {
        let mut model = Model::of(history);
        for entry in &entries {
            replay.apply(&mut model, entry);
        }
    }
    check(history, internals, &entries, &replay.refused_without_client, health, report);
}

/// Checks the expiries in a complete log. Members have refused those at the indexes `refused`.
pub(super) fn check(
    history: &History,
    internals: &Internals,
    log: &[&Committed],
    refused: &[u64],
    health: &Health<'_>,
    report: &mut Report,
) {
    for (position, entry) in log.iter().enumerate() {
        let Command::LeaseExpired { id } = entry.command else { continue };
        let is_refused = refused.contains(&entry.index);
        let exemption = if is_refused && is_in_flight(history, internals, &log[..=position], health)
        {
            health.grant(Exemption::ExpiryInFlight, entry.at)
        } else {
            None
        };
        if report.count_obligation(Rule::ExpiryRefused, exemption) && is_refused {
            let text = format!(
                "the expiry of lease {id} at index {} has no effect: the leader proposed it \
                 without credentials, although it knew by then that authentication was enabled",
                entry.index
            );
            report.find_at(Rule::ExpiryRefused, entry.at, text);
        }
    }
}

/// Whether the last entry of `log` may have been proposed before its leader enabled authentication.
fn is_in_flight(
    history: &History,
    internals: &Internals,
    log: &[&Committed],
    health: &Health<'_>,
) -> bool {
    let enabled = log.iter().rposition(|entry| enables_auth(history, entry));
    let Some([enable, between @ .., expiry]) = enabled.map(|position| &log[position..]) else {
        return false;
    };
    let leader = health
        .leaderships
        .iter()
        .find(|led| led.cluster == expiry.cluster && led.term == expiry.term);
    let is_leader =
        |cluster, member| leader.is_some_and(|it| (it.cluster, it.member) == (cluster, member));
    // Find when the leader applied the entry that enabled authentication. For a real server, only a
    // response to `Status` shows that.
    let applied = internals
        .applied
        .iter()
        .find(|it| is_leader(it.cluster, it.member) && it.index >= enable.index);
    let reported = internals
        .statuses
        .iter()
        .find(|it| is_leader(it.cluster, it.member) && it.applied >= enable.index);
    let enabled_at = applied.map(|it| it.at).or(reported.map(|it| it.at)).unwrap_or(Time::NEVER);
    // The expiry was proposed after that if it follows a later request in the log, or if it took
    // longer than a request may without any fault.
    let invoked = |entry: &&Committed| Some(history.find_operation(entry.op?)?.invoked);
    let is_overtaken = between.iter().filter_map(invoked).any(|invoked| invoked > enabled_at);
    let is_late = expiry.at > enabled_at.after(health.bounds.request_timeout())
        && !health.may_delay_proposals(enabled_at, expiry.at);
    !is_overtaken && !is_late
}
