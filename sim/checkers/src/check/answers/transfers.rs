//! On a graceful stop, a leader must transfer leadership before it exits if all voters follow it.

use std::time::Duration;

use detsim_reports::record::{
    FaultKind, History, Internals, Mark, RaftRole, RaftState, Severity, Time,
};

use super::steady::{Steady, voters_of};
use crate::check::describe;
use crate::check::report::{Evidence, Report};

/// Checks each member that was asked to stop while it was leader.
pub(super) fn successions(
    history: &History,
    internals: &Internals,
    steady: &[Vec<Steady>],
    report: &mut Report,
) {
    let election = Duration::from_millis(history.settings.election_timeout_ms);
    let mut handed_over = 0;
    for (place, asked) in stops(history) {
        let Some(ended) = end_of(history, place, asked) else { continue };
        let Some(led) = steady[place].iter().find(|period| period.until == asked) else { continue };
        let is_settled = led.since.after(election * super::SETTLED_ELECTIONS) <= asked;
        if !is_settled || !has_all_voters(internals, steady, place, (asked, led)) {
            continue;
        }
        let later = |state: &RaftState| {
            state.role == RaftRole::Leader && state.term > led.leadership.term && state.at <= ended
        };
        if internals.raft.iter().any(later) {
            handed_over += 1;
            continue;
        }
        // An intervening event may have aborted the transfer.
        let lasted = |period: &Steady| period.since == asked && period.until == ended;
        if steady[place].iter().any(lasted) {
            let text = format!(
                "{} led when it was asked to stop, and ended {} ms later without a successor, \
                 though all voters followed it",
                describe::member(history, place),
                ended.since(asked).as_millis()
            );
            let evidence = Evidence::internal(vec![place], ended);
            report.find(Severity::Liveness, "no-successor", evidence, text);
        }
    }
    report.checked(handed_over, "leadership transfers before a graceful stop");
}

/// Graceful stops of single members. If several stop at once, the transferee may be among them.
fn stops(history: &History) -> impl Iterator<Item = (usize, Time)> {
    let marks = history.incidents.iter().flat_map(|it| it.marks.iter().map(|mark| (it.at, mark)));
    marks.filter_map(|(at, mark)| match mark {
        Mark::Happens { fault, .. } if fault.kind == FaultKind::Stop => match fault.members[..] {
            [place] => Some((place, at)),
            _ => None,
        },
        _ => None,
    })
}

/// When the member's process first exited at or after `asked`.
fn end_of(history: &History, place: usize, asked: Time) -> Option<Time> {
    let later = history.incidents.iter().filter(|incident| incident.at >= asked);
    let ended = later.filter(|incident| incident.marks.contains(&Mark::Ended(place)));
    ended.map(|incident| incident.at).next()
}

/// Whether a member leads others, and is followed by every voter when it is asked to stop.
fn has_all_voters(
    internals: &Internals,
    steady: &[Vec<Steady>],
    place: usize,
    (asked, led): (Time, &Steady),
) -> bool {
    let mut facts = internals.facts.iter().rev();
    let known = facts.find(|it| it.member == place && it.at <= asked && voters_of(it).is_some());
    let voters = known.and_then(voters_of).unwrap_or_default();
    let place_of = |identity: u64| {
        let mut states = internals.raft.iter().rev();
        states.find(|it| it.identity == identity && it.at <= asked).map(|it| it.member)
    };
    let follows = |voter: &u64| {
        let mut spells = place_of(*voter).into_iter().flat_map(|place| &steady[place]);
        spells.any(|period| {
            period.until == asked && period.leadership.leader == led.leadership.leader
        })
    };
    let leads =
        place_of(led.leadership.leader) == Some(place) && voters.contains(&led.leadership.leader);
    leads && voters.len() > 1 && voters.iter().all(follows)
}
