//! On a graceful stop, a leader must transfer leadership before it exits if all voters follow it.

use std::time::Duration;

use detsim_record::{Exemption, History, Internals, RaftRole, Rule, Shutdown, Time, Waiver};

use crate::check::health::{Health, Scope, Window};
use crate::check::report::Report;

/// Checks each member that was asked to stop while it led several voters.
pub(super) fn check(
    history: &History,
    internals: &Internals,
    health: &Health<'_>,
    report: &mut Report,
) {
    for &Shutdown { host: member, from: requested, to: ended } in
        &history.facts().processes.shutdowns
    {
        let voters = health.following_voters(member, requested, Duration::ZERO);
        // A kill or a power loss may have interrupted the shutdown.
        let has_exited = history.exits.iter().any(|exit| exit.member == member && exit.at == ended);
        if !has_exited || voters.len() <= 1 {
            continue;
        }
        // `voters` may rest on the raft states of an earlier process, even one from before a
        // restore. So confirm that this process led.
        let mut leaderships = health.leaderships.iter();
        let Some(led) = leaderships.find(|led| led.member == member && led.holds(requested)) else {
            continue;
        };
        if health.leaderships.iter().any(|next| next.from <= ended && next.term > led.term) {
            report.count(&[Rule::NoSuccessor], 1);
            continue;
        }
        let mut own = internals
            .raft
            .iter()
            .filter(|it| it.member == member && (requested..=ended).contains(&it.at));
        let is_deposed = own.any(|state| state.role != RaftRole::Leader);
        // An event in the meantime may have aborted the transfer.
        let intervenes = |window: &&Window| {
            let is_own =
                window.exemption == Exemption::MemberDown && window.scope == Scope::Member(member);
            let is_of_clients = matches!(window.scope, Scope::Link(None, _));
            window.from >= requested && window.impairs() && !is_own && !is_of_clients
        };
        let aborted = health.during(requested, ended).find(intervenes).map(Window::waiver);
        let aborted = aborted.or(is_deposed.then_some(Exemption::NoLeader.since(requested)));
        if report
            .count_obligation(Rule::NoSuccessor, obstacle(voters, requested, health).or(aborted))
        {
            let text = format!(
                "{} was the leader when it was asked to stop, and exited {} ms later without \
                 transferring leadership, although all voters followed it",
                history.member_name(member),
                ended.since(requested).as_millis()
            );
            report.find_on(Rule::NoSuccessor, member, ended, text);
        }
    }
    report.list_rule_total(Rule::NoSuccessor, "leadership transfers before a graceful stop");
}

/// Why no voter may have been able to take over. The leader picks the voter that has been connected
/// longest, which may have a fault or may not have caught up. `voters` is the result of
/// [`Health::following_voters`], and must not be empty.
fn obstacle(
    voters: Vec<Result<Time, Waiver>>,
    requested: Time,
    health: &Health<'_>,
) -> Option<Waiver> {
    let mut since = match voters.into_iter().collect::<Result<Vec<Time>, Waiver>>() {
        Ok(since) => since,
        Err(waiver) => return Some(waiver),
    };
    // The leader comes first. The leader and a majority must have had the time to catch up. In
    // ascending order, the voter at `len / 2` is the one that completes a majority.
    let leader = since[0];
    since.sort_unstable();
    let caught_up = leader.max(since[since.len() / 2]).after(health.bounds.catch_up());
    (caught_up > requested).then_some(Exemption::NoQuorum.since(leader))
}
